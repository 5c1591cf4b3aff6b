//! The responses of two releases of an app, by which the leader judges the new release.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::Sum;

use serde::{Deserialize, Serialize};

use crate::AppId;

/// Asks the routers to count the responses of two releases. Each second, they also send a `GET` of
/// the route's path to one backend of each release.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Comparison {
    /// A number that identifies the new release.
    pub release: i64,
    /// The backends of the last release that has worked.
    pub old: BTreeSet<String>,
    pub new: BTreeSet<String>,
}

/// The responses that a router has seen for a [`Comparison`] since its previous report.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Sample {
    pub app: AppId,
    pub release: i64,
    pub old: Responses,
    pub new: Responses,
}

/// The responses of one release. A broken connection counts as 502, and an overdue `GET` as 504.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Responses {
    /// The responses to visitors, by a hash of the path. Paths may contain secrets.
    pub visits: BTreeMap<u8, Counts>,
    /// The statuses of the router's own `GET`s, oldest first.
    pub gets: Vec<u16>,
    /// The status of one of the errors; 0 without errors.
    pub error_status: u16,
}

/// Numbers of responses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    pub requests: u64,
    /// Number of responses with a status from 500.
    pub errors: u64,
}

impl Responses {
    /// The key of the route's own path in `visits`.
    pub const ROUTE_PATH: u8 = 0;

    /// Adds `count` responses to visitors.
    pub fn add_visits(&mut self, path: u8, status: u16, count: u64) {
        self.visits.entry(path).or_default().merge(Counts::of(status, count));
        self.note_status(status);
    }

    pub fn add_get(&mut self, status: u16) {
        self.gets.push(status);
        self.note_status(status);
    }

    pub fn is_empty(&self) -> bool {
        self.visits.is_empty() && self.gets.is_empty()
    }

    fn note_status(&mut self, status: u16) {
        if is_error(status) {
            self.error_status = status;
        }
    }
}

impl Counts {
    /// Counts responses that have the same status.
    pub fn of(status: u16, requests: u64) -> Counts {
        Counts { requests, errors: if is_error(status) { requests } else { 0 } }
    }

    /// Adds the numbers of `other`.
    pub fn merge(&mut self, other: Counts) {
        self.requests = self.requests.saturating_add(other.requests);
        self.errors = self.errors.saturating_add(other.errors);
    }

    /// Returns the share of errors from 0 to 1, or `None` without requests.
    pub fn error_share(self) -> Option<f64> {
        (self.requests > 0).then(|| (self.errors as f64 / self.requests as f64).min(1.0))
    }

    /// Returns whether more than half of the responses are errors.
    pub fn mostly_fail(self) -> bool {
        self.error_share().is_some_and(|share| share > 0.5)
    }
}

impl Sum for Counts {
    fn sum<I: Iterator<Item = Counts>>(all: I) -> Counts {
        let mut sum = Counts::default();
        for counts in all {
            sum.merge(counts);
        }
        sum
    }
}

fn is_error(status: u16) -> bool {
    status >= 500
}
