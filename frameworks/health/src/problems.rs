//! Summarizes the problems that agents report about their machines.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use mezzo_journal::Subject;
use mezzo_sdk::v1::AgentInfo;
use mezzo_sdk::v1::master::response::GetAgents;
use mezzo_types::ProblemKind;

use crate::agents::name_of;
use crate::{Check, Conditions, Finding, Survey};

/// Maximum numbers of described problems, and of named hosts per problem. They keep the report on
/// one screen.
const PROBLEMS_MAX: usize = 5;
const HOSTS_MAX: usize = 3;

/// Returns a warning for each problem, the most widespread first.
pub(crate) fn findings(list: &GetAgents, conditions: &Conditions<'_>) -> Vec<Finding> {
    let mut hosts: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for info in list.agents.iter().map(|agent| &agent.agent_info) {
        for (kind, message) in conditions.problems(info).iter() {
            hosts.entry((kind.clone(), message.to_owned())).or_default().push(name_of(info));
        }
    }
    let mut problems = Vec::from_iter(hosts);
    problems.sort_by_key(|(_, hosts)| Reverse(hosts.len()));

    let described = problems.iter().take(PROBLEMS_MAX);
    let mut findings =
        Vec::from_iter(described.map(|((kind, message), hosts)| warning(kind, message, hosts)));
    if problems.len() > PROBLEMS_MAX {
        findings.push(Check("problems").warning(
            format!("only {PROBLEMS_MAX} of {} problems of agents are shown", problems.len()),
            "`mezzo agents --output json` shows all problems",
        ));
    }
    findings
}

/// Records the problems of an agent that answers.
pub(crate) fn survey(survey: &mut Survey, info: &AgentInfo, conditions: &Conditions<'_>) {
    let host = &info.hostname;
    let machine = name_of(info);
    for (kind, message) in conditions.problems(info).iter() {
        let key = match kind {
            ProblemKind::Disk | ProblemKind::FullDisk => format!("agent/{host}/disk"),
            ProblemKind::Network(name) | ProblemKind::DegradedNetwork(name) => {
                format!("agent/{host}/network/{name}")
            }
            ProblemKind::Memory => format!("agent/{host}/memory"),
            // The author of a failed build has its error, and may only have made a mistake.
            ProblemKind::UnprotectedPorts | ProblemKind::NoRoom => continue,
        };
        survey.add(
            &key,
            Subject::cluster(machine),
            warning(kind, message, &[machine]),
            "mezzo agents",
        );
    }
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
        let report = json!(findings(&list, &Conditions::new(&list)));
        assert!(
            report[0]["message"].to_string().contains("'bridge' is broken on a, b,"),
            "{report}"
        );
        assert!(report[0]["remedy"].to_string().contains("allow forwarding"));
        assert!(report[1].is_null());
    }
}
