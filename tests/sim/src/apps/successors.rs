//! The volumes for which an app may wait after a restore of the masters, because a missing agent
//! may have newer volumes. A task that runs on a volume since the restore ends that doubt.

use std::collections::BTreeSet;

use mezzo_apps_core::{Instance, Scheduler, VolumePhase};
use mezzo_proto::storage::v1::agent_record::State;
use mezzo_proto::v1::TaskState;

use super::capacity::Capacity;
use crate::world::World;

#[derive(Default)]
pub(super) struct UsedVolumes {
    /// The restore since which `ids` have had tasks.
    restored_revision: u64,
    ids: BTreeSet<String>,
}

impl UsedVolumes {
    /// Notes the volumes of the running tasks. The cluster must be quiet, so that the scheduler
    /// knows these tasks too.
    pub(super) fn note(world: &mut World) {
        let mut ids = Vec::new();
        if let Some(scheduler) = world.app_scheduler() {
            for task in Capacity::new(world).machines.iter().flat_map(|machine| &machine.tasks) {
                let instance = task.instance(scheduler);
                let running = instance.filter(|it| it.task.state == TaskState::TaskRunning);
                ids.extend(running.into_iter().flat_map(|it| volumes_of(it, scheduler)));
            }
        }

        let restored_revision = world.log.registry.counters.restored_revision;
        let used = &mut world.rules.used_volumes;
        if used.restored_revision != restored_revision {
            *used = UsedVolumes { restored_revision, ids: BTreeSet::new() };
        }
        used.ids.extend(ids);
    }
}

/// Returns whether an agent is missing after a restore. No app gets new volumes meanwhile.
pub(super) fn lacks_agents(world: &World) -> bool {
    let registry = &world.log.registry;
    registry.counters.restored_revision > 0
        && registry.agents.values().any(|agent| agent.state() == State::Unreachable)
}

/// Returns whether a missing agent may have a successor of this volume.
pub(super) fn may_exist(world: &World, volume: &str) -> bool {
    let used = &world.rules.used_volumes;
    let is_recent = used.restored_revision == world.log.registry.counters.restored_revision;
    lacks_agents(world) && !(is_recent && used.ids.contains(volume))
}

fn volumes_of(instance: &Instance, scheduler: &Scheduler) -> Vec<String> {
    let keys = instance.app.volume_keys(instance.index);
    let project = instance.app.volume_project();
    let mounted = scheduler.project_volumes(&project).filter(|volume| {
        volume.phase() == VolumePhase::Current
            && volume.agent().id == instance.agent.id
            && keys.contains(volume.key())
    });
    mounted.map(|volume| volume.id().to_string()).chain(instance.volumes.iter().cloned()).collect()
}
