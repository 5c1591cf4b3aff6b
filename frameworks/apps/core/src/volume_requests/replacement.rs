//! The start of an instance with empty volumes.
//!
//! Replacing an instance with views gives its whole set empty volumes, and ends the active runs of
//! the set's jobs.

use std::collections::BTreeSet;

use mezzo_apps_model::{App, PathId};
use mezzo_apps_volumes::{Grant, Replacing, Selector, Volumes};

use super::Eviction;
use crate::cluster::Cluster;
use crate::round::Round;
use crate::sets::{Sets, VolumeSet};
use crate::workloads::Workloads;
use crate::{Catalog, Error, Instance, Irreplaceable};

/// A request that can be carried out in the current round.
pub(crate) struct Replacement {
    grant: Grant<Replacing>,
    /// The instance that has the volumes, unless they are views.
    instance: Option<Instance>,
    /// One sentence for each effect.
    pub effects: Vec<String>,
    /// One sentence for each volume that is given up.
    pub losses: Vec<String>,
}

impl Replacement {
    pub fn plan(
        id: &PathId,
        index: u32,
        catalog: &Catalog,
        sets: &Sets,
        workloads: &Workloads,
        cluster: &Cluster,
        volumes: &Volumes,
    ) -> Result<Replacement, Error> {
        let refusal = |reason| Error::NotReplaceable { app: id.clone(), index, reason };
        let Some((app, set)) = sets.of_instance(id, index) else {
            let app = catalog.app(id).ok_or_else(|| Error::UnknownApp(id.clone()))?;
            let grant = cluster
                .grants(volumes)
                .for_replacement(&Selector::of_instance(app, index), &app.role)?;
            let workload = workloads.get(id).ok_or_else(|| refusal(Irreplaceable::Missing))?;
            return Ok(Replacement::of_instance(
                grant,
                workload.replaceable(index).map_err(refusal)?,
                volumes,
            ));
        };

        let keys = set.map(|set| set.volumes.clone()).unwrap_or_default();
        let selector = Selector::of_project(&app.volume_project(), keys);
        let grant = cluster.grants(volumes).for_replacement(&selector, &app.role)?;
        let set = set.ok_or_else(|| refusal(Irreplaceable::Missing))?;
        if set.volume_agent(volumes).is_none() && set.doubt(volumes).is_none() {
            return Err(refusal(Irreplaceable::InProgress));
        }

        let eviction = Eviction::of(&grant, workloads, &cluster.agents, volumes);
        let mut replacement = Replacement::of_set(grant, set, volumes);
        for app in BTreeSet::from_iter(eviction.foreign.iter().map(|task| &task.app)) {
            let effect = format!("{app} stops its adopted tasks, which may mount the old volumes");
            replacement.effects.push(effect);
        }

        let neighbours = catalog.apps(&selector.owner).filter(|own| own.id.parent() == id.parent());
        replacement.effects.extend(neighbours.filter_map(|job| migration_warning(job, set)));
        Ok(replacement)
    }

    fn of_instance(grant: Grant<Replacing>, instance: &Instance, volumes: &Volumes) -> Replacement {
        let Instance { index, agent, .. } = instance;
        let app = &instance.id.app;
        let host = agent.name();

        let mut effects = vec![format!("{app} starts instance {index} with empty volumes")];
        effects.push(format!(
            "the old files and their reserved resources are kept until \
             `mezzo app volumes rm {app} --delete-data`"
        ));
        if instance.is_suspect() && !instance.is_idle() {
            effects.push(format!(
                "warning: if {host} is only cut off, the old instance runs until that machine returns"
            ));
        }

        let losses = grant.losers().iter().filter_map(|id| volumes.get(id)).map(|old| {
            let name = &old.key().name;
            let host = old.agent().name();
            let size_mb = old.size_mb();
            format!("{app} loses the data in its volume '{name}' on {host} ({size_mb} MiB)")
        });
        Replacement { losses: losses.collect(), grant, instance: Some(instance.clone()), effects }
    }

    fn of_set(grant: Grant<Replacing>, set: &VolumeSet, volumes: &Volumes) -> Replacement {
        let group = &grant.selector().owner;
        let mut effects = Vec::new();
        for (member, index) in set.instances().filter(|(member, _)| member.mezzo.job.is_none()) {
            effects.push(format!("{} starts instance {index} with empty volumes", member.id));
        }
        effects.push(format!(
            "the old volumes are kept until `mezzo app volumes rm {group} ID`; on a machine that \
             is only cut off, the old instances run until it returns"
        ));

        let mut losses = Vec::new();
        for old in grant.losers().iter().filter_map(|id| volumes.get(id)) {
            let key = old.key();
            let host = old.agent().name();
            let id = old.id().short();
            losses
                .push(format!("{group} loses the data in its volume '{key}' on {host} (ID {id})"));
        }
        Replacement { grant, instance: None, effects, losses }
    }

    pub fn carry_out(
        self,
        sets: &Sets,
        workloads: &mut Workloads,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        let eviction = Eviction::of(&self.grant, workloads, &cluster.agents, volumes);
        volumes.replace(self.grant, None);

        match self.instance {
            Some(old) => {
                _ = workloads
                    .change(&old.id.app, |workload| workload.replace(&old, round, cluster, volumes))
            }
            None => eviction.carry_out(None, sets, workloads, round, cluster, volumes),
        }
    }
}

/// Warns if `job` has prepared the old data of `set`. Such a job does not run by itself, because an
/// import usually follows.
fn migration_warning(job: &App, set: &VolumeSet) -> Option<String> {
    let id = &job.id;
    let mut touched = job.dependencies.iter().chain([id]);
    let has_prepared = job.mezzo.runs_on_deploy()
        && touched.any(|other| set.apps().any(|member| member.id == *other));

    has_prepared.then(|| {
        format!(
            "warning: the empty volumes lack the work of {id}; import your data, or run \
             `mezzo job run {id}`"
        )
    })
}
