//! The rules for a project's volumes, checked from the scheduler's calls, the cluster and the
//! users' requests. The ledger reads none of the scheduler's records of volumes.
//!
//! - `one-agent`: a volume is created beside the other volumes of its instances, which start there.
//! - `one-volume`: a task gets the volume that has the data of its name, and never an empty volume.
//! - `only-requested`: a volume with data is destroyed only if a user has asked for that.
//! - `one-writer`: two tasks of one instance never write to the same volume.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_core::Catalog;
use mezzo_apps_model::VolumeKey;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::scheduler::Call;
use mezzo_tests_scripted_master::{Task, View, volume_ids};

use crate::cluster::Cluster;
use crate::steps::is_of_operation;
use crate::world::id;

pub const PROJECT: &str = "/shop";
/// The names of which each replica has its own volume. All apps mount a name at `/NAME`.
pub const PER_REPLICA: [&str; 2] = ["data", "logs"];

pub fn key(name: &str, index: u32) -> VolumeKey {
    let index = PER_REPLICA.contains(&name).then_some(index);
    VolumeKey { project: id(PROJECT), name: name.to_owned(), index }
}

/// Returns the key under which the ledger knows the persistent volume of an instance.
pub fn key_in(volume: &str, index: u32) -> VolumeKey {
    key(volume.split_once('#').unwrap().1, index)
}

/// Volumes are given by their persistence ids.
#[derive(Default)]
pub struct Ledger {
    /// The volume that has the data of each name.
    data: BTreeMap<VolumeKey, String>,
    /// The volumes with data, including those that have lost their names.
    written: BTreeSet<String>,
    /// The volumes whose names a user has taken away.
    retired: BTreeSet<String>,
    /// The volumes that a user has asked to delete.
    given_up: BTreeSet<String>,
    /// The volumes that were retired before the restore of the masters, but still had a task.
    revived: BTreeSet<String>,
    /// The volumes whose agents were missing at that restore.
    hidden: BTreeSet<String>,
    started_tasks: BTreeSet<String>,
}

impl Ledger {
    pub fn volume_of(&self, key: &VolumeKey) -> Option<&str> {
        self.data.get(key).map(String::as_str)
    }

    /// Notes that a user has imported or chosen the data of a name.
    pub fn assign(&mut self, key: &VolumeKey, volume: &str) {
        self.retired.extend(self.data.insert(key.clone(), volume.to_owned()));
        self.retired.remove(volume);
        self.hidden.remove(volume);
        self.written.insert(volume.to_owned());
    }

    /// Lets the name of a volume start empty.
    pub fn retire(&mut self, volume: &str) {
        self.forget(volume);
        self.retired.insert(volume.to_owned());
    }

    /// Lets the name of a volume start empty, or find that volume again.
    pub fn forget(&mut self, volume: &str) {
        self.data.retain(|_, known| known != volume);
    }

    pub fn allow_deletion(&mut self, volume: &str) {
        self.given_up.insert(volume.to_owned());
    }

    /// Notes a restore. A backup may lack a request, so only later data proves that a volume has
    /// lost its name, and only if the agent of that data answers or no task has the volume.
    pub fn restore(&mut self, cluster: &Cluster) {
        let views = cluster.live_tasks().flat_map(|task| &task.views);
        let in_use = BTreeSet::from_iter(views.map(|view| view.volume.clone()));
        self.revived.extend(std::mem::take(&mut self.retired).intersection(&in_use).cloned());

        for (volume, (agent, _)) in cluster.volumes() {
            if cluster.agents[agent].is_unreachable {
                self.hidden.insert(volume);
            }
        }
    }

    /// Notes the writes of the tasks that have started.
    pub fn observe(&mut self, cluster: &Cluster) {
        for task in cluster.live_tasks() {
            if task.status.state() != TaskState::TaskRunning
                || !self.started_tasks.insert(task.id.clone())
            {
                continue;
            }

            let views = named_views(task).filter(|(_, view)| view.is_writable);
            let held = task.volume().map(|volume| (key_in(volume, task.index), volume));
            for (key, volume) in views.map(|(key, view)| (key, view.volume.as_str())).chain(held) {
                self.written.insert(volume.to_owned());
                if !self.retired.contains(volume) {
                    self.data.entry(key).or_insert(volume.to_owned());
                }
            }
        }
    }

    pub fn check(&self, call: &Call, definitions: &Catalog, cluster: &Cluster) {
        let Some(accept) = &call.accept else { return };
        // The master ignores the answer to an offer that is no longer valid.
        let Some(agent) = cluster.agent_of_offer(&accept.offer_ids[0]) else { return };

        for operation in &accept.operations {
            for volume in operation.create.iter().flat_map(|create| volume_ids(&create.volumes)) {
                self.check_creation(volume, agent, definitions, cluster);
            }
            for volume in operation.destroy.iter().flat_map(|destroy| volume_ids(&destroy.volumes))
            {
                let is_allowed = self.given_up.contains(volume) || !self.written.contains(volume);
                assert!(is_allowed, "only-requested: {volume} is destroyed");
            }
            for info in operation.launch.iter().flat_map(|launch| &launch.task_infos) {
                self.check_launch(&Task::new(info, agent), cluster);
            }
        }
    }

    fn check_creation(&self, volume: &str, agent: usize, definitions: &Catalog, cluster: &Cluster) {
        // The switch and the launches show whether such a volume may be on another agent.
        if !volume.starts_with("volume@") {
            return;
        }

        let (_, name) = volume.split_once('#').unwrap();
        let (name, index) = name.split_once('@').unwrap_or((name, "0"));
        let created = key(name, index.parse().unwrap());

        let apps = definitions.apps(&id(PROJECT));
        let instances = apps.flat_map(|app| (0..app.instances).map(|index| app.volume_keys(index)));
        let neighbours = instances.filter(|keys| keys.contains(&created)).flatten();
        let volumes = cluster.volumes();
        let homes = BTreeSet::from_iter(
            neighbours.filter_map(|key| Some(volumes.get(self.data.get(&key)?)?.0)),
        );
        assert!(
            homes.is_empty() || homes.contains(&agent),
            "one-agent: {volume} is created on agent {agent}, but its set is on {homes:?}"
        );
    }

    fn check_launch(&self, task: &Task, cluster: &Cluster) {
        if is_of_operation(task) {
            let mut originals = task.views.iter().filter(|view| !view.is_writable);
            let stale = originals.find(|view| self.retired.contains(&view.volume));
            assert_eq!(stale, None, "one-volume: {} copies former data", task.id);
        }

        let volumes = cluster.volumes();
        for (key, View { volume, is_writable, .. }) in named_views(task) {
            // The launch fails. A backup can name a volume that was deleted since.
            let Some((agent, _)) = volumes.get(volume) else { continue };
            assert_eq!(*agent, task.agent, "one-agent: {} starts away from {volume}", task.id);
            self.check_data(&key, volume);

            let mut twins = cluster
                .live_tasks()
                .filter(|other| (&other.app, other.index) == (&task.app, task.index));
            let has_writer = twins.any(|twin| twin.writes_to(volume));
            assert!(!(*is_writable && has_writer), "one-writer: {} on {volume}", task.id);
        }
    }

    /// Checks the volume that a task gets for a name.
    pub fn check_data(&self, key: &VolumeKey, volume: &str) {
        assert!(!self.retired.contains(volume), "one-volume: {key} returns to {volume}");
        if let Some(data) = self.data.get(key) {
            let is_last_known = self.hidden.contains(data) && self.revived.contains(volume);
            assert!(
                data == volume || is_last_known,
                "one-volume: a task gets {volume} instead of {data}"
            );
        }
    }
}

/// Returns the views of a task with their names. The client of a transfer checks its own view,
/// and the disks check the copies of an operation.
fn named_views(task: &Task) -> impl Iterator<Item = (VolumeKey, &View)> {
    let views = if is_of_operation(task) { &[] } else { &task.views[..] };
    views.iter().map(|view| (key(view.path.trim_start_matches('/'), task.index), view))
}
