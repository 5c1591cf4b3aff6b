//! The times at which sets are backed up.
//!
//! A schedule covers its whole set. If no scheduler was running at the scheduled time, one late
//! backup follows. A backup that fails after it has paused or stopped an app waits for the next
//! scheduled time, because each attempt interrupts the apps. Only a change of `keep` in an existing
//! schedule shortens the retention.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mezzo_apps_model::backup::{Backup, FailedBackup};
use mezzo_apps_model::{App, BackupPolicy, PathId, Timestamp};
use mezzo_apps_volumes::{Selector, VolumeHistory, Volumes};
use mezzo_backups::Keep;

use super::data::Data;
use crate::index::within;
use crate::round::Round;
use crate::timers::Timer;

/// Longest time between two reviews of a schedule. Timers are monotonic, the wall clock can jump,
/// and a set can appear or become available at any time.
const REVIEW_INTERVAL: Duration = Duration::from_secs(60);
/// Time after which a backup is repeated that has failed before it paused or stopped an app.
const RETRY_DELAY: Duration = Duration::from_secs(15 * 60);
/// Time for which a scheduled backup may wait or fail before it counts as overdue.
const OVERDUE_DELAY: Duration = Duration::from_secs(3600);
/// A stored time that is further in the future than this comes from a wrong clock.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(60);

/// The setting `mezzo.backup` of all apps.
#[derive(Default)]
pub(super) struct Schedules {
    /// The owner of the app's volumes and the app's policy, by app.
    policies: BTreeMap<PathId, (PathId, BackupPolicy)>,
    /// The owners whose sets must be compared with their schedules.
    due: BTreeSet<PathId>,
    /// The apps whose retention a user has changed since the last review, by owner.
    new_retentions: BTreeMap<PathId, BTreeSet<PathId>>,
}

impl Schedules {
    /// Takes note of an app's definition, or of its removal.
    pub fn update(&mut self, id: &PathId, app: Option<&App>) {
        let entry = app.and_then(|app| {
            let policy = app.mezzo.backup.clone()?;
            Some((Selector::owner_of(app), policy))
        });
        if self.policies.get(id) == entry.as_ref() {
            return;
        }

        if let (Some((_, old)), Some((owner, new))) = (self.policies.get(id), &entry)
            && old.keep != new.keep
        {
            self.new_retentions.entry(owner.clone()).or_default().insert(id.clone());
        }

        self.due.extend(self.policies.remove(id).map(|(owner, _)| owner));
        if let Some((owner, policy)) = entry {
            self.due.insert(owner.clone());
            self.policies.insert(id.clone(), (owner, policy));
        }
    }

    pub fn wake(&mut self, owner: PathId) {
        self.due.insert(owner);
    }

    /// Returns an owner whose sets must be reviewed, and sets the timer of its next review.
    pub fn pop_due(&mut self, round: &mut Round) -> Option<PathId> {
        let owner = self.due.pop_first()?;
        let time = round.time();

        let policies = within(&self.policies, &owner).filter(|(other, _)| *other == owner);
        let delays = policies.filter_map(|(_, policy)| Some(policy.next_after(time)?.since(time)));
        let delay = delays.min().map(|delay| delay.min(REVIEW_INTERVAL));
        round.set_timer(Timer::Backups(owner.clone()), delay);
        Some(owner)
    }

    /// Ends the review of an owner, whose sets have all been [noted](Self::note_set).
    pub fn end_review(&mut self, owner: &PathId) {
        self.new_retentions.remove(owner);
    }

    /// Returns the policy of a set. It keeps the snapshots that the set's former apps have kept, so
    /// that a renamed or removed app lets no snapshot expire.
    pub fn policy(&self, data: &Data) -> Option<BackupPolicy> {
        let defined = self.defined_policy(data)?;
        let stored = data.volumes.iter().filter_map(|volume| volume.history().keep);
        Some(BackupPolicy { keep: stored.fold(defined.keep, Keep::union), ..defined })
    }

    /// Returns the policy of the first of a set's apps that has a policy. It keeps the snapshots
    /// that any of the apps wants to keep.
    fn defined_policy(&self, data: &Data) -> Option<BackupPolicy> {
        let entries = data.apps().into_iter().filter_map(|app| self.policies.get(&app.id));
        let policies = entries.map(|(_, policy)| policy.clone());
        policies.reduce(|first, other| BackupPolicy { keep: first.keep.union(other.keep), ..first })
    }

    /// Stores the retention of a set, and the time since which the set has had a schedule. Earlier
    /// times were not missed.
    pub fn note_set(&self, owner: &PathId, data: &Data, round: &Round, volumes: &mut Volumes) {
        let time = round.time();
        let changed = self.new_retentions.get(owner);
        let is_changed =
            changed.is_some_and(|ids| data.apps().iter().any(|app| ids.contains(&app.id)));
        let policy = if is_changed { self.defined_policy(data) } else { self.policy(data) };
        let keep = policy.map(|policy| policy.keep);

        for volume in &data.volumes {
            volumes.edit_history(volume.id(), |history| {
                let since = history.scheduled_since.map_or(time, |since| since.min(time));
                history.scheduled_since = keep.is_some().then_some(since);
                history.keep = keep.or(history.keep);
            });
        }
    }
}

/// The backups of a set, as the histories of its volumes show them.
pub(super) struct BackupRecord {
    histories: Vec<VolumeHistory>,
    time: Timestamp,
}

impl BackupRecord {
    pub fn of(data: &Data, time: Timestamp) -> BackupRecord {
        let histories = data.volumes.iter().map(|volume| volume.history().clone());
        BackupRecord { histories: histories.collect(), time }
    }

    /// Returns the oldest of the volumes' last backups; `None` if a volume has no backup.
    pub fn last_backup(&self) -> Option<&Backup> {
        let backups = self.histories.iter().map(|history| history.last_backup.as_ref());
        backups.min_by_key(|backup| backup.map(|backup| backup.time))?
    }

    pub fn last_failure(&self) -> Option<&FailedBackup> {
        self.failed_history()?.last_failure.as_ref()
    }

    fn failed_history(&self) -> Option<&VolumeHistory> {
        let failure_time =
            |history: &&VolumeHistory| history.last_failure.as_ref().map(|own| own.time);
        self.histories.iter().max_by_key(failure_time)
    }

    /// Returns the first scheduled time that no backup has followed.
    fn first_open_time(&self, policy: &BackupPolicy) -> Option<Timestamp> {
        let covered_until = self.histories.iter().map(|history| {
            let backup_time = history.last_backup.as_ref().map(|backup| backup.time);
            let since = history.scheduled_since.unwrap_or(self.time);
            backup_time.filter(|time| self.is_credible(*time)).map_or(since, |time| time.max(since))
        });
        policy.next_after(covered_until.min()?)
    }

    /// Returns the time of the next backup. Times that have passed result in one late backup.
    pub fn next_time(&self, policy: &BackupPolicy) -> Option<Timestamp> {
        let open = self.first_open_time(policy)?;
        let Some(failure) = self.last_failure().filter(|own| self.is_credible(own.time)) else {
            return Some(open);
        };

        let mut next = policy.next_after(failure.time)?;
        if self.failed_history().is_some_and(|history| history.may_retry) {
            next = next.min(failure.time.plus(RETRY_DELAY));
        }
        Some(next.max(open))
    }

    pub fn is_overdue(&self, policy: &BackupPolicy, time: Timestamp) -> bool {
        self.first_open_time(policy).is_some_and(|open| time.since(open) > OVERDUE_DELAY)
    }

    fn is_credible(&self, stored: Timestamp) -> bool {
        stored.since(self.time) <= CLOCK_TOLERANCE
    }
}

#[cfg(test)]
mod tests {
    use mezzo_backups::SnapshotId;

    use super::*;

    fn at(time: &str) -> Timestamp {
        format!("2026-03-{time}:00Z").parse().unwrap()
    }

    fn nightly() -> BackupPolicy {
        BackupPolicy { cron: "30 2 * * *".to_owned(), ..BackupPolicy::default() }
    }

    fn backed_up(time: &str) -> VolumeHistory {
        let id = SnapshotId::from_random(1);
        let backup = Backup { id, time: at(time), bytes: 0, added_bytes: 0, warning: None };
        let mut history = VolumeHistory::default();
        history.scheduled_since = Some(at("01T12:00"));
        history.last_backup = Some(backup);
        history
    }

    #[test]
    fn missed_times_result_in_one_late_backup() {
        let missed = BackupRecord { histories: vec![backed_up("02T02:31")], time: at("05T12:00") };
        assert_eq!(missed.next_time(&nightly()), Some(at("03T02:30")));
        assert!(missed.is_overdue(&nightly(), missed.time));

        let late = BackupRecord { histories: vec![backed_up("05T12:00")], time: at("05T12:01") };
        assert_eq!(late.next_time(&nightly()), Some(at("06T02:30")));
        assert!(!late.is_overdue(&nightly(), late.time));
    }

    #[test]
    fn only_a_backup_that_disturbed_no_app_is_repeated_early() {
        for (may_retry, next) in [(true, "03T02:46"), (false, "04T02:30")] {
            let mut history = backed_up("02T02:31");
            history.last_failure =
                Some(FailedBackup { time: at("03T02:31"), reason: String::new() });
            history.may_retry = may_retry;
            let record = BackupRecord { histories: vec![history], time: at("03T02:32") };

            assert_eq!(record.next_time(&nightly()), Some(at(next)));
        }
    }

    #[test]
    fn set_with_a_new_volume_has_no_last_backup() {
        let histories = vec![backed_up("02T02:31"), VolumeHistory::default()];
        assert_eq!(BackupRecord { histories, time: at("02T12:00") }.last_backup(), None);
    }

    #[test]
    fn backup_from_a_wrong_clock_delays_no_backup() {
        let record = BackupRecord { histories: vec![backed_up("30T02:31")], time: at("02T12:00") };
        assert_eq!(record.next_time(&nightly()), Some(at("02T02:30")));
    }
}
