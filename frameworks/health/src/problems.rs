//! Summarizes the problems that agents report about their machines.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use mezzo_journal::Subject;
use mezzo_sdk::v1::AgentInfo;
use mezzo_sdk::v1::master::response::GetAgents;
use mezzo_types::ProblemKind;

use crate::agents::name_of;
use crate::{Check, Conditions, Finding};

/// Maximum numbers of described problems, and of named hosts per problem. They keep the report on
/// one screen.
const PROBLEMS_MAX: usize = 5;
const HOSTS_MAX: usize = 3;

/// Returns a warning for each problem, the most widespread first. The last report of an agent on
/// one of the `missing_hosts` begins no problem.
pub(crate) fn findings(
    list: &GetAgents,
    conditions: &Conditions<'_>,
    missing_hosts: &BTreeSet<&str>,
) -> Vec<Finding> {
    let mut agents: BTreeMap<_, Vec<&AgentInfo>> = BTreeMap::new();
    for info in list.agents.iter().map(|agent| &agent.agent_info) {
        for (kind, message) in conditions.problems(info).iter() {
            agents.entry((kind.clone(), message.to_owned())).or_default().push(info);
        }
    }
    let mut problems = Vec::from_iter(agents);
    problems.sort_by_key(|(_, agents)| Reverse(agents.len()));

    let mut findings = Vec::new();
    for ((kind, message), agents) in &problems {
        let names = Vec::from_iter(agents.iter().map(|info| name_of(info)));
        let answering = agents.iter().filter(|info| !missing_hosts.contains(&*info.hostname));
        let parts = answering.filter_map(|info| problem_of(info, kind, message));
        findings.push(warning(kind, message, &names).standing_for(parts));
    }

    if findings.len() > PROBLEMS_MAX {
        let rest = findings.split_off(PROBLEMS_MAX);
        let summary = Check("problems").warning(
            format!("only {PROBLEMS_MAX} of {} problems of agents are shown", problems.len()),
            "`mezzo agents --output json` shows all problems",
        );
        findings.push(summary.standing_for(rest));
    }
    findings
}

fn problem_of(info: &AgentInfo, kind: &ProblemKind, message: &str) -> Option<Finding> {
    let part = match kind {
        ProblemKind::Disk | ProblemKind::FullDisk => "disk".to_owned(),
        ProblemKind::Network(name) | ProblemKind::DegradedNetwork(name) => {
            format!("network/{name}")
        }
        ProblemKind::Memory => "memory".to_owned(),
        // The author of a failed build has its error, and may only have made a mistake.
        ProblemKind::UnprotectedPorts | ProblemKind::NoRoom => return None,
    };

    let machine = name_of(info);
    let key = format!("agent/{}/{part}", info.hostname);
    let finding = warning(kind, message, &[machine]);
    Some(finding.into_problem(&key, Subject::cluster(machine), "mezzo agents"))
}

fn warning(kind: &ProblemKind, message: &str, hosts: &[&str]) -> Finding {
    let hosts = match hosts.split_at(hosts.len().min(HOSTS_MAX)) {
        (named, []) => named.join(", "),
        (named, rest) => format!("{} and {} more", named.join(", "), rest.len()),
    };
    let problem = format!("{kind} on {hosts}");
    match kind {
        ProblemKind::Disk => {
            Check("disks").warning(format!("{problem}, so new tasks cannot start there"), message)
        }
        ProblemKind::FullDisk => Check("disks").warning(
            format!("{problem}, so no task can start there, and updates wait"),
            message,
        ),
        ProblemKind::NoRoom => {
            Check("disks").warning(format!("{problem}, so releases may fail"), message)
        }
        ProblemKind::Network(_) => Check("networks").warning(
            format!("{problem}, so new tasks that need it are not placed there"),
            format!("on the agent's machine, {message}; to place tasks there anyway, give the agent --tolerate-broken-networks"),
        ),
        ProblemKind::DegradedNetwork(_) => Check("networks")
            .warning(format!("{problem}, but new tasks are still placed there"), message),
        ProblemKind::Memory => Check("memory")
            .warning(format!("{problem}, so the kernel may soon kill a task there"), message),
        ProblemKind::UnprotectedPorts => Check("task-ports").warning(
            format!("{problem}, so a task can receive the traffic of other tasks there"),
            message,
        ),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::conditions::tests::{broken_bridge, list_with_suspect};

    #[test]
    fn agents_with_the_same_problem_share_one_warning() {
        let conditions = vec![broken_bridge("a"), broken_bridge("b")];
        let list = GetAgents { conditions, ..list_with_suspect() };
        let report = json!(findings(&list, &Conditions::new(&list), &BTreeSet::new()));
        assert!(
            report[0]["message"].to_string().contains("'bridge' is broken on a, b,"),
            "{report}"
        );
        assert!(report[0]["remedy"].to_string().contains("allow forwarding"));
        assert!(report[1].is_null());
    }
}
