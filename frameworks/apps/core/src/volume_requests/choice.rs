//! A user's choice of the volumes that have the data of their names.
//!
//! An old task on a cut-off agent must end before a new task gets its volumes.

use std::collections::BTreeSet;

use mezzo_apps_volumes::Volumes;

use super::Eviction;
use crate::cluster::Cluster;
use crate::reservation_id::InstanceEngine;
use crate::round::Round;
use crate::sets::Sets;
use crate::workloads::Workloads;
use crate::{ChoiceError, Error, Listing, VolumeId, VolumeRecord};

/// Gives volumes their names, and restarts the tasks that have the names.
pub(crate) fn choose(
    ids: &[VolumeId],
    listing: &Listing,
    sets: &Sets,
    workloads: &mut Workloads,
    round: &mut Round,
    cluster: &mut Cluster,
    volumes: &mut Volumes,
) -> Result<(), Error> {
    let grants = cluster.grants(volumes).for_choices(ids)?;
    let all = Vec::from_iter(grants.iter().flat_map(|grant| grant.chosen()).cloned());

    // An agent that joins again keeps its volumes, but gets a new id.
    for id in &all {
        if let Some(agent) = listing.holder(id) {
            volumes.note_agent(id, agent);
        }
    }

    let chosen = Vec::from_iter(all.iter().filter_map(|id| volumes.get(id)));
    for volume in &chosen {
        check_users(volume, &chosen, sets, workloads, volumes)?;
        check_agent(volume, listing, &cluster.engine, volumes)?;
    }

    for grant in grants {
        let Some(first) = grant.chosen().first().and_then(|id| volumes.get(id)).cloned() else {
            continue;
        };
        let losers = BTreeSet::from_iter(grant.losers().iter().filter_map(VolumeId::instance));
        let eviction = Eviction::of(&grant, workloads, &cluster.agents, volumes);
        volumes.replace(grant, cluster.last_restore.open_since());

        if let Some(instance) = first.reservation() {
            workloads.change(&instance.app, |own| {
                own.take_volumes(&instance, &losers, round, cluster, volumes)
            });
        } else {
            eviction.carry_out(Some(first.agent()), sets, workloads, round, cluster, volumes);
            // The search takes the inventory that a reinstated view needs.
            cluster.engine.search.start_soon(round.now);
        }
    }
    Ok(())
}

/// Refuses a resource that no app can use, unless its choice ends a conflict. Refuses a view that
/// would split a working set; a set that cannot start anyway may be repaired in steps.
fn check_users(
    volume: &VolumeRecord,
    chosen: &[&VolumeRecord],
    sets: &Sets,
    workloads: &Workloads,
    volumes: &Volumes,
) -> Result<(), ChoiceError> {
    let key = volume.key();
    if let Some(own) = volume.reservation().and_then(|id| volumes.of_instance(&id)) {
        let workload = workloads.get(&key.project).filter(|workload| !workload.is_removed());
        let is_usable = workload.is_some_and(|workload| own.fits(workload.app()));
        if is_usable || volumes.conflict(volume).is_some() {
            return Ok(());
        }
        return Err(ChoiceError::Unusable(key.clone()));
    }

    let Some(set) = sets.set_of(key) else { return Ok(()) };
    if set.split(volumes).is_some() || set.doubt(volumes).is_some() {
        return Ok(());
    }

    let after = set.volumes.iter().filter_map(|key| {
        let mut views = chosen.iter().copied().filter(|other| other.is_view());
        views.find(|other| other.key() == key).or(volumes.current(key))
    });
    let elsewhere = after.filter(|other| other.agent().id != volume.agent().id);
    let others = Vec::from_iter(elsewhere.map(|other| other.key().to_string())).join(", ");
    if others.is_empty() {
        return Ok(());
    }
    Err(ChoiceError::Split { key: key.clone(), host: volume.agent().name().to_owned(), others })
}

/// Refuses to take apps from a usable volume to an agent that is drained or gone. A user may choose
/// an agent that is cut off, because its tasks may still be writing the newest data.
fn check_agent(
    volume: &VolumeRecord,
    listing: &Listing,
    engine: &InstanceEngine,
    volumes: &Volumes,
) -> Result<(), ChoiceError> {
    let is_contested = volumes.conflict(volume).is_some();
    let usable = volumes.claimants(volume).filter(|other| is_contested || other.is_current());
    let mut agents = usable.map(|other| &other.agent().id);

    let agent = volume.agent();
    if !agents.any(|other| *other != agent.id && !listing.has_left(other)) {
        return Ok(());
    }

    let key = volume.key().clone();
    let host = agent.name().to_owned();
    if listing.has_left(&agent.id) {
        return Err(ChoiceError::Departed { key, host });
    }
    if engine.conditions().get(&agent.id).deactivated {
        return Err(ChoiceError::Drained { key, host });
    }
    Ok(())
}
