//! The result of a step, which its task leaves as its termination message.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Pass;

/// Enough for a line of restic with a path and a URL.
const TEXT_CHARS_MAX: usize = 600;
/// The length of a SHA-256 hash in hexadecimal digits.
const RESTIC_ID_BYTES_MAX: usize = 64;

/// The result of a step. The task exits with 0 only if the step has succeeded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Outcome {
    Succeeded(Report),
    Failed(StepError),
}

impl Outcome {
    /// Reads a termination message, and makes its texts [`printable`]. Returns `None` if the
    /// message is not an outcome, for example because the task was killed.
    pub fn parse(message: &[u8]) -> Option<Outcome> {
        match serde_json::from_slice(message).ok()? {
            Outcome::Failed(error) => Some(Outcome::Failed(error.kind.because(&error.reason))),
            Outcome::Succeeded(mut report) => {
                report.warning = report.warning.as_deref().map(printable);

                let is_id = |id: &str| id.len() <= RESTIC_ID_BYTES_MAX && printable(id) == id;
                let is_valid = report.pass.as_ref().is_none_or(|pass| {
                    is_id(&pass.restic_id) && pass.base_id.as_deref().is_none_or(is_id)
                });
                is_valid.then_some(Outcome::Succeeded(report))
            }
        }
    }
}

/// The figures of a step that has succeeded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Report {
    /// The input of the next step, after an upload or a snapshot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pass: Option<Pass>,
    /// The size of the snapshot, after a commit or a restore.
    pub bytes: u64,
    /// Number of bytes by which the whole backup grew the repository, after a commit.
    pub added_bytes: u64,
    /// The number of the manifest, after a commit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub number: Option<u64>,
    /// Number of snapshots that the step removed.
    pub removed: u32,
    /// A problem that leaves the result usable, such as a failed cleanup.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// The failure of a step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepError {
    pub kind: ErrorKind,
    /// The details, often in restic's words. May be empty.
    pub reason: String,
}

impl std::error::Error for StepError {}

impl fmt::Display for StepError {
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
pub enum ErrorKind {
    WrongPassword,
    /// The storage rejected the keys or the request.
    Denied,
    Unreachable,
    NoBucket,
    NoRepository,
    NoSnapshot,
    /// The repository belongs to another cluster.
    OtherWriter,
    /// The repository lacks the cluster's last backup.
    NoParent,
    Locked,
    /// Data in the repository is missing, or differs from its checksum.
    Damaged,
    DiskFull,
    /// A file of a volume could not be read.
    Unreadable,
    /// Also stands for the kinds that a later version adds.
    #[serde(other)]
    Other,
}

impl ErrorKind {
    /// Returns an error of this kind, with the [`printable`] form of `reason`.
    pub fn because(self, reason: impl fmt::Display) -> StepError {
        StepError { kind: self, reason: printable(&reason.to_string()) }
    }

    /// Returns whether the same step may succeed later without a user's help.
    pub fn is_transient(self) -> bool {
        matches!(self, ErrorKind::Unreachable | ErrorKind::Locked | ErrorKind::Other)
    }

    fn problem_and_remedy(self) -> (&'static str, &'static str) {
        match self {
            ErrorKind::WrongPassword => (
                "the password does not open the backups in this storage",
                "give the password with which they were made, or use another prefix",
            ),
            ErrorKind::Denied => (
                "the backup storage refused the request",
                "check the access key, the secret key, the region and the bucket's permissions",
            ),
            ErrorKind::Unreachable => (
                "could not reach the backup storage",
                "check its endpoint, its certificate, and the network of the machine",
            ),
            ErrorKind::NoBucket => ("the bucket does not exist", "create it, or correct its name"),
            ErrorKind::NoRepository => {
                ("the storage has no such backups", "check the bucket and the prefix")
            }
            ErrorKind::NoSnapshot => {
                ("the snapshot does not exist", "list the snapshots, and choose another")
            }
            ErrorKind::OtherWriter => (
                "these backups belong to another cluster, so this cluster only reads them",
                "if that cluster is gone, run `mezzo app backup NAME --take-over`; otherwise give \
                 this cluster another prefix",
            ),
            ErrorKind::NoParent => (
                "this cluster's last backup has vanished from the storage, or cannot be read",
                "find out what has deleted it, such as a lifecycle rule of the bucket; then get it \
                 back, or continue without it with `mezzo app backup NAME --take-over`",
            ),
            ErrorKind::Locked => (
                "another restic process has locked the backups",
                "try again when it has ended; the lock of a dead machine expires after 30 minutes",
            ),
            ErrorKind::Damaged => (
                "the backups are damaged",
                "try another snapshot, and examine the repository with `restic check --read-data`",
            ),
            ErrorKind::DiskFull => {
                ("the disk or the volume is full", "free some space, and try again")
            }
            ErrorKind::Unreadable => {
                ("could not read all files", "check the disk, and the owners of the files")
            }
            ErrorKind::Other => ("the backup tool failed", "see its log"),
        }
    }
}

/// Returns `text` as one short line that is safe for terminals and logs.
pub fn printable(text: &str) -> String {
    // The second test finds the characters that change the direction of text.
    let is_unsafe =
        |c: char| c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    mezzo_text::truncated(text, TEXT_CHARS_MAX).replace(is_unsafe, " ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn parse_bounds_and_cleans_hostile_texts() {
        let reason = format!("\x1b[2J\n{}", "x".repeat(10_000));
        let message = json!({"failed": {"kind": "fromTheFuture", "reason": reason}}).to_string();

        let Some(Outcome::Failed(error)) = Outcome::parse(message.as_bytes()) else {
            panic!("no failure in {message}");
        };

        assert_eq!(error.kind, ErrorKind::Other);
        assert!(error.reason.starts_with(" [2J x"), "{}", error.reason);
        assert_eq!(error.reason.chars().count(), TEXT_CHARS_MAX + 1);
    }

    #[test]
    fn parse_rejects_empty_and_partial_messages() {
        assert_eq!(Outcome::parse(b""), None);
        assert_eq!(Outcome::parse(br#"{"succeeded":{"bytes":1"#), None);
    }
}
