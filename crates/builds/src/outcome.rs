//! The result of a build, which its task leaves as its termination message.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Enough for an instruction, a URL and an error.
const REASON_CHARS_MAX: usize = 600;

/// The result of a build. The task exits with 0 only if the build has succeeded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Outcome {
    Succeeded,
    Failed(BuildFailure),
}

impl Outcome {
    /// Reads a termination message, which a hostile Dockerfile may have written. Returns `None` if
    /// the message is not an outcome, for example because the task was killed.
    pub fn parse(message: &[u8]) -> Option<Outcome> {
        match serde_json::from_slice(message).ok()? {
            Outcome::Succeeded => Some(Outcome::Succeeded),
            Outcome::Failed(failure) => Some(Outcome::Failed(failure.kind.because(failure.reason))),
        }
    }
}

/// The failure of a build. `Display` gives the problem, the reason and the remedy in one line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BuildFailure {
    pub kind: FailureKind,
    /// The details, often in Buildah's words. May be empty.
    pub reason: String,
}

impl std::error::Error for BuildFailure {}

impl fmt::Display for BuildFailure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (problem, remedy) = self.kind.problem_and_remedy();

        if self.reason.is_empty() {
            write!(formatter, "{problem}; {remedy}")
        } else {
            write!(formatter, "{problem} ({}); {remedy}", self.reason)
        }
    }
}

/// The classes of failures, each with its own remedy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum FailureKind {
    /// An instruction is invalid, or its command has failed.
    Dockerfile,
    /// A base image does not exist, or the registry denies access to it.
    BaseImage,
    /// The registry of a base image does not answer, or its certificate is not trusted.
    Registry,
    Platform,
    /// The request or the archive is invalid or incomplete.
    Input,
    DiskFull,
    /// Also stands for the kinds that a later version adds.
    #[serde(other)]
    Other,
}

impl FailureKind {
    /// Returns a failure of this kind. Shortens `reason`, and replaces its control characters.
    pub fn because(self, reason: impl fmt::Display) -> BuildFailure {
        let printable = |character: char| if character.is_control() { ' ' } else { character };
        let reason = reason.to_string().chars().take(REASON_CHARS_MAX).map(printable).collect();
        BuildFailure { kind: self, reason }
    }

    fn problem_and_remedy(self) -> (&'static str, &'static str) {
        match self {
            FailureKind::Dockerfile => ("the Dockerfile failed", "correct it, and build again"),
            FailureKind::BaseImage => (
                "could not pull a base image",
                "check its name, or log in to its registry with `mezzo secret login`",
            ),
            FailureKind::Registry => (
                "could not reach the registry of a base image",
                "check the agent's network and its hosts.toml; a build cannot reach the agent's \
                 loopback addresses",
            ),
            FailureKind::Platform => (
                "the agent cannot build for the requested platform",
                "add the agent's platform to the list, or remove the list",
            ),
            FailureKind::Input => (
                "the agent did not receive a valid build",
                "try again, with a client of the agent's version",
            ),
            FailureKind::DiskFull => {
                ("the agent's disk is full", "free some space there, or make the build smaller")
            }
            FailureKind::Other => ("the builder failed", "see the output of the build"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_of_a_later_or_hostile_builder_is_printable() {
        let message = br#"{"failed": {"kind": "new", "reason": "a\u001b[2Jb"}}"#;

        let failure = BuildFailure { kind: FailureKind::Other, reason: "a [2Jb".to_owned() };
        assert_eq!(Outcome::parse(message), Some(Outcome::Failed(failure)));
    }
}
