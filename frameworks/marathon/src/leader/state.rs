//! The state that the leader's loop shares with request handlers.

use std::collections::BTreeSet;
use std::sync::Arc;

use mezzo_marathon_core::{Config, Input, RestoreError, Scheduler};
use mezzo_marathon_model::Settings;
use mezzo_scheduler_shell::{Clock, join_host_port};
use mezzo_sdk::state::Entry;
use mezzo_sdk::{Event, v1};
use mezzo_telemetry::chain;
use mezzo_types::Now;
use serde_json::json;
use tokio::time::Instant;

use super::subscribers::Subscribers;
use crate::server::Node;
use crate::view::Notification;

pub(crate) struct State {
    pub(crate) node: Arc<Node>,
    pub(crate) core: Scheduler,
    pub(crate) settings: Settings,
    /// `host:port` of the master while the scheduler is subscribed.
    pub(crate) master: Option<String>,
    pub(crate) subscribers: Subscribers,
    /// The agents whose tasks the core has seen since a restore of the masters.
    pub(crate) verified_hosts: BTreeSet<String>,
    /// Events of the current round.
    pub(crate) events: Vec<Notification>,
    /// True if the leadership ends after the current round.
    pub(crate) abdicates: bool,
    clock: Clock,
}

impl State {
    pub(super) fn restore(
        node: Arc<Node>,
        entries: Vec<Entry>,
        is_from_backup: bool,
        disk_shortage: Option<String>,
    ) -> Result<Self, RestoreError> {
        let flags = &node.flags;
        let config = Config {
            framework_name: flags.framework_name.clone(),
            default_role: flags.mesos_role.clone(),
            new_group_enforce_role: flags.new_group_enforce_role == "top",
            principal: node.replica.principal.as_ref().map(ToString::to_string),
            preempt: flags.preempt,
            no_launches: flags.shell.no_launches || disk_shortage.is_some(),
            disk_shortage,
            service_ports: flags.local_port_min..=flags.local_port_max,
            deployments_max: flags.max_running_deployments,
            launch_timeout: flags.task_launch_timeout,
            ..Config::default()
        };
        let settings = Settings {
            default_role: flags.mesos_role.clone(),
            default_network_name: flags.default_network_name.clone(),
            new_group_enforce_role: config.new_group_enforce_role,
        };
        let clock = Clock::start();
        let seed = uuid::Uuid::new_v4().as_u64_pair().into();
        let records = entries.into_iter().map(|entry| (entry.key, entry.value.into()));
        let core = Scheduler::restore(config, clock.now(), seed, records, is_from_backup)?;
        for error in core.unreadable_records() {
            tracing::error!(error = %chain(error), "the app scheduler continues without a record");
        }
        Ok(Self {
            core,
            verified_hosts: BTreeSet::new(),
            node,
            settings,
            master: None,
            subscribers: Subscribers::new(),
            events: Vec::new(),
            abdicates: false,
            clock,
        })
    }

    pub(crate) fn now(&self) -> Now {
        self.clock.now()
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        Some(self.clock.instant(self.core.poll_timeout()?))
    }

    /// Passes an event of the master to the core.
    pub(super) fn handle(&mut self, event: Event) {
        let input = match event {
            Event::Subscribed { framework_id, master } => {
                let region = master.as_ref().and_then(region_of);
                self.master = Some(master.and_then(address_of).unwrap_or_default());
                self.events.push(Notification::public(
                    "scheduler_reregistered_event",
                    json!({ "master": self.master }),
                ));
                Input::Subscribed { id: (&framework_id).into(), region }
            }
            Event::Disconnected { reason } => {
                tracing::warn!(reason, "the app scheduler lost its connection to the master");
                self.master = None;
                self.events.push(Notification::public("scheduler_disconnected_event", json!({})));
                Input::Disconnected
            }
            Event::Offers(offers) => Input::Offers(offers),
            Event::InverseOffers(offers) => Input::InverseOffers(offers),
            Event::InverseRescinded(id) => Input::InverseRescinded((&id).into()),
            Event::AgentConditions(conditions) => Input::AgentConditions(conditions),
            Event::Update(status) => Input::Update(status),
            Event::Failure { agent_id: Some(id), executor_id: None, .. } => {
                Input::AgentRemoved((&id).into())
            }
            Event::Message { agent_id, executor_id, data } => {
                let fields = json!({ "executorId": executor_id.value, "slaveId": agent_id.value, "message": data });
                return self
                    .events
                    .push(Notification::restricted("framework_message_event", fields));
            }
            _ => return,
        };
        self.core.handle(self.now(), input);
    }

    /// Sends the events of a round that has been stored.
    pub(super) fn finish_round(&mut self) {
        let time = self.now().into();
        let detached = self.subscribers.remove_closed();
        for event in std::mem::take(&mut self.events).into_iter().chain(detached) {
            self.subscribers.send_event(event, time);
        }
        self.subscribers.send_change();
    }
}

fn address_of(master: v1::MasterInfo) -> Option<String> {
    let address = master.address?;
    Some(join_host_port(&address.hostname.or(address.ip)?, address.port.try_into().ok()?))
}

fn region_of(master: &v1::MasterInfo) -> Option<String> {
    Some(master.domain.as_ref()?.fault_domain.as_ref()?.region.name.clone())
}
