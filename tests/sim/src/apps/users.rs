//! Random requests of developers and operators.

use std::collections::BTreeMap;

use mezzo_apps_core::{Change, Scheduler};
use mezzo_apps_model::{Definitions, Parser, PathId, Settings};
use mezzo_master_core::{Input, OperatorCommand};
use mezzo_proto::v1;
use mezzo_proto::v1::maintenance::{Schedule, Window};
use mezzo_proto::v1::quota::QuotaConfig;
use mezzo_types::AgentId;
use serde_json::{Value, json};

use super::scheduler::now;
use crate::host::Behaviour;
use crate::rng::Rng;
use crate::world::{MS, World};

/// The preemptible role.
pub(super) const BATCH: &str = "batch";
/// The roles that may have a guarantee, and are never preempted.
pub(super) const GUARANTEED: [&str; 2] = ["web", "db"];
/// A role without a quota.
pub(super) const GUEST: &str = "guest";

const CPUS: [f64; 6] = [0.1, 0.5, 0.5, 1.0, 1.5, 3.0];

/// Returns quotas without guarantees. The master keeps guaranteed resources free, so only these
/// quotas let the preemptible role fill the cluster.
pub(super) fn empty_quotas() -> Vec<QuotaConfig> {
    let quota = |role: &str| QuotaConfig {
        role: role.to_owned(),
        preemptible: Some(role == BATCH),
        ..QuotaConfig::default()
    };
    [BATCH, GUARANTEED[0], GUARANTEED[1]].map(quota).into()
}

/// Returns quotas in which only CPUs are scarce. A guarantee of memory is either used up or out of
/// reach.
fn random_quotas(rng: &mut Rng) -> Vec<QuotaConfig> {
    let mut quotas = Vec::new();
    for role in [BATCH, GUARANTEED[0], GUARANTEED[1]] {
        let choices = if role == BATCH { [0.0, 0.0, 0.0, 1.0] } else { [0.1, 1.0, 3.0, 5.0] };
        let cpus = pick(rng, &choices);
        let mem = pick(rng, &[0.0, 0.0, 64.0, 2048.0]);
        let limit = if role != BATCH && rng.chance(25) { cpus + 0.5 } else { 0.0 };
        quotas.push(QuotaConfig {
            role: role.to_owned(),
            guarantees: amounts(cpus, mem),
            limits: amounts(limit, 0.0),
            preemptible: Some(role == BATCH),
        });
    }
    quotas
}

fn amounts(cpus: f64, mem: f64) -> BTreeMap<String, v1::value::Scalar> {
    let amounts = [("cpus", cpus), ("mem", mem)].into_iter().filter(|(_, value)| *value > 0.0);
    amounts.map(|(name, value)| (name.to_owned(), v1::value::Scalar { value })).collect()
}

fn pick<T: Copy>(rng: &mut Rng, items: &[T]) -> T {
    items[rng.below(items.len() as u64) as usize]
}

fn command(rng: &mut Rng, run_time_ms: Option<u64>) -> Option<String> {
    Behaviour { run_time_ms, exit_code: 0, exits_on_sigterm: rng.chance(80) }.to_command().value
}

pub(super) fn plain_app(rng: &mut Rng, role: &str, cpus: f64, instances: u64) -> Value {
    json!({
        "id": format!("/{role}/a{}", rng.below(1_000_000)), "role": role, "cmd": command(rng, None),
        "cpus": cpus, "mem": 64, "instances": instances, "portDefinitions": [],
    })
}

fn random_app(rng: &mut Rng, hosts: u64) -> Value {
    let role = pick(rng, &[GUARANTEED[0], GUARANTEED[0], GUARANTEED[1], BATCH, GUEST]);
    let cpus = pick(rng, &CPUS);
    let instances = rng.between(1, 3);
    let mut app = plain_app(rng, role, cpus, instances);

    match rng.below(10) {
        0 => app["constraints"] = json!([["hostname", "UNIQUE"]]),
        1 => {
            let host = format!("host-{}", rng.below(hosts));
            app["constraints"] = json!([["hostname", "CLUSTER", host]]);
        }
        2 | 3 => {
            let volume = json!({"containerPath": "data", "mode": "RW", "persistent": {"size": 16}});
            app["container"] = json!({"type": "MESOS", "volumes": [volume]});
        }
        4 => {
            app["cpus"] = json!(0.1);
            app["instances"] = json!(1);
            app["mezzo"] = json!({"instances": "every"});
        }
        _ => {}
    }
    app
}

/// Returns a job without retries that keeps up to four tasks running for a long time.
fn batch_job(rng: &mut Rng) -> Value {
    let cpus = pick(rng, &[0.5, 0.9]);
    let mut job = plain_app(rng, BATCH, cpus, 1);
    let run_time_ms = rng.between(60_000, 600_000);
    job["cmd"] = json!(command(rng, Some(run_time_ms)));
    job["mezzo"] = json!({"job": {"completions": 8, "parallelism": 4}});
    job
}

/// Returns the change that creates an app, or updates the given fields.
pub(crate) fn define(scheduler: &Scheduler, app: Value) -> Change {
    let settings = Settings::default();
    let app = Parser::new(&settings, scheduler)
        .update(None, app)
        .unwrap_or_else(|error| panic!("a simulated user's app is invalid: {error}"));
    Change::Define(Definitions { apps: vec![app], ..Definitions::default() })
}

impl World {
    /// Creates more preemptible instances than fit.
    pub(super) fn fill_cluster(&mut self, rng: &mut Rng) {
        let cpus = pick(rng, &[0.5, 0.9, 1.0]);
        let instances = 8 * self.agents.len() as u64;
        self.define_app(plain_app(rng, BATCH, cpus, instances));
    }

    pub(super) fn act_as_user(&mut self, rng: &mut Rng) {
        let hosts = self.agents.len() as u64;
        match rng.weighted(&[8, 2, 10, 5, 2, 2]) {
            Some(0) => self.define_app(random_app(rng, hosts)),
            Some(1) => self.define_app(batch_job(rng)),
            Some(2) => self.change_app(rng),
            Some(3) => {
                let quotas = if rng.chance(30) { empty_quotas() } else { random_quotas(rng) };
                self.operator_command(OperatorCommand::UpdateQuotas { quotas, force: true });
            }
            Some(4) => self.schedule_maintenance(rng),
            _ => self.change_agent(rng),
        }
    }

    pub(super) fn define_app(&mut self, app: Value) {
        self.note(format_args!("a user defines {app}"));
        self.deploy(|scheduler| define(scheduler, app));
    }

    fn deploy(&mut self, change: impl FnOnce(&Scheduler) -> Change) {
        self.with_app_scheduler(|apps, now| {
            let plan = apps.core.plan(now, change(&apps.core));
            if let Err(error) = plan.and_then(|plan| apps.core.deploy(now, plan, true)) {
                panic!("the app scheduler refuses a simulated user's change: {error}");
            }
        });
    }

    /// Scales, updates or removes an app. The preemptible apps stay, so that the cluster stays
    /// full.
    fn change_app(&mut self, rng: &mut Rng) {
        let Some(apps) = &self.apps else { return };
        let root = PathId::root();
        let candidates = apps.core.catalog().apps(&root).filter(|app| app.role != BATCH);
        let ids = Vec::from_iter(candidates.map(|app| app.id.clone()));
        let Some(id) = rng.pick(&ids).cloned() else { return };

        let is_per_agent =
            apps.core.catalog().app(&id).is_some_and(|app| app.mezzo.instances.is_some());
        match rng.below(5) {
            0 | 1 if !is_per_agent => self.define_app(json!({"id": id, "instances": rng.below(4)})),
            2 => self.define_app(json!({"id": id, "env": {"V": rng.below(1_000).to_string()}})),
            _ => {
                self.note(format_args!("a user removes {id}"));
                self.deploy(|_| Change::RemoveApp(id));
            }
        }
    }

    /// Schedules maintenance of one machine in four minutes, or empties the schedule.
    fn schedule_maintenance(&mut self, rng: &mut Rng) {
        let mut windows = Vec::new();
        if rng.chance(60) {
            let hostname = format!("host-{}", rng.below(self.agents.len() as u64));
            let start = v1::TimeInfo { nanoseconds: now(self.now_ns + 240_000 * MS).unix_ns };
            windows.push(Window {
                machine_ids: vec![v1::MachineId { hostname: Some(hostname), ip: None }],
                unavailability: v1::Unavailability { start, duration: None },
            });
        }
        self.operator_command(OperatorCommand::UpdateSchedule(Schedule { windows }));
    }

    /// Drains or deactivates an agent, or reactivates it.
    fn change_agent(&mut self, rng: &mut Rng) {
        let records = &self.log.registry.agents;
        let ids: Vec<&AgentId> = records.keys().collect();
        let Some(agent) = rng.pick(&ids).map(|id| (*id).clone()) else { return };

        let command = if records[&agent].deactivated {
            OperatorCommand::Reactivate(agent)
        } else if rng.chance(50) {
            OperatorCommand::Deactivate(agent)
        } else {
            let move_timeout = Some(v1::DurationInfo { nanoseconds: 10_000 * MS as i64 });
            let config = v1::DrainConfig { move_timeout, ..v1::DrainConfig::default() };
            OperatorCommand::Drain { agent, config }
        };
        self.operator_command(command);
    }

    fn operator_command(&mut self, command: OperatorCommand) {
        let Some(leader) = self.leader else { return };
        self.note(format_args!("an operator sends {command:?}"));
        let command = Box::new(command);
        self.master_request(leader, |request| Input::Command { request, command });
    }
}
