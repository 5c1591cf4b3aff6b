//! Reports the targets of notifications that get no messages.

use mezzo_apps_notifications::api::TargetStatus;
use mezzo_journal::{Kind, Note, Subject};

use crate::{Check, Finding, Survey, Tally};

pub const CHECK: Check = Check("notify");

pub fn finding(targets: &[TargetStatus]) -> Finding {
    let mut tally = Tally::new(&["failing"]);
    for target in targets {
        tally.add(if target.problem.is_some() { "failing" } else { "active" }, &target.name);
    }

    match targets.iter().find_map(|target| Some((target, target.problem.as_ref()?))) {
        None => CHECK.ok(format!("targets: {tally}")),
        Some((target, problem)) => CHECK.warning(
            format!("targets: {tally}; {}: {problem}", target.name),
            format!("repair the target, and run `{}`", target.test_command()),
        ),
    }
}

/// Records each failing target as a problem of the cluster, because its own role may hear nothing.
pub fn survey(survey: &mut Survey, targets: &[TargetStatus]) {
    survey.pass("notify", "the target works, or was removed");
    for target in targets {
        let Some(problem) = &target.problem else { continue };
        let owner = target.role.as_deref().unwrap_or("the cluster");
        let summary = format!("the target '{}' of {owner}: {problem}", target.name);
        let note = Note::new(Subject::cluster("notifications"), Kind::Finding, summary);
        survey.fail(format!("notify/{owner}/{}", target.name), note.hint(target.test_command()));
    }
}
