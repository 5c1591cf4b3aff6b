//! The queue of the master's effects, and the counter of log positions.

use std::collections::VecDeque;

use mezzo_proto::internal::v1::{MasterToAgent, master_to_agent};
use mezzo_proto::storage::v1::Command;
use mezzo_proto::storage::v1::command::Command as CommandKind;
use mezzo_proto::v1::scheduler::Event;
use mezzo_types::{AgentId, Position};

use crate::effect::{Answer, AuditRecord, Effect, ViewChange};
use crate::input::{LinkId, RequestId, StreamId};
use crate::refusal::Refusal;

/// Queue of effects (messages, log writes and so on) that the I/O layer has yet to carry out. The
/// n-th `Persist` effect has log position n. Only this module adds effects, so that `position`
/// always equals the number of `Persist` effects added.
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

    /// Returns the log position of the newest command. A message that waits for this position is
    /// sent only after all commands so far are committed.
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

    /// Queues an update of the API view (the copy of the state that serves reads).
    pub(crate) fn view(&mut self, change: ViewChange) {
        self.effects.push_back(Effect::View(Box::new(change)));
    }

    /// Adds a line to the audit log.
    pub(crate) fn audit(&mut self, decision: AuditRecord) {
        self.effects.push_back(Effect::Audit(Box::new(decision)));
    }

    /// Queues the log line for an agent that is being marked unreachable.
    pub(crate) fn log_unreachable(&mut self, agent: AgentId, hostname: String) {
        self.effects.push_back(Effect::LogUnreachable { agent, hostname });
    }

    /// Queues the log line for an agent whose host rebooted and joined as `successor`.
    pub(crate) fn log_replaced(&mut self, agent: AgentId, successor: AgentId) {
        self.effects.push_back(Effect::LogReplaced { agent, successor });
    }

    /// Queues the effect that stops the master with this reason.
    pub(crate) fn halt(&mut self, reason: String) {
        self.effects.push_back(Effect::Halt(reason));
    }
}
