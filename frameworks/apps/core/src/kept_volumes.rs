//! The volumes of apps and instances that are gone, although no user asked to delete their data.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_apps_model::{App, PathId, VolumeKey};
use mezzo_proto::v1::TaskState;
use mezzo_toolkit::{AgentProfile, OwnedVolume};
use mezzo_types::Uuid16;
use serde::{Deserialize, Serialize};

use crate::catalog::within;
use crate::instance::VolumeCreation;
use crate::store::{Snapshot, Store, Table};
use crate::{Goal, Instance, InstanceId, Task, VolumeId};

/// The reservation of a former instance. It refers to no definition, so it outlasts the history of
/// its app.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct KeptReservation {
    pub instance: InstanceId,
    pub index: u32,
    pub role: String,
    pub agent: AgentProfile,
    pub disks: Vec<OwnedVolume>,
    pub volume_state: VolumeCreation,
    /// See [`Instance::precedence`].
    #[serde(default)]
    pub precedence: u64,
    /// Number of the instance's last task; 0 if no record has known the instance.
    pub incarnation: u64,
    /// True if the instance had the goal [`Goal::Replaced`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_replaced: bool,
    /// True if the volumes may have become current after the backup of the masters; see
    /// [`Contest`](crate::contest::Contest).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_doubtful: bool,
}

/// The index, the role and the names of volumes. Reservations with equal claims can take each
/// other's place.
pub(crate) type VolumeClaim = (u32, String, BTreeSet<String>);

impl KeptReservation {
    pub fn of(instance: &Instance) -> KeptReservation {
        KeptReservation {
            instance: instance.id.clone(),
            index: instance.index,
            role: instance.app.role.clone(),
            agent: AgentProfile::clone(&instance.agent),
            disks: instance.disks.clone(),
            volume_state: instance.volume_state,
            precedence: instance.precedence,
            incarnation: instance.task.incarnation,
            is_replaced: instance.goal == Goal::Replaced,
            is_doubtful: false,
        }
    }

    pub fn claim(&self) -> VolumeClaim {
        (self.index, self.role.clone(), self.disks.iter().map(|disk| disk.name.clone()).collect())
    }

    /// Returns the key of the first volume, with the app in the place of the project.
    pub fn key(&self) -> VolumeKey {
        let name = self.disks.first().map(|disk| disk.name.clone()).unwrap_or_default();
        VolumeKey { project: self.instance.app.clone(), name, index: Some(self.index) }
    }

    pub fn volume_id(&self, name: &str) -> VolumeId {
        VolumeId::of_instance(&self.instance, name)
    }

    pub fn volume_ids(&self) -> impl Iterator<Item = VolumeId> {
        self.disks.iter().map(|disk| self.volume_id(&disk.name))
    }

    /// Returns whether an inventory has found the volumes, which a backup had lacked.
    pub fn was_found(&self) -> bool {
        self.incarnation == 0
    }

    /// Returns whether an instance of `app` can use exactly these volumes.
    pub fn fits(&self, app: &App) -> bool {
        let names = BTreeSet::from_iter(self.disks.iter().map(|disk| &disk.name));
        self.role == app.role && names == app.persistent_volumes().map(|(name, _)| name).collect()
    }

    /// Returns an instance of `app` that waits for an offer with these volumes.
    pub fn into_instance(self, app: &Arc<App>) -> Instance {
        let id = self.instance;
        Instance {
            volumes: self.disks.iter().map(|disk| disk.persistence_id(&id.to_string())).collect(),
            id,
            index: self.index,
            run: None,
            app: app.clone(),
            agent: Arc::new(self.agent),
            disks: self.disks,
            goal: Goal::Running,
            task: Task {
                incarnation: self.incarnation,
                state: TaskState::TaskKilled,
                stopping: true,
                ..Task::default()
            },
            volume_state: self.volume_state,
            precedence: self.precedence,
            is_foreign: false,
            found_size: None,
            has_surplus: false,
            has_room_for: None,
            follows_failure: false,
            confirmed: true,
            evacuating: false,
            out_of_touch_since: None,
            suspicion: None,
            is_past_spare_delay: false,
            is_spare: false,
            place: None,
        }
    }
}

#[derive(Default)]
pub(crate) struct KeptVolumes {
    by_app: BTreeMap<PathId, BTreeMap<Uuid16, KeptReservation>>,
}

impl KeptVolumes {
    pub fn restore(&mut self, snapshot: &mut Snapshot) {
        for kept in snapshot.read(Table::KeptVolumes) {
            self.insert(kept);
        }
    }

    pub fn get(&self, id: &InstanceId) -> Option<&KeptReservation> {
        self.by_app.get(&id.app)?.get(&id.uuid)
    }

    pub fn keep(&mut self, kept: KeptReservation, store: &mut Store) {
        store.put(Table::KeptVolumes, &kept.instance, &kept);
        self.insert(kept);
    }

    pub fn of_app(&self, app: &PathId) -> impl Iterator<Item = &KeptReservation> + use<'_> {
        self.by_app.get(app).into_iter().flat_map(BTreeMap::values)
    }

    /// Returns the reservations of the app `id`, or of the apps in the group `id`.
    pub fn within(&self, id: &PathId) -> impl Iterator<Item = &KeptReservation> + use<'_> {
        within(&self.by_app, id).flat_map(BTreeMap::values)
    }

    pub fn remove(&mut self, id: &InstanceId, store: &mut Store) -> Option<KeptReservation> {
        let of_app = self.by_app.get_mut(&id.app)?;
        let kept = of_app.remove(&id.uuid)?;
        if of_app.is_empty() {
            self.by_app.remove(&id.app);
        }
        store.delete(Table::KeptVolumes, id);
        Some(kept)
    }

    /// Returns whether other volumes may have the data of an instance.
    pub fn has_rival_of(&self, instance: &Instance) -> bool {
        let mut doubtful = self.of_app(&instance.id.app).filter(|kept| kept.is_doubtful);
        doubtful.any(|kept| kept.claim() == KeptReservation::of(instance).claim())
    }

    /// Notes whether a user may have returned from `current` to the volumes that it has replaced.
    pub fn doubt_replaced(
        &mut self,
        current: &KeptReservation,
        is_doubtful: bool,
        store: &mut Store,
    ) {
        for other in self.others_with_claim(current) {
            if other.is_replaced && other.is_doubtful != is_doubtful {
                self.keep(KeptReservation { is_doubtful, ..other }, store);
            }
        }
    }

    /// Keeps the alternatives to `chosen` from ever taking its place. Only a user may decide that.
    pub fn set_aside_others(&mut self, chosen: &KeptReservation, store: &mut Store) {
        for other in self.others_with_claim(chosen) {
            self.keep(KeptReservation { is_replaced: true, is_doubtful: false, ..other }, store);
        }
    }

    fn others_with_claim(&self, own: &KeptReservation) -> Vec<KeptReservation> {
        let others = self
            .of_app(&own.instance.app)
            .filter(|other| other.index == own.index && other.instance != own.instance);
        others.filter(|other| other.claim() == own.claim()).cloned().collect()
    }

    fn insert(&mut self, kept: KeptReservation) {
        self.by_app.entry(kept.instance.app.clone()).or_default().insert(kept.instance.uuid, kept);
    }
}
