//! The indexes that must start with new volumes, because a user has replaced their instances.
//!
//! A missing instance otherwise gets the volumes of a stopped instance or of a removed app, and
//! thus another index and older data.

use std::collections::BTreeSet;

use mezzo_apps_volumes::{VolumeCreation, VolumeTable};
use serde::{Deserialize, Serialize};

use super::slots::{SlotKey, Slots};
use super::target::Mark;
use crate::{Goal, Instance};

/// An index stays until its new volumes exist, because a launch can be lost.
#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Replacements {
    indexes: BTreeSet<u32>,
}

impl Replacements {
    pub fn is_empty(&self) -> bool {
        self.indexes.is_empty()
    }

    pub fn contains(&self, index: u32) -> bool {
        self.indexes.contains(&index)
    }

    pub fn insert(&mut self, index: u32) {
        self.indexes.insert(index);
    }

    /// Returns the slots that wait for the launch of their new instances.
    pub fn waiting(&self, slots: &Slots) -> impl Iterator<Item = SlotKey> {
        let keys = self.indexes.iter().map(|index| (None, *index));
        keys.filter(|key| !slots.has(*key, Mark::Member))
    }

    /// Removes the indexes that have their volumes, or that the app has given up by scaling down.
    /// `missing` is the number of slots that the app lacks. Returns true if an index was removed.
    pub fn remove_ended(&mut self, slots: &Slots, missing: u32, volumes: &VolumeTable) -> bool {
        let former_count = self.indexes.len();
        let ends_replacement = |instance: &Instance| match instance.goal {
            Goal::Running => volumes.creation_of(&instance.id) > VolumeCreation::Requested,
            goal => goal == Goal::Stopped,
        };
        self.indexes.retain(|index| !slots.slot((None, *index)).iter().any(ends_replacement));

        for (_, index) in Vec::from_iter(self.waiting(slots).skip(missing as usize)) {
            self.indexes.remove(&index);
        }
        self.indexes.len() < former_count
    }
}
