//! The versions of one app.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_apps_model::{App, Timestamp};
use mezzo_builds::BuiltImage;

use crate::encoding::encode;

/// Size of an app's versions above which the oldest are dropped. It keeps an app within 50 KiB of
/// memory. The group versions that contain a dropped version are dropped too.
const BYTES_MAX: usize = 32 << 10;
/// Number of versions that are kept regardless of their size, so that large apps can be rolled back
/// too.
const VERSIONS_MIN: usize = 5;

#[derive(Default)]
pub(super) struct VersionHistory {
    /// Definitions by version, as JSON, which is several times smaller than an [`App`]. `None`
    /// marks a removal of the app.
    definitions: BTreeMap<Timestamp, Option<Box<[u8]>>>,
    /// The built images that each of those versions names.
    built_images: BTreeSet<(Timestamp, BuiltImage)>,
}

impl VersionHistory {
    pub fn insert(&mut self, version: Timestamp, app: Option<&App>) {
        self.definitions.insert(version, app.map(|app| encode(app).into()));
        for image in app.into_iter().flat_map(App::built_images) {
            self.built_images.insert((version, image));
        }
    }

    pub fn built_images(&self) -> impl Iterator<Item = &(Timestamp, BuiltImage)> {
        self.built_images.iter()
    }

    /// Returns the definition that was current at `time`.
    pub fn at(&self, time: Timestamp) -> Option<Arc<App>> {
        let (_, json) = self.definitions.range(..=time).next_back()?;
        serde_json::from_slice(json.as_ref()?).ok().map(Arc::new)
    }

    /// Returns the versions since the app was last created, newest first.
    pub fn versions(&self) -> impl Iterator<Item = Timestamp> {
        self.definitions
            .iter()
            .rev()
            .take_while(|(_, json)| json.is_some())
            .map(|(version, _)| *version)
    }

    /// Returns the times of all changes and removals, oldest first.
    pub fn times(&self) -> impl DoubleEndedIterator<Item = Timestamp> {
        self.definitions.keys().copied()
    }

    /// Drops the oldest versions that are not in use. Returns each dropped version with its
    /// successor.
    pub fn prune(
        &mut self,
        count_max: usize,
        in_use: &BTreeSet<Timestamp>,
    ) -> Vec<(Timestamp, Timestamp)> {
        let mut bytes = 0;
        let small = self.definitions.values().rev().take_while(|json| {
            bytes += json.as_ref().map_or(0, |json| json.len());
            bytes <= BYTES_MAX
        });
        let excess =
            self.definitions.len().saturating_sub(small.count().max(VERSIONS_MIN).min(count_max));

        let oldest = self.times().zip(self.times().skip(1)).take(excess);
        let dropped = Vec::from_iter(oldest.filter(|(version, _)| !in_use.contains(version)));
        for (version, _) in &dropped {
            self.definitions.remove(version);
        }
        self.built_images.retain(|(version, _)| self.definitions.contains_key(version));
        dropped
    }
}
