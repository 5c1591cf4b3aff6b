//! The rules for sharing a healthy cluster.
//!
//! - `guarantee-honoured`: an app gets an instance that fits into its role's unmet guarantee, if
//!   evictions can make room on an agent that the app accepts. No idle offer keeps an instance from
//!   free resources or from its volume.
//! - `eviction-used`: the master evicts only for a task that fits into an unmet guarantee and that
//!   then starts. An eviction does not count as a failure of a job.

use std::collections::BTreeMap;

use mezzo_apps_core::{Goal, Scheduler, VolumePhase};
use mezzo_apps_model::api::VolumeState;
use mezzo_apps_model::{App, PathId};
use mezzo_proto::internal::v1::master_to_agent::Message as ToAgent;
use mezzo_proto::v1::TaskState;

use super::capacity::{Capacity, Machine, thousandths};
use super::definitions::{BATCH, GUARANTEED, OVERSIZED_MB, is_crashing};
use super::scheduler::now;
use super::successors;
use crate::invariants::Failure;
use crate::network::ConnId;
use crate::world::{SimEvent, World};

/// Checks `guarantee-honoured`, which may fail for a while after each change.
pub(super) fn check_guarantees(world: &World) -> Result<(), Failure> {
    let Some(scheduler) = world.app_scheduler() else { return Ok(()) };
    let capacity = Capacity::new(world);

    for app in
        scheduler.catalog().apps(&PathId::root()).filter(|app| needs_only_cpus(scheduler, app))
    {
        for machine in capacity.machines.iter().filter(|machine| machine.is_open) {
            let may_start = has_idle_volume(world, scheduler, app, machine)
                || wants_new_instance(world, scheduler, &capacity, app, machine)
                    && !may_meet_unknown_writer(scheduler, app, machine)
                    && is_entitled(&capacity, app, machine);
            if may_start {
                let explanation = scheduler.explain(now(world.now_ns), &app.id, |_| true);
                let detail = format!(
                    "{} gets no instance on {}, which has {} thousandths of a CPU free; the scheduler says: {}",
                    app.id,
                    machine.hostname,
                    machine.free(),
                    explanation.map(|explanation| explanation.summary).unwrap_or_default(),
                );
                return Err(Failure::new("guarantee-honoured", detail));
            }
        }
    }
    Ok(())
}

/// Returns whether only a lack of CPUs may keep the app from having its `instances`.
fn needs_only_cpus(scheduler: &Scheduler, app: &App) -> bool {
    let has_fixed_count = app.mezzo.job.is_none() && app.mezzo.autoscale.is_none();
    let is_contested = scheduler
        .volumes(&app.id)
        .iter()
        .any(|own| !own.of_project && own.state == VolumeState::Contested);
    let may_wait = scheduler.is_held(&app.id)
        || is_contested
        || !app.dependencies.is_empty()
        || runs_alone(app);
    has_fixed_count && !may_wait && app.mem < OVERSIZED_MB && !is_crashing(app)
}

/// Returns whether an instance of the app must end before its successor starts.
fn runs_alone(app: &App) -> bool {
    app.is_single_instance() || app.is_sole_writer()
}

/// Returns whether an instance that should run has its volume on the machine, but no task.
fn has_idle_volume(world: &World, scheduler: &Scheduler, app: &App, machine: &Machine) -> bool {
    let volumes = machine.total.persistent_volumes();
    let exists = |id: &String| volumes.iter().any(|volume| volume.persistence_id() == Some(id));
    scheduler.reservations(&app.id).any(|instance| {
        instance.goal == Goal::Running
            && instance.agent.id == machine.id
            && instance.volumes.iter().all(|id| exists(id) && !successors::may_exist(world, id))
    })
}

fn wants_new_instance(
    world: &World,
    scheduler: &Scheduler,
    capacity: &Capacity,
    app: &App,
    machine: &Machine,
) -> bool {
    let is_present = machine.task_count(&app.id) > 0;
    if app.mezzo.instances.is_some() {
        return !is_present && app.instances > 0;
    }

    if app.has_mounts() {
        return machine.task_count(&app.id) < instances_at_home(world, scheduler, app, machine);
    }
    if app.is_resident() && successors::lacks_agents(world) {
        return false;
    }

    let is_allowed = app.constraints.iter().all(|constraint| match constraint.get(2) {
        Some(hostname) => hostname == machine.hostname,
        None => !is_present,
    });
    // An instance with a volume is never replaced, even if its agent is gone.
    let count = match app.container {
        Some(_) => scheduler.instances(&app.id).chain(scheduler.reservations(&app.id)).count(),
        None => capacity.task_count(&app.id),
    };
    is_allowed && count < app.instances as usize
}

/// Returns whether the machine has a task that the scheduler's records lack, and that may write the
/// app's volumes.
fn may_meet_unknown_writer(scheduler: &Scheduler, app: &App, machine: &Machine) -> bool {
    let mut strays = machine.tasks.iter().filter(|task| task.instance(scheduler).is_none());
    app.writes_mounts() && strays.any(|task| task.app.parent() == app.id.parent())
}

/// Returns the number of the app's instances that can mount their volumes on the machine.
fn instances_at_home(world: &World, scheduler: &Scheduler, app: &App, machine: &Machine) -> usize {
    let exists = |id| machine.total.iter().any(|resource| resource.persistence_id() == Some(id));
    let volumes = scheduler.project_volumes(&app.volume_project());
    let present = volumes
        .filter(|volume| volume.phase() == VolumePhase::Current && exists(volume.id().as_str()));
    let usable = present.filter(|volume| !successors::may_exist(world, volume.id().as_str()));
    let keys = usable.map(|volume| volume.key().clone()).collect();
    let at_home = (0..app.instances).filter(|index| app.volume_keys(*index).is_subset(&keys));

    // A task under the machine's former agent id keeps its volumes until an operator gives it up.
    let unreachable = scheduler
        .instances(&app.id)
        .filter(|instance| instance.task.state == TaskState::TaskUnreachable);
    at_home.count().saturating_sub(unreachable.count())
}

/// Returns whether the quotas give the app's role room for one more instance on the machine.
fn is_entitled(capacity: &Capacity, app: &App, machine: &Machine) -> bool {
    let cpus = thousandths(app.cpus);
    let missing = cpus - machine.free();
    if cpus > capacity.unmet_guarantee(&app.role) {
        return missing <= 0 && capacity.may_exceed_guarantee(&app.role, cpus, machine);
    }
    if missing <= 0 {
        return true;
    }

    // The allocator does not search all sets of victims, so it may need up to one victim more than
    // `missing`.
    let evictable: i64 = machine.task_sizes(BATCH).sum();
    let largest = machine.task_sizes(BATCH).max().unwrap_or(0);
    let surplus = -capacity.unmet_guarantee(BATCH);
    app.role != BATCH && missing <= evictable && evictable.min(missing + largest) <= surplus
}

/// Checks `eviction-used` during one change.
pub(super) struct Evictions {
    /// The links of the agents with an eviction that no launch has followed yet.
    unused: Vec<ConnId>,
    /// The failed tasks of each job before the change.
    job_failures: BTreeMap<PathId, JobFailures>,
}

struct JobFailures {
    counted: u32,
    /// An earlier fault has cost these tasks. A held job counts them only after its adoption.
    lost: u32,
}

impl Evictions {
    pub(super) fn new(world: &World) -> Self {
        Evictions { unused: Vec::new(), job_failures: job_failures(world) }
    }

    /// Observes the message that an agent is about to receive.
    pub(super) fn observe_next_event(&mut self, world: &World) -> Result<(), Failure> {
        let Some(SimEvent::ToAgent { conn, message }) = world.queue.peek() else { return Ok(()) };
        match &message.message {
            Some(ToAgent::Preempt(preempt)) if !self.unused.contains(conn) => {
                self.unused.push(*conn);
                if !has_claimant(world) {
                    let detail = format!("no waiting task fits into a guarantee: {preempt:?}");
                    return Err(Failure::new("eviction-used", detail));
                }
            }
            Some(ToAgent::RunTask(run))
                if GUARANTEED.contains(&run.role.as_str()) && !self.unused.is_empty() =>
            {
                // The task may start on another agent that has become free in the meantime.
                let index = self.unused.iter().position(|link| link == conn);
                self.unused.remove(index.unwrap_or(0));
            }
            _ => {}
        }
        Ok(())
    }

    /// Checks that a launch has followed each eviction, which takes a while.
    pub(super) fn check_used(&self) -> Result<(), Failure> {
        let Some(link) = self.unused.first() else { return Ok(()) };
        let detail = format!("no task has started after the eviction on link {link}");
        Err(Failure::new("eviction-used", detail))
    }

    /// Checks that no task of a job has failed. Without faults, tasks end only by success, eviction
    /// or drain.
    pub(super) fn check_jobs(&self, world: &World) -> Result<(), Failure> {
        for (job, failures) in job_failures(world) {
            let has_new_failure = match self.job_failures.get(&job) {
                Some(old) => failures.counted + failures.lost > old.counted + old.lost,
                // A definition that returns finds the lost tasks of its removed predecessor.
                None => failures.counted > 0,
            };
            if has_new_failure {
                return Err(Failure::new(
                    "eviction-used",
                    format!("a task of {job} counts as failed"),
                ));
            }
        }
        Ok(())
    }
}

/// Returns whether an app that waits, or has just launched, fits into its role's unmet guarantee.
fn has_claimant(world: &World) -> bool {
    let Some(scheduler) = world.app_scheduler() else { return false };
    let capacity = Capacity::new(world);
    let queued = Vec::from_iter(scheduler.queue(now(world.now_ns)).map(|entry| &entry.app.id));
    scheduler.catalog().apps(&PathId::root()).any(|app| {
        // An app that stops before it moves first waits for room, outside the queue.
        let mut closed = capacity.machines.iter().filter(|machine| !machine.is_open);
        let must_move = runs_alone(app)
            && !app.has_local_volumes()
            && closed.any(|machine| machine.task_count(&app.id) > 0);
        let is_waiting = queued.contains(&&app.id)
            || must_move
            || app.mezzo.instances.is_some()
            || capacity.task_count(&app.id) < scheduler.instances(&app.id).count();
        is_waiting && thousandths(app.cpus) <= capacity.unmet_guarantee(&app.role)
    })
}

fn job_failures(world: &World) -> BTreeMap<PathId, JobFailures> {
    let mut failures = BTreeMap::new();
    if let Some(scheduler) = world.app_scheduler() {
        for job in
            scheduler.catalog().apps(&PathId::root()).filter(|job| !job.mezzo.runs_on_deploy())
        {
            let runs = scheduler.runs(&job.id);
            let counted = runs.iter().map(|run| run.failed).sum();
            let lost =
                scheduler.instances(&job.id).filter(|instance| instance.is_suspect()).count();
            failures.insert(job.id.clone(), JobFailures { counted, lost: lost as u32 });
        }
    }
    failures
}
