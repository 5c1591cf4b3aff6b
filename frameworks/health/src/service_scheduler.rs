//! Finds a service scheduler that is gone, and so cannot report the problems of services.

use mezzo_access::SchedulerKind;
use mezzo_journal::{Kind, Note, Subject};
use mezzo_sdk::v1::master::response::GetFrameworks;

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

/// Judges a scheduler that is not registered. Only its removal is a verdict, because a new leading
/// master may not have heard of the scheduler.
pub fn survey_unlisted(survey: &mut Survey, list: &GetFrameworks) {
    let name = SchedulerKind::SERVICES.name;
    if list.completed_frameworks.iter().any(|ended| ended.framework_info.name == name) {
        survey.pass(KEY, "the service scheduler was removed");
    }
}
