//! Reports the age of the last good backups, and the data that has no backup.

use std::fmt;

use mezzo_apps_model::backup::{Backup, DataSet, SetBackups};
use mezzo_apps_model::{App, PathId, Timestamp};
use mezzo_journal::{Kind, Note, Subject, SubjectKind};
use mezzo_text::{age, truncated};

use crate::listing::first_of;
use crate::{Check, Facts, Finding};

pub const CHECK: Check = Check("backups");

/// Maximum length of a name in a finding, which keeps the report on one screen.
const NAME_CHARS_MAX: usize = 80;

/// The state of a set's backups, from the worst to the best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// The set has a schedule, and its latest backup has failed.
    Failed,
    Overdue,
    /// The set has a schedule, but its role has no storage. The set will become overdue.
    NoStorage,
    Unscheduled,
    /// The set has a schedule, and its first backup is still to come.
    Pending,
    /// The latest backup is usable, but has left a problem such as a failed cleanup.
    Warning,
    Good,
}

impl State {
    pub fn of(set: &SetBackups) -> State {
        match set {
            // Without a schedule, no later backup would end the failure of a manual backup.
            SetBackups { policy: None, .. } => State::Unscheduled,
            SetBackups { last_failure: Some(_), .. } => State::Failed,
            SetBackups { overdue: true, .. } => State::Overdue,
            SetBackups { has_storage: false, .. } => State::NoStorage,
            SetBackups { last_backup: None, .. } => State::Pending,
            SetBackups { last_backup: Some(Backup { warning: Some(_), .. }), .. } => State::Warning,
            _ => State::Good,
        }
    }

    /// Returns whether the set lacks a backup that its schedule has promised.
    pub fn is_failing(self) -> bool {
        matches!(self, State::Failed | State::Overdue)
    }
}

impl fmt::Display for State {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            State::Failed => "the latest backup failed",
            State::Overdue => "a backup is overdue",
            State::NoStorage => "no storage for the scheduled backups",
            State::Unscheduled => "no schedule of backups",
            State::Pending => "the first backup is still to come",
            State::Warning => "the latest backup has left a problem",
            State::Good => "up to date",
        })
    }
}

/// Returns one finding for each state that a set has, the worst first. Only failed and overdue
/// backups are errors.
pub(crate) fn check_sets(facts: &Facts<'_>) -> Option<Vec<Finding>> {
    let mut sets = Vec::from_iter(facts.backups?);
    sets.sort_by_key(|set| (State::of(set), set.last_backup.as_ref().map(|backup| backup.time)));

    let groups = sets.chunk_by(|left, right| State::of(left) == State::of(right));
    Some(groups.filter_map(|group| summarize(group, facts.now)).collect())
}

/// Returns whether an app keeps data outside of all sets. A one-off task only borrows the data of
/// its app.
pub fn has_unmanaged_data(app: &App) -> bool {
    app.one_off().is_none() && app.has_unmanaged_data()
}

/// Names the apps whose data lies outside of all sets.
pub(crate) fn check_unmanaged_data(facts: &Facts<'_>) -> Option<Vec<Finding>> {
    let apps = facts.apps.iter().filter(|app| has_unmanaged_data(app));
    let names = Vec::from_iter(apps.map(|app| app.id.to_string()));
    if names.is_empty() {
        return Some(Vec::new());
    }

    Some(vec![CHECK.skipped(format!(
        "no backup covers the host paths, named volumes and external volumes of {}",
        first_of(names, ", ")
    ))])
}

/// Describes sets that have the same state. The first set has the oldest backup.
fn summarize(sets: &[&SetBackups], now: Timestamp) -> Option<Finding> {
    let first = *sets.first()?;
    let state = State::of(first);
    if state == State::Good {
        let message = match sets.len() {
            1 => format!("{state}: {}", describe(first, now)),
            count => format!("{count} sets are {state}; the oldest: {}", describe(first, now)),
        };
        return Some(CHECK.ok(message));
    }

    let names = first_of(sets.iter().map(|set| describe(set, now)).collect(), "; ");
    let message = format!("{state}: {names}");
    let remedy = match sets.len() {
        1 => remedy(first),
        _ => format!("for the first set: {}", remedy(first)),
    };
    let mut finding = if state.is_failing() {
        CHECK.error(message, remedy)
    } else {
        CHECK.warning(message, remedy)
    };

    // A failure is a problem, and so is what a good backup has left. Other warnings are advice.
    for set in sets {
        let key = key_of(&set.set);
        if state.is_failing() {
            finding.fail(format!("backup/{key}"), note(set, now));
            finding.skip(format!("backup-warning/{key}"));
        } else if state == State::Warning {
            finding.fail(format!("backup-warning/{key}"), note(set, now));
        }
    }
    Some(finding)
}

fn note(set: &SetBackups, now: Timestamp) -> Note {
    let DataSet { owner, of_project, role, .. } = &set.set;
    let kind = if *of_project { SubjectKind::Project } else { SubjectKind::App };
    let subject = Subject::new(kind, owner.as_str(), role);

    // The journal truncates a long text, so the storage's own words come last.
    let summary = format!("{}: {}; {}", State::of(set), describe(set, now), remedy(set));
    Note::new(subject, Kind::Finding, summary).hint(format!("mezzo app show {}", app_of(&set.set)))
}

/// Returns `data of /shop (last good backup 7h12m ago)`.
fn describe(set: &SetBackups, now: Timestamp) -> String {
    let name = truncated(&set.set.to_string(), NAME_CHARS_MAX);
    let Some(backup) = &set.last_backup else { return format!("{name} (no backup)") };
    format!("{name} (last good backup {} ago)", age(now.since(backup.time).as_secs_f64()))
}

/// Returns the cause of a set's state, if it is known, and the next step. A set in the state
/// [`State::Good`] needs neither.
pub fn remedy(set: &SetBackups) -> String {
    let DataSet { role, apps, .. } = &set.set;
    let app = app_of(&set.set);
    let back_up = format!("`mezzo app backup {app} --wait`");
    let set_storage = format!("give the role {role} a storage with `mezzo backup storage set`");

    if let Some(refusal) = &set.refusal {
        return refusal.clone();
    }
    if set.policy.is_none() {
        let step = if apps.is_empty() {
            format!("run {back_up}, or delete the unused volumes with `mezzo app volumes rm`")
        } else {
            // The project's name would also replace the schedules of its other sets.
            format!("run `mezzo app update {app} --backup @daily`")
        };
        return if set.has_storage { step } else { format!("{set_storage}, and {step}") };
    }
    if !set.has_storage {
        return set_storage;
    }
    if let Some(failure) = &set.last_failure {
        return format!("{}; then run {back_up}", failure.reason);
    }
    if State::of(set) == State::Warning
        && let Some(warning) = set.last_backup.as_ref().and_then(|backup| backup.warning.as_ref())
    {
        return warning.clone();
    }

    let Some(operation) = &set.operation else { return format!("run {back_up}") };
    match &operation.waiting {
        Some(reason) => format!("the current {} waits: {reason}", operation.kind),
        None => format!("wait for the current {} ({})", operation.kind, operation.phase),
    }
}

/// Returns an id that selects the set in a command.
fn app_of(set: &DataSet) -> &PathId {
    set.apps.first().unwrap_or(&set.owner)
}

/// Returns one segment of a survey's key. A volume is in only one set.
fn key_of(set: &DataSet) -> String {
    let volume = set.volumes.first().map_or("", String::as_str);
    format!("{}:{volume}", set.owner).replace('/', "%2F")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mezzo_apps_model::BackupPolicy;
    use mezzo_apps_model::backup::FailedBackup;

    use super::*;
    use crate::survey::Verdict;
    use crate::{Level, Survey};

    fn facts(sets: &[SetBackups]) -> Facts<'_> {
        Facts { backups: Some(sets), now: at_hour(10), ..Facts::default() }
    }

    fn at_hour(hour: u64) -> Timestamp {
        Timestamp::default().plus(Duration::from_secs(hour * 3600))
    }

    /// Returns a scheduled set of `/shop`, with a backup from `hour`.
    fn backed_up(volume: &str, hour: u64) -> SetBackups {
        let set = DataSet {
            owner: "/shop".parse().unwrap(),
            of_project: true,
            role: "shop".to_owned(),
            volumes: vec![volume.to_owned()],
            apps: vec!["/shop/db".parse().unwrap()],
        };
        let backup = Backup {
            id: "a1".parse().unwrap(),
            time: at_hour(hour),
            bytes: 1,
            added_bytes: 1,
            warning: None,
        };

        SetBackups {
            set,
            policy: Some(BackupPolicy::default()),
            has_storage: true,
            last_backup: Some(backup),
            ..SetBackups::default()
        }
    }

    fn failed(set: SetBackups) -> SetBackups {
        let failure = FailedBackup { time: at_hour(9), reason: "the disk is full".to_owned() };
        SetBackups { last_failure: Some(failure), ..set }
    }

    fn levels(set: SetBackups) -> Vec<Level> {
        crate::findings(&facts(&[set])).iter().map(|finding| finding.level).collect()
    }

    #[test]
    fn only_a_broken_schedule_is_an_error() {
        let good = || backed_up("data", 8);

        assert_eq!(levels(good()), [Level::Ok]);
        assert_eq!(levels(failed(good())), [Level::Error]);
        assert_eq!(levels(SetBackups { overdue: true, ..good() }), [Level::Error]);
        assert_eq!(levels(SetBackups { has_storage: false, ..good() }), [Level::Warning]);
        assert_eq!(levels(SetBackups { last_backup: None, ..good() }), [Level::Warning]);
        assert_eq!(levels(SetBackups { policy: None, ..failed(good()) }), [Level::Warning]);
    }

    #[test]
    fn findings_give_the_age_of_the_last_good_backup() {
        let bare = SetBackups { policy: None, last_backup: None, ..backed_up("cache", 0) };
        let sets = [backed_up("new", 9), bare, backed_up("old", 7), failed(backed_up("data", 2))];

        let report = crate::findings(&facts(&sets));

        assert_eq!(
            Vec::from_iter(report.iter().map(|finding| finding.message.as_str())),
            [
                "the latest backup failed: data of /shop (last good backup 8h00m ago)",
                "no schedule of backups: cache of /shop (no backup)",
                "2 sets are up to date; the oldest: old of /shop (last good backup 3h00m ago)",
            ]
        );
        assert_eq!(
            report[0].remedy.as_deref(),
            Some("the disk is full; then run `mezzo app backup /shop/db --wait`")
        );
    }

    #[test]
    fn many_sets_share_one_finding() {
        let sets = Vec::from_iter((0..100).map(|index| failed(backed_up(&format!("v{index}"), 1))));

        let report = crate::findings(&facts(&sets));

        assert_eq!(report.len(), 1);
        assert_eq!(Survey::of(&facts(&sets)).faulty_keys().len(), 100);
        assert!(report[0].message.ends_with("; and 97 more"), "{}", report[0].message);
    }

    #[test]
    fn good_backup_with_a_warning_ends_the_failure() {
        const FAILURE: &str = "backup/%2Fshop:.%2Fdata";
        let survey_of = |set| Survey::of(&facts(&[set]));
        assert_eq!(survey_of(failed(backed_up("./data", 2))).faulty_keys(), [FAILURE]);

        let mut set = backed_up("./data", 9);
        set.last_backup.as_mut().unwrap().warning = Some("could not prune".to_owned());
        let result = survey_of(set);

        assert_eq!(result.faulty_keys(), ["backup-warning/%2Fshop:.%2Fdata"]);
        assert!(matches!(result.verdict(FAILURE), Verdict::Healthy(_)));
    }
}
