//! The messages that Mesos' API identifies only by their first words.

use std::fmt;

/// The first words of a message for which Mesos has no code. Clients compare these words, so they
/// must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MesosPhrase {
    /// The framework's id cannot be used again.
    FrameworkRemoved,
    /// The master has closed the caller's subscription.
    FrameworkNotSubscribed,
    /// The agent has closed the caller's subscription.
    ExecutorNotSubscribed,
    /// The task's command never ran.
    LaunchFailed,
}

impl MesosPhrase {
    /// Returns whether `message` begins with this phrase. The rest does not count, because it may
    /// quote the caller.
    pub fn begins(self, message: &str) -> bool {
        message.starts_with(self.as_str())
    }

    /// Returns the details of a message of the form `PHRASE: DETAILS`.
    pub fn details(self, message: &str) -> Option<&str> {
        message.strip_prefix(self.as_str())?.strip_prefix(": ")
    }

    fn as_str(self) -> &'static str {
        match self {
            Self::FrameworkRemoved => "Framework has been removed",
            Self::FrameworkNotSubscribed => "Framework is not subscribed",
            Self::ExecutorNotSubscribed => "Executor is not subscribed",
            Self::LaunchFailed => "Failed to launch container",
        }
    }
}

impl fmt::Display for MesosPhrase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
