//! The real state machines of both schedulers, behind the one interface that their shell needs.

use std::collections::BTreeMap;
use std::time::Duration;

use mezzo_apps_core as apps;
use mezzo_proto::v1;
use mezzo_proto::v1::agent::VolumeChanges;
use mezzo_proto::v1::framework_info::capability::Type as Capability;
use mezzo_proto::v1::scheduler::{Call, Event, call, event};
use mezzo_services_core as services;
use mezzo_types::{FrameworkId, Now};

use super::capacity::Capacity;
use crate::invariants::Failure;
use crate::rng::Rng;
use crate::world::{EPOCH_NS, World};

/// The times of the reservations for gangs. The defaults would make a run ten times as long.
const GANG_RESERVE_AFTER: Duration = Duration::from_secs(60);
pub(super) const GANG_RESERVE_FOR: Duration = Duration::from_secs(600);

/// One of the two schedulers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SchedulerId {
    Apps,
    Services,
}

impl SchedulerId {
    pub(super) const ALL: [Self; 2] = [Self::Apps, Self::Services];

    /// Returns the name of the framework, and of its namespace in the masters' store.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Apps => "marathon",
            Self::Services => "services",
        }
    }

    /// Returns the scheduler's index in facts. The indices of simulated frameworks are lower.
    pub(crate) fn framework(self) -> usize {
        100 + self as usize
    }
}

pub(super) enum Scheduler {
    Apps(Box<apps::Scheduler>),
    Services(Box<services::Scheduler>),
}

/// The effects that both schedulers have.
pub(super) enum Effect {
    Persist(apps::Batch),
    Call(Call),
    Roles { roles: Vec<String>, suppressed: Vec<String> },
}

impl Scheduler {
    pub(super) fn restore(
        id: SchedulerId,
        now: Now,
        rng: &mut Rng,
        records: BTreeMap<String, Vec<u8>>,
        is_from_backup: bool,
    ) -> Self {
        match id {
            SchedulerId::Apps => {
                let config = apps::Config {
                    preempt: true,
                    gang_reserve_after: GANG_RESERVE_AFTER,
                    gang_reserve_for: GANG_RESERVE_FOR,
                    ..apps::Config::default()
                };
                let seed = [rng.draw(), rng.draw()];
                let core = apps::Scheduler::restore(config, now, seed, records, is_from_backup)
                    .expect("the app scheduler should read its records");
                if let Some(error) = core.unreadable_records().first() {
                    panic!("the app scheduler cannot read a record: {error}");
                }
                Self::Apps(Box::new(core))
            }
            SchedulerId::Services => {
                let mut core =
                    services::Scheduler::restore(services::Config::default(), now, &records)
                        .expect("the service scheduler should read its records");
                if let Some(error) = core.restore_errors().next() {
                    panic!("the service scheduler cannot read a record: {error}");
                }
                if is_from_backup {
                    core.hold_after_restore();
                }
                Self::Services(Box::new(core))
            }
        }
    }

    pub(super) fn framework_id(&self) -> Option<&FrameworkId> {
        match self {
            Self::Apps(core) => core.framework_id(),
            Self::Services(core) => core.framework_id(),
        }
    }

    /// Returns whether users see the app or service `owner` as held.
    pub(super) fn is_held(&self, owner: &str) -> bool {
        match self {
            Self::Apps(core) => owner.parse().is_ok_and(|id| core.is_held(&id)),
            Self::Services(core) => {
                core.service(owner).is_ok_and(|service| core.status(service).held)
            }
        }
    }

    pub(super) fn handle(&mut self, now: Now, event: Event) {
        match self {
            Self::Apps(core) => {
                let Some(input) = app_input(event) else { return };
                core.handle(now, input);
            }
            Self::Services(core) => {
                let Some(input) = service_input(event) else { return };
                core.handle(now, input);
            }
        }
    }

    pub(super) fn disconnect(&mut self, now: Now) {
        match self {
            Self::Apps(core) => core.handle(now, apps::Input::Disconnected),
            Self::Services(core) => core.handle(now, services::Input::Disconnected),
        }
    }

    /// Returns the calls that need not wait until the round is stored.
    pub(super) fn take_early_calls(&mut self) -> Vec<Call> {
        match self {
            Self::Apps(core) => core.take_early_calls().unwrap_or_default(),
            Self::Services(_) => Vec::new(),
        }
    }

    pub(super) fn handle_timeout(&mut self, now: Now) {
        match self {
            Self::Apps(core) => core.handle_timeout(now),
            Self::Services(core) => core.handle_timeout(now),
        }
    }

    pub(super) fn poll_timeout(&self) -> Option<u64> {
        match self {
            Self::Apps(core) => core.poll_timeout(),
            Self::Services(core) => core.poll_timeout(),
        }
    }

    /// Returns the next effect for the shell. The core's questions are answered from `world`.
    pub(super) fn poll_effect(&mut self, world: &mut World) -> Option<Effect> {
        match self {
            Self::Apps(core) => poll_apps(core, world),
            Self::Services(core) => poll_services(core, world),
        }
    }

    pub(super) fn check_invariants(&self) -> Result<(), Failure> {
        match self {
            Self::Apps(core) => {
                core.check_invariants().map_err(|error| Failure::new("app-scheduler", error))
            }
            Self::Services(core) => {
                core.check_invariants().map_err(|error| Failure::new("service-scheduler", error))
            }
        }
    }
}

fn poll_apps(core: &mut apps::Scheduler, world: &mut World) -> Option<Effect> {
    use apps::Input;

    let now = now(world.now_ns);
    loop {
        match core.poll_effect()? {
            apps::Effect::Persist(batch) => return Some(Effect::Persist(batch)),
            apps::Effect::Call(call) => return Some(Effect::Call(call)),
            apps::Effect::Roles { roles, suppressed } => {
                return Some(Effect::Roles { roles, suppressed });
            }
            apps::Effect::ReadQuotas => {
                core.handle(now, Input::Quotas(Capacity::new(world).quota_usage()))
            }
            apps::Effect::CheckLaunch(check) => core.handle(now, Input::LaunchChecked(check, None)),
            apps::Effect::CheckStop(check) => {
                core.handle(now, Input::StopChecked(check, apps::StopAnswer::default()));
            }
            // The simulated tasks write whenever they run.
            apps::Effect::Examine(examination) => {
                let changes =
                    VolumeChanges { paths: vec!["data".to_owned()], ..Default::default() };
                core.handle(now, Input::Examined(examination, Some(changes)));
            }
            apps::Effect::Pull(pull) => core.handle(now, Input::Pulled(pull, Ok(()))),
            apps::Effect::TakeInventory => {
                let Some(parts) = world.leader_parts() else { continue };
                core.handle(now, Input::Inventory(Box::new(parts.inventory().state())));
            }
            apps::Effect::ReadListing => {
                let quotas = Capacity::new(world).quota_usage();
                let Some(parts) = world.leader_parts() else { continue };
                let agents = parts.inventory().listed_agents();
                core.handle(now, Input::Listing(apps::Listing::new(agents, quotas).into()));
            }
            apps::Effect::ReadServiceTasks => {
                let tasks =
                    world.service_scheduler().into_iter().flat_map(|own| own.waiting_tasks());
                core.handle(now, Input::ServiceTasks(tasks.map(|(_, task)| task).collect()));
            }
            apps::Effect::ReadRequests(id) => {
                let routed = core.instances(&id).filter(|instance| instance.is_routed()).count();
                world.note(format_args!("the routers report on {routed} instances of {id}"));
                core.handle(now, Input::Requests(id, world.traffic.load(world.now_ns)));
            }
            apps::Effect::ReadTraffic(id) => core.handle(now, Input::Traffic(id, None)),
            // The simulated apps scale by their requests, and have no built images. The routers
            // keep no tables.
            apps::Effect::ReadUsage(_)
            | apps::Effect::ListAgents
            | apps::Effect::CallAgent(_)
            | apps::Effect::ImageKept(..)
            | apps::Effect::EndpointsChanged(_)
            | apps::Effect::EndpointsEnded(_)
            | apps::Effect::Event(_) => {}
        }
    }
}

fn poll_services(core: &mut services::Scheduler, world: &World) -> Option<Effect> {
    loop {
        match core.poll_effect()? {
            services::Effect::Persist(batch) => return Some(Effect::Persist(batch)),
            services::Effect::Call(call) => return Some(Effect::Call(call)),
            services::Effect::Roles { roles, suppressed } => {
                return Some(Effect::Roles { roles, suppressed });
            }
            services::Effect::CheckLaunch(check) => {
                core.handle(now(world.now_ns), services::Input::LaunchChecked(check, None));
            }
            // The simulation has no DNS.
            services::Effect::Name(..) | services::Effect::KeepNames(_) => {}
        }
    }
}

pub(crate) fn framework_info(
    scheduler: SchedulerId,
    id: Option<&FrameworkId>,
    roles: Vec<String>,
) -> v1::FrameworkInfo {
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
        name: scheduler.name().to_owned(),
        id: id.map(Into::into),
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

pub(crate) fn app_input(event: Event) -> Option<apps::Input> {
    use apps::Input;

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
        event::Type::CommitResult => Input::CommitResult(event.commit_result?),
        event::Type::Failure => {
            let failure = event.failure.filter(|failure| failure.executor_id.is_none())?;
            Input::AgentRemoved((&failure.agent_id?).into())
        }
        _ => return None,
    })
}

fn service_input(event: Event) -> Option<services::Input> {
    use services::Input;

    Some(match event.r#type() {
        event::Type::Subscribed => {
            Input::Subscribed { id: (&event.subscribed?.framework_id).into(), is_local: false }
        }
        event::Type::Offers => Input::Offers(event.offers?.offers),
        event::Type::InverseOffers => Input::InverseOffers(event.inverse_offers?.inverse_offers),
        event::Type::RescindInverseOffer => {
            Input::InverseRescinded((&event.rescind_inverse_offer?.inverse_offer_id).into())
        }
        event::Type::AgentConditions => Input::AgentConditions(event.agent_conditions?),
        event::Type::Update => Input::Update(event.update?.status),
        event::Type::UpdateOperationStatus => {
            Input::OperationUpdate(event.update_operation_status?.status)
        }
        _ => return None,
    })
}
