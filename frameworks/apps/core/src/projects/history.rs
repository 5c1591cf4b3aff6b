//! The stored releases of one project, and the states to which the project can return.
//!
//! The number 0 stands for the state before the first release.

use std::collections::BTreeMap;

use mezzo_apps_model::project::{Release, ReleaseId, ReleaseKind, Stay};
use mezzo_apps_model::{PathId, Timestamp};

use super::{ReleaseRecord, Undo};
use crate::Error;

/// Number of releases that a project keeps.
const RELEASES_MAX: usize = 20;
/// Number of successful releases that are kept in any case, with their versions.
pub(super) const SUCCESSES_MIN: usize = 5;

pub(crate) struct ReleaseHistory<'a> {
    project: PathId,
    /// The releases of all projects.
    records: &'a BTreeMap<ReleaseId, Box<ReleaseRecord>>,
}

impl<'a> ReleaseHistory<'a> {
    pub(super) fn new(
        project: PathId,
        records: &'a BTreeMap<ReleaseId, Box<ReleaseRecord>>,
    ) -> Self {
        ReleaseHistory { project, records }
    }

    /// Returns the releases, newest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &'a ReleaseRecord> + use<'a> {
        self.before(u64::MAX)
    }

    pub fn newest(&self) -> Option<&'a ReleaseRecord> {
        self.iter().next()
    }

    /// Returns the reason why an app has not returned with its project, until a later release
    /// changes the app or a file succeeds.
    pub fn stay_of(&self, app: &PathId) -> Option<&'a Stay> {
        let last = self.iter().find(|record| {
            let Release { kind, apps, stayed, .. } = &record.release;
            let is_new_start = *kind == ReleaseKind::Apply && record.has_succeeded();
            let has_changed = apps.get(app).is_some_and(|entry| entry.before != entry.after);
            stayed.contains_key(app) || has_changed || is_new_start
        });
        last?.release.stayed.get(app)
    }

    /// Returns the release whose state preceded the release `number`. A complete return stands for
    /// its target.
    pub fn state_before(&self, number: u64) -> u64 {
        let number = self.success_before(number);
        let complete = self.records.get(&self.id(number)).filter(|record| !record.is_partial());
        let Some(target) = complete.and_then(|record| record.release.returns_to) else {
            return number;
        };

        // An automatic return leaves the releases of other apps alone.
        if successes(self.before(number)).any(|other| other > target) { number } else { target }
    }

    /// Returns the releases to which a rollback without a number could return, newest first.
    pub fn default_targets(&self, with_data: bool) -> Vec<u64> {
        let Some(last) = self.newest() else { return Vec::new() };
        if let Some(target) = last.release.returns_to
            && !last.has_succeeded()
        {
            return vec![target];
        }

        // `--with-data` completes a partial return.
        if with_data
            && let Some(back) = self.iter().find(|record| record.has_succeeded())
            && back.is_partial()
        {
            return Vec::from_iter(back.release.returns_to);
        }

        // A further rollback must not return to a release that a rollback has left.
        let mut targets = Vec::new();
        let mut position = last.release.number;
        for record in self.iter() {
            let Release { number, returns_to, .. } = record.release;
            if number < position && record.has_succeeded() {
                targets.push(self.state_before(number + 1));
                position = number;
            }
            if number == position {
                position = returns_to.or_else(|| self.first_undone_by(record)).unwrap_or(number);
            }
        }

        if position > 0 {
            targets.push(0);
        }
        targets
    }

    /// Combines the ways back of all releases after `target`.
    pub fn way_back(&self, target: u64) -> Result<BTreeMap<PathId, Undo>, Error> {
        let predates_project = self.records.get(&self.id(1)).is_some_and(|first| !first.is_first);
        match self.records.get(&self.id(target)) {
            Some(record) if record.has_succeeded() => {}
            Some(_) => return Err(Error::UnprovenRelease(self.id(target))),
            None if target > 0 => return Err(Error::UnknownRelease(self.id(target))),
            None if predates_project => {}
            None => return Err(Error::NoEarlierRelease(self.project.clone())),
        }

        // An earlier release may still have been running, and have returned since.
        let is_later = |release: &Release| release.returned_by.unwrap_or(release.number) > target;
        let mut undo = BTreeMap::new();
        for record in self.iter().rev().filter(|record| is_later(&record.release)) {
            Undo::append(&mut undo, record.undo.clone());
        }
        Ok(undo)
    }

    /// Returns the replaced versions that an app had in the last `count` successful releases.
    pub(super) fn successful_versions(&self, app: &PathId, count: usize) -> Vec<Timestamp> {
        let oldest = successes(self.iter()).nth(count - 1).unwrap_or(0);

        let mut versions = Vec::new();
        let mut next_change = None;
        for record in self.iter().take_while(|record| record.release.number >= oldest) {
            if record.has_succeeded() {
                versions.extend(next_change.and_then(Undo::version));
            }
            next_change = record.undo.get(app).or(next_change);
        }
        versions
    }

    /// Returns the releases to drop, oldest first, each with the release that follows it.
    pub(super) fn expired(&self) -> Vec<(ReleaseId, ReleaseId)> {
        let kept = Vec::from_iter(successes(self.iter()).take(SUCCESSES_MIN));

        let mut expired = Vec::new();
        for (record, next) in self.iter().skip(1).zip(self.iter()).skip(RELEASES_MAX - 1) {
            if !record.is_open && !next.is_open && !kept.contains(&record.release.number) {
                expired.push((record.id(), next.id()));
            }
        }
        expired.reverse();
        expired
    }

    /// Returns the last successful release before the release `number`.
    pub(super) fn success_before(&self, number: u64) -> u64 {
        let success = self.before(number).find(|record| record.has_succeeded());
        success.map_or(0, |record| record.release.number)
    }

    /// Returns the oldest release that the rollback of a single app has left.
    fn first_undone_by(&self, rollback: &ReleaseRecord) -> Option<u64> {
        let restored = rollback.restores?;
        let app = rollback.release.apps.keys().next()?;
        let later = self.iter().take_while(|other| other.release.time > restored);
        let first = later.filter(|other| other.release.apps.contains_key(app)).last()?;
        Some(first.release.number)
    }

    fn before(&self, number: u64) -> impl DoubleEndedIterator<Item = &'a ReleaseRecord> + use<'a> {
        self.records.range(self.id(0)..self.id(number)).rev().map(|(_, record)| &**record)
    }

    fn id(&self, number: u64) -> ReleaseId {
        ReleaseId { project: self.project.clone(), number }
    }
}

/// Returns the numbers of the successful releases. Returns do not count, because each failed
/// release is followed by a successful return.
fn successes<'a>(records: impl Iterator<Item = &'a ReleaseRecord>) -> impl Iterator<Item = u64> {
    let successful = records.filter(|record| record.has_succeeded() && !record.is_return());
    successful.map(|record| record.release.number)
}
