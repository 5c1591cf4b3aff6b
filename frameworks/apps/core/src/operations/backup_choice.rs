//! The backup that a restore takes, and the sets that have no need of it.

use std::collections::BTreeMap;

use mezzo_apps_model::backup::{ChooseBackup, ChosenBackup, ChosenSet};
use mezzo_backups::{Chain, Choice, SavedVolume};

use super::View;
use super::chains::{Chains, cluster_id, volumes_of};
use crate::{Listing, OperationError, VolumeRecord};

pub(super) fn choose(
    request: &ChooseBackup,
    chains: &Chains,
    agents: &Listing,
    view: View,
) -> Result<ChosenBackup, OperationError> {
    let ChooseBackup { role, owner, listing, number, force } = request;
    let chain = Chain::new(listing);
    let cluster = cluster_id(view);
    let record = chains.record(role, owner);

    let choice = match number {
        Some(number) => chain.numbered(*number),
        None => chain.latest(&cluster, &record, *force),
    };
    let Choice { id, number, snapshots, missing } = choice
        .map_err(|doubt| OperationError::Doubt { owner: owner.clone(), doubt: Box::new(doubt) })?;

    let mut usable = BTreeMap::new();
    for volume in volumes_of(role, owner, view.volumes) {
        if volume.is_current() && is_reachable(volume, agents, view) {
            usable.insert(volume.key().to_string(), volume);
        }
    }
    let is_intact = |saved: &SavedVolume| {
        usable.get(&saved.volume.label()).is_some_and(|volume| continues(volume, saved))
    };

    let sets = snapshots.into_iter().map(|(snapshot, loss)| ChosenSet {
        is_intact: snapshot.volumes.iter().all(is_intact),
        snapshot,
        loss,
    });
    let needs_take_over = chain.has_other_writer(&cluster, &record);
    Ok(ChosenBackup { id, number, sets: sets.collect(), missing, needs_take_over })
}

fn is_reachable(volume: &VolumeRecord, agents: &Listing, view: View) -> bool {
    let agent = &volume.agent().id;
    let condition = view.cluster.engine.conditions().get(agent);
    condition.suspicion.is_none() && agents.has_volume(agent, volume.id())
}

/// Returns false for a volume that has taken the name of the saved volume, and has begun empty.
fn continues(volume: &VolumeRecord, saved: &SavedVolume) -> bool {
    let own = volume.for_snapshot();
    own.chosen || own.lineage == saved.volume.lineage
}
