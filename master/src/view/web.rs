//! Gives the web interface access to the view's entries.

use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};
use mezzo_legacy_json::roles_of;
use mezzo_legacy_json::seconds;
use mezzo_master_core::AgentState;
use mezzo_master_web::{self as web, FrameworkState, Iter};
use mezzo_proto::v1;
use mezzo_proto::v1::agent_condition::Suspicion;
use mezzo_types::{AgentProblems, Resources};

use super::View;
use super::agent::{AgentEntry, Counts};
use super::entries::OfferEntry;
use super::framework::FrameworkEntry;
use super::pages::{Page, Pages};
use super::state::Agents;
use super::task::{TaskEntry, holds_resources};

impl web::Cluster for View {
    fn next_change(&self) -> BoxFuture<'static, ()> {
        let mut unchanged = self.state.lock().unchanged.get_or_insert_default().subscribe();
        async move { unchanged.changed().await.unwrap_or_default() }.boxed()
    }

    fn agents(&self) -> Vec<Arc<dyn web::Agent>> {
        let Agents { registered, recovered, unreachable, gone } = self.state.lock().agents.clone();
        let lists = [registered, recovered, unreachable, gone];
        lists.iter().flat_map(Pages::iter).map(|agent| Arc::clone(agent) as _).collect()
    }

    fn agent(&self, id: &str) -> Option<Arc<dyn web::Agent>> {
        self.state.lock().agent(id).map(|agent| Arc::clone(agent) as _)
    }

    fn frameworks(&self) -> Vec<Arc<dyn web::Framework>> {
        let snapshot = self.snapshot();
        let all = snapshot.frameworks.iter().chain(&snapshot.completed);
        all.map(|framework| Arc::clone(framework) as _).collect()
    }

    fn task(
        &self,
        framework: &str,
        id: &str,
    ) -> Option<(Arc<dyn web::Framework>, Box<dyn web::Task>)> {
        let (framework, task) = self.latest_run(framework, id)?;
        Some((framework, Box::new(task)))
    }

    fn roles(&self) -> Vec<web::Role> {
        let snapshot = self.snapshot_with_roles();
        Vec::from_iter(snapshot.known_roles().into_iter().map(|(name, usage)| web::Role {
            weight: snapshot.weights.get(&name).copied().unwrap_or(1.0),
            quota: snapshot.quotas.get(&name).cloned().unwrap_or_default(),
            consumed: usage.consumed(),
            allocated: usage.allocated,
            offered: usage.offered,
            reserved: usage.reserved,
            frameworks: usage.frameworks.into_iter().collect(),
            name,
        }))
    }

    fn role_loads(&self, limit: usize) -> Option<Vec<web::RoleLoad>> {
        let state = self.state.lock();
        let loads = state.roles.with_allocations().take(limit + 1).map(|(role, usage)| {
            let mut regular = usage.allocated.clone();
            regular.subtract_all(&usage.borrowed);
            web::RoleLoad { role: Arc::clone(role), load: web::Load::new(&regular, usage.tasks) }
        });
        let loads = Vec::from_iter(loads);
        (loads.len() <= limit).then_some(loads)
    }

    fn totals(&self) -> web::Totals {
        let totals = View::totals(self);
        web::Totals {
            total: totals.total.non_revocable,
            allocated: totals.used.non_revocable,
            offered: totals.offered.non_revocable,
        }
    }

    fn events(&self) -> web::Events {
        self.state.lock().latest_events.clone()
    }
}

impl web::Agent for AgentEntry {
    fn info(&self) -> &v1::AgentInfo {
        &self.facts.info
    }

    fn version(&self) -> &str {
        &self.facts.version
    }

    fn state(&self) -> web::AgentState {
        let is_shutting_down =
            self.facts.condition.as_ref().is_some_and(|condition| condition.shutting_down());
        match (self.facts.state, self.facts.drain.map(|(drain, _)| drain.state())) {
            _ if suspicion(self).is_some() => web::AgentState::Suspect,
            _ if is_shutting_down => web::AgentState::ShuttingDown,
            (AgentState::Active, Some(v1::DrainState::Drained)) => web::AgentState::Drained,
            (AgentState::Active, Some(_)) => web::AgentState::Draining,
            (AgentState::Active, None) if self.facts.deactivated => web::AgentState::Deactivated,
            (AgentState::Active, None) => web::AgentState::Active,
            (AgentState::Disconnected, _) => web::AgentState::Disconnected,
            (AgentState::Recovered, _) => web::AgentState::Recovering,
            (AgentState::Unreachable, _) => web::AgentState::Unreachable,
            (AgentState::Gone, _) => web::AgentState::Gone,
        }
    }

    fn is_registered(&self) -> bool {
        matches!(self.facts.state, AgentState::Active | AgentState::Disconnected)
    }

    fn problems(&self) -> AgentProblems {
        let condition = self.facts.condition.as_ref();
        AgentProblems::from_proto(condition.map_or(&[], |condition| &condition.problems))
    }

    fn has_spares_held(&self) -> bool {
        suspicion(self).is_some_and(|suspicion| !suspicion.spares_allowed())
    }

    fn since(&self) -> f64 {
        if let Some(time) = suspicion(self).and_then(|suspicion| suspicion.silent_since) {
            return seconds(time.nanoseconds);
        }
        match self.facts.drain {
            Some((_, since)) if self.facts.state == AgentState::Active => seconds(since),
            _ => seconds(self.facts.since_unix_ns),
        }
    }

    fn registered_at(&self) -> f64 {
        seconds(self.facts.registered_unix_ns)
    }

    fn total(&self) -> &Resources {
        &self.facts.total
    }

    fn allocated(&self) -> Resources {
        self.load.allocated.total()
    }

    fn offered(&self) -> Resources {
        self.load.offered.total()
    }

    fn task_count(&self) -> usize {
        holding_resources(&self.load.counts)
    }
}

impl web::Framework for FrameworkEntry {
    fn info(&self) -> &v1::FrameworkInfo {
        &self.facts.info
    }

    fn roles(&self) -> Vec<&str> {
        roles_of(&self.facts.info)
    }

    fn state(&self) -> FrameworkState {
        match &self.facts {
            facts if facts.unregistered_unix_ns.is_some() => FrameworkState::Completed,
            facts if facts.recovered => FrameworkState::Recovered,
            facts if !facts.connected => FrameworkState::Disconnected,
            facts if !facts.active => FrameworkState::Inactive,
            _ => FrameworkState::Active,
        }
    }

    fn registered_at(&self) -> f64 {
        seconds(self.facts.registered_unix_ns)
    }

    fn ended_at(&self) -> Option<f64> {
        self.facts.unregistered_unix_ns.map(seconds)
    }

    fn allocated(&self) -> Resources {
        self.allocated.total()
    }

    fn offered(&self) -> Resources {
        self.offered.total()
    }

    fn offers(&self) -> Iter<'_, web::Offer<'_>> {
        Box::new(self.offers.iter().map(Arc::as_ref).map(|OfferEntry { offer, since }| {
            web::Offer {
                id: offer.id.as_str(),
                agent_id: offer.agent.as_str(),
                resources: &offer.resources,
                since: *since,
            }
        }))
    }

    fn task_count(&self) -> usize {
        holding_resources(&self.counts)
    }

    fn task_pages(&self) -> Iter<'_, &dyn web::TaskPage> {
        let lists = [&self.tasks, &self.unreachable, &self.completed];
        Box::new(lists.into_iter().flat_map(Pages::pages).map(|page| &**page as _))
    }
}

impl web::TaskPage for Page<TaskEntry> {
    fn version(&self) -> u64 {
        Page::version(self)
    }

    fn tasks(&self) -> Iter<'_, &dyn web::Task> {
        Box::new(self.entries().iter().map(|task| task as _))
    }
}

impl web::Task for TaskEntry {
    fn state(&self) -> v1::TaskState {
        TaskEntry::state(self).try_into().unwrap_or(v1::TaskState::TaskUnknown)
    }

    fn started_at(&self) -> Option<f64> {
        Some(self.start_time()).filter(|time| time.is_finite())
    }

    fn id(&self) -> &str {
        self.task_id()
    }

    fn name(&self) -> &str {
        TaskEntry::name(self)
    }

    fn agent_id(&self) -> &str {
        TaskEntry::agent_id(self)
    }

    fn pod(&self) -> Option<&str> {
        TaskEntry::pod(self)
    }

    fn role(&self) -> &str {
        TaskEntry::role(self)
    }

    fn user(&self) -> Option<&str> {
        TaskEntry::user(self)
    }

    fn resources(&self) -> Resources {
        TaskEntry::resources(self)
    }

    fn last_status(&self) -> Option<v1::TaskStatus> {
        TaskEntry::last_status(self)
    }

    fn decode(&self) -> v1::Task {
        TaskEntry::decode(self)
    }
}

fn suspicion(agent: &AgentEntry) -> Option<&Suspicion> {
    agent.facts.condition.as_ref()?.suspicion.as_ref()
}

fn holding_resources(counts: &Counts) -> usize {
    let holding = (0..).zip(counts).filter(|(state, _)| holds_resources(*state));
    holding.map(|(_, count)| *count as usize).sum()
}
