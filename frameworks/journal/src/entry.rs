//! The entries of a journal, as they are stored and served. Give a new field a default.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::Subject;

/// A fact, or a problem with its end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    /// A name that never changes, and that is unique among both schedulers.
    pub id: String,
    /// The position of the entry's latest news. It rises when a fact occurs again, and when a
    /// problem ends or begins again, but not while a problem lasts. Sequences have gaps.
    pub sequence: u64,
    #[cfg_attr(test, ts(type = "string"))]
    pub first_time: Timestamp,
    /// The time of the latest occurrence.
    #[cfg_attr(test, ts(type = "string"))]
    pub last_time: Timestamp,
    /// Number of occurrences.
    pub count: u64,
    /// The top-level role of the subject.
    pub role: Option<String>,
    pub subject: Subject,
    pub kind: Kind,
    /// One line, which does not repeat the subject's name.
    pub summary: String,
    /// The command to run next.
    pub hint: Option<String>,
    pub author: Option<String>,
    /// `None` for a fact.
    pub problem: Option<Problem>,
}

/// The state of an entry that describes a failure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct Problem {
    /// The name under which the problem is reported. No two open problems have the same key.
    pub key: String,
    /// The entry's sequence when the problem last began. A reader with a lower cursor has not seen
    /// that beginning.
    pub begin_sequence: u64,
    /// True for an outage whose subject still serves. The problem begins again if that ends.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[cfg_attr(test, ts(skip))]
    pub is_partial: bool,
    #[cfg_attr(test, ts(type = "string | null"))]
    pub end_time: Option<Timestamp>,
    /// The way in which the problem has ended, such as "running again" or "removed".
    pub resolution: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub enum Kind {
    /// A release has begun or succeeded.
    Release,
    /// A user or the scheduler returns to an earlier release.
    Rollback,
    /// Any other change or command of a user.
    Change,
    /// A service's plan, such as a backup, has succeeded.
    Plan,
    /// An instance or a node has crashed outside an outage.
    Crash,
    /// An instance has outlasted its grace period, and has got SIGKILL.
    ForcedStop,
    Down,
    CrashLoop,
    ReleaseFailed,
    JobFailed,
    JobMissed,
    PlanFailed,
    PlanMissed,
    /// A finding of the checks of `mezzo status`.
    Finding,
    /// A kind of a later version.
    #[serde(other)]
    Other,
}

/// An answer of `GET /mezzo/v1/journal`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct Page {
    /// The entries in the order of their sequences.
    pub entries: Vec<Entry>,
    /// The value of `after` that continues this page.
    pub cursor: u64,
    /// True if the limit has left out entries.
    pub is_truncated: bool,
}

impl Entry {
    /// Returns whether this is a problem that has not ended.
    pub fn is_open(&self) -> bool {
        self.problem.as_ref().is_some_and(|problem| problem.end_time.is_none())
    }

    pub fn end_time(&self) -> Option<Timestamp> {
        self.problem.as_ref()?.end_time
    }

    /// Returns the key of a problem.
    pub fn key(&self) -> Option<&str> {
        self.problem.as_ref().map(|problem| problem.key.as_str())
    }
}
