//! Finds a service scheduler that is gone, and so cannot report the problems of services.

use mezzo_journal::Subject;

use crate::{Check, Facts, Finding};

const CHECK: Check = Check("services");
const KEY: &str = "service-scheduler";

/// The outcome of a request to the scheduler. Its connection to the master proves nothing, because
/// a hung process keeps that connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    Answers,
    Silent,
    /// The cluster has no such scheduler. A lost scheduler stays listed after an election, because
    /// the masters store their frameworks.
    Unlisted,
}

pub(crate) fn check(facts: &Facts<'_>) -> Option<Vec<Finding>> {
    let resolution = match facts.service_scheduler? {
        Presence::Answers => "the service scheduler answers again",
        Presence::Unlisted => "the service scheduler was removed",
        Presence::Silent => {
            let mut finding = CHECK.error(
                "the service scheduler delivers no events",
                "the app scheduler's log names the cause",
            );
            finding.fail(KEY, finding.note(Subject::cluster(KEY)).hint("mezzo status"));
            return Some(vec![finding]);
        }
    };

    let mut finding = CHECK.ok(resolution);
    finding.pass(KEY, resolution);
    Some(vec![finding])
}
