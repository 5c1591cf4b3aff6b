//! Connects the core to the masters, the router and the subscribers.

mod quotas;
mod state;
mod subscribers;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use mezzo_access::SchedulerLeader;
use mezzo_marathon_core::{Effect, Input, InstanceId};
use mezzo_marathon_model::PathId;
use mezzo_scheduler_shell::{Framework, ShellError, Term};
use mezzo_sdk::state::{Entry, StateError};
use mezzo_sdk::v1::framework_info::capability::Type as Capability;
use mezzo_sdk::v1::master::NetworkSettings;
use mezzo_sdk::v1::scheduler::Call;
use mezzo_sdk::{Event, v1};
use mezzo_telemetry::chain;
use tokio::time::{Instant, timeout};

pub(crate) use self::state::State;
pub(crate) use self::subscribers::{KEEP_ALIVE, Topic};
use crate::endpoints::{self, Update};
use crate::routes::Routes;
use crate::server::Node;
use crate::{standby, view};

/// Maximum time for which a round waits for the master's state.
const INVENTORY_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) type Handle = mezzo_scheduler_shell::Handle<State>;

pub(crate) struct Apps {
    pub(crate) node: Arc<Node>,
    /// Outlives leaders, so that the router keeps serving between them.
    pub(crate) routes: Routes,
    /// The agents that have first appeared in an inventory of this round.
    pub(crate) new_hosts: BTreeSet<String>,
}

impl Framework for Apps {
    type State = State;

    fn restore(
        &mut self,
        entries: Vec<Entry>,
        is_from_backup: bool,
        disk_shortage: Option<String>,
    ) -> Result<(State, v1::FrameworkInfo), ShellError> {
        let state = State::restore(Arc::clone(&self.node), entries, is_from_backup, disk_shortage)
            .map_err(|error| ShellError::Restore(error.into()))?;
        if state.core.is_recovering(state.now()) {
            self.routes.apply(&Update::Recovering);
        }
        self.routes.retain(|id| state.core.catalog().app(id).is_some());
        let flags = &self.node.flags;
        let framework = mezzo_sdk::Framework::new(&flags.framework_name, &flags.mesos_user)
            .roles([&flags.mesos_role])
            .capability(Capability::AgentConditions)
            .capability(Capability::GpuResources)
            .capability(Capability::RegionAware);
        let id = state.core.framework_id().map(Into::into);
        Ok((state, v1::FrameworkInfo { id, ..framework.into() }))
    }

    fn handle(state: &mut State, event: Event) {
        state.handle(event);
    }

    fn set_cluster_network(state: &mut State, settings: Option<NetworkSettings>) {
        state.core.set_cluster_network(settings);
    }

    async fn finish_round(&mut self, state: &mut State, term: &mut Term) -> Result<(), StateError> {
        state.core.handle_timeout(state.now());
        while let Some(effect) = state.core.poll_effect() {
            self.carry_out(state, effect, term).await?;
        }
        self.update_recovery(state);
        state.finish_round();
        Ok(())
    }

    fn lease_renewed(&mut self, state: &State) {
        if state.master.is_some() {
            self.routes.confirm();
            state.subscribers.send_confirmation();
        }
    }

    fn deadline(state: &State) -> Option<Instant> {
        state.deadline()
    }

    fn abdicates(state: &State) -> bool {
        state.abdicates
    }

    async fn follow(
        &mut self,
        leader: &SchedulerLeader,
        synced: &(dyn Fn() + Sync),
    ) -> io::Result<Infallible> {
        standby::mirror(&self.node.replica, leader, synced, &mut self.routes).await
    }
}

impl Apps {
    /// The core returns all writes of a round before its other effects.
    async fn carry_out(
        &mut self,
        state: &mut State,
        effect: Effect,
        term: &mut Term,
    ) -> Result<(), StateError> {
        match effect {
            // An event confirms a change, so the term that stores the change sends the event.
            Effect::Persist(_) | Effect::Event(_) if term.is_read_only() => {}
            Effect::Persist(changes) => {
                let _timing = state.node.metrics.writes.start();
                term.persist(changes).await?;
            }
            Effect::Call(call) => self.push_call(state, call, term),
            Effect::Roles { roles, suppressed } => term.connection.push_roles(roles, suppressed),
            Effect::EndpointsChanged(id) => self.publish_endpoints(state, &id, term),
            Effect::TakeInventory => self.take_inventory(state, term).await,
            Effect::ReadQuotas => match quotas::read(&term.master).await {
                Ok(quotas) => state.core.handle(state.now(), Input::Quotas(quotas)),
                Err(error) => tracing::warn!(error = %chain(&error), "could not read the quotas"),
            },
            Effect::Event(event) => {
                state.node.metrics.count(&event);
                if state.subscribers.want_events() {
                    state.events.extend(view::events(&event));
                }
            }
        }
        Ok(())
    }

    /// Queues a call. A kill first waits for the requests that the router has sent to the instance.
    fn push_call(&mut self, state: &State, call: Call, term: &mut Term) {
        let requests = call.kill.as_ref().and_then(|kill| {
            let instance = state.core.instance(&InstanceId::parse(&kill.task_id.value)?)?;
            self.routes.requests_to(endpoints::addresses(instance).into_iter().flatten())
        });
        match requests {
            Some(requests) => term.connection.kill_after(requests, call),
            None => term.connection.push_call(call),
        }
    }

    fn publish_endpoints(&mut self, state: &mut State, id: &PathId, term: &mut Term) {
        match state.core.catalog().app(id) {
            Some(_) => self.routes.set_with_suspects(
                id,
                &endpoints::backends(&state.core, id),
                endpoints::suspects(&state.core, id),
            ),
            None => self.routes.apply(&Update::of(&state.core, id)),
        }
        term.names.set(&id.discovery_name(), state.core.dns_records(id));
        state.subscribers.send_endpoints(id, || Update::of(&state.core, id));
    }

    async fn take_inventory(&mut self, state: &mut State, term: &Term) {
        let inventory = match timeout(INVENTORY_TIMEOUT, term.master.state()).await {
            Ok(Ok(inventory)) => inventory,
            Ok(Err(error)) => {
                return tracing::warn!(error = %chain(&error), "could not list the running tasks");
            }
            Err(_) => return tracing::warn!("the master did not list the running tasks in time"),
        };
        let agents = inventory.get_agents.iter().flat_map(|list| &list.agents);
        let connected = agents.filter(|agent| agent.disconnected_time.is_none());
        let mut hosts =
            BTreeSet::from_iter(connected.map(|agent| agent.agent_info.hostname.clone()));
        // Backends have IP addresses, which the master does not list.
        for agent in state.core.all_instances().map(|instance| &instance.agent) {
            if hosts.contains(&agent.hostname) {
                hosts.extend(agent.ip.map(|ip| ip.to_string()));
            }
        }
        self.new_hosts.extend(hosts.difference(&state.verified_hosts).cloned());
        state.core.handle(state.now(), Input::Inventory(Box::new(inventory)));
    }

    /// Drops the backends from before a restore that the endpoints of this round have not confirmed.
    fn update_recovery(&mut self, state: &mut State) {
        let hosts = std::mem::take(&mut self.new_hosts);
        let update = match state.core.is_recovering(state.now()) {
            false if self.routes.is_recovering() => Update::Recovered,
            true if !hosts.is_empty() => {
                state.verified_hosts.extend(hosts.iter().cloned());
                Update::Verified { hosts }
            }
            _ => return,
        };
        self.routes.apply(&update);
        state.subscribers.send_recovery(&update);
    }
}
