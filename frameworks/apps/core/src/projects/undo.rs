//! The way back from a release, for one app.

use std::collections::BTreeMap;

use mezzo_apps_model::{PathId, Timestamp};
use serde::{Deserialize, Serialize};

use crate::Transition;
use crate::address::Address;
use crate::workload::Workload;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Undo {
    pub before: Before,
    /// The addresses that the app has gained and lost.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gained: Vec<Address>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost: Vec<Address>,
}

/// The state of an app before a release.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) enum Before {
    Absent,
    /// The app existed, but none of its releases had worked.
    Unproven,
    Version(Timestamp),
}

impl Undo {
    /// `workload` must not have the new definition yet.
    pub fn of(transition: &Transition, workload: Option<&Workload>) -> Undo {
        let Transition { old, new, stable, .. } = transition;
        // The stable release is the release that an unfinished rollback leaves.
        let is_leaving = workload.is_some_and(|known| known.releases().is_rollback());
        let before = match (old, stable) {
            (None, _) => Before::Absent,
            (Some(old), _) if is_leaving || transition.keeps_release() => {
                Before::Version(old.version)
            }
            (_, Some(stable)) => Before::Version(stable.version),
            // A stopped app has had no chance to work.
            (Some(old), None) if old.instances == 0 && old.mezzo.job.is_none() => {
                Before::Version(old.version)
            }
            (Some(_), None) => Before::Unproven,
        };

        Undo {
            before,
            gained: Address::only_in(new.as_deref(), old.as_deref()),
            lost: Address::only_in(old.as_deref(), new.as_deref()),
        }
    }

    pub fn version(&self) -> Option<Timestamp> {
        if let Before::Version(version) = self.before { Some(version) } else { None }
    }

    /// Extends the way back by the changes of a later release.
    pub fn append(earlier: &mut BTreeMap<PathId, Undo>, later: BTreeMap<PathId, Undo>) {
        for (id, next) in later {
            let Some(first) = earlier.get_mut(&id) else {
                earlier.insert(id, next);
                continue;
            };

            let gained =
                without(&first.gained, &next.lost).chain(without(&next.gained, &first.lost));
            let lost = without(&first.lost, &next.gained).chain(without(&next.lost, &first.gained));
            *first = Undo { before: first.before, gained: gained.collect(), lost: lost.collect() };
        }
    }
}

fn without(all: &[Address], removed: &[Address]) -> impl Iterator<Item = Address> {
    all.iter().filter(|address| !address.is_in(removed)).cloned()
}
