//! The app scheduler's real state machine (`frameworks/apps/core`), driven by a model of its shell
//! (`frameworks/shell`).

use std::collections::BTreeMap;

use mezzo_apps_core::{Config, Effect, Input, Scheduler};
use mezzo_master_core::StreamId;
use mezzo_proto::v1;
use mezzo_proto::v1::framework_info::capability::Type as Capability;
use mezzo_proto::v1::scheduler::{Call, Event, call, event};
use mezzo_types::Now;

use super::capacity::Capacity;
use crate::describe;
use crate::fact::Fact;
use crate::network::{Client, ConnId, End};
use crate::rng::Rng;
use crate::world::{EPOCH_NS, MS, SimEvent, World};

/// The app scheduler's index in facts. The indices of simulated frameworks are lower.
pub(crate) const APP_SCHEDULER: usize = 100;

/// Pause between two attempts to subscribe.
const SUBSCRIBE_PAUSE_NS: u64 = 300 * MS;

/// A scheduled event of the app scheduler.
#[derive(Debug)]
pub(crate) enum AppEvent {
    Subscribe,
    Wake,
    /// A call reaches the master.
    Call {
        conn: ConnId,
        call: Box<Call>,
    },
}

pub(crate) struct AppScheduler {
    pub(super) core: Scheduler,
    /// Number of tasks in the ACCEPT calls.
    pub(super) launches: u64,
    /// The masters' store, in which each write succeeds at once.
    records: BTreeMap<String, Vec<u8>>,
    stream: Option<ConnId>,
    /// The roles of the latest UPDATE_FRAMEWORK.
    roles: Vec<String>,
    wake_at_ns: Option<u64>,
    rng: Rng,
}

impl AppScheduler {
    pub(super) fn new(rng: Rng) -> AppScheduler {
        AppScheduler::restore(BTreeMap::new(), rng, 0)
    }

    fn restore(records: BTreeMap<String, Vec<u8>>, mut rng: Rng, now_ns: u64) -> AppScheduler {
        let config = Config { preempt: true, ..Config::default() };
        let roles = vec![config.default_role.clone()];
        let seed = [rng.draw(), rng.draw()];
        let core = Scheduler::restore(config, now(now_ns), seed, records.clone(), false)
            .unwrap_or_else(|error| panic!("the app scheduler cannot read its records: {error}"));
        AppScheduler { core, launches: 0, records, stream: None, roles, wake_at_ns: None, rng }
    }

    fn info(&self) -> v1::FrameworkInfo {
        framework_info(&self.core, self.roles.clone())
    }
}

pub(crate) fn framework_info(core: &Scheduler, roles: Vec<String>) -> v1::FrameworkInfo {
    let capabilities = [
        Capability::PartitionAware,
        Capability::MultiRole,
        Capability::CompactUpdates,
        Capability::TaskKillingState,
        Capability::ReservationRefinement,
        Capability::RegionAware,
        Capability::AgentConditions,
    ];
    v1::FrameworkInfo {
        user: "nobody".to_owned(),
        name: "marathon".to_owned(),
        id: core.framework_id().map(Into::into),
        roles,
        failover_timeout: Some(604_800.0),
        capabilities: capabilities
            .map(|kind| v1::framework_info::Capability { r#type: Some(kind as i32) })
            .into(),
        ..v1::FrameworkInfo::default()
    }
}

pub(crate) fn subscribe_call(framework_info: v1::FrameworkInfo) -> Call {
    Call {
        framework_id: framework_info.id.clone(),
        r#type: Some(call::Type::Subscribe as i32),
        subscribe: Some(Box::new(call::Subscribe {
            suppressed_roles: framework_info.roles.clone(),
            framework_info,
            ..call::Subscribe::default()
        })),
        ..Call::default()
    }
}

pub(crate) fn update_call(
    framework_info: v1::FrameworkInfo,
    suppressed_roles: Vec<String>,
) -> Call {
    let update =
        call::UpdateFramework { framework_info, suppressed_roles, offer_constraints: None };
    Call {
        r#type: Some(call::Type::UpdateFramework as i32),
        update_framework: Some(Box::new(update)),
        ..Call::default()
    }
}

pub(crate) fn now(now_ns: u64) -> Now {
    Now { mono_ns: now_ns, unix_ns: EPOCH_NS + now_ns as i64 }
}

impl World {
    pub(crate) fn handle_app_event(&mut self, event: AppEvent) {
        match event {
            AppEvent::Subscribe => self.subscribe_apps(),
            AppEvent::Wake => self.with_app_scheduler(|apps, now| {
                if apps.wake_at_ns.take_if(|wake| *wake <= now.mono_ns).is_some() {
                    apps.core.handle_timeout(now);
                }
            }),
            AppEvent::Call { conn, call } => {
                let Some(master) = self.network.get(conn).map(|conn| conn.master) else { return };
                if !self.network.can_deliver(conn, End::Master) {
                    return;
                }
                // A master with a full disk refuses this call, and the shell repeats it later with
                // the calls that depend on it. A new subscription has the same effect.
                if call.update_framework.is_some() && self.master_disk_full {
                    self.break_app_stream();
                    return;
                }

                self.note(format_args!("master {master} < apps: {}", describe::call(&call)));
                self.master_request(master, |request| mezzo_master_core::Input::Call {
                    request,
                    stream: Some(StreamId(conn)),
                    call,
                    task_infos: Vec::new(),
                });
            }
        }
    }

    fn subscribe_apps(&mut self) {
        let Some(apps) = self.apps.as_mut().filter(|apps| apps.stream.is_none()) else { return };
        let Some(master) = self.leader else {
            self.subscribe_apps_later();
            return;
        };

        let conn = self.network.open(Client::Apps, master);
        apps.stream = Some(conn);
        let call = subscribe_call(apps.info());

        self.note(format_args!("the app scheduler dials master {master}: stream {conn}"));
        if let Some(at) = self.network.send(self.now_ns, conn, End::Master) {
            self.queue.push(at, SimEvent::Subscribe { conn, call: Box::new(call) });
        }
    }

    fn subscribe_apps_later(&mut self) {
        self.queue.push(self.now_ns + SUBSCRIBE_PAUSE_NS, SimEvent::Apps(AppEvent::Subscribe));
    }

    /// Tells the app scheduler that its stream has closed.
    pub(crate) fn app_stream_down(&mut self, conn: ConnId) {
        self.with_app_scheduler(|apps, now| {
            if apps.stream.take_if(|stream| *stream == conn).is_some() {
                apps.core.handle(now, Input::Disconnected);
            }
        });
        self.subscribe_apps_later();
    }

    pub(super) fn break_app_stream(&mut self) {
        self.note(format_args!("fault: the app scheduler's stream breaks"));
        self.break_connections(Client::Apps);
    }

    /// Replaces the app scheduler with a new leader that has only the stored records.
    pub(super) fn restart_app_scheduler(&mut self) {
        self.note(format_args!("fault: the app scheduler dies"));
        for conn in self.network.conns_of_client(Client::Apps) {
            self.close(conn, End::Client);
        }
        let Some(old) = self.apps.take() else { return };
        let new = AppScheduler::restore(old.records, old.rng, self.now_ns);
        self.apps = Some(AppScheduler { launches: old.launches, ..new });
        self.subscribe_apps_later();
    }

    pub(crate) fn app_scheduler_receives(&mut self, conn: ConnId, event: Event) {
        let Some(apps) = self.apps.as_ref().filter(|apps| apps.stream == Some(conn)) else {
            return;
        };

        self.monitor.observe(&Fact::FrameworkReceives {
            framework: APP_SCHEDULER,
            follows_protocol: true,
            id: apps.core.framework_id(),
            event: &event,
        });
        if event.r#type() != event::Type::Heartbeat {
            self.note(format_args!("apps < {}", describe::event(&event)));
        }

        if let Some(input) = input_of(event) {
            self.with_app_scheduler(|apps, now| apps.core.handle(now, input));
        }
    }

    /// Runs one round of the scheduler: `action`, and then the resulting effects.
    pub(super) fn with_app_scheduler(&mut self, action: impl FnOnce(&mut AppScheduler, Now)) {
        let Some(mut apps) = self.apps.take() else { return };
        action(&mut apps, now(self.now_ns));

        for call in apps.core.take_early_calls().unwrap_or_default() {
            self.send_app_call(&mut apps, call);
        }
        while let Some(effect) = apps.core.poll_effect() {
            self.carry_out(&mut apps, effect);
        }

        if let Err(violation) = apps.core.check_invariants() {
            self.monitor.fail("app-scheduler", violation.to_string());
        }

        if let Some(due) = apps.core.poll_timeout() {
            let at = self.now_ns.max(due);
            if apps.wake_at_ns.is_none_or(|wake| at < wake) {
                apps.wake_at_ns = Some(at);
                self.queue.push(at, SimEvent::Apps(AppEvent::Wake));
            }
        }

        self.apps = Some(apps);
    }

    fn carry_out(&mut self, apps: &mut AppScheduler, effect: Effect) {
        match effect {
            Effect::Persist(batch) => {
                for (key, value) in batch {
                    match value {
                        Some(value) => apps.records.insert(key, value),
                        None => apps.records.remove(&key),
                    };
                }
            }
            Effect::Call(call) => self.send_app_call(apps, call),
            Effect::Roles { roles, suppressed } => {
                apps.roles = roles;
                let call = update_call(apps.info(), suppressed);
                self.send_app_call(apps, call);
            }
            Effect::ReadQuotas => {
                let quotas = Capacity::new(self).quota_usage();
                apps.core.handle(now(self.now_ns), Input::Quotas(quotas));
            }
            // The simulation of the core alone covers autoscaling.
            Effect::ReadRequests(_) | Effect::ReadUsage(_) => {}
            // The simulation has no router, no event stream and no restores from backups.
            Effect::EndpointsChanged(_)
            | Effect::EndpointsEnded(_)
            | Effect::Event(_)
            | Effect::TakeInventory => {}
        }
    }

    fn send_app_call(&mut self, apps: &mut AppScheduler, mut call: Call) {
        let Some(conn) = apps.stream else { return };
        let id = apps.core.framework_id();
        call.framework_id = id.map(Into::into);
        self.monitor.observe(&Fact::FrameworkCalls { framework: APP_SCHEDULER, id, call: &call });
        let operations = call.accept.iter().flat_map(|accept| &accept.operations);
        for launch in operations.filter_map(|operation| operation.launch.as_ref()) {
            apps.launches += launch.task_infos.len() as u64;
        }
        if let Some(at) = self.network.send(self.now_ns, conn, End::Master) {
            self.queue.push(at, SimEvent::Apps(AppEvent::Call { conn, call: Box::new(call) }));
        }
    }
}

pub(crate) fn input_of(event: Event) -> Option<Input> {
    Some(match event.r#type() {
        event::Type::Subscribed => {
            Input::Subscribed { id: (&event.subscribed?.framework_id).into(), region: None }
        }
        event::Type::Offers => Input::Offers(event.offers?.offers),
        event::Type::InverseOffers => Input::InverseOffers(event.inverse_offers?.inverse_offers),
        event::Type::RescindInverseOffer => {
            Input::InverseRescinded((&event.rescind_inverse_offer?.inverse_offer_id).into())
        }
        event::Type::AgentConditions => Input::AgentConditions(event.agent_conditions?),
        event::Type::Update => Input::Update(event.update?.status),
        event::Type::Failure => {
            let failure = event.failure.filter(|failure| failure.executor_id.is_none())?;
            Input::AgentRemoved((&failure.agent_id?).into())
        }
        _ => return None,
    })
}
