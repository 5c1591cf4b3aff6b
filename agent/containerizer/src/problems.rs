//! Collects the problems that keep the machine from running new containers, for the agent to report
//! to the master.

use mezzo_types::{AgentProblems, ProblemKind};
use tokio::sync::watch;

/// The machine's current problems. Clones share the same state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Problems {
    current: watch::Sender<AgentProblems>,
    tolerates_broken_networks: bool,
}

impl Problems {
    pub(crate) fn new(tolerates_broken_networks: bool) -> Self {
        Problems { current: watch::Sender::default(), tolerates_broken_networks }
    }

    /// Reports a problem, or its end if `message` is `None`. The message gives the cause and the
    /// remedy.
    ///
    /// Each change goes to the master and to the schedulers, so the message must not contain a
    /// figure that keeps changing. Repeating a call has no effect.
    pub(crate) fn set(&self, kind: ProblemKind, message: Option<String>) {
        let kind = match kind {
            ProblemKind::Network(name) if self.tolerates_broken_networks => {
                ProblemKind::DegradedNetwork(name)
            }
            kind => kind,
        };
        self.current.send_if_modified(|problems| problems.set(kind, message.as_deref()));
    }

    pub(crate) fn current(&self) -> AgentProblems {
        self.current.borrow().clone()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<AgentProblems> {
        self.current.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tolerated_network_is_reported_once_as_degraded() {
        let problems = Problems::new(true);
        let mut receiver = problems.subscribe();
        let report = |message| problems.set(ProblemKind::Network("bridge".to_owned()), message);
        report(Some("blocked".to_owned()));
        let kind = ProblemKind::DegradedNetwork("bridge".to_owned());
        assert_eq!(Vec::from_iter(receiver.borrow_and_update().iter()), [(&kind, "blocked")]);
        report(Some("blocked".to_owned()));
        assert!(!receiver.has_changed().unwrap());
        report(None);
        assert!(receiver.borrow().is_empty());
    }
}
