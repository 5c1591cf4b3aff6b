//! Reports the certificates of routes.

use mezzo_access::SchedulerKind;
use mezzo_apps_model::api::PREFIX;
use mezzo_apps_model::certificates::{CertificateState, CertificateStatus};
use mezzo_sdk::v1::master::response::GetFrameworks;

use super::schedulers::ask;
use super::tally::Tally;
use crate::arguments::Global;
use crate::output::findings::{Check, Finding};

const CHECK: Check = Check("https");

/// Returns `None` without routes that use TLS. The finding for apps reports a scheduler that does
/// not answer.
pub(super) async fn finding(global: &Global, frameworks: &GetFrameworks) -> Option<Finding> {
    let path = format!("{PREFIX}/certificates");
    let summary = ask(global, frameworks, CHECK, SchedulerKind::APPS, &path, summarize).await;
    (!summary.items.is_empty()).then_some(summary.finding)
}

fn summarize(statuses: &[CertificateStatus]) -> Finding {
    let mut tally = Tally::new(&["renewal failed", "expiring", "missing", "expired"]);
    for status in statuses {
        tally.add(&status.state.to_string(), &status.host);
    }
    let message = format!("certificates: {tally}");

    let worst = statuses.iter().max_by_key(|status| (status.problem.is_some(), status.state));
    let Some(CertificateStatus { host, state, problem: Some(problem), .. }) = worst else {
        return CHECK.ok(message);
    };
    let remedy = format!("{host}: {problem}");
    match state {
        CertificateState::Expired => CHECK.error(message, remedy),
        _ => CHECK.warning(message, remedy),
    }
}
