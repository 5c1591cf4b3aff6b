//! The configurations that nodes run, and those to which a rollback can return.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::definition::Sizes;
use crate::{Package, Values};

/// A package with the values of its parameters.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Release {
    pub parameters: Values,
    /// The own settings of each node.
    pub settings: BTreeMap<String, Values>,
    /// Part of the key of the package's record.
    pub package_hash: u64,
    #[serde(skip)]
    pub package: Arc<Package>,
}

/// The releases of a service. Other fields and the nodes refer to them by number.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Releases {
    pub by_number: BTreeMap<u64, Release>,
    /// The release of the service's definition.
    pub newest: u64,
    /// The latest release with which all nodes were ready.
    pub stable: Option<u64>,
    /// The stable release before `stable`.
    pub previous: Option<u64>,
    /// The stable release that an unfinished rollback undoes.
    #[serde(default)]
    pub undone: Option<u64>,
    /// True if the user has cancelled the update to `newest`.
    pub is_cancelled: bool,
}

/// The release with which a node starts, also after a crash.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct AppliedRelease {
    pub number: u64,
    pub fingerprint: u64,
    #[serde(default)]
    pub volume_mb: f64,
    /// True once the server has been ready with this release.
    pub has_worked: bool,
}

/// The sizes of a node that need a new pod, and that its fingerprint does not cover.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Layout {
    pub volume_mb: f64,
    pub fixed_ports: BTreeMap<String, u16>,
}

impl Layout {
    pub fn of(sizes: &Sizes) -> Layout {
        let ports =
            sizes.ports.iter().filter_map(|(name, port)| Some((name.clone(), port.number()?)));
        Layout { volume_mb: sizes.volume_mb.to_f64(), fixed_ports: ports.collect() }
    }
}

impl Release {
    /// Returns whether the releases differ only in the set of their nodes. A node that the later
    /// release `other` adds must have no settings of its own.
    pub fn equals_except_for_scale(&self, other: &Release) -> bool {
        let is_same_parameter = |(name, value): (&String, _)| {
            self.package.is_count(name) || other.parameters.get(name) == Some(value)
        };
        let no_settings = Values::new();
        let is_same_node = |(name, settings): (&String, _)| {
            self.settings.get(name).unwrap_or(&no_settings) == settings
        };
        self.package_hash == other.package_hash
            && self.parameters.iter().all(is_same_parameter)
            && other.settings.iter().all(is_same_node)
    }
}

impl Releases {
    /// Makes `release` the newest release.
    pub fn push(&mut self, release: Release) {
        // A change of the scale updates the newest release in place.
        let newest = self.by_number.get(&self.newest);
        if !newest.is_some_and(|newest| newest.equals_except_for_scale(&release)) {
            self.newest += 1;
            self.is_cancelled = false;
        }
        self.by_number.insert(self.newest, release);
    }

    pub fn is_stable(&self) -> bool {
        self.stable == Some(self.newest)
    }

    /// Records that all nodes work with the newest release.
    pub fn promote(&mut self) {
        if self.stable.is_some_and(|stable| !self.equals_newest(stable)) {
            self.previous = self.stable;
        }
        self.stable = Some(self.newest);
        self.undone = None;
    }

    /// Returns the last release that worked before the newest release. `has_failed` describes the
    /// current update.
    pub fn rollback_target(&self, has_failed: bool) -> Option<u64> {
        if self.is_stable() {
            return self.previous;
        }
        let is_rolling_back = self.stable.is_some_and(|stable| self.equals_newest(stable));
        if is_rolling_back && has_failed { self.undone.or(self.stable) } else { self.stable }
    }

    /// Begins a rollback to the release `number`. Only a failure of this rollback leads back to the
    /// rejected release.
    pub fn return_to(&mut self, number: u64) {
        if self.is_stable() {
            self.undone = self.stable;
        }
        self.undone.take_if(|undone| *undone == number);
        self.stable = Some(number);
        self.previous = None;
        self.is_cancelled = false;
    }

    /// Forgets the releases that neither a node nor a rollback needs.
    pub fn prune(&mut self, mut applied: BTreeSet<u64>) {
        applied.extend(
            [Some(self.newest), self.stable, self.previous, self.undone].into_iter().flatten(),
        );
        self.by_number.retain(|number, _| applied.contains(number));
    }

    fn equals_newest(&self, number: u64) -> bool {
        match (self.by_number.get(&number), self.by_number.get(&self.newest)) {
            (Some(release), Some(newest)) => release.equals_except_for_scale(newest),
            _ => false,
        }
    }
}
