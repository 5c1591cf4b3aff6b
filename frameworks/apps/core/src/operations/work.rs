//! The two kinds of work that an operation can do.

use mezzo_apps_model::backup::{DataSet, OperationKind, OperationPhase, RoleStorage};
use mezzo_apps_model::{BackupMode, PathId};
use mezzo_backups::{Action, Repository, SnapshotId};
use mezzo_toolkit::AgentProfile;
use serde::{Deserialize, Serialize};

use super::selector::Selector;
use super::set_work::{Purpose, SetWork};
use super::storages::Storages;
use super::task_spec::TaskSpec;
use super::{Parts, View};
use crate::kept_volumes::KeptReservation;
use crate::workload::Workload;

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
                    self.forget_backups(owner, |_| true, parts);
                }
                storages.set(self.storage.clone(), &mut parts.cx.store);
            }
            Action::Forget { ids } => self.forget_backups(owner, |id| ids.contains(id), parts),
            _ => {}
        }
    }

    /// Also visits the volumes that no app uses, because a user can return to them.
    fn forget_backups(
        &self,
        owner: &PathId,
        is_gone: impl Fn(&SnapshotId) -> bool,
        parts: &mut Parts,
    ) {
        let role = &self.storage.role;
        let cx = &mut *parts.cx;
        let of_projects = cx.volumes.within(owner).filter(|volume| volume.role == *role);
        let mut ids = Vec::from_iter(of_projects.map(|volume| volume.id.clone()));

        let instances = parts.workloads.within(owner).flat_map(Workload::instances);
        let residents = instances.filter(|own| own.is_resident()).map(KeptReservation::of);
        for reservation in residents.chain(cx.kept.within(owner).cloned()) {
            if reservation.role == *role {
                ids.extend(reservation.volume_ids());
            }
        }

        for id in ids {
            cx.histories.edit(&id, &mut cx.store, |history| {
                history.last_backup.take_if(|backup| is_gone(&backup.id));
            });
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
        match self {
            Work::Access(_) => self.kind() == OperationKind::Inspect,
            Work::Set(work) => work.is_scheduled(),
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

    pub fn phases(&self) -> &'static [OperationPhase] {
        match self {
            Work::Access(_) => &[OperationPhase::Accessing],
            Work::Set(work) => work.phases(),
        }
    }

    /// Returns the agent of each task that a phase needs; `None` stands for any agent.
    pub fn sites(&self, phase: OperationPhase) -> Vec<Option<AgentProfile>> {
        match self {
            Work::Access(_) if phase == OperationPhase::Accessing => vec![None],
            Work::Access(_) => Vec::new(),
            Work::Set(work) => work.sites(phase).into_iter().map(Some).collect(),
        }
    }

    /// Describes the task for a phase, and for a position among the phase's sites.
    pub fn task_spec(
        &self,
        id: &SnapshotId,
        set: &DataSet,
        step: (OperationPhase, usize),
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
