//! The conditions for replacing an instance.
//!
//! - `singleton-alone`, `writer-alone`: a singleton, or the writer of an external volume, is not
//!   launched while its earlier process runs, unless an operator has marked that agent as gone.
//! - `stop-has-place`: in a healthy cluster, a running instance stops for its replacement only if
//!   that replacement has started, or then starts. The guarantees of other roles may take the
//!   place, but only if they left room for it at the time of the stop.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_core::{Goal, Instance, InstanceId, Scheduler};
use mezzo_apps_model::PathId;
use mezzo_proto::storage::v1::agent_record::State;
use mezzo_proto::v1::TaskState;
use mezzo_types::AgentId;

use super::Decision;
use super::holds::Holds;
use crate::apps::capacity::{Capacity, has_maintenance, thousandths};
use crate::apps::definitions::{BATCH, is_crashing};
use crate::invariants::Failure;
use crate::world::{MS, World};

/// Time from a kill to the launch of the replacement. It exceeds the time for which the scheduler
/// declines an offer.
const REPLACEMENT_TIMEOUT_NS: u64 = 45_000 * MS;

#[derive(Default)]
pub(crate) struct Gate {
    /// The tasks of the apps that must not run twice, with their agents.
    exclusive: BTreeMap<PathId, BTreeSet<(String, AgentId)>>,
    /// True if neither a fault nor another request can take the place of a replacement.
    is_calm: bool,
    /// The kills whose replacements have not been launched, by app and index.
    vacancies: BTreeMap<(PathId, u32), Vacancy>,
}

struct Vacancy {
    killed_ns: u64,
    role: String,
    cpus: i64,
    /// True if the place is not reserved, and the guarantees left room for it at the kill.
    may_be_taken: bool,
}

impl Vacancy {
    fn new(instance: &Instance, world: &World) -> Self {
        let role = instance.app.role.clone();
        let cpus = thousandths(instance.app.cpus);
        let may_be_taken = !instance.app.is_resident()
            && !instance.app.has_mounts()
            && Capacity::new(world).may_replace(&role, cpus, &instance.agent.id);
        Vacancy { killed_ns: world.now_ns, role, cpus, may_be_taken }
    }

    fn is_taken_by_guarantees(&self, world: &World) -> bool {
        self.may_be_taken && Capacity::new(world).may_withhold(&self.role, self.cpus)
    }
}

impl Gate {
    /// Forgets the tasks that the scheduler may no longer know.
    pub(crate) fn note_restore(&mut self) {
        self.exclusive.clear();
    }

    pub(crate) fn begin_calm(&mut self) {
        self.is_calm = true;
    }

    pub(crate) fn awaits_replacement(&self) -> bool {
        !self.vacancies.is_empty()
    }

    /// Reports each overdue replacement once.
    pub(crate) fn check_replacements(world: &mut World) -> Result<(), Failure> {
        let now_ns = world.now_ns;
        let vacancies = &mut world.rules.gate.vacancies;
        let overdue = vacancies
            .extract_if(.., |_, vacancy| now_ns - vacancy.killed_ns > REPLACEMENT_TIMEOUT_NS)
            .next();
        let Some(((app, index), vacancy)) = overdue else { return Ok(()) };
        if vacancy.is_taken_by_guarantees(world) {
            return Ok(());
        }

        let detail =
            format!("instance {index} of {app} was stopped, but nothing starts in its place");
        Err(Failure::new("stop-has-place", detail))
    }

    pub(super) fn check(
        &mut self,
        decision: &Decision,
        core: &Scheduler,
        holds: &Holds,
        world: &World,
    ) -> Result<(), Failure> {
        let (Decision::Launch { task, .. } | Decision::Kill { task }) = *decision else {
            return Ok(());
        };
        let Some(instance) = InstanceId::parse(task).and_then(|id| core.instance(&id)) else {
            return Ok(());
        };
        let slot = (instance.id.app.clone(), instance.index);

        if let Decision::Launch { .. } = decision {
            self.vacancies.remove(&slot);
            return self.check_alone(task, instance, world);
        }
        if self.is_calm
            && !holds.is_ending(task)
            && is_running(task, world)
            && needs_place(instance, core, world)
        {
            self.vacancies.insert(slot, Vacancy::new(instance, world));
        }
        Ok(())
    }

    fn check_alone(
        &mut self,
        task: &str,
        instance: &Instance,
        world: &World,
    ) -> Result<(), Failure> {
        let name = match &instance.app {
            app if app.is_sole_writer() => "writer-alone",
            app if app.is_single_instance() => "singleton-alone",
            _ => return Ok(()),
        };

        let tasks = self.exclusive.entry(instance.id.app.clone()).or_default();
        for (earlier, agent) in tasks.iter() {
            let record = world.log.registry.agents.get(agent);
            if record.is_some_and(|record| record.state() != State::Gone)
                && is_running(earlier, world)
            {
                return Err(Failure::new(name, format!("{task} is launched while {earlier} runs")));
            }
        }
        tasks.insert((task.to_owned(), instance.agent.id.clone()));
        Ok(())
    }
}

pub(super) fn is_running(task: &str, world: &World) -> bool {
    let mut containers = world.agents.iter().flat_map(|agent| agent.host.containers.values());
    containers.any(|container| container.key.1 == task && container.is_running())
}

/// Returns whether a working instance stops for a replacement that has yet to start.
fn needs_place(instance: &Instance, core: &Scheduler, world: &World) -> bool {
    let Some(app) = core.catalog().app(&instance.id.app) else { return false };
    let is_replaced =
        core.instances(&app.id).any(|other| other.index == instance.index && !other.task.stopping);

    // An operator who empties a machine accepts the end of the instances that cannot move.
    let is_pinned = app.is_resident() || app.has_mounts() || app.mezzo.instances.is_some();
    let record = world.log.registry.agents.get(&instance.agent.id);
    let must_leave = record.is_some_and(|record| record.drain_info.is_some())
        || has_maintenance(world, &instance.agent.hostname);

    // After the deadline of a drain, and in an eviction, the agent has begun the stop.
    if (must_leave || app.role == BATCH) && instance.task.state == TaskState::TaskKilling {
        return false;
    }

    // The launches of a crashing release wait for their backoff, and not for a place.
    let is_excused =
        is_replaced || (is_pinned && must_leave) || is_crashing(app) || is_crashing(&instance.app);
    instance.goal == Goal::Running && app.mezzo.job.is_none() && !is_excused
}
