//! Judges the group of masters, and the disk and the certificate of their leader.

use mezzo_journal::Subject;
use mezzo_sdk::v1::Metric;
use mezzo_sdk::v1::master::{ListMastersResponse, MasterStatus};
use mezzo_text::age;

use crate::{Check, Finding, Survey, Tally, now_seconds};

pub(crate) const SILENCE_REMEDY: &str =
    "run `mezzo doctor` on the silent masters; the cluster needs a majority of its masters";

/// A week. Certificates with the default lifetime renew themselves earlier.
const EXPIRY_WARNING_S: f64 = 7.0 * 86_400.0;

pub fn finding(list: &ListMastersResponse) -> Finding {
    let mut tally = Tally::new(&["silent"]);
    for master in &list.masters {
        if master.leads {
            tally.add(&format!("leading ({})", master.address), "");
        } else {
            tally.add(master_state(master), &master.address);
        }
    }

    let check = Check("masters");
    if list.masters.len() == 2 && !tally.has("silent") {
        return check.warning(
            tally.to_string(),
            "add a third master; the loss of either master would leave no leader",
        );
    }
    tally.finding(check, SILENCE_REMEDY)
}

/// Reports the leader's disk. `metrics` is empty if the caller may not read them.
pub fn storage(metrics: &[Metric]) -> Finding {
    let check = Check("storage");
    let is_set = |name| metrics.iter().any(|metric| metric.name == name && metric.value() > 0.0);
    if metrics.is_empty() {
        check.skipped("you may not read the metrics")
    } else if is_set("master/store_refusing") {
        check.error(
            "the leader refuses new tasks, because its disk is full",
            "free space in its work directory",
        )
    } else if is_set("master/store_slow") {
        check.warning(
            "the leader's disk is slow",
            "check that disk; `mezzo master hand-over` selects another leader",
        )
    } else {
        check.ok("the leader's disk accepts writes")
    }
}

/// Reports the leader's certificate, if it has one.
pub fn certificate(metrics: &[Metric]) -> Option<Finding> {
    let expiry =
        metrics.iter().find(|metric| metric.name == "tls/certificate_expiry_timestamp_seconds")?;
    let remaining_s = expiry.value() - now_seconds();
    let message = format!("the leader's certificate expires in {}", age(remaining_s));
    Some(if remaining_s < EXPIRY_WARNING_S {
        Check("certificate").warning(message, "run `mezzo doctor` on the masters")
    } else {
        Check("certificate").ok(message)
    })
}

/// Records the faults that the leader's `metrics` show.
pub fn survey(survey: &mut Survey, list: &ListMastersResponse, metrics: &[Metric]) {
    let Some(leader) = list.masters.iter().find(|master| master.leads) else { return };
    let subject = || Subject::cluster(host_of(leader));

    survey.pass("storage", "the leader's disk accepts writes");
    survey.add("storage/leader", subject(), storage(metrics), "mezzo masters");

    // Only the leader's certificate is visible, and an election renews no certificate.
    survey.pass("certificate", "the certificate was renewed, or its master was removed");
    for follower in list.masters.iter().filter(|master| !master.leads) {
        survey.skip(format!("certificate/{}", follower.address));
    }
    if let Some(finding) = certificate(metrics) {
        survey.add(&format!("certificate/{}", leader.address), subject(), finding, "mezzo doctor");
    }
}

pub fn master_state(master: &MasterStatus) -> &'static str {
    match master {
        MasterStatus { leads: true, .. } => "leading",
        MasterStatus { active: false, .. } => "silent",
        MasterStatus { votes: false, .. } => "joining",
        _ => "following",
    }
}

pub(crate) fn host_of(master: &MasterStatus) -> &str {
    let address = master.address.as_str();
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::survey::Verdict;

    #[test]
    fn neither_a_graver_fault_nor_an_election_ends_a_problem() {
        let masters = [("a:5050", true), ("b:5050", false)].map(|(address, leads)| MasterStatus {
            address: address.to_owned(),
            leads,
            ..Default::default()
        });
        let list = ListMastersResponse { masters: masters.into(), ..Default::default() };
        let metrics = ["master/store_refusing", "tls/certificate_expiry_timestamp_seconds"]
            .map(|name| Metric { name: name.to_owned(), value: Some(1.0) });

        let mut result = Survey::default();
        survey(&mut result, &list, &metrics);
        assert_eq!(result.faulty_keys(), ["certificate/a:5050/warning", "storage/leader/error"]);
        assert_eq!(result.verdict("storage/leader/warning"), &Verdict::Unknown);
        assert_eq!(result.verdict("certificate/b:5050/warning"), &Verdict::Unknown);
    }
}
