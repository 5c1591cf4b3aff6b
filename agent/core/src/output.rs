//! The queue of effects that the core asks `mezzo-agent` to carry out. Checkpoint writes are
//! numbered, so that other effects can wait until a given write is durable.

use std::collections::VecDeque;

use mezzo_proto::internal::v1::{AgentToMaster, agent_to_master};
use mezzo_types::Position;

use crate::effect::{Change, Effect, Persist, ViewChange};
use crate::input::LinkId;
use crate::invariants::Violation;

#[derive(Debug)]
pub(crate) struct Output {
    effects: VecDeque<Effect>,
    /// Sequence number of the latest checkpoint write ([`Effect::Persist`]).
    position: Position,
}

impl Output {
    pub(crate) fn new() -> Self {
        Output { effects: VecDeque::new(), position: Position::NONE }
    }

    pub(crate) fn position(&self) -> Position {
        self.position
    }

    /// Queues an atomic write to the checkpoint. The write survives a crash of the agent process,
    /// but is not synced to disk.
    pub(crate) fn persist(&mut self, changes: Vec<Change>) {
        self.push(Effect::Persist(Persist { changes, synced: false }));
    }

    /// Like [`Self::persist`], but skips an empty batch.
    pub(crate) fn persist_if_any(&mut self, changes: Vec<Change>) {
        if !changes.is_empty() {
            self.persist(changes);
        }
    }

    /// Queues an atomic write to the checkpoint that is synced to disk, so that it also survives a
    /// power loss.
    pub(crate) fn persist_synced(&mut self, changes: Vec<Change>) {
        self.push(Effect::Persist(Persist { changes, synced: true }));
    }

    /// Sends a message to the master once all earlier checkpoint writes are durable.
    pub(crate) fn send(&mut self, link: LinkId, message: agent_to_master::Message) {
        self.send_after(link, message, self.position);
    }

    pub(crate) fn send_after(
        &mut self,
        link: LinkId,
        message: agent_to_master::Message,
        after: Position,
    ) {
        let message = Box::new(AgentToMaster { message: Some(message) });
        self.push(Effect::Send { link, message, after });
    }

    pub(crate) fn view(&mut self, change: ViewChange) {
        self.push(Effect::View(change));
    }

    /// Queues an effect that waits until all earlier checkpoint writes are durable.
    pub(crate) fn when_durable(&mut self, effect: impl FnOnce(Position) -> Effect) {
        self.push(effect(self.position));
    }

    pub(crate) fn push(&mut self, effect: Effect) {
        if matches!(effect, Effect::Persist(_)) {
            self.position = self.position.next();
        }
        self.effects.push_back(effect);
    }

    pub(crate) fn pop(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    pub(crate) fn take_views(&mut self) -> Vec<ViewChange> {
        let mut views = Vec::new();
        for effect in std::mem::take(&mut self.effects) {
            match effect {
                Effect::View(change) => views.push(change),
                effect => self.effects.push_back(effect),
            }
        }
        views
    }

    /// Checks that no effect waits for a checkpoint write that comes later in the queue.
    pub(crate) fn check_invariants(&self) -> Result<(), Violation> {
        let is_persist = |effect: &&Effect| matches!(effect, Effect::Persist(_));
        let queued_writes = self.effects.iter().filter(is_persist).count() as u64;
        let mut position = Position(self.position.0 - queued_writes);
        for effect in &self.effects {
            if matches!(effect, Effect::Persist(_)) {
                position = position.next();
            } else if effect.after() > position {
                return Err(Violation::Position(effect.after()));
            }
        }
        Ok(())
    }
}
