//! Finds a service scheduler that is gone, and so cannot report the problems of services.

use mezzo_journal::{Kind, Note, Subject};

use crate::Survey;

const KEY: &str = "service-scheduler";

/// Records the outcome of a request to the scheduler. Its connection to the master proves nothing,
/// because a hung process keeps that connection.
pub fn survey(survey: &mut Survey, has_answered: bool) {
    if has_answered {
        return survey.pass(KEY, "the service scheduler answers again");
    }

    let summary =
        "the service scheduler delivers no events; the app scheduler's log names the cause";
    survey.fail(KEY, Note::new(Subject::cluster(KEY), Kind::Finding, summary).hint("mezzo status"));
}

/// Records that the cluster has no such scheduler. A lost scheduler stays listed after an election,
/// because the masters store their frameworks.
pub fn survey_unlisted(survey: &mut Survey) {
    survey.pass(KEY, "the service scheduler was removed");
}
