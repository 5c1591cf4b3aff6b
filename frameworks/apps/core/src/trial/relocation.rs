//! Places the instances of one agent on the other agents, before a drain.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use mezzo_toolkit::Placement;
use mezzo_types::{AgentId, Resources};

use super::{CHECKS_MAX, is_available};
use crate::built_images::ImageView;
use crate::cluster::Cluster;
use crate::offer::Offer;
use crate::sets::{Placements, check_agent};
use crate::workloads::Workloads;
use crate::{Instance, Listing};

/// Returns those `instances` that fit on no agent that stays. Quotas do not count, because an
/// app at its limit stops an instance first.
pub(crate) fn without_room_elsewhere<'a>(
    leaves: &dyn Fn(&AgentId) -> bool,
    mut instances: Vec<&'a Instance>,
    workloads: &Workloads,
    listing: &Listing,
    cluster: &Cluster,
    images: ImageView,
) -> Vec<&'a Instance> {
    let others =
        listing.agents.iter().filter(|other| !leaves(&other.id) && is_available(other, cluster));
    let mut free: BTreeMap<&AgentId, Resources> = BTreeMap::new();
    let mut placements = Placements::new();
    let mut checks_left = CHECKS_MAX;

    instances.sort_by_cached_key(|instance| Reverse(instance.app.demand().mem_mb));
    instances.retain(|Instance { app, .. }| {
        placements.entry(app.id.clone()).or_insert_with(|| {
            let mut placement =
                Placement::new([app.plain_constraints(), app.pattern_constraints()].concat());
            let all = workloads.get(&app.id).into_iter().flat_map(|own| own.instances());
            for staying in all.filter(|other| !other.is_idle() && !leaves(&other.agent.id)) {
                placement.add(&staying.agent);
            }
            placement
        });

        let demand = app.demand();
        let network = app.task_network();
        for other in others.clone() {
            // An unfinished search is no reason to refuse a drain.
            let Some(left) = checks_left.checked_sub(1) else { return false };
            checks_left = left;

            let offer =
                Offer::imagine(other, &app.role, free.get(&other.id).unwrap_or(&other.free));
            if check_agent(app, &network, &offer, &placements, cluster, images).is_empty()
                && let Ok(taken) = offer.pool().clone().take(&demand)
            {
                free.entry(&other.id)
                    .or_insert_with(|| other.free.clone())
                    .subtract(&taken.resources);
                placements.entry(app.id.clone()).and_modify(|own| own.add(offer.agent()));
                return false;
            }
        }
        true
    });
    instances
}
