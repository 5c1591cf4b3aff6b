//! Effects of the master, in order, and the position of the log that they lead to.

use std::collections::VecDeque;

use mezzo_proto::internal::v1::{MasterToAgent, master_to_agent};
use mezzo_proto::storage::v1::Command;
use mezzo_proto::storage::v1::command::Command as CommandKind;
use mezzo_proto::v1::scheduler::Event;
use mezzo_types::Position;

use crate::effect::{Answer, Decision, Effect, Refusal, ViewChange};
use crate::input::{LinkId, RequestId, StreamId};

/// Effects that the shell has not taken yet. Positions count the commands among all effects so far, therefore only this
/// module adds effects.
#[derive(Debug, Default)]
pub(crate) struct Output {
    effects: VecDeque<Effect>,
    position: Position,
}

impl Output {
    /// Takes the next effect.
    pub(crate) fn poll(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    /// Appends a command to the log. Returns its position, for messages that depend on it.
    pub(crate) fn persist(&mut self, command: CommandKind) -> Position {
        self.position = Position(self.position.0 + 1);
        self.effects.push_back(Effect::Persist(Box::new(Command { command: Some(command) })));
        self.position
    }

    /// Returns the position of the newest command: a message that depends on it depends on every decision so far.
    pub(crate) fn last_position(&self) -> Position {
        self.position
    }

    pub(crate) fn send_event(&mut self, stream: StreamId, event: Event, after: Position) {
        self.effects.push_back(Effect::Event { stream, event: Box::new(event), after });
    }

    pub(crate) fn close_stream(&mut self, stream: StreamId) {
        self.effects.push_back(Effect::CloseStream { stream, after: Position(0) });
    }

    pub(crate) fn send_agent(
        &mut self,
        link: LinkId,
        message: master_to_agent::Message,
        after: Position,
    ) {
        let message = Box::new(MasterToAgent { message: Some(message) });
        self.effects.push_back(Effect::Agent { link, message, after });
    }

    pub(crate) fn close_link(&mut self, link: LinkId, after: Position) {
        self.effects.push_back(Effect::CloseLink { link, after });
    }

    pub(crate) fn reply(&mut self, request: RequestId, result: Result<Answer, Refusal>) {
        self.reply_after(request, result, Position(0));
    }

    pub(crate) fn reply_after(
        &mut self,
        request: RequestId,
        result: Result<Answer, Refusal>,
        after: Position,
    ) {
        self.effects.push_back(Effect::Reply { request, result, after });
    }

    /// Tells readers of the state what changed.
    pub(crate) fn view(&mut self, change: ViewChange) {
        self.effects.push_back(Effect::View(Box::new(change)));
    }

    /// Adds a line to the audit log.
    pub(crate) fn audit(&mut self, decision: Decision) {
        self.effects.push_back(Effect::Audit(Box::new(decision)));
    }

    /// Stops the master and says why.
    pub(crate) fn halt(&mut self, reason: String) {
        self.effects.push_back(Effect::Halt(reason));
    }
}
