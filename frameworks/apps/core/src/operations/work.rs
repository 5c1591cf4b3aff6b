//! The two kinds of work that an operation can do.

use mezzo_apps_model::backup::{DataSet, OperationKind, Phase, RoleStorage};
use mezzo_apps_model::{BackupMode, PathId};
use mezzo_backups::{Action, Kind, Repository, SnapshotId};
use mezzo_toolkit::AgentProfile;
use serde::{Deserialize, Serialize};

use super::data::Data;
use super::selector::Selector;
use super::set_work::{Purpose, SetWork};
use super::storages::Storages;
use super::task_spec::TaskSpec;
use super::{Parts, View};

#[derive(Serialize, Deserialize)]
pub(super) enum Work {
    Access(Access),
    Set(SetWork),
}

/// A single step that needs no volumes.
#[derive(Serialize, Deserialize)]
pub(super) struct Access {
    pub storage: RoleStorage,
    pub repository: Repository,
    pub action: Action,
}

impl Access {
    /// Puts a storage into effect that has passed its test. The test fails with another password
    /// than that of the existing backups, so no password is ever replaced.
    ///
    /// A snapshot that was removed, or that lies in a former storage, no longer counts as a backup.
    pub fn complete(&self, owner: &PathId, storages: &mut Storages, parts: &mut Parts) {
        match &self.action {
            Action::Check => {
                let former = storages.get(&self.storage.role);
                if former.is_none_or(|former| !former.has_place_of(&self.storage)) {
                    self.forget_backups(Selector::within(owner, parts.view()), |_| true, parts);
                }
                storages.set(self.storage.clone(), &mut parts.cx.store);
            }
            Action::Forget { ids } => {
                let sets = Selector::of_owner(owner, parts.view());
                self.forget_backups(sets, |id| ids.contains(id), parts);
            }
            _ => {}
        }
    }

    fn forget_backups(
        &self,
        sets: Vec<Selector>,
        is_gone: impl Fn(&SnapshotId) -> bool,
        parts: &mut Parts,
    ) {
        for selector in sets {
            let volumes = Data::of(&selector, parts.view()).volumes;
            for volume in volumes.iter().filter(|volume| volume.role == self.storage.role) {
                parts.cx.histories.edit(&volume.id, &mut parts.cx.store, |history| {
                    history.last_backup.take_if(|backup| is_gone(&backup.id));
                });
            }
        }
    }
}

impl Work {
    pub fn kind(&self) -> OperationKind {
        match self {
            Work::Access(Access { action: Action::Check, .. }) => OperationKind::Check,
            Work::Access(Access { action: Action::Forget { .. }, .. }) => OperationKind::Forget,
            Work::Access(_) => OperationKind::Inspect,
            Work::Set(work) => work.kind(),
        }
    }

    /// Returns whether the work needs its repository and its volumes for itself.
    pub fn is_exclusive(&self) -> bool {
        !matches!(self.kind(), OperationKind::Check | OperationKind::Inspect)
    }

    /// Returns whether the work is so frequent that the journal must not record it.
    pub fn is_routine(&self) -> bool {
        match self.purpose() {
            Some(Purpose::Backup(settings)) => settings.kind == Kind::Scheduled,
            _ => self.kind() == OperationKind::Inspect,
        }
    }

    /// Returns whether the work stops apps whose data is intact.
    pub fn interrupts_apps(&self) -> bool {
        match self.purpose() {
            Some(Purpose::Backup(settings)) => settings.mode == BackupMode::Stop,
            Some(Purpose::Move(_)) => true,
            Some(Purpose::Restore(_)) | None => false,
        }
    }

    /// Returns the index of the replica whose own volumes the work restores.
    pub fn restored_replica(&self) -> Option<u32> {
        match self {
            Work::Set(work) if work.kind() == OperationKind::Restore => work.selector().index(),
            _ => None,
        }
    }

    pub fn purpose(&self) -> Option<&Purpose> {
        match self {
            Work::Access(_) => None,
            Work::Set(work) => Some(work.purpose()),
        }
    }

    /// Returns whether the work concerns one of the selected volumes.
    pub fn overlaps(&self, selector: &Selector) -> bool {
        matches!(self, Work::Set(work) if work.selector().overlaps(selector))
    }

    pub fn storage(&self) -> Option<&RoleStorage> {
        match self {
            Work::Access(access) => Some(&access.storage),
            Work::Set(work) => work.storage(),
        }
    }

    pub fn phases(&self) -> &'static [Phase] {
        match self {
            Work::Access(_) => &[Phase::Accessing],
            Work::Set(work) => work.phases(),
        }
    }

    /// Returns the agent of each task that a phase needs; `None` stands for any agent.
    pub fn sites(&self, phase: Phase) -> Vec<Option<AgentProfile>> {
        match self {
            Work::Access(_) if phase == Phase::Accessing => vec![None],
            Work::Access(_) => Vec::new(),
            Work::Set(work) => work.sites(phase).into_iter().map(Some).collect(),
        }
    }

    /// Describes the task for a phase, and for a position among the phase's sites.
    pub fn task_spec(
        &self,
        id: &SnapshotId,
        set: &DataSet,
        step: (Phase, usize),
        view: View,
    ) -> Option<TaskSpec> {
        match self {
            Work::Access(Access { storage, repository, action }) => {
                Some(TaskSpec::step(storage, repository.clone(), action.clone(), Vec::new()))
            }
            Work::Set(work) => work.task_spec(id, set, step, view),
        }
    }
}
