//! Reports the certificates of routes.

use mezzo_apps_model::certificates::{CertificateState, CertificateStatus};
use mezzo_journal::Subject;

use crate::{Check, Facts, Finding, Tally};

const CHECK: Check = Check("https");

pub struct Certificate {
    pub status: CertificateStatus,
    /// An app that has a route for the host. A fault is a problem of that app.
    pub owner: Option<Subject>,
}

pub(crate) fn check(facts: &Facts<'_>) -> Option<Vec<Finding>> {
    let certificates = facts.certificates?;
    let parts = certificates.iter().filter_map(|Certificate { status, owner }| {
        let key = format!("https/{}", status.host);
        let mut part = summarize(&[status]).into_problem(&key, owner.clone()?, "mezzo routes");
        // A new attempt is no success yet.
        if status.state == CertificateState::Pending {
            part.skip(key);
        }
        Some(part)
    });

    let statuses = Vec::from_iter(certificates.iter().map(|certificate| &certificate.status));
    Some(Vec::from_iter((!statuses.is_empty()).then(|| summarize(&statuses).standing_for(parts))))
}

fn summarize(statuses: &[&CertificateStatus]) -> Finding {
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
