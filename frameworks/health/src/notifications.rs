//! Reports the targets of notifications that get no messages.

use mezzo_journal::{Kind, Note, Subject};

use crate::{Check, Facts, Finding, Tally};

const CHECK: Check = Check("notify");

/// Each failing target is a problem of the cluster, because its own role may hear nothing.
pub(crate) fn check(facts: &Facts<'_>) -> Option<Vec<Finding>> {
    let targets = facts.targets?;
    let mut tally = Tally::new(&["failing"]);
    for target in targets {
        tally.add(if target.problem.is_some() { "failing" } else { "active" }, &target.name);
    }

    let failing = targets.iter().filter_map(|target| Some((target, target.problem.as_ref()?)));
    let mut finding = match failing.clone().next() {
        None if targets.is_empty() => return Some(Vec::new()),
        None => CHECK.ok(format!("targets: {tally}")),
        Some((target, problem)) => CHECK.warning(
            format!("targets: {tally}; {}: {problem}", target.name),
            format!("repair the target, and run `{}`", target.test_command()),
        ),
    };

    for (target, problem) in failing {
        let owner = target.role.as_deref().unwrap_or("the cluster");
        let summary = format!("the target '{}' of {owner}: {problem}", target.name);
        let note = Note::new(Subject::cluster("notifications"), Kind::Finding, summary);
        finding.fail(format!("notify/{owner}/{}", target.name), note.hint(target.test_command()));
    }
    Some(vec![finding])
}
