//! The versions of one app.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_apps_model::{App, Timestamp};

use crate::store::encode;

/// Size of an app's versions above which the oldest are dropped. It keeps an app within 50 KiB of
/// memory.
const BYTES_MAX: usize = 32 << 10;
/// Number of versions that are kept regardless of their size, so that large apps can be rolled back
/// too.
const VERSIONS_MIN: usize = 5;

/// Definitions by version, as JSON, which is several times smaller than an [`App`]. `None` marks a
/// removal of the app.
#[derive(Default)]
pub(super) struct History(BTreeMap<Timestamp, Option<Box<[u8]>>>);

impl History {
    pub fn insert(&mut self, version: Timestamp, app: Option<&App>) {
        self.0.insert(version, app.map(|app| encode(app).into()));
    }

    /// Returns the definition that was current at `time`.
    pub fn at(&self, time: Timestamp) -> Option<Arc<App>> {
        let (_, json) = self.0.range(..=time).next_back()?;
        serde_json::from_slice(json.as_ref()?).ok().map(Arc::new)
    }

    /// Returns the versions since the app was last created, newest first.
    pub fn versions(&self) -> impl Iterator<Item = Timestamp> {
        self.0.iter().rev().take_while(|(_, json)| json.is_some()).map(|(version, _)| *version)
    }

    /// Returns the times of all changes and removals, oldest first.
    pub fn times(&self) -> impl DoubleEndedIterator<Item = Timestamp> {
        self.0.keys().copied()
    }

    /// Drops the oldest versions that are not in use. Returns each dropped version with its
    /// successor.
    pub fn prune(
        &mut self,
        count_max: usize,
        in_use: &BTreeSet<Timestamp>,
    ) -> Vec<(Timestamp, Timestamp)> {
        let mut bytes = 0;
        let small = self.0.values().rev().take_while(|json| {
            bytes += json.as_ref().map_or(0, |json| json.len());
            bytes <= BYTES_MAX
        });
        let excess = self.0.len().saturating_sub(small.count().max(VERSIONS_MIN).min(count_max));

        let oldest = self.times().zip(self.times().skip(1)).take(excess);
        let dropped = Vec::from_iter(oldest.filter(|(version, _)| !in_use.contains(version)));
        for (version, _) in &dropped {
            self.0.remove(version);
        }
        dropped
    }
}
