//! Judges the group of masters, and the disk and the certificate of their leader.

use mezzo_journal::Subject;
use mezzo_sdk::v1::master::{ListMastersResponse, MasterStatus};
use mezzo_text::age;

use crate::{Check, Facts, Finding, Tally, agents, machines, now_seconds};

const SILENCE_REMEDY: &str =
    "run `mezzo doctor` on the silent masters; the cluster needs a majority of its masters";

/// A week. Certificates with the default lifetime renew themselves earlier.
const EXPIRY_WARNING_S: f64 = 7.0 * 86_400.0;

pub(crate) fn check_members(facts: &Facts<'_>) -> Option<Vec<Finding>> {
    let all = facts.machines?;
    let mut finding = summarize(all.masters);
    for host in all.hosts_of_silent_masters() {
        let agent = agents::all(all.agents).find(|(info, _)| info.hostname == host);
        let name = agent.map_or(host, |(info, _)| agents::name_of(info));
        machines::fail(&mut finding, host, name, "master", SILENCE_REMEDY);
    }
    Some(vec![finding])
}

fn summarize(list: &ListMastersResponse) -> Finding {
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

/// Judges the leader's disk.
pub(crate) fn check_storage(facts: &Facts<'_>) -> Option<Vec<Finding>> {
    let metrics = facts.metrics?;
    let is_set = |name| metrics.iter().any(|metric| metric.name == name && metric.value() > 0.0);

    let check = Check("storage");
    let finding = if is_set("master/store_refusing") {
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
    };
    let subject = Subject::cluster(leader_of(facts).map_or("masters", host_of));
    Some(vec![finding.into_problem("storage/leader", subject, "mezzo masters")])
}

/// Judges the leader's certificate, if it has one.
pub(crate) fn check_certificate(facts: &Facts<'_>) -> Option<Vec<Finding>> {
    let metrics = facts.metrics?;
    let leader = leader_of(facts)?;
    let expiry =
        metrics.iter().find(|metric| metric.name == "tls/certificate_expiry_timestamp_seconds");
    let Some(expiry) = expiry else { return Some(Vec::new()) };

    let remaining_s = expiry.value() - now_seconds();
    let message = format!("the leader's certificate expires in {}", age(remaining_s));
    let mut finding = if remaining_s < EXPIRY_WARNING_S {
        Check("certificate").warning(message, "run `mezzo doctor` on the masters")
    } else {
        Check("certificate").ok(message)
    };

    // Only the leader's certificate is visible, and an election renews no certificate.
    for follower in facts.machines?.masters.masters.iter().filter(|master| !master.leads) {
        finding.skip(format!("certificate/{}", follower.address));
    }
    let key = format!("certificate/{}", leader.address);
    Some(vec![finding.into_problem(&key, Subject::cluster(host_of(leader)), "mezzo doctor")])
}

fn leader_of<'a>(facts: &Facts<'a>) -> Option<&'a MasterStatus> {
    facts.machines?.masters.masters.iter().find(|master| master.leads)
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
    use mezzo_sdk::v1::Metric;

    use super::*;
    use crate::Survey;
    use crate::machines::Machines;
    use crate::survey::Verdict;

    #[test]
    fn neither_a_graver_fault_nor_an_election_ends_a_problem() {
        let masters = [("a:5050", true), ("b:5050", false)].map(|(address, leads)| MasterStatus {
            address: address.to_owned(),
            leads,
            active: true,
            ..Default::default()
        });
        let list = ListMastersResponse { masters: masters.into(), ..Default::default() };
        let metrics = ["master/store_refusing", "tls/certificate_expiry_timestamp_seconds"]
            .map(|name| Metric { name: name.to_owned(), value: Some(1.0) });

        let machines =
            Machines { masters: &list, agents: &Default::default(), drained: &Default::default() };

        let facts = Facts { machines: Some(machines), metrics: Some(&metrics), ..Facts::default() };
        let result = Survey::of(&facts);

        assert_eq!(result.faulty_keys(), ["certificate/a:5050/warning", "storage/leader/error"]);
        assert_eq!(result.verdict("storage/leader/warning"), &Verdict::Unknown);
        assert_eq!(result.verdict("certificate/b:5050/warning"), &Verdict::Unknown);
    }
}
