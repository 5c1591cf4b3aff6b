//! Reports the age of the last good backup of the masters' state.

use mezzo_apps_model::Timestamp;
use mezzo_apps_model::masters_backup::MastersBackup;
use mezzo_journal::Subject;
use mezzo_text::age;

use crate::{Check, Facts, Finding};

const CHECK: Check = Check("state");

const TIMER_REMEDY: &str = "on a master, run `mezzo backup masters run`, and check `systemctl \
                            status mezzo-backup.timer`";

/// A backup that fails or is overdue is a problem. A cluster without backups only gets advice.
pub(crate) fn check(facts: &Facts<'_>) -> Option<Vec<Finding>> {
    let backup = facts.masters_backup?;
    let finding = finding(backup, facts.now);
    if backup.is_none() {
        return Some(vec![finding]);
    }

    let subject = Subject::cluster("masters");
    Some(vec![finding.into_problem("masters-backup/age", subject, "mezzo status")])
}

/// Judges the attempts that the timer has reported. Only an overdue backup is an error.
fn finding(backup: Option<&MastersBackup>, now: Timestamp) -> Finding {
    let Some(backup) = backup else {
        return CHECK.warning(
            "the masters' state has no backup",
            "as root on a master, run `mezzo backup masters storage set`",
        );
    };

    let last = match backup.last_success {
        Some(time) => format!("the last good backup is {} old", age(now.since(time).as_secs_f64())),
        None => "no backup has succeeded".to_owned(),
    };
    match &backup.problem {
        problem if backup.is_overdue(now) => CHECK.error(
            format!("the backup of the masters' state is overdue: {last}"),
            problem.as_deref().unwrap_or(TIMER_REMEDY),
        ),
        Some(problem) => CHECK.warning(
            format!("the latest backup of the masters' state had a problem; {last}"),
            problem,
        ),
        None => CHECK.ok(format!("the masters' state is backed up; {last}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Level;

    #[test]
    fn only_an_overdue_backup_is_an_error() {
        let at = Timestamp::from_unix_ms;
        assert_eq!(finding(None, at(0)).level, Level::Warning);

        for (problem, now, level) in [
            (None, 999, Level::Ok),
            (Some("no route"), 999, Level::Warning),
            (None, 1000, Level::Error),
        ] {
            let problem = problem.map(str::to_owned);
            let backup = MastersBackup { last_success: Some(at(0)), overdue_at: at(1000), problem };
            assert_eq!(finding(Some(&backup), at(now)).level, level);
        }
    }
}
