//! The owners whose records may be incomplete.
//!
//! A decision that follows from such records could stop a wanted task or delete wanted data. No
//! timer ends a hold.
//!
//! An owner is held while its records come from a backup, a record is unreadable, or it has a
//! *stray*: a live task that may be newer than the records. The hold ends when no reason is left,
//! or when a user adopts or removes the owner.
//!
//! Apps recognize strays by a marker in the UUID, and services by a gap in their serial numbers.
//! Apps cannot adopt a task that is unreachable or being killed, so such a task continues a hold,
//! but begins none.

use std::collections::BTreeMap;
use std::sync::Arc;

use mezzo_proto::v1::TaskStatus;
use mezzo_toolkit::AgentProfile;
use mezzo_types::{Resources, TaskId};

/// Maximum number of listed strays of one owner, which covers the largest app. Further strays also
/// keep running, and a later search lists them once there is room.
const STRAYS_MAX: usize = 100_000;

/// A reason for a hold that only the scheduler can know.
#[derive(Clone, Debug)]
pub enum Doubt {
    /// The records come from a backup. Store this reason, and repeat it after a failover.
    Backup,
    /// The record with this key is unreadable.
    Unreadable(String),
}

/// A live task that the records lack.
#[derive(Clone, Debug)]
pub struct Stray {
    /// The latest status.
    pub status: TaskStatus,
    /// `None` until the master has listed the task. The tasks of a pod share their location.
    pub location: Option<Arc<Location>>,
}

/// The agent of a [`Stray`], and the host ports and resources that its instance has there.
#[derive(Debug)]
pub struct Location {
    pub agent: AgentProfile,
    pub ports: Vec<u16>,
    pub resources: Resources,
}

/// The reasons why an owner is held.
#[derive(Debug, Default)]
pub struct Hold {
    is_from_backup: bool,
    unreadable: Vec<String>,
    strays: BTreeMap<TaskId, Stray>,
}

impl Hold {
    /// Returns whether the records come from a backup.
    pub fn is_from_backup(&self) -> bool {
        self.is_from_backup
    }

    /// Returns the keys of the unreadable records.
    pub fn unreadable(&self) -> &[String] {
        &self.unreadable
    }

    /// Returns whether a reason is left.
    pub(crate) fn is_needed(&self, is_backup_current: bool) -> bool {
        !self.strays.is_empty()
            || !self.unreadable.is_empty()
            || (self.is_from_backup && !is_backup_current)
    }
}

/// The holds by owner. Only the [`Engine`](crate::Engine) begins and ends them.
pub struct Holds<O> {
    by_owner: BTreeMap<O, Hold>,
}

impl<O: Ord + Clone> Holds<O> {
    pub(crate) fn new() -> Self {
        Holds { by_owner: BTreeMap::new() }
    }

    /// Returns the hold of an owner.
    pub fn get(&self, owner: &O) -> Option<&Hold> {
        self.by_owner.get(owner)
    }

    /// Returns whether an owner is held.
    pub fn contains(&self, owner: &O) -> bool {
        self.by_owner.contains_key(owner)
    }

    /// Returns whether no owner is held.
    pub fn is_empty(&self) -> bool {
        self.by_owner.is_empty()
    }

    /// Returns the held owners in order.
    pub fn iter(&self) -> impl Iterator<Item = (&O, &Hold)> {
        self.by_owner.iter()
    }

    /// Returns the strays of an owner in order.
    pub fn strays(&self, owner: &O) -> impl Iterator<Item = (&TaskId, &Stray)> + use<'_, O> {
        self.get(owner).into_iter().flat_map(|hold| &hold.strays)
    }

    /// Returns the strays of all owners.
    pub fn all_strays(&self) -> impl Iterator<Item = (&TaskId, &Stray)> {
        self.by_owner.values().flat_map(|hold| &hold.strays)
    }

    /// Returns whether a task is listed as a stray of `owner`.
    pub fn has_stray(&self, owner: &O, task: &str) -> bool {
        self.get(owner).is_some_and(|hold| hold.strays.contains_key(task))
    }

    /// Adds the master's description to a stray.
    pub fn locate_stray(&mut self, owner: &O, task: &TaskId, location: Arc<Location>) {
        if let Some(hold) = self.by_owner.get_mut(owner)
            && let Some(stray) = hold.strays.get_mut(task)
        {
            stray.location = Some(location);
        }
    }

    /// Removes a stray that has ended, or that the records have from now on. The hold stays.
    pub fn remove_stray(&mut self, owner: &O, task: &TaskId) -> Option<Stray> {
        self.by_owner.get_mut(owner)?.strays.remove(task)
    }

    pub(crate) fn add_stray(&mut self, owner: &O, task: TaskId, status: &TaskStatus) {
        let strays = &mut self.by_owner.entry(owner.clone()).or_default().strays;
        if let Some(stray) = strays.get_mut(&task) {
            stray.status.clone_from(status);
        } else if strays.len() < STRAYS_MAX {
            strays.insert(task, Stray { status: status.clone(), location: None });
        }
    }

    pub(crate) fn add_doubt(&mut self, owner: &O, doubt: Doubt) {
        let hold = self.by_owner.entry(owner.clone()).or_default();
        match doubt {
            Doubt::Backup => hold.is_from_backup = true,
            Doubt::Unreadable(key) => hold.unreadable.push(key),
        }
    }

    pub(crate) fn remove(&mut self, owner: &O) -> Option<Hold> {
        self.by_owner.remove(owner)
    }
}
