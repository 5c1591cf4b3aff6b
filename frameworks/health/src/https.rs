//! Reports the certificates of routes.

use mezzo_apps_model::certificates::{CertificateState, CertificateStatus};
use mezzo_apps_model::{App, subject_of};

use crate::{Check, Finding, Survey, Tally};

pub const CHECK: Check = Check("https");

pub fn finding(statuses: &[CertificateStatus]) -> Finding {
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

/// Records each faulty certificate as a problem of an app that has a route for its host.
pub fn survey<'a>(
    survey: &mut Survey,
    certificates: impl IntoIterator<Item = (&'a App, &'a CertificateStatus)>,
) {
    survey.pass("https", "the certificate is valid, or no longer needed");
    for (app, status) in certificates {
        let key = format!("https/{}", status.host);
        // A new attempt is no success yet.
        if status.state == CertificateState::Pending {
            survey.skip(&key);
        }
        survey.add(&key, subject_of(app), finding(std::slice::from_ref(status)), "mezzo routes");
    }
}
