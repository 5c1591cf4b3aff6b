//! New volumes for names of a project.

use mezzo_apps_volumes::{Volumes, disk_demand};
use mezzo_toolkit::{AgentProfile, Demand, Mismatch};
use serde::{Deserialize, Serialize};

use super::NewVolume;
use crate::cluster::Cluster;
use crate::offer::Offer;
use crate::operations::data::Data;
use crate::rooms::{Room, RoomId, Rooms, Size};
use crate::round::Round;
use crate::sets::{check_share, request_volume};
use crate::{VolumeId, VolumePhase, VolumeRecord};

/// [Incoming](VolumePhase::Incoming) views. Their project reserves the room beside them.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct ProjectCopies {
    entries: Vec<PlannedCopy>,
}

#[derive(Serialize, Deserialize)]
struct PlannedCopy {
    wanted: NewVolume,
    id: Option<VolumeId>,
}

impl PlannedCopy {
    fn record<'a>(&self, volumes: &'a Volumes) -> Option<&'a VolumeRecord> {
        let volume = volumes.get(self.id.as_ref()?)?;
        (volume.phase() == VolumePhase::Incoming).then_some(volume)
    }

    fn create(
        &mut self,
        offer: &mut Offer,
        round: &mut Round,
        cluster: &Cluster,
        volumes: &mut Volumes,
    ) -> Result<(), Vec<Mismatch>> {
        let NewVolume { key, size_mb, fixed_mb } = self.wanted.clone();
        let id = VolumeId::for_import(&key, round.ids.next_uuid());

        let volume = VolumeRecord::planned(
            (id.clone(), key),
            offer.role(),
            offer.agent(),
            size_mb,
            fixed_mb,
        );
        request_volume(volume, offer, round, cluster, volumes)?;

        self.id = Some(id);
        Ok(())
    }
}

impl ProjectCopies {
    pub fn new(volumes: Vec<NewVolume>) -> ProjectCopies {
        let entries = volumes.into_iter().map(|wanted| PlannedCopy { wanted, id: None });
        ProjectCopies { entries: entries.collect() }
    }

    pub fn ids(&self, volumes: &Volumes) -> Option<Vec<VolumeId>> {
        self.entries.iter().map(|entry| Some(entry.record(volumes)?.id().clone())).collect()
    }

    pub fn follow(&mut self, sources: &[VolumeRecord]) {
        for (entry, source) in self.entries.iter_mut().zip(sources) {
            entry.wanted.size_mb = entry.wanted.size_mb.max(source.size_mb());
        }
    }

    pub fn demand(&self, role: &str, data: &Data, stays: bool) -> Demand {
        let mut room = Size::default();
        if !stays {
            room = data.members.iter().map(|(app, _)| Size::of(&app.demand())).sum();
        }

        let wanted = self.entries.iter().map(|entry| &entry.wanted);
        let disks = wanted.map(|new| disk_demand(&new.key.name, new.size_mb));
        Demand { volumes: disks.collect(), ..room.demand(role) }
    }

    /// Returns the resources that the offer lacks for a [`demand`](Self::demand).
    pub fn check(
        &self,
        demand: Demand,
        stays: bool,
        offer: &Offer,
        cluster: &Cluster,
        volumes: &Volumes,
    ) -> Vec<Mismatch> {
        let Some(first) = self.entries.first() else { return Vec::new() };
        let room = RoomId { project: first.wanted.key.project.clone(), role: demand.role.clone() };

        // The project's other sets keep their part of the offered room.
        let mut size = Size::of(&demand);
        if !stays {
            size += cluster
                .rooms
                .get(&room, &offer.agent().id)
                .map(Room::wanted_idle)
                .unwrap_or_default();
        }
        let demand = Demand { volumes: demand.volumes, ..size.demand(&room.role) };

        let new_mb = self.entries.iter().map(|entry| entry.wanted.size_mb).sum();
        match offer.pool().select_reservable(&demand, &cluster.engine.labels(&(&room).into())) {
            Ok(_) => {
                Vec::from_iter(check_share(&room.role, new_mb, offer, &cluster.growth, volumes))
            }
            Err(shortage) => shortage,
        }
    }

    /// Enlarges the offered volumes, and creates the missing volumes if `may_create` is true.
    pub fn reserve(
        &mut self,
        offer: &mut Offer,
        may_create: bool,
        round: &mut Round,
        cluster: &Cluster,
        volumes: &mut Volumes,
    ) -> Result<(), Vec<Mismatch>> {
        offer.await_next();
        for entry in &mut self.entries {
            let size_mb = entry.wanted.size_mb;
            match entry.record(volumes) {
                _ if offer.is_full() => break,
                None if may_create => entry.create(offer, round, cluster, volumes)?,
                Some(volume) if volume.size_mb() < size_mb && offer.has_volume(volume.id()) => {
                    let reservation = cluster.volume_reservation(volume.id());
                    let demand = volume.demand(size_mb);
                    offer.change_reservation(|pool| reservation.take_grown(pool, &demand))?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns whether offers have shown all volumes, and the room of all apps that come with them.
    pub fn are_reserved(
        &self,
        data: &Data,
        agent: &AgentProfile,
        rooms: &Rooms,
        volumes: &Volumes,
    ) -> bool {
        let has_volumes = self.entries.iter().all(|entry| {
            let record = entry.record(volumes);
            record.is_some_and(|new| !new.is_unconfirmed() && new.size_mb() >= entry.wanted.size_mb)
        });
        let has_rooms = data.apps().into_iter().all(|app| {
            let room = rooms.get(&RoomId::of(app), &agent.id);
            room.is_some_and(|room| room.lacking(&app.id) == Size::default())
        });

        has_volumes && (has_rooms || super::is_volume_agent(agent, data))
    }

    pub fn discard(self, volumes: &mut Volumes) {
        let records = self.entries.iter().filter_map(|entry| entry.record(volumes));
        for id in Vec::from_iter(records.map(|volume| volume.id().clone())) {
            volumes.discard(&id);
        }
    }
}
