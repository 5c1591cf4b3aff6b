//! The log's thread.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use crate::clock::Clock;
use crate::dispatcher::Dispatcher;
use crate::effect::Effect;
use crate::error::LogError;
use crate::event::LogEvent;
use crate::events::EventSender;
use crate::node::Node;
use crate::queue::{Command, StateSent, Work};
use crate::status::Leadership;
use crate::transport::{Inbox, Transport};

/// When the leader is lost, the followers start elections one after another, with this delay
/// between them. The delay is long enough for one election, including its two disk syncs.
const ELECTION_STAGGER: Duration = Duration::from_millis(10);
/// Maximum random delay before a node starts its first election after startup. Retries of a failed
/// election use multiples of this delay.
const JITTER: Duration = Duration::from_millis(20);

/// Number of times that a node without a leader quickly starts another election, before it falls
/// back to waiting for the election timeout. The maximum random delay doubles with each retry. An
/// election can fail because other nodes notice the leader's failure late, votes are split, or
/// disks are slow.
const RETRIES: u32 = 5;

pub(crate) struct Worker {
    node: Node,
    inbox: Inbox,
    dispatcher: Dispatcher,
    clock: Clock,
    retries: u32,
}

impl Worker {
    pub fn new(
        node: Node,
        inbox: Inbox,
        transport: Box<dyn Transport>,
        events: EventSender,
    ) -> Self {
        let clock = Clock::new(node.config().tick);
        let dispatcher = Dispatcher::new(events, transport, inbox.clone());
        Self { node, inbox, dispatcher, clock, retries: 0 }
    }

    pub fn run(mut self) {
        // Raft panics on errors such as a failed read. Stop only the log, not the process.
        let outcome = catch_unwind(AssertUnwindSafe(|| self.run_loop()))
            .unwrap_or_else(|panic| Err(LogError::Raft { reason: panic_text(&*panic) }));

        self.inbox.queue.close();
        self.inbox.status.lock().leading = None;
        self.inbox.store.lock().take();

        // Release the store before closing the channel, so that the application can reopen it after
        // the last event.
        let Self { node, dispatcher, .. } = self;
        let events = dispatcher.shut_down();
        drop(node);

        if let Err(error) = outcome {
            tracing::error!(
                error = %error,
                source = ?std::error::Error::source(&error),
                "the replicated log has stopped because of an error"
            );
            events.send([LogEvent::Failed { error }]);
        }
    }

    /// The main loop of the log's thread. Each iteration (a round) takes the queued inputs, appends
    /// the new entries, syncs them to disk once, and delivers the committed entries. Inputs that
    /// arrive during a sync form the next round.
    fn run_loop(&mut self) -> Result<(), LogError> {
        self.drive()?;
        if self.node.is_alone() {
            self.node.campaign()?;
            self.drive()?;
        } else {
            // A node that has just started does not know the leader, so start an election soon
            // instead of waiting for the election timeout. This is harmless if the group has a
            // leader, because the other nodes then ignore the vote requests.
            self.retries = RETRIES;
            self.campaign_early(Duration::ZERO, JITTER);
        }
        self.publish();

        loop {
            if self.node.is_at_write_limit() {
                self.finish_write()?;
            }

            let due = self.node.due_ticks().map(|ticks| ticks.min(self.max_ticks_per_wakeup()));
            let max_wait = due.map(|ticks| self.clock.time_until(ticks));
            let Some(work) = self.inbox.queue.take(max_wait) else { return self.drive() };
            if self.dispatcher.events.is_closed() {
                return Ok(());
            }

            let applied = work.applied;
            while work.synced_ready_number.is_some_and(|number| self.node.is_written(number)) {
                self.finish_write()?;
            }
            self.round(work)?;
            self.dispatcher.flush();
            self.sync()?;

            if let Some(index) = applied {
                self.node.applied(index).map_err(LogError::Write)?;
            }
            self.publish();
        }
    }

    fn round(&mut self, work: Work) -> Result<(), LogError> {
        let max_ticks = self.max_ticks_per_wakeup();
        let Self { node, dispatcher, .. } = self;
        let mut emit = |effect| dispatcher.dispatch(effect);

        for StateSent { recipient, is_complete } in work.sent_snapshots {
            node.state_sent(recipient, is_complete);
        }
        for incoming in work.messages {
            if let Err(error) = node.step(incoming.from, &incoming.message, &mut emit) {
                tracing::debug!(
                    error = %error,
                    source = ?std::error::Error::source(&error),
                    "rejected a raft message from another node"
                );
            }
        }

        let mut lost = Vec::new();
        for command in work.commands {
            match command {
                Command::Read { token } => node.read_index(token, &mut emit),
                Command::Change { token, change } => {
                    // Let raft finish processing the messages received so far, because they may
                    // affect whether the membership change is allowed.
                    node.drive(&mut emit)?;
                    node.propose_change(token, change, &mut emit);
                }
                Command::Transfer { token, node_id } => {
                    if let Err(reason) = node.transfer_leader(node_id) {
                        emit(Effect::Event(LogEvent::Dropped { token, reason }));
                    }
                }
                Command::Campaign => {
                    node.drive(&mut emit)?;
                    node.campaign()?;
                }
                Command::Lost { node_id } => {
                    node.unreachable(node_id);
                    lost.push(node_id);
                }
                Command::Unreachable { node_id } => node.unreachable(node_id),
                Command::Absent { index } => node.note_absence(index),
                Command::Snapshot(state) => node.restore(state, &mut emit)?,
            }
        }
        node.propose_all(work.proposals, &mut emit);

        // Advance the clock only after processing the messages. After a stall, this node then sees
        // the leader's heartbeats before its election timeout expires.
        let ticks = self.clock.take_ticks(max_ticks);
        if node.is_writing() && node.due_ticks().is_some_and(|due| due <= ticks) {
            // A heartbeat or timeout is due, so wait for the pending disk sync first. This
            // deliberately blocks a leader whose disk hangs: it stops sending heartbeats, and the
            // other nodes elect a new leader.
            node.drive(&mut emit)?;
        }
        for _ in 0..ticks {
            node.tick()?;
        }
        node.drive_ahead(&mut emit)?;

        if lost.into_iter().any(|node_id| self.node.leader() == Some(node_id)) {
            self.retries = RETRIES;
            self.campaign_early(ELECTION_STAGGER * self.node.campaign_rank(), ELECTION_STAGGER / 4);
            // While this node still had a leader, it may have ignored another node's pre-vote
            // request. `schedule_early_campaign` has passed that request to raft again, so run raft
            // now to send the response.
            self.drive()?;
        } else if self.node.leader().is_some() {
            self.retries = 0;
        } else if self.retries > 0 && !self.node.has_early_campaign() {
            self.campaign_early(Duration::ZERO, JITTER * (2 << (RETRIES - self.retries)));
            self.retries -= 1;
        }
        Ok(())
    }

    /// Returns the maximum number of ticks by which Raft's clock advances when this thread wakes
    /// up. The thread can stall on a slow disk, a slow application or a paused machine, and then
    /// processes no heartbeats. Without this limit, a long stall would look like a silent leader
    /// and start an election.
    fn max_ticks_per_wakeup(&self) -> usize {
        (self.node.config().election_ticks / 4).max(1)
    }

    /// Makes this node start an election after `delay` plus a random delay of up to `max_jitter`.
    fn campaign_early(&mut self, delay: Duration, max_jitter: Duration) {
        let tick = self.node.config().tick.max(Duration::from_micros(1));
        let ticks = |time: Duration| (time.as_nanos() / tick.as_nanos()) as usize;
        let jitter_ticks = self.node.random_ticks(ticks(max_jitter).max(1));
        self.node.forget_leader(ticks(delay) + jitter_ticks);
    }

    fn drive(&mut self) -> Result<(), LogError> {
        let Self { node, dispatcher, .. } = self;
        node.drive(&mut |effect| dispatcher.dispatch(effect))
    }

    /// Syncs the newest write of log entries to disk: in the background if more work is waiting,
    /// otherwise on this thread.
    fn sync(&mut self) -> Result<(), LogError> {
        if !self.node.needs_sync() {
            return Ok(());
        }

        let queue = &self.inbox.queue;
        let has_more_work = self.node.is_at_write_limit() || !queue.is_idle();
        let queue = Arc::clone(queue);
        if has_more_work && self.node.begin_write(move |number| queue.mark_synced(number)) {
            return Ok(());
        }

        self.drive()?;
        self.dispatcher.flush();
        Ok(())
    }

    /// Waits for the oldest pending sync, and immediately delivers the entries that it commits.
    fn finish_write(&mut self) -> Result<(), LogError> {
        let Self { node, dispatcher, .. } = self;
        node.finish_write(&mut |effect| dispatcher.dispatch(effect))?;
        self.dispatcher.flush();
        self.sync()
    }

    /// Sends the buffered events to the application, and publishes the group id, the membership,
    /// the status and the leadership.
    fn publish(&mut self) {
        self.dispatcher.flush();

        if let Some(group) = self.node.group() {
            self.inbox.group.send_if_modified(|current| current.replace(group) != Some(group));
        }
        if self.inbox.membership.borrow().index != self.node.raw.store().conf_index() {
            self.inbox.membership.send_replace(self.node.membership());
        }

        let status = self.node.status();
        let leadership = Leadership { role: status.role, leader: status.leader };
        // Store the status first, because the watchers of the leadership read the term from it.
        *self.inbox.status.lock() = status;
        self.inbox
            .leadership
            .send_if_modified(|current| std::mem::replace(current, leadership) != leadership);
    }
}

fn panic_text(panic: &(dyn Any + Send)) -> String {
    if let Some(text) = panic.downcast_ref::<String>() {
        text.clone()
    } else if let Some(text) = panic.downcast_ref::<&str>() {
        (*text).to_owned()
    } else {
        "panicked".to_owned()
    }
}
