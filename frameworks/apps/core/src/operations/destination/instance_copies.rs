//! New persistent volumes for an index of an app.

use std::collections::BTreeSet;
use std::time::Duration;

use mezzo_apps_model::App;
use mezzo_apps_volumes::{InstanceDisks, Selector, VolumePhase, Volumes, disk_demand};
use mezzo_toolkit::{Demand, Mismatch, OwnedVolume};
use mezzo_types::Now;
use serde::{Deserialize, Serialize};

use super::NewVolume;
use crate::cluster::Cluster;
use crate::last_restore::LastRestore;
use crate::offer::Offer;
use crate::operations::data::Data;
use crate::reservation_id::InstanceEngine;
use crate::round::Round;
use crate::store::Store;
use crate::{InstanceId, VolumeId, volume_deletions};

/// Time after which a creation is repeated. An offer that lacks the volumes may be older than the
/// ACCEPT.
const CREATION_PAUSE: Duration = Duration::from_secs(5);

/// The reservation of an instance that its app does not have yet.
#[derive(Serialize, Deserialize)]
pub(super) struct InstanceCopies {
    instance: InstanceId,
    index: u32,
    wanted: Vec<NewVolume>,
    #[serde(skip)]
    requested_ns: Option<u64>,
}

impl InstanceCopies {
    pub fn new(
        selector: &Selector,
        wanted: Vec<NewVolume>,
        round: &mut Round,
        last_restore: &LastRestore,
    ) -> Self {
        let index = selector.index().unwrap_or(0);
        let uuid = last_restore.mark(round.ids.next_uuid());
        let instance = InstanceId::new(selector.owner.clone(), uuid, index);
        InstanceCopies { instance, index, wanted, requested_ns: None }
    }

    pub fn instance(&self) -> &InstanceId {
        &self.instance
    }

    /// Returns `None` until an offer has shown all volumes.
    pub fn ids(&self, volumes: &Volumes) -> Option<Vec<VolumeId>> {
        let confirmed = self.wanted.iter().map(|new| {
            let volume = volumes.get(&VolumeId::of_instance(&self.instance, &new.key.name))?;
            let exists = volume.phase() == VolumePhase::Incoming && !volume.is_unconfirmed();
            exists.then(|| volume.id().clone())
        });
        confirmed.collect()
    }

    /// Returns whether `app` defines exactly these volumes.
    pub fn fit(&self, app: &App) -> bool {
        let names = BTreeSet::from_iter(self.wanted.iter().map(|new| &new.key.name));
        names == app.persistent_volumes().map(|(name, _)| name).collect()
    }

    /// An instance that `stays` on its agent later gets the resources of the old reservation.
    pub fn demand(&self, data: &Data, stays: bool) -> Demand {
        let mut demand = data.members.first().map(|(app, _)| app.demand()).unwrap_or_default();
        for volume in &mut demand.volumes {
            if let Some(new) = self.wanted.iter().find(|new| new.key.name == volume.container_path)
            {
                volume.size_mb = volume.size_mb.max(disk_demand("", new.size_mb).size_mb);
            }
        }

        if stays {
            let Demand { role, accepted, volumes, .. } = demand;
            return Demand { role, accepted, volumes, ..Demand::default() };
        }
        demand
    }

    pub fn check(&self, demand: &Demand, offer: &Offer, engine: &InstanceEngine) -> Vec<Mismatch> {
        let labels = engine.labels(&(&self.instance).into());
        offer.pool().select_reservable(demand, &labels).err().unwrap_or_default()
    }

    /// Creates the volumes, unless an offer has shown them.
    pub fn reserve(
        &mut self,
        demand: &Demand,
        offer: &mut Offer,
        now: Now,
        cluster: &Cluster,
        volumes: &mut Volumes,
    ) -> Result<(), Vec<Mismatch>> {
        if self.ids(volumes).is_some() {
            return Ok(());
        }
        offer.await_next();
        if self.requested_ns.is_some_and(|since_ns| now.since(since_ns) < CREATION_PAUSE) {
            return Ok(());
        }

        self.requested_ns = Some(now.mono_ns);
        let reservation = cluster.reservation(&self.instance);
        offer.change_reservation(|pool| reservation.create(pool, demand))?;

        let disks = self.wanted.iter().map(|NewVolume { key, size_mb, .. }| OwnedVolume {
            name: key.name.clone(),
            size_mb: *size_mb as f64,
            root: None,
        });
        volumes.request_resources(InstanceDisks {
            instance: &self.instance,
            index: self.index,
            role: offer.role(),
            agent: offer.agent(),
            disks: &Vec::from_iter(disks),
        });
        Ok(())
    }

    pub fn discard(self, store: &mut Store, engine: &mut InstanceEngine, volumes: &mut Volumes) {
        volumes.discard_resources(&self.instance);
        for new in &self.wanted {
            let id = VolumeId::of_instance(&self.instance, &new.key.name);
            volume_deletions::request_if_deleted(&id, store, engine, volumes);
        }
    }
}
