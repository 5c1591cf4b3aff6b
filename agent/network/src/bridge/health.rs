//! Decides when failed probes amount to a problem, without I/O.

/// Number of consecutive failed probes that make a problem. A firewall may drop packets for a
/// moment while it reloads.
const FAILURES_MIN: u8 = 3;

/// The results of the latest probes.
pub(super) struct Health {
    consecutive_failures: u8,
    problem: Option<String>,
}

impl Health {
    /// Continues with the `problem` of the agent's previous run.
    pub(super) fn new(problem: Option<String>) -> Self {
        Self { consecutive_failures: if problem.is_some() { FAILURES_MIN } else { 0 }, problem }
    }

    /// Records the fault that a probe has found, if any. Returns whether [`problem`](Self::problem)
    /// has changed.
    pub(super) fn record(&mut self, fault: Option<String>) -> bool {
        self.consecutive_failures =
            if fault.is_some() { self.consecutive_failures.saturating_add(1) } else { 0 };

        let problem = if self.consecutive_failures >= FAILURES_MIN { fault } else { None };
        let is_changed = problem != self.problem;
        self.problem = problem;
        is_changed
    }

    /// Returns the cause and the remedy of a confirmed fault.
    pub(super) fn problem(&self) -> Option<&str> {
        self.problem.as_deref()
    }

    /// Returns whether a fault awaits its confirmation.
    pub(super) fn is_in_doubt(&self) -> bool {
        (1..FAILURES_MIN).contains(&self.consecutive_failures)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_only_lasting_faults_and_clears_them_at_once() {
        let mut health = Health::new(None);
        let mut record = |fault: Option<&str>| health.record(fault.map(str::to_owned));
        let firewall = Some("firewall");
        let sysctl = Some("sysctl");
        assert_eq!([firewall, firewall, None].map(&mut record), [false; 3]);
        assert_eq!([firewall; 4].map(&mut record), [false, false, true, false]);
        assert_eq!([sysctl, None, None].map(&mut record), [true, true, false]);
    }
}
