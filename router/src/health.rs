//! The evidence about one backend, and the conclusions from it. No I/O.
//!
//! A router without a leader keeps its routes, but another app could get the port of an instance
//! that has ended. A backend that refuses a probe therefore gets no more requests until the router
//! has a leader again. The scheduler also assigns each agent's ports in rotation, so apps with
//! fixed host ports should use ports below 31000. Both measures make a mix-up unlikely, but not
//! impossible.

use tokio::time::Instant;

use crate::limits::{BACKEND_START_MAX, BROKEN_PATH_DELAY, FAILURE_PAUSE};

/// The outcome of the latest connect or probe.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Contact {
    #[default]
    Accepted,
    /// A probe has yet to decide.
    Unknown,
    /// The machine is alive, but no process listens on the port.
    Refused,
    /// The machine does not answer.
    Silent,
}

impl Contact {
    pub(crate) fn is_failure(self) -> bool {
        matches!(self, Contact::Refused | Contact::Silent)
    }
}

/// The evidence about the backend's process. The kernel accepts connections even for a frozen
/// process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Process {
    #[default]
    Responsive,
    /// A response is overdue, which may be normal for the app.
    Overdue,
    /// The process has not even closed the connection of a probe.
    Unresponsive,
}

/// The order in which requests prefer backends, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    Up,
    RecentlyFailed,
    Unresponsive,
    Unconfirmed,
    Doubted,
    /// Both unresponsive and unconfirmed. Connects succeed, so a request tries no other backend.
    Frozen,
    Down,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Health {
    contact: Contact,
    pub(crate) process: Process,
    failed_at: Option<Instant>,
    /// The time of the first failed probe since the backend last accepted a connection.
    down_since: Option<Instant>,
    /// True once a connect or a probe has succeeded.
    pub(crate) has_accepted: bool,
    /// True if the masters are out of touch with the backend's agent.
    pub(crate) is_unconfirmed: bool,
    is_suspect: bool,
    is_stale: bool,
    /// True if the port was closed while the backend was suspect or stale. A later listener may
    /// belong to another app.
    is_dropped: bool,
    /// True from the time that a request asks for a probe until the probe starts.
    pub(crate) is_probe_requested: bool,
    /// True while a task probes the backend.
    pub(crate) is_monitored: bool,
    /// True while a task waits for the process to close a probe's connection.
    pub(crate) is_watched: bool,
}

impl Health {
    /// Returns `None` if the backend must get no request.
    pub(crate) fn rank(&self, now: Instant) -> Option<Rank> {
        let has_failed = self.failed_at.is_some_and(|time| now < time + FAILURE_PAUSE);
        match self.contact {
            _ if self.is_dropped => None,
            Contact::Accepted if self.is_frozen() => Some(Rank::Frozen),
            Contact::Accepted if self.is_unconfirmed => Some(Rank::Unconfirmed),
            Contact::Accepted if self.process == Process::Unresponsive => Some(Rank::Unresponsive),
            Contact::Accepted if has_failed => Some(Rank::RecentlyFailed),
            Contact::Accepted => Some(Rank::Up),
            Contact::Unknown => Some(Rank::Doubted),
            Contact::Refused | Contact::Silent => Some(Rank::Down),
        }
    }

    /// Returns whether a request should stop waiting. An unresponsive process is not enough,
    /// because repeated requests would add to the load of a busy app.
    pub(crate) fn is_silent(&self) -> bool {
        self.contact == Contact::Silent || self.is_frozen()
    }

    fn is_frozen(&self) -> bool {
        self.process == Process::Unresponsive && self.is_unconfirmed
    }

    /// Returns whether the connection of the next probe should test the process.
    pub(crate) fn needs_watch(&self) -> bool {
        self.process != Process::Responsive && !self.is_watched
    }

    /// Returns the way in which connects keep failing, unless the masters miss the agent too.
    pub(crate) fn path_failure(&self, now: Instant) -> Option<Contact> {
        let is_lasting = now >= self.down_since? + BROKEN_PATH_DELAY;
        (is_lasting && !self.is_unconfirmed && !self.is_suspect).then_some(self.contact)
    }

    /// Returns whether the backend has been down for longer than a start takes.
    pub(crate) fn is_stuck(&self, now: Instant) -> bool {
        self.down_since.is_some_and(|since| now >= since + BACKEND_START_MAX)
    }

    pub(crate) fn needs_probe(&self) -> bool {
        let is_in_question =
            self.contact != Contact::Accepted || self.may_end_unnoticed() || self.needs_watch();
        self.is_probe_requested || is_in_question && !self.is_dropped
    }

    pub(crate) fn record(&mut self, contact: Contact) {
        // A doubt must not improve the rank of a backend that is down.
        if contact != Contact::Unknown || self.contact == Contact::Accepted {
            self.contact = contact;
        }
        if contact == Contact::Accepted {
            self.down_since = None;
            self.has_accepted = true;
        }
        self.is_dropped |= contact == Contact::Refused && self.may_end_unnoticed();
    }

    pub(crate) fn record_probe(&mut self, contact: Contact, start: Instant) {
        self.record(contact);
        if contact.is_failure() {
            self.down_since.get_or_insert(start);
        }
    }

    pub(crate) fn record_overdue(&mut self) {
        self.process = self.process.max(Process::Overdue);
        self.is_probe_requested = true;
    }

    pub(crate) fn record_failure(&mut self, now: Instant) {
        self.failed_at = Some(now);
    }

    pub(crate) fn set_suspect(&mut self, is_suspect: bool) {
        if is_suspect && !self.is_suspect {
            self.record(Contact::Unknown);
        }
        self.is_suspect = is_suspect;
        self.is_dropped &= self.may_end_unnoticed();
    }

    pub(crate) fn set_stale(&mut self, is_stale: bool) {
        self.is_stale = is_stale;
        self.is_dropped &= self.may_end_unnoticed();
    }

    /// Returns whether the backend could end without being removed from the table.
    fn may_end_unnoticed(&self) -> bool {
        self.is_suspect || self.is_stale
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backend_is_down_until_it_accepts() {
        for failure in [Contact::Silent, Contact::Refused] {
            let mut health = Health::default();
            let later = Instant::now() + 100 * FAILURE_PAUSE;
            health.record(failure);
            health.record(Contact::Unknown);
            assert_eq!((health.rank(later), health.needs_probe()), (Some(Rank::Down), true));
            health.record(Contact::Accepted);
            assert_eq!((health.rank(later), health.needs_probe()), (Some(Rank::Up), false));
        }
    }

    #[test]
    fn backend_is_stuck_from_the_end_of_its_start_until_it_accepts() {
        let mut health = Health::default();
        let start = Instant::now();
        let later = start + BACKEND_START_MAX;
        health.record_probe(Contact::Refused, start);
        assert_eq!((health.is_stuck(start), health.is_stuck(later)), (false, true));

        health.record(Contact::Accepted);
        assert!(!health.is_stuck(later));
    }

    #[test]
    fn suspect_backend_serves_once_it_accepts() {
        let mut health = Health::default();
        let now = Instant::now();
        health.set_suspect(true);
        assert_eq!(health.rank(now), Some(Rank::Doubted));
        health.record(Contact::Silent);
        health.record(Contact::Accepted);
        health.set_suspect(true);
        assert_eq!((health.rank(now), health.needs_probe()), (Some(Rank::Up), true));
    }

    #[test]
    fn backend_with_a_slow_connect_ranks_before_a_frozen_backend() {
        let now = Instant::now();
        let frozen =
            Health { process: Process::Unresponsive, is_unconfirmed: true, ..Health::default() };
        let mut busy = Health::default();
        busy.record(Contact::Unknown);

        assert!(busy.rank(now) < frozen.rank(now));
    }

    #[test]
    fn refusing_backend_stays_dropped_until_it_is_confirmed() {
        let mut health = Health::default();
        let now = Instant::now();
        health.set_suspect(true);
        health.record(Contact::Refused);
        health.record(Contact::Accepted);
        health.set_stale(false);
        assert_eq!(health.rank(now), None);
        health.set_suspect(false);
        assert_eq!(health.rank(now), Some(Rank::Up));
    }
}
