//! Adds, updates and removes agents.

use std::sync::Arc;

use mezzo_master_web::{Agent, Event};
use mezzo_types::AgentId;

use super::{AgentList, State, with_load};
use crate::view::agent::{AgentEntry, AgentFacts, Load};
use crate::view::event::EventData;
use crate::view::role::Direction;

impl State {
    pub(in crate::view) fn agent(&self, id: &str) -> Option<&Arc<AgentEntry>> {
        let (list, position) = self.agent_index.get(id)?;
        self.agents.list(*list).get(*position)
    }

    pub(super) fn put_agent(&mut self, facts: AgentFacts) {
        let Some(id) = facts.info.id.as_ref().map(AgentId::from) else { return };
        let shown_state = self.agent(id.as_str()).map(|entry| entry.state());
        let (old_state, load) = match self.take_agent(&id) {
            Some(entry) => (Some(entry.facts.state), entry.load.clone()),
            None => (None, self.unknown_agents.remove(&id).unwrap_or_default()),
        };

        let list = AgentList::from(facts.state);
        if list == AgentList::Registered {
            self.roles.update_agent_total(&facts.total, Direction::Add);
        }
        let entry = Arc::new(AgentEntry { facts: Arc::new(facts), load });
        self.latest_events.record(Event::of_agent(&*entry, shown_state));
        let position = self.agents.list_mut(list).push(Arc::clone(&entry));
        self.agent_index.insert(id.clone(), (list, position));

        let was_registered = old_state.map(AgentList::from) == Some(AgentList::Registered);
        match (was_registered, list == AgentList::Registered) {
            (false, true) => self.publish(EventData::AgentAdded(entry)),
            (true, false) => self.publish(EventData::AgentRemoved(id)),
            _ => {}
        }
    }

    fn take_agent(&mut self, id: &AgentId) -> Option<Arc<AgentEntry>> {
        let (list, position) = self.agent_index.remove(id)?;
        let pages = self.agents.list_mut(list);
        let entry = pages.swap_remove(position)?;
        let moved = pages.get(position).and_then(|moved| moved.facts.info.id.as_ref());
        if let Some((_, moved_position)) =
            moved.and_then(|id| self.agent_index.get_mut(id.value.as_str()))
        {
            *moved_position = position;
        }

        if list == AgentList::Registered {
            self.roles.update_agent_total(&entry.facts.total, Direction::Subtract);
        }
        Some(entry)
    }

    pub(super) fn remove_agent(&mut self, id: &AgentId) {
        let Some(entry) = self.take_agent(id) else { return };
        if !entry.load.is_empty() {
            self.unknown_agents.insert(id.clone(), entry.load.clone());
        }
        if AgentList::from(entry.facts.state) == AgentList::Registered {
            self.publish(EventData::AgentRemoved(id.clone()));
        }
    }

    pub(super) fn update_load(&mut self, agent: &AgentId, change: impl FnOnce(&mut Load)) {
        with_load(&mut self.agents, &self.agent_index, &mut self.unknown_agents, agent, change);
    }
}
