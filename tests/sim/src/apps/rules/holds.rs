//! `hold-respected`: a held app or service starts, stops and deletes nothing, except on request.
//!
//! A scheduler could also fail to begin a hold, or end it too early. So a task that the backup
//! lacks must not be killed either, until a user has adopted or removed its owner.

use std::collections::BTreeMap;

use super::deletions::Deletions;
use super::{Decision, owner_of};
use crate::apps::scheduler::Scheduler;
use crate::invariants::Failure;

const NAME: &str = "hold-respected";

#[derive(Clone, Copy, PartialEq)]
enum Standing {
    Recorded,
    NewerThanBackup,
    /// The masters were restored from a backup that lacks the task.
    Unrecorded,
    /// A user has asked for the task's end, or its kill has begun outside a hold.
    Ending,
}

struct Task {
    owner: String,
    standing: Standing,
}

#[derive(Default)]
pub(crate) struct Holds {
    tasks: BTreeMap<String, Task>,
}

impl Holds {
    pub(crate) fn note_backup(&mut self) {
        self.change_all(Standing::NewerThanBackup, Standing::Recorded);
    }

    pub(crate) fn note_restore(&mut self) {
        self.change_all(Standing::NewerThanBackup, Standing::Unrecorded);
    }

    pub(crate) fn note_adoption(&mut self, owner: &str) {
        for task in self.tasks.values_mut() {
            if task.owner == owner && task.standing == Standing::Unrecorded {
                task.standing = Standing::Recorded;
            }
        }
    }

    /// Notes a request to stop the present tasks of `owner`.
    pub(crate) fn allow_kills(&mut self, owner: &str) {
        for task in self.tasks.values_mut().filter(|task| task.owner == owner) {
            task.standing = Standing::Ending;
        }
    }

    pub(crate) fn allow_kill(&mut self, task: &str) {
        if let Some(task) = self.tasks.get_mut(task) {
            task.standing = Standing::Ending;
        }
    }

    pub(super) fn is_ending(&self, task: &str) -> bool {
        self.standing(task) == Some(Standing::Ending)
    }

    pub(super) fn check(
        &mut self,
        decision: &Decision,
        scheduler: &Scheduler,
        deletions: &Deletions,
    ) -> Result<(), Failure> {
        let owner = match *decision {
            Decision::Launch { task, .. } => {
                let launched = Task { owner: owner_of(task), standing: Standing::NewerThanBackup };
                self.tasks.insert(task.to_owned(), launched);
                Some(owner_of(task))
            }
            Decision::Kill { task } if self.is_ending(task) => None,
            Decision::Kill { task } if self.standing(task) == Some(Standing::Unrecorded) => {
                let detail = format!("{task} is newer than the backup, and is killed unasked");
                return Err(Failure::new(NAME, detail));
            }
            Decision::Kill { task } => {
                self.allow_kill(task);
                Some(owner_of(task))
            }
            Decision::Destroy { volume } => deletions.keeper_of(volume).map(str::to_owned),
        };

        match owner {
            Some(owner) if scheduler.is_held(&owner) => {
                Err(Failure::new(NAME, format!("{owner} is held, but decides on {decision:?}")))
            }
            _ => Ok(()),
        }
    }

    fn standing(&self, task: &str) -> Option<Standing> {
        Some(self.tasks.get(task)?.standing)
    }

    fn change_all(&mut self, old: Standing, new: Standing) {
        for task in self.tasks.values_mut().filter(|task| task.standing == old) {
            task.standing = new;
        }
    }
}
