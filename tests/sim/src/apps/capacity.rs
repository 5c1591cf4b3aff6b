//! The CPUs of machines and roles, in thousandths. They are counted on the hosts, so the checks
//! need not trust the allocator's records.

use std::collections::BTreeMap;

use mezzo_apps_core::{Instance, InstanceId, QuotaUsage, Quotas, Scheduler};
use mezzo_apps_model::PathId;
use mezzo_proto::storage::v1::agent_record::State;
use mezzo_proto::v1;
use mezzo_types::{AgentId, Resources};

use crate::agent::Agent;
use crate::world::World;

pub(super) struct Capacity<'a> {
    world: &'a World,
    /// The machines whose agents are registered.
    pub(super) machines: Vec<Machine<'a>>,
}

pub(super) struct Machine<'a> {
    pub(super) id: AgentId,
    pub(super) hostname: &'a str,
    /// False if the agent is deactivated.
    is_active: bool,
    /// False if the agent is deactivated, or has maintenance scheduled.
    pub(super) is_open: bool,
    pub(super) total: Resources,
    pub(super) tasks: Vec<Task>,
}

pub(super) struct Task {
    pub(super) id: String,
    /// The root for the task of a service, whose `role` is empty.
    pub(super) app: PathId,
    pub(super) role: String,
    /// The unreserved CPUs. The CPUs of a task with a volume count as a reservation.
    pub(super) cpus: i64,
}

impl Task {
    /// Returns the instance for which the scheduler has this task on record.
    pub(super) fn instance<'a>(&self, scheduler: &'a Scheduler) -> Option<&'a Instance> {
        scheduler.instances(&self.app).find(|instance| instance.task_id().as_str() == self.id)
    }
}

pub(super) fn thousandths(cpus: f64) -> i64 {
    (cpus * 1000.0).round() as i64
}

pub(super) fn has_maintenance(world: &World, hostname: &str) -> bool {
    let schedule = &world.log.registry.maintenance.schedule;
    let windows = schedule.iter().flat_map(|schedule| &schedule.windows);
    windows.flat_map(|window| &window.machine_ids).any(|machine| machine.hostname() == hostname)
}

fn cpus_of(resources: &Resources) -> i64 {
    thousandths(resources.cpus().to_f64())
}

fn cpus_in(amounts: &BTreeMap<String, v1::value::Scalar>) -> Option<i64> {
    amounts.get("cpus").map(|cpus| thousandths(cpus.value))
}

impl<'a> Capacity<'a> {
    pub(super) fn new(world: &'a World) -> Self {
        let machines = world.agents.iter().filter_map(|agent| Machine::new(world, agent)).collect();
        Capacity { world, machines }
    }

    /// Returns the CPUs that count towards the role's quota.
    fn consumed(&self, role: &str) -> i64 {
        let mut consumed = 0;
        for machine in &self.machines {
            consumed += cpus_of(&machine.total.reserved(role));
            consumed += machine.task_sizes(role).sum::<i64>();
        }
        consumed
    }

    /// Returns the quotas and their usage, as the master's endpoint `/roles` does.
    pub(super) fn quota_usage(&self) -> Quotas {
        let mut usage = Quotas::default();
        for (role, quota) in &self.world.log.registry.quotas {
            let [limits, guarantees] = [&quota.limits, &quota.guarantees].map(|amounts| {
                amounts.iter().map(|(name, amount)| (name.clone(), amount.value)).collect()
            });
            let consumed = [("cpus".to_owned(), self.consumed(role) as f64 / 1000.0)].into();
            let is_preemptible = quota.preemptible();
            let quota = QuotaUsage { limits, guarantees, consumed, is_preemptible };
            usage.roles.insert(role.clone(), quota);
        }

        let deficit = self.owed() - self.free_by_agent().sum::<i64>();
        if deficit > 0 {
            usage.deficit.insert("cpus".to_owned(), deficit as f64 / 1000.0);
        }
        usage
    }

    /// Returns the sum of the unmet guarantees.
    fn owed(&self) -> i64 {
        self.world.log.registry.quotas.keys().map(|role| self.unmet_guarantee(role).max(0)).sum()
    }

    /// Returns the free CPUs of each active agent.
    fn free_by_agent(&self) -> impl Iterator<Item = i64> {
        self.machines.iter().filter(|machine| machine.is_active).map(Machine::free)
    }

    /// Returns the role's guarantee minus its consumption.
    pub(super) fn unmet_guarantee(&self, role: &str) -> i64 {
        let quota = self.world.log.registry.quotas.get(role);
        quota.and_then(|quota| cpus_in(&quota.guarantees)).unwrap_or(0) - self.consumed(role)
    }

    pub(super) fn limit(&self, role: &str) -> Option<i64> {
        cpus_in(&self.world.log.registry.quotas.get(role)?.limits)
    }

    /// Returns whether the role may take free CPUs of `machine` beyond its guarantee: its limit
    /// allows them, and the rest suffices for all guarantees.
    pub(super) fn may_exceed_guarantee(&self, role: &str, cpus: i64, machine: &Machine) -> bool {
        let limit = self.limit(role);
        // The master rescinds only offers that fit a demand, so an idle framework may keep those of
        // other machines.
        let free = if self.world.frameworks.iter().any(|framework| framework.subscribed) {
            machine.free()
        } else {
            self.machines.iter().filter(|machine| machine.is_open).map(Machine::free).sum()
        };
        limit.is_none_or(|limit| self.consumed(role) + cpus <= limit) && free - cpus >= self.owed()
    }

    /// Returns whether the guarantees leave the role the `cpus` of a task on `agent` after its end.
    pub(super) fn may_replace(&self, role: &str, cpus: i64, agent: &AgentId) -> bool {
        let is_active =
            self.machines.iter().any(|machine| machine.id == *agent && machine.is_active);
        let lost = if is_active { 0 } else { cpus };
        self.unmet_guarantee(role) >= 0 || self.free_by_agent().sum::<i64>() - lost >= self.owed()
    }

    /// Returns whether the guarantees of other roles may keep `cpus` from the role.
    pub(super) fn may_withhold(&self, role: &str, cpus: i64) -> bool {
        // An idle framework may keep the offers of all agents but one.
        let free = if self.world.frameworks.iter().any(|framework| framework.subscribed) {
            self.free_by_agent().filter(|free| *free >= cpus).min()
        } else {
            self.free_by_agent().any(|free| free >= cpus).then(|| self.free_by_agent().sum())
        };
        cpus > self.unmet_guarantee(role) && free.is_some_and(|free| free - cpus < self.owed())
    }

    pub(super) fn task_count(&self, app: &PathId) -> usize {
        self.machines.iter().map(|machine| machine.task_count(app)).sum()
    }
}

impl<'a> Machine<'a> {
    fn new(world: &World, agent: &'a Agent) -> Option<Self> {
        let id = AgentId::from(agent.process.as_ref()?.core.info()?.id.as_ref()?);
        let registry = &world.log.registry;
        let record = registry.agents.get(&id).filter(|record| record.state() == State::Admitted)?;

        let hostname = agent.info.hostname.as_str();
        let total = match &agent.store.written.resources {
            Some(record) => &record.total,
            None => &agent.info.resources,
        };

        let mut tasks = Vec::new();
        for container in agent.host.containers.values().filter(|container| !container.destroyed) {
            // A service uses unreserved CPUs for a second hook, or if its reservation is too small.
            let app = InstanceId::parse(&container.key.1).map_or_else(PathId::root, |id| id.app);
            let role = app.as_str().split('/').nth(1)?.to_owned();
            let cpus = cpus_of(&container.resources.unreserved());
            tasks.push(Task { id: container.key.1.clone(), app, role, cpus });
        }

        Some(Machine {
            id,
            hostname,
            is_active: !record.deactivated,
            is_open: !record.deactivated && !has_maintenance(world, hostname),
            total: Resources::from_proto(total).ok()?,
            tasks,
        })
    }

    pub(super) fn free(&self) -> i64 {
        cpus_of(&self.total.unreserved()) - self.tasks.iter().map(|task| task.cpus).sum::<i64>()
    }

    pub(super) fn task_sizes(&self, role: &str) -> impl Iterator<Item = i64> {
        self.tasks.iter().filter(move |task| task.role == role).map(|task| task.cpus)
    }

    pub(super) fn task_count(&self, app: &PathId) -> usize {
        self.tasks.iter().filter(|task| task.app == *app).count()
    }
}
