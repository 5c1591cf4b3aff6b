//! A series of probes of one size to one peer.
//!
//! A check counts unanswered probes instead of measuring a silence. An agent that was not running
//! has sent no probes, and so does not blame its peers.

/// Time that the answer to a probe may take, before the probe is repeated.
pub(super) const ROUND_MS: u64 = 500;
/// Time between further repetitions. Many probes in a short time tell an outage from packet loss.
const BURST_PAUSE_MS: u64 = 50;
/// Number of consecutive answers that end a failure.
const RECOVERY_ANSWERS: u32 = 3;

/// The settings of a check.
#[derive(Debug, Clone, Copy)]
pub(super) struct Schedule {
    /// Time between two probes while all are answered.
    pub interval_ms: u64,
    /// Number of consecutive unanswered probes that make the check fail.
    pub misses_max: u32,
}

#[derive(Debug)]
pub(super) struct Check {
    schedule: Schedule,
    sent_ms: Option<u64>,
    /// Number of probes since the last answer.
    unanswered: u32,
    failure: Option<Failure>,
}

#[derive(Debug, Clone, Copy)]
struct Failure {
    since_ms: u64,
    consecutive_answers: u32,
}

impl Check {
    pub fn new(schedule: Schedule) -> Self {
        Self { schedule, sent_ms: None, unanswered: 0, failure: None }
    }

    pub fn has_failed(&self) -> bool {
        self.failure.is_some()
    }

    /// Returns the start of the failure, unless the latest probe gives hope of its end.
    pub fn failing_since_ms(&self) -> Option<u64> {
        let failure = self.failure?;
        (failure.consecutive_answers == 0).then_some(failure.since_ms)
    }

    /// Returns the time of the next probe. It is a multiple of the pause, so that the probes of all
    /// peers share one wake-up.
    pub fn due_ms(&self, may_burst: bool) -> u64 {
        let pause_ms = match self.unanswered {
            _ if self.has_failed() => ROUND_MS,
            0 => self.schedule.interval_ms,
            2.. if may_burst => BURST_PAUSE_MS,
            _ => ROUND_MS,
        };
        self.sent_ms.map_or(0, |sent_ms| (sent_ms + 1).next_multiple_of(pause_ms))
    }

    /// Judges the earlier probes, and counts a new probe.
    pub fn record_probe(&mut self, now_ms: u64) {
        match &mut self.failure {
            Some(failure) if self.unanswered > 0 => failure.consecutive_answers = 0,
            None if self.unanswered >= self.schedule.misses_max => self.fail(now_ms),
            _ => {}
        }

        self.unanswered = self.unanswered.saturating_add(1);
        self.sent_ms = Some(now_ms);
    }

    pub fn record_answer(&mut self) {
        // A peer that was paused answers all its queued probes at once. They count as one.
        if std::mem::take(&mut self.unanswered) == 0 {
            return;
        }

        if let Some(failure) = &mut self.failure {
            failure.consecutive_answers += 1;
            if failure.consecutive_answers >= RECOVERY_ANSWERS {
                self.pass();
            }
        }
    }

    /// Forgets the unanswered probes, because their loss has another explanation.
    pub fn excuse(&mut self) {
        self.unanswered = 0;
    }

    pub fn fail(&mut self, now_ms: u64) {
        self.failure = Some(Failure { since_ms: now_ms, consecutive_answers: 0 });
    }

    pub fn pass(&mut self) {
        self.unanswered = 0;
        self.failure = None;
    }
}
