//! The kinds of work that an operation can do.

use mezzo_apps_model::backup::{
    ClientCopy, DataSet, Operation, OperationKind, OperationPhase, RoleStorage, StepTask,
};
use mezzo_apps_model::{BackupMode, PathId};
use mezzo_apps_volumes::{Selector, Volumes};
use mezzo_backups::{Action, Repository, SnapshotId};
use mezzo_proto::v1::scheduler;
use mezzo_toolkit::AgentProfile;
use mezzo_types::AgentId;
use serde::{Deserialize, Serialize};

use super::chains::Chains;
use super::destination::Destination;
use super::set_work::{Purpose, SetWork};
use super::step_run::StepResult;
use super::storages::Storages;
use super::task_spec::TaskSpec;
use super::transfer::TransferWork;
use super::wait::OperationWait;
use super::{Parts, View};
use crate::Error;
use crate::offer::Offer;

#[derive(Serialize, Deserialize)]
pub(super) enum Work {
    Access(Access),
    Set(SetWork),
    Transfer(TransferWork),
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
    pub fn complete(&self, set: &DataSet, storages: &mut Storages, parts: &mut Parts) {
        let owner = &set.owner;
        match &self.action {
            Action::Check => {
                let former = storages.get(&self.storage.role);
                if former.is_none_or(|former| !former.has_place_of(&self.storage)) {
                    self.forget_backups(owner, |_| true, parts);
                    storages.chains.forget(&set.role, &mut parts.round.store);
                }
                storages.set(self.storage.clone(), &mut parts.round.store);
            }
            Action::Forget { ids } => {
                storages.chains.note_removal(set, ids, parts);
                self.forget_backups(owner, |id| ids.contains(id), parts);
            }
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
        let volumes = &mut *parts.volumes;
        let of_role = volumes.within(owner).filter(|volume| volume.role() == self.storage.role);
        for id in Vec::from_iter(of_role.map(|volume| volume.id().clone())) {
            volumes.edit_history(&id, |history| {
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
            Work::Transfer(work) => work.kind(),
        }
    }

    /// Returns whether the work changes a repository, or reads or fills volumes.
    pub fn touches_data(&self) -> bool {
        !matches!(self.kind(), OperationKind::Check | OperationKind::Inspect)
    }

    /// Returns whether the work needs its repository and its volumes for itself.
    pub fn is_exclusive(&self) -> bool {
        self.touches_data() && !self.kind().is_transfer()
    }

    /// Returns whether a client copies the data, so that the tasks only wait.
    pub fn has_client(&self) -> bool {
        self.storage().is_none()
    }

    /// Returns whether the work is so frequent that the journal must not record it.
    pub fn is_routine(&self) -> bool {
        match self {
            Work::Access(_) => self.kind() == OperationKind::Inspect,
            Work::Set(work) => work.is_scheduled(),
            Work::Transfer(_) => false,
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
            Work::Access(_) | Work::Transfer(_) => None,
            Work::Set(work) => Some(work.purpose()),
        }
    }

    /// Returns whether the work concerns one of the selected volumes.
    pub fn overlaps(&self, selector: &Selector) -> bool {
        match self {
            Work::Access(_) => false,
            Work::Set(work) => work.selector().overlaps(selector),
            Work::Transfer(work) => work.selector().overlaps(selector),
        }
    }

    pub fn storage(&self) -> Option<&RoleStorage> {
        match self {
            Work::Access(access) => Some(&access.storage),
            Work::Set(work) => work.storage(),
            Work::Transfer(_) => None,
        }
    }

    pub fn phases(&self) -> &'static [OperationPhase] {
        match self {
            Work::Access(_) => &[OperationPhase::Accessing],
            Work::Set(work) => work.phases(),
            Work::Transfer(work) => work.phases(),
        }
    }

    /// Returns the agent of each task that a phase needs; `None` stands for any agent.
    pub fn sites(&self, phase: OperationPhase) -> Vec<Option<AgentProfile>> {
        match self {
            Work::Access(_) if phase == OperationPhase::Accessing => vec![None],
            Work::Set(work) => work.sites(phase).into_iter().map(Some).collect(),
            Work::Transfer(work) if phase == OperationPhase::Copying => vec![work.site().cloned()],
            Work::Access(_) | Work::Transfer(_) => Vec::new(),
        }
    }

    /// Describes the task for a phase, and for a position among the phase's sites.
    pub fn task_spec(
        &self,
        id: &SnapshotId,
        set: &DataSet,
        step: (OperationPhase, usize),
        chains: &Chains,
        view: View,
    ) -> Option<TaskSpec> {
        match self {
            Work::Access(Access { storage, repository, action }) => {
                let writer = || chains.writer(set, None, view);
                Some(TaskSpec::empty().with_step(
                    storage,
                    repository.clone(),
                    action.clone(),
                    writer,
                ))
            }
            Work::Set(work) => work.task_spec(id, set, step, chains, view),
            Work::Transfer(work) => work.task_spec(view.cluster, view.volumes),
        }
    }

    /// Prepares the first phase, and updates the description of the set.
    pub fn begin(
        &mut self,
        set: &mut DataSet,
        storages: &Storages,
        parts: &mut Parts,
    ) -> Result<(), Error> {
        match self {
            Work::Access(_) => {}
            Work::Set(work) => work.begin(set, storages, parts)?,
            Work::Transfer(work) => work.begin(&set.role, parts)?,
        }
        Ok(())
    }

    /// Continues the work of a former leader.
    pub fn resume(&mut self, volumes: &mut Volumes) {
        match self {
            Work::Access(_) => {}
            Work::Set(work) => work.resume(volumes),
            Work::Transfer(work) => work.resume(volumes),
        }
    }

    /// Does the work of a phase that needs no task. Returns `None` if that work is done.
    pub fn review(
        &mut self,
        phase: OperationPhase,
        has_tasks: bool,
        parts: &mut Parts,
    ) -> Result<Option<OperationWait>, Error> {
        match self {
            Work::Access(_) => Ok(None),
            Work::Set(work) => work.review(phase, parts),
            Work::Transfer(work) => work.review(phase, has_tasks, parts),
        }
    }

    /// Returns the demands for new volumes; `None` if the phase needs no offers for them.
    pub fn demands(&self, phase: OperationPhase, view: View) -> Option<Vec<scheduler::Demand>> {
        match self {
            Work::Access(_) => None,
            Work::Set(work) => work.demands(phase, view),
            Work::Transfer(work) => work.demands(phase, view),
        }
    }

    pub fn use_offers(&mut self, phase: OperationPhase, offers: &mut [Offer], parts: &mut Parts) {
        match self {
            Work::Access(_) => {}
            Work::Set(work) => work.use_offers(phase, offers, parts),
            Work::Transfer(work) => work.use_offers(phase, offers, parts),
        }
    }

    /// Takes the result of a phase that has ended.
    pub fn complete(
        &mut self,
        id: &SnapshotId,
        set: &DataSet,
        phase: OperationPhase,
        result: StepResult,
        storages: &mut Storages,
        parts: &mut Parts,
    ) -> Result<(), Error> {
        match self {
            Work::Access(access) => access.complete(set, storages, parts),
            Work::Set(work) => work.complete(id, set, phase, result, storages, parts)?,
            Work::Transfer(work) => work.complete(phase, parts)?,
        }
        Ok(())
    }

    /// Gives the work up before its switch. Returns true if the start of apps must be awaited.
    pub fn abort(&mut self, phase: OperationPhase, error: &Error, parts: &mut Parts) -> bool {
        match self {
            Work::Access(_) => {}
            Work::Set(work) => return work.abort(phase, error, parts),
            Work::Transfer(work) => work.unlock(parts),
        }
        false
    }

    /// Gives up work that a backup of the masters has brought back. That work may have continued
    /// since, so its new volumes stay as doubtful volumes.
    pub fn distrust(&mut self, parts: &mut Parts) {
        self.take_destination();
        match self {
            Work::Access(_) => {}
            Work::Set(work) => work.unlock(parts),
            Work::Transfer(work) => work.unlock(parts),
        }
    }

    /// Takes the new volumes from work that will not switch to them.
    pub fn take_destination(&mut self) -> Option<Destination> {
        match self {
            Work::Access(_) => None,
            Work::Set(work) => work.take_destination(),
            Work::Transfer(work) => work.take_destination(),
        }
    }

    /// Returns the agent with this id if the remaining phases need that agent.
    pub fn needed_agent(&self, phase: OperationPhase, id: &AgentId) -> Option<&AgentProfile> {
        match self {
            Work::Access(_) => None,
            Work::Set(work) => work.needed_agent(phase, id),
            Work::Transfer(work) => work.site().filter(|agent| agent.id == *id),
        }
    }

    /// Describes the work of the client, given the tasks on the [sites](Self::sites).
    pub fn client_copy(&self, mut tasks: Vec<StepTask>) -> Option<ClientCopy> {
        match self {
            Work::Access(_) => None,
            Work::Set(work) => work.client_copy(tasks),
            Work::Transfer(work) => Some(work.client_copy(tasks.pop()?)),
        }
    }

    /// Adds the figures of the work to the description of its operation.
    pub fn describe(&self, operation: &mut Operation) {
        match self {
            Work::Access(_) => {}
            Work::Set(work) => work.describe(operation),
            Work::Transfer(work) => work.describe(operation),
        }
    }
}
