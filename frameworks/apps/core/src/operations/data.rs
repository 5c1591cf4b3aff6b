//! The present volumes and apps of a set, of either kind.

use std::sync::Arc;

use mezzo_apps_model::backup::DataSet;
use mezzo_apps_model::{App, PathId};
use mezzo_apps_volumes::Selector;
use mezzo_apps_volumes::VolumeRefusal;
use mezzo_toolkit::AgentProfile;

use super::selection;
use super::{View, migration};
use crate::error::OPERATION_VOLUMES_MAX;
use crate::{Error, OperationError, VolumeId, VolumeRecord};

/// The meaning of a [`Selector`] at one time.
#[derive(Default)]
pub(super) struct Data {
    /// Omits the names that have no volume.
    pub volumes: Vec<VolumeRecord>,
    /// Further volumes that must be on the same agent, because an instance mounts both.
    pub neighbours: Vec<VolumeRecord>,
    /// The agent on which another operation fills such a further volume.
    pub future_agent: Option<AgentProfile>,
    /// The definition and the index of each instance that uses the volumes, without one-off jobs.
    pub members: Vec<(Arc<App>, u32)>,
}

impl Data {
    pub fn of(selector: &Selector, view: View) -> Data {
        let Selector { owner, keys, .. } = selector;
        let volumes = view.volumes;
        let mut data =
            Data { volumes: volumes.selected(selector).cloned().collect(), ..Data::default() };

        if !selector.has_views() {
            let workload = view.workloads.get(owner).filter(|known| !known.is_removed());
            data.members.extend(workload.map(|own| own.app().clone()).zip(selector.index()));
            return data;
        }

        for set in view.sets.touching(owner, keys) {
            for key in set.volumes.difference(keys) {
                data.neighbours.extend(volumes.current(key).cloned());
                if let Some(new) = volumes.incoming(key) {
                    data.future_agent = Some(new.agent().clone());
                }
            }
            data.members
                .extend(set.instances().filter(|(app, _)| app.one_off().is_none()).cloned());
        }
        data
    }

    /// Like [`of`](Self::of), but a contested name has its candidate with the latest backup. This
    /// serves only to judge the set's backups.
    pub fn presumed(selector: &Selector, view: View) -> Data {
        let mut data = Data::of(selector, view);
        if !selector.has_views() {
            return data;
        }

        let presumed = selector.keys.iter().filter_map(|key| {
            let candidates = view.volumes.named(key).filter(|volume| volume.claims_name());
            candidates.max_by_key(|volume| {
                let history = volume.history();
                (history.last_backup.as_ref().map(|backup| backup.time), history.scheduled_since)
            })
        });
        data.volumes = presumed.cloned().collect();
        data
    }

    /// Returns the agent of the volumes.
    pub fn volume_agent(&self) -> Option<&AgentProfile> {
        self.volumes.iter().chain(&self.neighbours).next().map(|volume| volume.agent())
    }

    pub fn ids(&self) -> Vec<VolumeId> {
        self.volumes.iter().map(|volume| volume.id().clone()).collect()
    }

    /// Returns each app once.
    pub fn apps(&self) -> Vec<&Arc<App>> {
        let mut apps = Vec::from_iter(self.members.iter().map(|(app, _)| app));
        apps.sort_by(|left, right| left.id.cmp(&right.id));
        apps.dedup_by(|left, right| left.id == right.id);
        apps
    }

    pub fn app_ids(&self) -> Vec<PathId> {
        self.apps().into_iter().map(|app| app.id.clone()).collect()
    }

    /// Describes the volumes for users.
    pub fn describe(&self, selector: &Selector) -> DataSet {
        DataSet {
            owner: selector.owner.clone(),
            of_project: selector.has_views(),
            role: self.volumes.first().map(|volume| volume.role().to_owned()).unwrap_or_default(),
            volumes: self.volumes.iter().map(|volume| volume.key().to_string()).collect(),
            apps: self.app_ids(),
        }
    }

    /// Checks that the volumes exist, and that one task can read all of them.
    pub fn check_source(&self, selector: &Selector, view: View) -> Result<(), Error> {
        let Some(first) = self.volumes.first() else {
            return Err(OperationError::NoVolumes(selector.owner.clone()).into());
        };
        if self.volumes.len() > OPERATION_VOLUMES_MAX {
            return Err(OperationError::TooManyVolumes(self.volumes.len()).into());
        }

        check_agent_of(&self.volumes, first.agent())?;
        self.check_access(selector, view)
    }

    /// Returns the volumes' agent if it does not answer. Only the tasks show that an agent is
    /// unreachable, because such an agent has no condition.
    pub fn silent_agent(&self, selector: &Selector, view: View) -> Option<&AgentProfile> {
        let volume_agent = self.volume_agent()?;
        let condition = view.cluster.engine.conditions().get(&volume_agent.id);

        let is_silent = condition.unconfirmed_since_unix_ns.is_some()
            || condition.suspicion.is_some()
            || selection::tasks(selector, view).iter().any(|user| user.is_suspect());
        is_silent.then_some(volume_agent)
    }

    /// Checks that the records know all users of the volumes, and that a step's task would see the
    /// same files and owners as these users.
    pub fn check_access(&self, selector: &Selector, view: View) -> Result<(), Error> {
        check_availability(selector, view)?;

        self.check_owners()?;
        migration::check_apps(&self.apps())?;

        match selection::tasks(selector, view).into_iter().find(|user| user.task.lacks_mounts) {
            Some(user) => Err(OperationError::OldTask(user.id.app.clone()).into()),
            None => Ok(()),
        }
    }

    /// Fails if the files belong to users of the agent's machine.
    pub fn check_owners(&self) -> Result<(), OperationError> {
        match self.apps().into_iter().find(|app| !app.has_user_namespace()) {
            Some(app) => Err(OperationError::HostOwners(app.id.clone())),
            None => Ok(()),
        }
    }
}

/// Fails unless all `volumes` are on `agent`.
pub(super) fn check_agent_of(
    volumes: &[VolumeRecord],
    agent: &AgentProfile,
) -> Result<(), OperationError> {
    match volumes.iter().find(|volume| volume.agent().id != agent.id) {
        Some(other) => {
            let host = other.agent().name().to_owned();
            Err(OperationError::Split { key: other.key().clone(), host })
        }
        None => Ok(()),
    }
}

/// Fails unless an operation may begin with the volumes, and their set has no contested volume.
pub(super) fn check_availability(selector: &Selector, view: View) -> Result<(), Error> {
    let grants = view.cluster.grants(view.volumes);
    drop(grants.for_new_copy(selector)?);
    grants.check_readable(selector)?;
    Ok(check_certainty(selector, view)?)
}

/// Fails if the records cannot tell which volumes have the data of a whole set.
pub(super) fn check_certainty(selector: &Selector, view: View) -> Result<(), VolumeRefusal> {
    view.volumes.check_certainty(selector)?;
    if !selector.has_views() {
        return Ok(());
    }

    let mut sets = view.sets.touching(&selector.owner, &selector.keys);
    match sets.find_map(|set| set.doubt(view.volumes)) {
        Some(refusal) => Err(refusal),
        None => Ok(()),
    }
}
