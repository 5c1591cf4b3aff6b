//! Adds, updates and completes frameworks.

use std::collections::HashMap;
use std::sync::Arc;

use mezzo_master_web::{Event, Framework};
use mezzo_types::{AgentId, FrameworkId, TaskId};

use super::{FrameworkIndex, State, with_load};
use crate::view::entries::OfferEntry;
use crate::view::event::EventData;
use crate::view::framework::{FrameworkEntry, FrameworkFacts};
use crate::view::pages::Pages;
use crate::view::role::Direction;
use crate::view::sum::Sum;

impl State {
    /// Looks up a current or completed framework.
    pub(in crate::view) fn framework(&self, id: &str) -> Option<&Arc<FrameworkEntry>> {
        match self.framework_index.get(id) {
            Some(index) => self.frameworks.get(index.position),
            None => self.completed.iter().find(|entry| entry.id() == id),
        }
    }

    pub(super) fn put_framework(&mut self, mut facts: FrameworkFacts) {
        mezzo_legacy_json::hide_capabilities(&mut facts.info);
        let Some(id) = facts.info.id.as_ref().map(FrameworkId::from) else { return };
        let facts = Arc::new(facts);

        let Some(entry) = self.framework_mut(&id) else {
            self.forget_completed_framework(&id);
            self.roles.update_subscription(&facts.info, Direction::Add);
            let entry = FrameworkEntry::new((*facts).clone());
            self.latest_events.record(Event::of_framework(&entry, None));
            let position = self.frameworks.push(Arc::new(entry));
            let index =
                FrameworkIndex { position, tasks: HashMap::new(), executors: HashMap::new() };
            self.framework_index.insert(id, index);
            self.publish(EventData::FrameworkAdded(facts));
            return;
        };
        if entry.facts == facts {
            return;
        }

        let old_state = entry.state();
        let before = std::mem::replace(&mut entry.facts, Arc::clone(&facts));
        let event = Event::of_framework(entry, Some(old_state));
        self.latest_events.record(event);
        self.roles.update_subscription(&before.info, Direction::Subtract);
        self.roles.update_subscription(&facts.info, Direction::Add);
        self.publish(EventData::FrameworkUpdated(facts));
    }

    /// Removes a framework from the history. A completed framework can become active again if the
    /// master removed it without banning its id. The master does that for frameworks that it knows
    /// only from the reports of agents.
    fn forget_completed_framework(&mut self, id: &FrameworkId) {
        let position = self.completed.iter().position(|entry| entry.id() == id.as_str());
        let forgotten = position.and_then(|position| self.completed.remove(position));
        self.history_bytes -= forgotten.map_or(0, |entry| entry.completed_bytes);
    }

    pub(super) fn complete_framework(&mut self, id: &FrameworkId, unix_ns: i64) {
        let Some(index) = self.framework_index.get(id) else { return };
        let mut tasks: Vec<TaskId> = index.tasks.keys().cloned().collect();
        // Sort the tasks by id. The history keeps only the tasks that were completed last, and that
        // choice must not depend on the iteration order of a hash map.
        tasks.sort();
        let executors: Vec<_> = index.executors.keys().cloned().collect();

        for task in tasks {
            self.complete_task(id, &task);
        }
        for (agent, executor) in executors {
            self.remove_executor(id, agent, executor);
        }

        let Some(index) = self.framework_index.remove(id) else { return };
        let Some(mut entry) = self.frameworks.swap_remove(index.position) else { return };
        if let Some(moved) = self.frameworks.get(index.position)
            && let Some(moved_index) = self.framework_index.get_mut(moved.id())
        {
            moved_index.position = index.position;
        }

        let completed = Arc::make_mut(&mut entry);
        for offer in completed.offers.iter() {
            let OfferEntry { offer, .. } = &**offer;
            self.offers.remove(&offer.id);
            self.roles.update_offered(&offer.resources, Direction::Subtract);
            with_load(
                &mut self.agents,
                &self.agent_index,
                &mut self.unknown_agents,
                &offer.agent,
                |load| load.offered.subtract(&offer.resources),
            );
        }
        for offer in completed.inverse_offers.iter() {
            self.inverse_offers.remove(&offer.id.value);
        }

        // Subtract the framework's completed tasks from the task counts of their agents. Those
        // counts exclude completed frameworks.
        for task in completed.completed.iter() {
            with_load(
                &mut self.agents,
                &self.agent_index,
                &mut self.unknown_agents,
                &AgentId::from(task.agent_id()),
                |load| load.remove_task(id, task.state()),
            );
        }

        completed.offers = Pages::default();
        completed.inverse_offers = Pages::default();
        completed.offered = Sum::default();
        let facts = Arc::new(FrameworkFacts {
            connected: false,
            active: false,
            recovered: false,
            unregistered_unix_ns: Some(unix_ns),
            ..(*completed.facts).clone()
        });
        completed.facts = Arc::clone(&facts);
        self.roles.update_subscription(&facts.info, Direction::Subtract);

        self.latest_events.record_end(&*entry);
        self.completed.push_back(entry);
        while self.completed.len() > self.history_limits.completed_frameworks {
            let oldest = self.completed.pop_front();
            self.history_bytes -= oldest.map_or(0, |oldest| oldest.completed_bytes);
        }

        self.publish(EventData::FrameworkRemoved(facts));
    }
}
