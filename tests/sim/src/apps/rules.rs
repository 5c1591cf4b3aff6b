//! The invariants that judge each decision of a scheduler by the requests of its users.

mod deletions;
mod gate;
mod holds;
mod releases;
mod values;
mod waits;

use std::collections::BTreeSet;

use mezzo_apps_core::InstanceId;
use mezzo_proto::v1;
use mezzo_proto::v1::scheduler::Call;
use mezzo_types::viewed_volume_ids;

use self::deletions::Deletions;
pub(super) use self::gate::Gate;
use self::holds::Holds;
use self::releases::Releases;
pub(super) use self::values::check_values;
pub(super) use self::waits::check_waits;
use super::scheduler::Scheduler;
use super::successors::UsedVolumes;
use crate::fact::operations_of;
use crate::invariants::Failure;
use crate::world::World;

/// A part of a call that starts or ends a task, or deletes data.
#[derive(Debug)]
enum Decision<'a> {
    Launch { task: &'a str, volumes: Vec<&'a str>, views: Vec<&'a str> },
    Kill { task: &'a str },
    Destroy { volume: &'a str },
}

impl Decision<'_> {
    /// Returns whether the task belongs to a backup, a move or a transfer, and thus to no owner.
    fn is_of_operation(&self) -> bool {
        matches!(self, Self::Launch { task, .. } | Self::Kill { task } if task.starts_with("operation-"))
    }
}

#[derive(Default)]
pub(crate) struct Rules {
    pub(super) deletions: Deletions,
    pub(super) holds: Holds,
    pub(super) releases: Releases,
    pub(super) gate: Gate,
    pub(super) used_volumes: UsedVolumes,
    /// The operations whose ends the trace has.
    pub(super) ended_operations: BTreeSet<String>,
    /// Number of tasks that the schedulers have launched.
    pub(super) launches: u64,
}

impl Rules {
    fn check_round(
        &mut self,
        scheduler: &Scheduler,
        calls: &[Call],
        world: &World,
    ) -> Vec<Failure> {
        let mut results = Vec::new();
        for decision in calls.iter().flat_map(decisions).filter(|own| !own.is_of_operation()) {
            self.launches += u64::from(matches!(decision, Decision::Launch { .. }));
            results.push(self.deletions.check(&decision, world));
            if let Scheduler::Apps(core) = scheduler {
                results.push(self.gate.check(&decision, core, &self.holds, world));
                results.push(self.releases.check_launch(&decision, core));
            }
            results.push(self.holds.check(&decision, scheduler, &self.deletions));
        }

        let mut failures = Vec::from_iter(results.into_iter().filter_map(Result::err));
        if let Scheduler::Apps(core) = scheduler {
            failures.extend(self.releases.check(core).err());
        }
        failures
    }
}

impl World {
    /// Checks a scheduler after a round in which it has decided on `calls`.
    pub(super) fn check_round(&mut self, scheduler: &Scheduler, calls: &[Call]) {
        let mut rules = std::mem::take(&mut self.rules);
        let failures = rules.check_round(scheduler, calls, self);
        self.rules = rules;

        for failure in failures {
            self.monitor.fail(failure.name, failure.detail);
        }
    }
}

fn decisions(call: &Call) -> Vec<Decision<'_>> {
    let mut decisions = Vec::new();
    if let Some(kill) = &call.kill {
        decisions.push(Decision::Kill { task: &kill.task_id.value });
    }

    for operation in operations_of(call) {
        for task in operation.launch.iter().flat_map(|launch| &launch.task_infos) {
            let volumes = volume_ids(&task.resources);
            let views = viewed_volume_ids(task.container.as_ref()).collect();
            decisions.push(Decision::Launch { task: &task.task_id.value, volumes, views });
        }
        if let Some(group) = &operation.launch_group {
            for task in &group.task_group.tasks {
                let volumes = volume_ids(&group.executor.resources);
                let task = &task.task_id.value;
                decisions.push(Decision::Launch { task, volumes, views: Vec::new() });
            }
        }
        for volume in operation.destroy.iter().flat_map(|destroy| volume_ids(&destroy.volumes)) {
            decisions.push(Decision::Destroy { volume });
        }
    }
    decisions
}

fn volume_ids(resources: &[v1::Resource]) -> Vec<&str> {
    let volumes =
        resources.iter().filter_map(|resource| resource.disk.as_ref()?.persistence.as_ref());
    volumes.map(|volume| volume.id.as_str()).collect()
}

/// Returns the id of a task's app, or the name of its service.
fn owner_of(task: &str) -> String {
    match InstanceId::parse(task) {
        Some(instance) => instance.app.to_string(),
        None => task.split('.').next().unwrap_or_default().to_owned(),
    }
}
