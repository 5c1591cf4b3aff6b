//! The judgement of the way to one peer and back.
//!
//! | The peer | Its answer to a probe | Verdict |
//! |---|---|---|
//! | works | the agent's echo | passes |
//! | restarts its agent | the kernel's refusal | passes |
//! | is frozen, off, cut off, or has booted without its agent | none | fails |

use serde::{Deserialize, Serialize};

use super::check::{Check, ROUND_MS, Schedule};

/// Finds an outage within 2.5 s. If 30 % of the packets are lost in each direction, one series in
/// 600 million fails.
const SMALL: Schedule = Schedule { interval_ms: ROUND_MS, misses_max: 30 };
/// Full-sized probes are rare, because traffic can cost money. They fail later than small probes,
/// so that an outage never looks like a wrong MTU.
const FULL: Schedule = Schedule { interval_ms: 5000, misses_max: 60 };

/// Age at which a fault is reported. By then the master suspects a dead or frozen machine, and so
/// does not take its silence for a fault of the network.
const REPORT_DELAY_MS: u64 = 20_000;
/// Time for which a probe from the peer shows that its packets arrive.
const HEARD_MS: u64 = 5000;
/// Number of consecutive refusals, about one a second, that end a fault of the MTU. The fault
/// outlasts a restart of the peer's agent, but no echo could end it after a downgrade.
const REFUSALS_MAX: u32 = 60;

/// The way in which the tunnel to a peer fails. The agent stores it as JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PathFault {
    /// The peer answers no probe.
    Silent,
    /// The peer answers no probe, but its own probes arrive.
    OneWay,
    /// The peer answers only small probes.
    Mtu,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Size {
    Small,
    /// A packet as large as the tunnel's MTU.
    Full,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Answer {
    Echo(Size),
    /// "Port unreachable", which a kernel sends at most once a second.
    Refusal,
}

/// All times are milliseconds of a monotonic clock.
#[derive(Debug)]
pub(crate) struct Path {
    small: Check,
    full: Check,
    /// Number of refusals since the last echo.
    refusals: u32,
    /// Arrival of the peer's last probe during the present failure.
    heard_ms: Option<u64>,
}

impl Path {
    /// Continues with the `fault` that the agent's previous run has found.
    pub fn new(now_ms: u64, fault: Option<PathFault>) -> Self {
        let mut small = Check::new(SMALL);
        let mut full = Check::new(FULL);
        match fault {
            Some(PathFault::Silent | PathFault::OneWay) => small.fail(now_ms),
            Some(PathFault::Mtu) => full.fail(now_ms),
            None => {}
        }
        Self { small, full, refusals: 0, heard_ms: None }
    }

    pub fn handle_answer(&mut self, answer: Answer) {
        match answer {
            Answer::Echo(Size::Small) => {
                self.refusals = 0;
                self.small.record_answer();
            }
            Answer::Echo(Size::Full) => self.full.record_answer(),
            Answer::Refusal => {
                self.refusals = self.refusals.saturating_add(1);
                self.small.pass();
                if self.refusals >= REFUSALS_MAX {
                    self.full.pass();
                }
            }
        }
        self.heard_ms = None;
    }

    /// Notes that a probe of the peer has arrived.
    pub fn handle_probe(&mut self, now_ms: u64) {
        if self.small.has_failed() {
            self.heard_ms = Some(now_ms);
        }
    }

    /// Returns the next probe to send now. Pass in all answers first.
    pub fn poll_probe(&mut self, now_ms: u64) -> Option<Size> {
        if self.small.due_ms(self.expects_echo()) <= now_ms {
            self.small.record_probe(now_ms);
            return Some(Size::Small);
        }

        if !self.expects_echo() {
            self.full.excuse();
        } else if self.full.due_ms(true) <= now_ms {
            self.full.record_probe(now_ms);
            return Some(Size::Full);
        }
        None
    }

    /// Returns the time for the next call of [`poll_probe`](Self::poll_probe).
    pub fn poll_timeout(&self) -> u64 {
        let small_ms = self.small.due_ms(self.expects_echo());
        if self.expects_echo() { small_ms.min(self.full.due_ms(true)) } else { small_ms }
    }

    /// Returns the reason to avoid the peer.
    pub fn fault(&self, now_ms: u64) -> Option<PathFault> {
        if !self.small.has_failed() {
            return self.full.has_failed().then_some(PathFault::Mtu);
        }
        let is_heard = self.heard_ms.is_some_and(|heard_ms| now_ms < heard_ms + HEARD_MS);
        Some(if is_heard { PathFault::OneWay } else { PathFault::Silent })
    }

    /// Returns the fault to report to the master.
    pub fn lasting_fault(&self, now_ms: u64) -> Option<PathFault> {
        let check = if self.small.has_failed() { &self.small } else { &self.full };
        if now_ms < check.failing_since_ms()? + REPORT_DELAY_MS {
            return None;
        }
        self.fault(now_ms)
    }

    /// Refusals are too rare for a burst of probes, and do not tell the size of their probe.
    fn expects_echo(&self) -> bool {
        self.refusals == 0 && !self.small.has_failed()
    }
}
