//! The present volumes and apps of a set, of either kind.

use std::sync::Arc;

use mezzo_apps_model::backup::DataSet;
use mezzo_apps_model::{App, PathId, VolumeKey};
use mezzo_backups::Volume;
use mezzo_toolkit::AgentProfile;

use super::selector::Selector;
use super::{OperationError, View};
use crate::contest::Contest;
use crate::context::Context;
use crate::project_volumes::VolumeWait;
use crate::{Error, Instance, ProjectVolume, VolumeId};

/// Maximum number of volumes in an operation. A container can have 128 mounts.
pub(super) const VOLUMES_MAX: usize = 100;

/// The volume that has a name now.
pub(super) struct CurrentVolume {
    pub id: VolumeId,
    /// The key of a persistent volume has its app in the place of the project.
    pub key: VolumeKey,
    pub role: String,
    pub agent: AgentProfile,
    pub size_mb: u64,
    pub fixed_mb: Option<u64>,
}

impl CurrentVolume {
    fn of_project(volume: &ProjectVolume) -> CurrentVolume {
        let ProjectVolume { id, key, role, agent, size_mb, fixed_mb, .. } = volume.clone();
        CurrentVolume { id, key, role, agent, size_mb, fixed_mb }
    }

    fn of_instance(instance: &Instance) -> Vec<CurrentVolume> {
        let volumes = instance.disks.iter().map(|disk| CurrentVolume {
            id: VolumeId::of_instance(&instance.id, &disk.name),
            key: VolumeKey {
                project: instance.id.app.clone(),
                name: disk.name.clone(),
                index: Some(instance.index),
            },
            role: instance.app.role.clone(),
            agent: AgentProfile::clone(&instance.agent),
            size_mb: disk.size_mb as u64,
            fixed_mb: Some(disk.size_mb as u64),
        });
        volumes.collect()
    }

    /// Describes the volume for a snapshot.
    pub fn describe(&self, cx: &Context) -> Volume {
        Volume {
            name: self.key.name.clone(),
            index: self.key.index,
            lineage: cx.histories.lineage(&self.id).short(),
            chosen: cx.histories.get(&self.id).is_chosen,
            fixed_mb: self.fixed_mb,
        }
    }
}

/// The meaning of a [`Selector`] at one time.
#[derive(Default)]
pub(super) struct Data {
    /// Omits the names that have no volume.
    pub volumes: Vec<CurrentVolume>,
    /// Further volumes that must be on the same agent, because an instance mounts both.
    pub neighbours: Vec<CurrentVolume>,
    /// The agent on which another operation fills such a further volume.
    pub future_home: Option<AgentProfile>,
    /// The definition and the index of each instance that uses the volumes, without one-off jobs.
    pub members: Vec<(Arc<App>, u32)>,
}

impl Data {
    pub fn of(selector: &Selector, view: View) -> Data {
        let mut data = Data::default();
        let current = |key: &VolumeKey| view.cx.volumes.current(key).map(CurrentVolume::of_project);

        match selector {
            Selector::Project { project, keys } => {
                data.volumes.extend(keys.iter().filter_map(current));
                for set in view.sets.touching(project, keys) {
                    data.neighbours.extend(set.volumes.difference(keys).filter_map(current));
                    let mut prepared = set
                        .volumes
                        .difference(keys)
                        .filter_map(|key| view.cx.volumes.prepared(key));
                    data.future_home = prepared.next().map(|volume| volume.agent.clone());
                    data.members.extend(
                        set.instances().filter(|(app, _)| app.one_off().is_none()).cloned(),
                    );
                }
            }
            Selector::Instance { app, index } => {
                let workload = view.workloads.get(app).filter(|known| !known.is_removed());
                data.members.extend(workload.map(|workload| (workload.app().clone(), *index)));
                data.volumes.extend(
                    selector.instance(view).into_iter().flat_map(CurrentVolume::of_instance),
                );
            }
        }
        data
    }

    /// Like [`of`](Self::of), but a contested name has its candidate with the latest backup. This
    /// serves only to judge the set's backups.
    pub fn presumed(selector: &Selector, view: View) -> Data {
        let mut data = Data::of(selector, view);
        let Selector::Project { keys, .. } = selector else { return data };

        let Context { volumes, histories, .. } = view.cx;
        let presumed = keys.iter().filter_map(|key| {
            let candidates = volumes.named(key).filter(|volume| volume.claims_name());
            candidates.max_by_key(|volume| {
                let history = histories.get(&volume.id);
                (history.last_backup.map(|backup| backup.time), history.scheduled_since)
            })
        });
        data.volumes = presumed.map(CurrentVolume::of_project).collect();
        data
    }

    /// Returns the agent of the volumes.
    pub fn home(&self) -> Option<&AgentProfile> {
        self.volumes.iter().chain(&self.neighbours).next().map(|volume| &volume.agent)
    }

    pub fn ids(&self) -> Vec<VolumeId> {
        self.volumes.iter().map(|volume| volume.id.clone()).collect()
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
            owner: selector.owner().clone(),
            of_project: matches!(selector, Selector::Project { .. }),
            role: self.volumes.first().map(|volume| volume.role.clone()).unwrap_or_default(),
            volumes: self.volumes.iter().map(|volume| volume.key.to_string()).collect(),
            apps: self.app_ids(),
        }
    }

    /// Checks that the volumes exist, and that one task can read all of them.
    pub fn check_source(&self, selector: &Selector, view: View) -> Result<(), Error> {
        let Some(first) = self.volumes.first() else {
            return Err(OperationError::NoVolumes(selector.owner().clone()).into());
        };
        if self.volumes.len() > VOLUMES_MAX {
            return Err(OperationError::TooManyVolumes(self.volumes.len()).into());
        }

        check_agent_of(&self.volumes, &first.agent)?;
        self.check_access(selector, view)
    }

    /// Returns the volumes' agent if it does not answer. Only the tasks show that an agent is
    /// unreachable, because such an agent has no condition.
    pub fn silent_home(&self, selector: &Selector, view: View) -> Option<&AgentProfile> {
        let home = self.home()?;
        let condition = view.cx.engine.conditions().get(&home.id);

        let is_silent = condition.unconfirmed_since_unix_ns.is_some()
            || condition.suspicion.is_some()
            || selector.tasks(view).iter().any(|user| user.is_suspect());
        is_silent.then_some(home)
    }

    /// Checks that the records know all users of the volumes, and that a step's task would see the
    /// same files and owners as these users.
    pub fn check_access(&self, selector: &Selector, view: View) -> Result<(), Error> {
        check_availability(selector, view)?;

        self.check_owners()?;
        // Its snapshots would no longer fit once the volumes have passed to the project.
        if let Some(service) = self.apps().into_iter().find(|app| app.predates_mounts()) {
            return Err(OperationError::NotCarriedOver(service.id.clone()).into());
        }

        match selector.tasks(view).into_iter().find(|user| user.task.predates_mounts) {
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
    volumes: &[CurrentVolume],
    agent: &AgentProfile,
) -> Result<(), OperationError> {
    match volumes.iter().find(|volume| volume.agent.id != agent.id) {
        Some(CurrentVolume { key, agent, .. }) => {
            Err(OperationError::Split { key: key.clone(), host: agent.name().to_owned() })
        }
        None => Ok(()),
    }
}

/// Fails while an app is held, or while a volume is locked, contested or being created.
pub(super) fn check_availability(selector: &Selector, view: View) -> Result<(), Error> {
    selector.check_holds(view)?;
    match volume_wait(selector, view) {
        Some(wait) => Err(OperationError::Unavailable(wait.to_string()).into()),
        None => Ok(()),
    }
}

fn volume_wait(selector: &Selector, view: View) -> Option<VolumeWait> {
    let Selector::Project { keys, .. } = selector else { return doubt(selector, view) };
    let volumes = &view.cx.volumes;

    let transfers = keys.iter().filter_map(|key| volumes.standstill(key, true));
    for wait in transfers {
        if matches!(wait, VolumeWait::Standstill { kind, .. } if kind.is_transfer()) {
            return Some(wait);
        }
    }

    let mut current = keys.iter().filter_map(|key| volumes.current(key));
    if let Some(volume) = current.find(|own| own.is_unconfirmed() || own.awaits_inventory()) {
        let host = volume.agent.name().to_owned();
        return Some(VolumeWait::Unconfirmed { key: volume.key.clone(), host });
    }
    doubt(selector, view)
}

/// Returns the reason why the records cannot tell which volumes have a set's data.
pub(super) fn doubt(selector: &Selector, view: View) -> Option<VolumeWait> {
    match selector {
        Selector::Project { project, keys } => {
            let of_sets = view.sets.touching(project, keys).flat_map(|set| &set.volumes);
            keys.iter().chain(of_sets).find_map(|key| view.cx.volumes.doubt(key))
        }
        Selector::Instance { app, index } => {
            let contests = view.workloads.get(app)?.contests(view.cx);
            contests.iter().find(|contest| contest.first.index == *index).map(Contest::wait)
        }
    }
}
