//! Changes of the size of instances with volumes, which cannot move to an agent with more room.
//!
//! 1. While the old task runs, the instance reserves the additional resources on its agent.
//! 2. When an offer confirms the reservation, the rolling update may stop the task.
//! 3. The launch enlarges the volumes.
//! 4. When the new configuration works, the instance gives up the resources that it no longer
//!    needs. Until then, they keep room for a rollback.
//!
//! A volume never shrinks, also in a rollback. A volume of the type `mount` cannot grow either.

use std::collections::BTreeMap;

use mezzo_apps_volumes::Volumes;
use mezzo_toolkit::{Mismatch, Rejections};

use super::Workload;
use super::target::{Mark, is_active};
use crate::cluster::Cluster;
use crate::offer::Offer;
use crate::round::Round;
use crate::{Instance, InstanceId, OfferStatistics};

impl Workload {
    /// Returns the instances whose reservations must grow or shrink while their tasks run.
    pub(super) fn misfits(&self) -> impl Iterator<Item = &Instance> {
        let may_shrink = (self.releases.is_proven() || self.releases.stable().is_none())
            && self.instances.count(Mark::Stale) == 0;
        let mark = if may_shrink { Mark::Surplus } else { Mark::NeedsRoom };
        let instances = self.instances.marked(mark).flat_map(|key| self.instances.slot(key));
        instances.filter(|instance| is_active(instance))
    }

    pub(super) fn adjust_reservations(
        &mut self,
        offers: &mut [Offer],
        statistics: &mut OfferStatistics,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &Volumes,
    ) {
        let mut by_agent: BTreeMap<_, Vec<InstanceId>> = BTreeMap::new();
        for instance in self.misfits() {
            by_agent.entry(instance.agent.id.clone()).or_default().push(instance.id.clone());
        }
        if by_agent.is_empty() {
            return;
        }

        for offer in offers {
            for id in by_agent.remove(&offer.agent().id).unwrap_or_default() {
                match self.adjust_reservation(&id, offer, round, cluster, volumes) {
                    Ok(()) => statistics.rejections.forget(&offer.agent().id),
                    Err(mismatches) => statistics.record_unused(
                        round.time(),
                        offer.message(),
                        offer.agent(),
                        mismatches,
                    ),
                }
            }
        }
    }

    fn adjust_reservation(
        &mut self,
        id: &InstanceId,
        offer: &mut Offer,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &Volumes,
    ) -> Result<(), Vec<Mismatch>> {
        let Some(instance) = self.instances.get(id) else { return Ok(()) };
        if offer.is_full() {
            return Ok(());
        }

        let (has_surplus, has_room) = match self.instances.target().missing_room(instance) {
            Some(extra) => (true, offer.reserve_more(&extra, id, cluster)?),
            None if offer.has_surplus(id, cluster) => {
                offer.unreserve_surplus(id, cluster);
                (true, false)
            }
            None => (false, false),
        };

        if has_room {
            self.quota.shortage = None;
        }
        let has_room_for = has_room.then(|| self.app().config_version());
        self.instances.edit(id, round, cluster, volumes, |instance| {
            instance.has_surplus = has_surplus;
            instance.has_room_for = has_room_for;
        });
        Ok(())
    }

    /// Describes the first instance that waits for additional resources.
    pub(super) fn room_phrase(&self, rejections: Option<&Rejections>) -> Option<String> {
        let key = self.instances.marked(Mark::NeedsRoom).next()?;
        let instance = self.instances.slot(key).iter().find(|instance| is_active(instance))?;
        let index = instance.index;
        let host = instance.agent.name();

        let mut rejections = rejections.into_iter().flat_map(Rejections::iter);
        let reason = match rejections.find(|(agent, _)| **agent == instance.agent.id) {
            Some((_, rejection)) => {
                Vec::from_iter(rejection.mismatches.iter().map(Mismatch::to_string)).join("; ")
            }
            None => "they have not been offered yet".to_owned(),
        };

        Some(format!(
            "instance {index} keeps running with its old size until {host} has the additional resources: {reason}"
        ))
    }
}
