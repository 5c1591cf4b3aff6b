//! Tracks the pending calls and the heartbeats of a subscription's connection.

use std::collections::{HashMap, VecDeque};

use mezzo_types::MesosPhrase;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};

use super::{
    Api, FIRST_SEQUENCE, Link, LinkError, Liveness, NumberedCall, Outcome, ServerMessage,
    UNTRACKED_SEQUENCE,
};
use crate::error::CallError;
use crate::heartbeat::Watchdog;

/// Maximum number of calls whose results are awaited. Further calls wait in the command queue.
const MAX_PENDING: usize = 4096;

/// A call on its way from the application to the server.
pub(crate) struct Command<A: Api> {
    pub(crate) name: &'static str,
    pub(crate) call: A::Call,
    pub(crate) reply: oneshot::Sender<Result<(), CallError>>,
}

impl<A: Api> Command<A> {
    pub(crate) fn refuse_disconnected(self) {
        // Ignore the error: the caller may have stopped waiting.
        let _ =
            self.reply.send(Err(CallError::Disconnected { server: A::SERVER, call: self.name }));
    }

    pub(crate) fn refuse_ended(self) {
        let _ = self.reply.send(Err(CallError::Ended { call: self.name }));
    }
}

struct PendingCall<A: Api> {
    name: &'static str,
    context: Option<A::CallContext>,
    reply: Option<oneshot::Sender<Result<(), CallError>>>,
}

/// The result of [`Session::step`].
pub(crate) enum Step<A: Api> {
    Event(A::Event),
    /// The server answered a call whose result the SDK itself must act on, such as TEARDOWN.
    /// `context` is the [`Api::CallContext`] that was saved when the call was sent.
    Answered {
        context: A::CallContext,
        accepted: bool,
    },
}

/// The state of one connection to the server. Dropping the session drops the reply channels, so
/// unanswered calls fail as disconnected.
pub(crate) struct Session<A: Api> {
    link: Link<A>,
    pending: HashMap<u64, PendingCall<A>>,
    /// Calls that the SDK generates itself, such as heartbeats. They are sent before the
    /// application's calls.
    backlog: VecDeque<(&'static str, A::Call)>,
    next_to_send: Option<NumberedCall<A>>,
    /// The command that ended the last batch. It precedes the commands in the queue.
    next_command: Option<Command<A>>,
    /// See [`Api::batch_max`].
    batch_max: u32,
    sequence: u64,
    watchdog: Watchdog,
}

impl<A: Api> Session<A> {
    /// Creates a session on `link`. `first` is the first event of the subscription.
    pub(crate) fn new(link: Link<A>, first: &A::Event) -> Self {
        let mut session = Session {
            link,
            pending: HashMap::new(),
            backlog: VecDeque::new(),
            next_to_send: None,
            next_command: None,
            batch_max: A::batch_max(first),
            sequence: FIRST_SEQUENCE,
            watchdog: Watchdog::new(A::HEARTBEAT_INTERVAL),
        };
        session.track_heartbeat(first);
        session
    }

    /// Queues a call that the SDK generates itself. Its response is not awaited. The queue has no
    /// size limit, so the caller must limit the number of calls that it adds.
    pub(crate) fn enqueue(&mut self, name: &'static str, call: A::Call) {
        self.backlog.push_back((name, call));
    }

    /// Sends calls from `commands` and handles responses until there is a [`Step`] to return.
    /// Cancel-safe.
    pub(crate) async fn step(
        &mut self,
        commands: &mut mpsc::Receiver<Command<A>>,
    ) -> Result<Step<A>, LinkError> {
        loop {
            let has_capacity = self.pending.len() < MAX_PENDING;
            if has_capacity && self.next_to_send.is_none() {
                if let Some((name, call)) = self.backlog.pop_front() {
                    self.queue(name, call, None);
                } else if let Some(command) = self.next_command.take() {
                    self.queue_batch(command, commands);
                }
            }

            let deadline = self.watchdog.deadline();
            // Clone the sender, so that the permit from `reserve` does not borrow `self`. The other
            // branches of the `select!` need to change `self`.
            let outgoing = self.link.outgoing.clone();
            tokio::select! {
                // Cancel-safe: a partial message stays in the stream.
                received = self.link.incoming.next(self.pending.len()) => match received? {
                    ServerMessage::Event(event) => {
                        self.track_heartbeat(&event);
                        return Ok(Step::Event(event));
                    }
                    ServerMessage::Outcome(outcome) => {
                        self.watchdog.received(Instant::now());
                        if let Some(step) = self.complete_call(outcome) {
                            return Ok(step);
                        }
                    }
                },
                // Cancel-safe: if another branch wins, no slot in the channel stays reserved.
                permit = outgoing.reserve(), if self.next_to_send.is_some() => {
                    match (permit, self.next_to_send.take()) {
                        (Ok(permit), Some(numbered)) => permit.send(numbered),
                        _ => return Err(LinkError::CallsClosed(A::SERVER)),
                    }
                }
                // Cancel-safe: a command is either received or still in the queue.
                Some(command) = commands.recv(), if has_capacity && self.next_to_send.is_none() => {
                    self.queue_batch(command, commands);
                }
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {
                    return Err(LinkError::Silent(A::SERVER));
                }
            }
        }
    }

    /// Queues `first`, together with the waiting commands that fit into the same call. A command
    /// whose result is awaited cannot join, because a batch has only one result.
    fn queue_batch(&mut self, mut first: Command<A>, commands: &mut mpsc::Receiver<Command<A>>) {
        while self.batch_max > 1
            && let Ok(mut next) = commands.try_recv()
        {
            let is_merged =
                next.reply.is_closed() && A::merge(&mut first.call, &mut next.call, self.batch_max);
            if !is_merged {
                self.next_command = Some(next);
                break;
            }
        }

        self.queue(first.name, first.call, Some(first.reply));
    }

    fn queue(
        &mut self,
        name: &'static str,
        call: A::Call,
        reply: Option<oneshot::Sender<Result<(), CallError>>>,
    ) {
        let context = A::call_context(&call);
        // `Calls::queue` drops the receiver of the reply, because its caller needs no result.
        if context.is_none() && reply.as_ref().is_some_and(oneshot::Sender::is_closed) {
            self.next_to_send = Some((UNTRACKED_SEQUENCE, call));
            return;
        }
        self.sequence += 1;
        self.pending.insert(self.sequence, PendingCall { name, context, reply });
        self.next_to_send = Some((self.sequence, call));
    }

    fn track_heartbeat(&mut self, event: &A::Event) {
        let now = Instant::now();
        match A::liveness(event) {
            Liveness::Announced(interval) => self.watchdog.announced(interval, now),
            Liveness::Heartbeat => self.watchdog.record_heartbeat(now),
            Liveness::Alive => self.watchdog.received(now),
        }
    }

    /// Delivers the result of a call to its caller.
    fn complete_call(&mut self, outcome: Outcome) -> Option<Step<A>> {
        let PendingCall { name, context, reply } = self.pending.remove(&outcome.sequence)?;
        let accepted = (200..300).contains(&outcome.code);

        if let Some(reply) = reply {
            let result = if accepted {
                Ok(())
            } else if is_subscription_closed(&outcome) {
                Err(CallError::Disconnected { server: A::SERVER, call: name })
            } else {
                Err(CallError::Refused {
                    server: A::SERVER,
                    call: name,
                    code: outcome.code,
                    message: outcome.message,
                })
            };
            // Ignore the error: the caller may have stopped waiting.
            let _ = reply.send(result);
        }

        context.map(|context| Step::Answered { context, accepted })
    }
}

/// Returns whether the call failed only because the server has already closed the subscription.
fn is_subscription_closed(outcome: &Outcome) -> bool {
    let phrases = [MesosPhrase::FrameworkNotSubscribed, MesosPhrase::ExecutorNotSubscribed];
    outcome.code == 403 && phrases.iter().any(|phrase| phrase.begins(&outcome.message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_phrases_of_mesos_mean_a_closed_subscription() {
        for (message, is_closed) in [
            ("Framework is not subscribed: 'F1' has no open subscription", true),
            ("Executor is not subscribed", true),
            ("the framework is not subscribed to that role", false),
        ] {
            let outcome = Outcome { sequence: 2, code: 403, message: message.to_owned() };
            assert_eq!(is_subscription_closed(&outcome), is_closed, "{message}");
        }
    }
}
