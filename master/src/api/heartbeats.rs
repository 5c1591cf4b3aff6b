//! The heartbeats of an agent's link. The leader loop hears of them only when they stop or resume,
//! so they cost it nothing, and cannot keep an agent with a hung core reachable.
//!
//! Other messages in both directions replace a heartbeat, so a busy cluster needs fewer heartbeats
//! than an idle cluster.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use mezzo_clock::Timer;
use mezzo_master_detector::{HEARTBEAT_GRACE, heartbeat_interval};
use mezzo_proto::internal::v1::{Heartbeat, MasterToAgent, Registered, master_to_agent};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::leader::handle::LinkSender;

/// Heartbeats are sent at multiples of this time, so that many links share one wake-up of the
/// process.
const SLOT_MS: u64 = 100;
/// Number of heartbeats without a message from the agent after which the heartbeats pause.
/// Otherwise they would pile up while either side is stalled, and HTTP/2 libraries close a
/// connection that has many small unread frames.
const UNANSWERED_MAX: usize = 2;

/// The pace that all links share.
#[derive(Debug)]
pub(super) struct Pace {
    start: Instant,
    /// Number of links with heartbeats.
    link_count: AtomicUsize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The agent has not said that it answers heartbeats.
    Off,
    /// The agent answers heartbeats, and waits for `Registered`.
    Agreed,
    /// Heartbeats follow each other at this interval.
    Running(Duration),
}

/// The record of an agent's messages, which both halves of its link share.
#[derive(Debug, Default)]
struct Answers {
    /// Time of the last message, in milliseconds since [`Pace::start`].
    last_ms: AtomicU64,
    /// Number of heartbeats that were due since the last message.
    missing: AtomicUsize,
}

impl Pace {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self { start: Instant::now(), link_count: AtomicUsize::new(0) })
    }

    /// Returns the halves for the two directions of a new link.
    pub(super) fn link(self: &Arc<Self>) -> (HeartbeatTimer, SilenceMonitor) {
        let phase = watch::Sender::new(Phase::Off);
        let answers = Arc::new(Answers::default());
        let timer = HeartbeatTimer {
            pace: Arc::clone(self),
            phase: phase.clone(),
            answers: Arc::clone(&answers),
            last_sent_ms: 0,
            due: None,
            timer: Timer::default(),
        };
        (timer, SilenceMonitor { pace: Arc::clone(self), phase, answers, timer: Timer::default() })
    }

    fn now_ms(&self) -> u64 {
        self.start.elapsed().as_millis() as u64
    }

    fn interval(&self) -> Duration {
        heartbeat_interval(self.link_count.load(Ordering::Relaxed))
    }

    /// Returns the last slot within `interval` after `time_ms`.
    fn slot_after(&self, time_ms: u64, interval: Duration) -> Instant {
        let due_ms = time_ms + interval.as_millis() as u64;
        self.start + Duration::from_millis(due_ms - due_ms % SLOT_MS)
    }
}

/// Produces the heartbeats for one agent.
#[derive(Debug)]
pub(super) struct HeartbeatTimer {
    pace: Arc<Pace>,
    phase: watch::Sender<Phase>,
    answers: Arc<Answers>,
    /// Time of the last other message to the agent, in milliseconds since [`Pace::start`].
    last_sent_ms: u64,
    due: Option<Instant>,
    timer: Timer,
}

impl HeartbeatTimer {
    /// Starts the heartbeats if the agent answers them, and announces them in `registered`.
    pub(super) fn start(&mut self, registered: &mut Registered) {
        if *self.phase.borrow() == Phase::Agreed {
            self.pace.link_count.fetch_add(1, Ordering::Relaxed);
            registered.heartbeat_interval_ms = self.schedule();
        }
    }

    /// Notes that another message is being sent to the agent.
    pub(super) fn message_sent(&mut self) {
        self.last_sent_ms = self.pace.now_ms();
    }

    /// Waits for the next heartbeat. Cancel-safe.
    pub(super) async fn next(&mut self) -> MasterToAgent {
        loop {
            self.timer.until(self.due).await;
            let postponed = self.due_after_exchange();
            if postponed > self.due {
                self.due = postponed;
                continue;
            }

            let heartbeat = Heartbeat { interval_ms: self.schedule() };
            if self.answers.missing.fetch_add(1, Ordering::Relaxed) < UNANSWERED_MAX {
                let message = Some(master_to_agent::Message::Heartbeat(heartbeat));
                return MasterToAgent { message };
            }
        }
    }

    /// Returns the time by which either side needs a heartbeat, counted from the last message that
    /// it has received.
    fn due_after_exchange(&self) -> Option<Instant> {
        let Phase::Running(announced) = *self.phase.borrow() else { return None };
        let exchange_ms = self.last_sent_ms.min(self.answers.last_ms.load(Ordering::Relaxed));
        Some(self.pace.slot_after(exchange_ms, announced.min(self.pace.interval())))
    }

    /// Plans the next heartbeat, and returns the interval in milliseconds.
    fn schedule(&mut self) -> u64 {
        let interval = self.pace.interval();
        self.due = Some(self.pace.slot_after(self.pace.now_ms(), interval));
        // Wake the monitor only at the start. Later it reads the interval after each message.
        self.phase.send_if_modified(|phase| {
            std::mem::replace(phase, Phase::Running(interval)) == Phase::Agreed
        });
        interval.as_millis() as u64
    }
}

impl Drop for HeartbeatTimer {
    fn drop(&mut self) {
        if self.due.is_some() {
            self.pace.link_count.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

/// Notices when one agent misses a heartbeat.
#[derive(Debug)]
pub(super) struct SilenceMonitor {
    pace: Arc<Pace>,
    phase: watch::Sender<Phase>,
    answers: Arc<Answers>,
    timer: Timer,
}

impl SilenceMonitor {
    /// Notes that the agent answers heartbeats.
    pub(super) fn agree(&self) {
        if *self.phase.borrow() == Phase::Off {
            self.phase.send_replace(Phase::Agreed);
        }
    }

    /// Awaits the agent's next message, and tells the leader loop if it is late. Only the time in
    /// this call counts as silence, and not the time for which a busy master leaves the link
    /// unread.
    pub(super) async fn receive<T, E>(
        &mut self,
        message: impl Future<Output = Result<Option<T>, E>>,
        sender: &LinkSender,
    ) -> Result<Option<T>, E> {
        self.answers.last_ms.store(self.pace.now_ms(), Ordering::Relaxed);
        self.answers.missing.store(0, Ordering::Relaxed);

        let mut message = pin!(message);
        tokio::select! {
            biased;
            received = &mut message => return received,
            // The reports are rare. Boxing them keeps the tasks of idle links small.
            silent_for = self.overdue() => Box::pin(sender.overdue(silent_for)).await,
        }

        let received = message.await?;
        if received.is_some() {
            Box::pin(sender.answered()).await;
        }
        Ok(received)
    }

    /// Waits for as long as the agent may be silent, and returns that time.
    async fn overdue(&mut self) -> Duration {
        loop {
            let phase = *self.phase.borrow();
            if let Phase::Running(interval) = phase {
                let silence = interval + HEARTBEAT_GRACE;
                self.timer.until(Some(Instant::now() + silence)).await;
                return silence;
            }
            // The channel cannot close, because `self` is a sender.
            let mut phases = self.phase.subscribe();
            phases.wait_for(|current| *current != phase).await.ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{sleep, timeout};

    use super::*;
    use crate::leader::detection::Observation::{self, Answered, Overdue};
    use crate::leader::handle::{Handle, Message};

    const MINUTE: Duration = Duration::from_secs(60);

    /// Returns the reports about a link on which `message`, or else the end of the stream, arrives
    /// after `delay`.
    async fn reports(
        monitor: &mut SilenceMonitor,
        delay: Duration,
        message: Option<()>,
    ) -> Vec<Observation> {
        let (handle, mut inbox) = Handle::new();
        let link = handle.link(None, None).await.unwrap();
        let arrival = async {
            sleep(delay).await;
            Ok::<_, ()>(message)
        };
        assert_eq!(monitor.receive(arrival, &link.sender).await, Ok(message));

        let mut reports = Vec::new();
        while let Some(message) = inbox.try_recv() {
            if let Message::Observation(observation) = message {
                reports.push(observation);
            }
        }
        reports
    }

    #[tokio::test(start_paused = true)]
    async fn agent_that_answers_no_heartbeats_gets_none_and_is_never_overdue() {
        let (mut timer, mut monitor) = Pace::new().link();
        let mut registered = Registered::default();
        timer.start(&mut registered);
        assert_eq!(registered.heartbeat_interval_ms, 0);
        timeout(MINUTE, timer.next()).await.unwrap_err();
        assert!(reports(&mut monitor, MINUTE, Some(())).await.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn heartbeats_pause_until_the_link_is_read_again() {
        let (mut timer, mut monitor) = Pace::new().link();
        monitor.agree();
        timer.start(&mut Registered::default());
        for _ in 0..UNANSWERED_MAX {
            timer.next().await;
        }
        timeout(MINUTE, timer.next()).await.unwrap_err();
        reports(&mut monitor, Duration::ZERO, Some(())).await;
        timeout(MINUTE, timer.next()).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn only_messages_in_both_directions_postpone_a_heartbeat() {
        for (sends, receives, due_ms) in [(true, false, 500), (false, true, 500), (true, true, 800)]
        {
            let start = Instant::now();
            let (mut timer, mut monitor) = Pace::new().link();
            monitor.agree();
            timer.start(&mut Registered::default());

            sleep(Duration::from_millis(300)).await;
            if sends {
                timer.message_sent();
            }
            if receives {
                reports(&mut monitor, Duration::ZERO, Some(())).await;
            }

            timer.next().await;
            assert_eq!(start.elapsed(), Duration::from_millis(due_ms));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_for_the_master_is_no_silence() {
        let (mut timer, mut monitor) = Pace::new().link();
        monitor.agree();
        assert!(reports(&mut monitor, MINUTE, Some(())).await.is_empty());
        timer.start(&mut Registered::default());
        sleep(MINUTE).await;
        assert!(reports(&mut monitor, HEARTBEAT_GRACE, Some(())).await.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn late_message_is_an_answer_but_end_of_stream_is_not() {
        let (mut timer, mut monitor) = Pace::new().link();
        monitor.agree();
        let register = async {
            sleep(HEARTBEAT_GRACE).await;
            timer.start(&mut Registered::default());
        };
        let (late, ()) = tokio::join!(reports(&mut monitor, MINUTE, Some(())), register);
        assert!(matches!(late[..], [Overdue { .. }, Answered { .. }]));
        assert!(matches!(reports(&mut monitor, MINUTE, None).await[..], [Overdue { .. }]));
    }
}
