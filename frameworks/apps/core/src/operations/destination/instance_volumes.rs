//! New persistent volumes for an index of an app.

use std::collections::BTreeSet;
use std::time::Duration;

use mezzo_apps_model::{App, PathId};
use mezzo_toolkit::{AgentProfile, Demand, Mismatch, OwnedVolume};
use serde::{Deserialize, Serialize};

use super::NewVolume;
use crate::context::Context;
use crate::instance::VolumeCreation;
use crate::kept_volumes::KeptReservation;
use crate::offer::Offer;
use crate::operations::data::Data;
use crate::project_volumes::disk_demand;
use crate::{InstanceId, VolumeId, volume_deletions};

/// Time after which a creation is repeated. An offer that lacks the volumes may be older than the
/// ACCEPT.
const CREATION_PAUSE: Duration = Duration::from_secs(5);

/// The reservation of an instance that its app does not have yet.
#[derive(Serialize, Deserialize)]
pub(super) struct InstanceVolumes {
    instance: InstanceId,
    index: u32,
    wanted: Vec<NewVolume>,
    /// Empty until an offer has shown all volumes.
    disks: Vec<OwnedVolume>,
    #[serde(skip)]
    requested_ns: Option<u64>,
}

impl InstanceVolumes {
    pub fn new(app: &PathId, index: u32, wanted: Vec<NewVolume>, cx: &mut Context) -> Self {
        let instance =
            InstanceId::new(app.clone(), cx.last_restore.mark(cx.ids.next_uuid()), index);
        InstanceVolumes { instance, index, wanted, disks: Vec::new(), requested_ns: None }
    }

    pub fn ids(&self) -> Option<Vec<VolumeId>> {
        let ids =
            self.wanted.iter().map(|new| VolumeId::of_instance(&self.instance, &new.key.name));
        (!self.disks.is_empty()).then(|| ids.collect())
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

    pub fn check(&self, demand: &Demand, offer: &Offer, cx: &Context) -> Vec<Mismatch> {
        let labels = cx.engine.labels(&(&self.instance).into());
        offer.pool().select_reservable(demand, &labels).err().unwrap_or_default()
    }

    /// Notes that the offer has all volumes, or else creates them.
    pub fn reserve(
        &mut self,
        demand: &Demand,
        offer: &mut Offer,
        cx: &Context,
    ) -> Result<(), Vec<Mismatch>> {
        let reservation = cx.reservation(&self.instance);
        let offered = cx.engine.volumes_in(&reservation.unused(offer.pool()));
        if offered.len() == self.wanted.len() {
            self.disks = offered;
        }
        if !self.disks.is_empty() {
            return Ok(());
        }

        offer.await_next();
        if self.requested_ns.is_none_or(|since_ns| cx.now.since(since_ns) >= CREATION_PAUSE) {
            self.requested_ns = Some(cx.now.mono_ns);
            offer.change_reservation(|pool| reservation.create(pool, demand))?;
        }
        Ok(())
    }

    /// Describes the volumes as volumes that no app inherits.
    pub fn reservation(self, role: String, agent: AgentProfile) -> KeptReservation {
        KeptReservation {
            instance: self.instance,
            index: self.index,
            role,
            agent,
            disks: self.disks,
            volume_state: VolumeCreation::Used,
            precedence: 0,
            // 0 would mean that no record has known the instance.
            incarnation: 1,
            is_replaced: true,
            is_doubtful: false,
        }
    }

    pub fn discard(self, role: String, agent: AgentProfile, cx: &mut Context) {
        volume_deletions::request(self.reservation(role, agent), cx);
    }
}
