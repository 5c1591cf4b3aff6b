//! Tells the relay and the authority where agents, tasks and frameworks are.

use std::collections::BTreeSet;
use std::time::Duration;

use mezzo_access::Caller;
use mezzo_master_authority::Presence;
use mezzo_master_core::{AgentState, FrameworkOwner};
use mezzo_master_relay::{Registration, TaskRoute};
use mezzo_proto::v1::AgentInfo;
use mezzo_types::AgentId;

use super::View;
use super::pages::Pages;
use super::state::Agents;
use super::visibility::Viewer;

impl View {
    /// Returns the `host:port` of an agent.
    pub(crate) fn agent_address(&self, id: &str) -> Option<String> {
        let state = self.state.lock();
        Some(address_of(&state.agent(id)?.facts.info))
    }

    /// Returns the `host:port` of each agent that is not marked gone.
    pub(crate) fn agent_addresses(&self) -> BTreeSet<String> {
        let Agents { registered, recovered, unreachable, .. } = self.state.lock().agents.clone();
        let lists = [registered, recovered, unreachable];
        lists.iter().flat_map(Pages::iter).map(|agent| address_of(&agent.facts.info)).collect()
    }

    /// Returns the id, host name and state of all agents.
    pub(crate) fn agent_presences(&self) -> Vec<(AgentId, String, Presence)> {
        let Agents { registered, recovered, unreachable, gone } = self.state.lock().agents.clone();
        let mut agents = Vec::new();
        for agent in [registered, recovered, unreachable, gone].iter().flat_map(Pages::iter) {
            let facts = &agent.facts;
            let Some(id) = &facts.info.id else { continue };
            let since = Duration::from_nanos(facts.since_unix_ns.try_into().unwrap_or(0));
            // The connection from an address that has vanished stays open until its timeout.
            let is_silent =
                facts.condition.as_ref().is_some_and(|condition| condition.suspicion.is_some());
            let presence = match facts.state {
                AgentState::Active if is_silent => Presence::Absent,
                AgentState::Active => Presence::Connected,
                AgentState::Disconnected | AgentState::Recovered | AgentState::Unreachable => {
                    Presence::Absent
                }
                AgentState::Gone => Presence::Gone(since),
            };
            agents.push((AgentId::from(id.value.as_str()), facts.info.hostname.clone(), presence));
        }
        agents
    }

    /// Locates the latest run of a task that `caller` may view.
    pub(crate) fn task_route(
        &self,
        caller: &Caller,
        framework: &str,
        id: &str,
    ) -> Option<TaskRoute> {
        let (framework, task) = self.latest_run(framework, id)?;
        let is_visible = Viewer::of(caller)
            .is_none_or(|viewer| viewer.sees_task(task.user(), task.role(), &framework.facts.info));
        if !is_visible {
            return None;
        }

        let task = task.decode();
        Some(TaskRoute {
            in_pod: task.in_pod(),
            agent_id: task.agent_id.value,
            executor_id: task.executor_id.map(|id| id.value),
        })
    }

    /// Returns the frameworks with this name whose schedulers have announced a URL, oldest first.
    pub(crate) fn registrations(&self, name: &str) -> Vec<Registration> {
        let frameworks = self.state.lock().frameworks.clone();
        let facts = frameworks.iter().map(|framework| &framework.facts);
        let mut named = Vec::from_iter(facts.filter(|facts| facts.info.name == name));
        named.retain(|facts| facts.owner != FrameworkOwner::Unknown);
        named.sort_by_key(|facts| facts.registered_unix_ns);

        let registrations = named.into_iter().filter_map(|facts| {
            Some(Registration {
                principal: facts.owner.authenticated().cloned(),
                webui_url: facts.info.webui_url.clone()?,
            })
        });
        registrations.collect()
    }
}

fn address_of(info: &AgentInfo) -> String {
    match info.hostname.parse::<std::net::Ipv6Addr>() {
        Ok(ip) => format!("[{ip}]:{}", info.port()),
        Err(_) => format!("{}:{}", info.hostname, info.port()),
    }
}
