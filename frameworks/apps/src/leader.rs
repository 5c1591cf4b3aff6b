//! Connects the core to the masters, the routers and the subscribers.

mod directory;
mod examinations;
mod image_calls;
mod keep_waiters;
mod pulls;
pub(crate) mod quotas;
mod responses;
mod state;
mod storage_copies;
mod subscribers;
mod usage;
mod wake;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use mezzo_access::SchedulerLeader;
use mezzo_apps_core::{Effect, Input, InstanceId};
use mezzo_apps_model::PathId;
use mezzo_router_protocol::{KEEP_ALIVE, Update};
use mezzo_scheduler_shell::{Framework, ShellError, Term, get_from_leader};
use mezzo_sdk::state::{Entry, StateError};
use mezzo_sdk::v1::framework_info::capability::Type as Capability;
use mezzo_sdk::v1::master::NetworkSettings;
use mezzo_sdk::v1::scheduler::Call;
use mezzo_sdk::{Event, v1};
use mezzo_telemetry::chain;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

pub(crate) use self::state::State;
pub(crate) use self::subscribers::Topic;
use crate::master_hosts::host_of;
use crate::server::Node;
use crate::service_scheduler::import_journal;
use crate::view;
use crate::{endpoints, health};

/// Maximum time for which a round waits for the master's state.
const INVENTORY_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum time for which a kill waits for open requests while the routers hold the new requests of
/// the app. A WebSocket would otherwise use up most of their time.
const HELD_KILL_DELAY_MAX: Duration = Duration::from_secs(5);

pub(crate) type Handle = mezzo_scheduler_shell::Handle<State>;

pub(crate) struct Apps {
    pub(crate) node: Arc<Node>,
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
        let flags = &self.node.flags;
        let framework = mezzo_sdk::Framework::new(&flags.framework_name, &flags.mesos_user)
            .roles([&flags.mesos_role])
            .capability(Capability::AgentConditions)
            .capability(Capability::CompactUpdates)
            .capability(Capability::GpuResources)
            .capability(Capability::RegionAware);
        let id = state.core.framework_id().map(Into::into);
        Ok((state, v1::FrameworkInfo { id, ..framework.into() }))
    }

    fn spawn_companions(&self, tasks: &mut JoinSet<()>, leader: &Arc<Handle>) {
        health::spawn(tasks, &self.node, leader);

        let replica = Arc::clone(&self.node.replica);
        let leader = Arc::clone(leader);
        tasks.spawn(async move { match import_journal(&replica, &leader).await {} });
    }

    fn handle(state: &mut State, event: Event) {
        state.handle(event);
    }

    fn set_cluster_network(state: &mut State, settings: Option<NetworkSettings>) {
        state.core.set_cluster_network(settings);
    }

    async fn finish_round(&mut self, state: &mut State, term: &mut Term) -> Result<(), StateError> {
        if !term.is_read_only()
            && let Some(calls) = state.core.take_early_calls()
            && let Some(event) = term.connection.request_offers(calls).await
        {
            state.handle(event);
        }

        self.decide_labels(state, term).await;
        state.wake_apps();
        state.pass_samples();
        state.confirm_certificates();
        if let Some(usage) = state.usage_reader.take() {
            state.core.handle(state.now(), Input::Usage(usage));
        }
        state.update_image_agents();
        while let Some(result) = state.background.take() {
            state.core.handle(state.now(), result);
        }
        state.core.handle_timeout(state.now());

        while let Some(effect) = state.core.poll_effect() {
            self.carry_out(state, effect, term).await?;
        }

        self.update_recovery(state);
        state.drained_agents.store(term).await?;
        state.masters_backup.store(term).await?;
        state.update_certificates(term).await?;
        state.notify(term).await?;
        if state.master.is_some() && !term.is_read_only() {
            state.storage_copies.publish(&state.core, &term.master).await;
        }
        state.finish_round();
        Ok(())
    }

    fn lease_renewed(&mut self, state: &State) {
        if state.master.is_some() {
            state.subscribers.send_confirmation();
        }
    }

    fn deadline(state: &State) -> Option<Instant> {
        Some(state.deadline())
    }

    fn abdicates(state: &State) -> bool {
        state.abdicates
    }

    /// Keeps a stream open, only to notice when the leader ends.
    async fn follow(
        &mut self,
        leader: &SchedulerLeader,
        synced: &(dyn Fn() + Sync),
    ) -> io::Result<Infallible> {
        let mut events = get_from_leader(leader, &self.node.replica, "/mezzo/v1/changes")
            .await?
            .into_data_stream();
        synced();
        while let Some(event) = timeout(3 * KEEP_ALIVE, events.next()).await? {
            event.map_err(io::Error::other)?;
        }
        Err(io::ErrorKind::UnexpectedEof.into())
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
            Effect::EndpointsEnded(id) => {
                term.names.set_later(&id.discovery_name(), state.core.dns_records(&id));
                state.send_endpoints(&id);
            }
            Effect::TakeInventory => self.take_inventory(state, term).await,
            Effect::Pull(pull) => state.start_pull(pull, term),
            Effect::CheckLaunch(check) => state.check_launch(check, term),
            Effect::CheckStop(check) => state.check_stop(check, term),
            Effect::Examine(examination) => state.examine(examination, term),
            Effect::ReadListing => state.read_listing(term),
            Effect::ReadServiceTasks => state.read_service_tasks(term),
            Effect::ListAgents => state.list_agents(term),
            Effect::CallAgent(call) => state.call_agent(call, term),
            Effect::ImageKept(task, outcome) => state.keep_waiters.finish(&task, outcome),
            Effect::ReadRequests(id) => state.read_requests(id),
            Effect::ReadTraffic(id) => state.read_traffic(id),
            Effect::ReadQuotas => match quotas::read(&term.master).await {
                Ok(quotas) => state.core.handle(state.now(), Input::Quotas(quotas)),
                Err(error) => tracing::warn!(error = %chain(&error), "could not read the quotas"),
            },
            Effect::ReadUsage(agents) => {
                if let Some(framework) = state.core.framework_id() {
                    state.usage_reader.start(framework.clone(), agents, term);
                }
            }
            Effect::Event(event) => {
                state.node.metrics.count(&event);
                if state.subscribers.want_events() {
                    state.events.extend(view::events(event));
                }
            }
        }
        Ok(())
    }

    /// Lets the core judge the labels of apps from before `--haproxy-group`, once the names of the
    /// masters are known.
    async fn decide_labels(&self, state: &mut State, term: &Term) {
        if let Some(leading) = &state.master
            && state.core.catalog().has_undecided_labels()
        {
            let mut hosts = self.node.master_hosts.get(&term.master).await;
            hosts.extend(host_of(leading));
            state.core.set_master_hosts(hosts);
            state.core.decide_labels();
        }
    }

    /// Queues a call. A kill first waits until the routers have dropped the instance and finished
    /// its requests.
    fn push_call(&mut self, state: &mut State, call: Call, term: &mut Term) {
        state.send_checkpoint();
        if let Some(commit) = &call.commit {
            state.watch_commit(commit.id.clone(), term);
        }

        let requests = call.kill.as_ref().and_then(|kill| {
            let instance = state.core.instance(&InstanceId::parse(&kill.task_id.value)?)?;
            let backends = Vec::from_iter(endpoints::addresses(instance).into_iter().flatten());
            if backends.is_empty() {
                return None;
            }

            let released = self.node.routers.released(backends)?;
            let app = &instance.app;
            if app.listens_late() && state.count_backends(&app.id) == 0 {
                return Some(timeout(HELD_KILL_DELAY_MAX, released).map(drop).boxed());
            }
            Some(released)
        });
        match requests {
            Some(requests) => term.connection.kill_after(requests, call),
            None => term.connection.push_call(call),
        }
    }

    fn publish_endpoints(&mut self, state: &mut State, id: &PathId, term: &mut Term) {
        term.names.set(&id.discovery_name(), state.core.dns_records(id));
        state.send_endpoints(id);
        let catalog = state.core.catalog();
        let role = catalog.app(id).map_or("", |app| &app.role);
        let routes = catalog.routes(id).iter().chain(catalog.kept_routes(id));
        state.certificates.set_routes(id, role, &Vec::from_iter(routes.cloned()));
    }

    async fn take_inventory(&mut self, state: &mut State, term: &Term) {
        let inventory = match timeout(INVENTORY_TIMEOUT, term.master.state()).await {
            Ok(Ok(inventory)) => inventory,
            Ok(Err(error)) => {
                tracing::warn!(error = %chain(&error), "could not list the running tasks");
                return;
            }
            Err(_) => {
                tracing::warn!("the master did not list the running tasks in time");
                return;
            }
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

    /// Drops the backends from before a restore that the endpoints of this round have not
    /// confirmed.
    fn update_recovery(&mut self, state: &mut State) {
        let hosts = std::mem::take(&mut self.new_hosts);

        if state.has_unverified_backends() {
            if !hosts.is_empty() {
                state.verified_hosts.extend(hosts.iter().cloned());
                state.subscribers.send_recovery(&Update::Verified { hosts });
            }
        } else if state.is_recovering {
            state.is_recovering = false;
            state.subscribers.send_recovery(&Update::Recovered);
        }
    }
}
