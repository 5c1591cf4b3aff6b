//! Random commands of the cluster's operator.

use std::collections::BTreeMap;

use mezzo_master_core::{Input, OperatorCommand, Registry};
use mezzo_proto::v1;
use mezzo_proto::v1::maintenance::{Schedule, Window};
use mezzo_proto::v1::quota::QuotaConfig;
use mezzo_types::AgentId;

use super::definitions::{BATCH, GUARANTEED};
use super::scheduler::now;
use crate::rng::Rng;
use crate::world::{MS, World};

/// A command to the masters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperatorAction {
    SetQuotas,
    ClearQuotas,
    /// Gives both roles a guarantee that their apps rarely use up.
    RaiseQuotas,
    /// Gives both roles a limit, and no guarantee.
    LimitQuotas,
    /// Schedules the maintenance of one machine in four minutes, or ends that maintenance.
    ChangeMaintenance,
    Drain,
    Deactivate,
    Reactivate,
    BackUp,
    Restore,
}

pub(super) struct Operator {
    backup: Registry,
}

impl Operator {
    /// Takes the first backup.
    pub(super) fn new(world: &mut World) -> Self {
        Operator { backup: back_up(world) }
    }

    /// Returns `None` if no master leads, or no agent suits the action.
    pub(super) fn act(
        &mut self,
        action: OperatorAction,
        world: &mut World,
        rng: &mut Rng,
    ) -> Option<()> {
        let leader = world.leader?;
        let command = match action {
            OperatorAction::SetQuotas => {
                let quotas = if rng.chance(30) { empty_quotas() } else { random_quotas(rng) };
                OperatorCommand::UpdateQuotas { quotas, force: true }
            }
            OperatorAction::ClearQuotas => {
                OperatorCommand::UpdateQuotas { quotas: empty_quotas(), force: true }
            }
            OperatorAction::RaiseQuotas => {
                let mut quotas = empty_quotas();
                for quota in quotas.iter_mut().filter(|quota| quota.role != BATCH) {
                    quota.guarantees = amounts(8.0, 0.0);
                }
                OperatorCommand::UpdateQuotas { quotas, force: true }
            }
            OperatorAction::LimitQuotas => {
                let mut quotas = empty_quotas();
                for quota in quotas.iter_mut().filter(|quota| quota.role != BATCH) {
                    quota.limits = amounts(rng.between(2, 6) as f64, 0.0);
                }
                OperatorCommand::UpdateQuotas { quotas, force: true }
            }
            OperatorAction::ChangeMaintenance => {
                OperatorCommand::UpdateSchedule(next_schedule(world, rng))
            }
            OperatorAction::Drain => {
                let move_timeout = Some(v1::DurationInfo { nanoseconds: 10_000 * MS as i64 });
                let config = v1::DrainConfig { move_timeout, ..v1::DrainConfig::default() };
                OperatorCommand::Drain { agent: choose_agent(world, false, rng)?, config }
            }
            OperatorAction::Deactivate => {
                OperatorCommand::Deactivate(choose_agent(world, false, rng)?)
            }
            OperatorAction::Reactivate => {
                OperatorCommand::Reactivate(choose_agent(world, true, rng)?)
            }
            OperatorAction::BackUp => {
                self.backup = back_up(world);
                return Some(());
            }
            OperatorAction::Restore => {
                self.restore(world);
                return Some(());
            }
        };

        world.note(format_args!("an operator sends {command:?}"));
        let command = Box::new(command);
        world.master_request(leader, |request| Input::Command { request, command });
        Some(())
    }

    fn restore(&self, world: &mut World) {
        for master in Vec::from_iter(world.masters.keys().copied()) {
            world.kill_master(master);
        }

        world.log.restore(now(world.now_ns), self.backup.clone());
        world.rules.holds.note_restore();
        world.rules.gate.note_restore();
        world.start_master();
    }
}

fn back_up(world: &mut World) -> Registry {
    world.rules.holds.note_backup();
    world.log.registry.clone()
}

fn choose_agent(world: &World, is_deactivated: bool, rng: &mut Rng) -> Option<AgentId> {
    let records = world.log.registry.agents.iter();
    let suitable = records.filter(|(id, record)| {
        record.deactivated == is_deactivated && !world.is_abandoned(id.as_str())
    });
    rng.pick(&Vec::from_iter(suitable.map(|(id, _)| id.clone()))).cloned()
}

fn next_schedule(world: &World, rng: &mut Rng) -> Schedule {
    let current = world.log.registry.maintenance.schedule.as_ref();
    if current.is_some_and(|schedule| !schedule.windows.is_empty()) {
        return Schedule::default();
    }

    let hostname = format!("host-{}", rng.below(world.agents.len() as u64));
    let start = v1::TimeInfo { nanoseconds: now(world.now_ns + 240_000 * MS).unix_ns };
    let window = Window {
        machine_ids: vec![v1::MachineId { hostname: Some(hostname), ip: None }],
        unavailability: v1::Unavailability { start, duration: None },
    };
    Schedule { windows: vec![window] }
}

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
        let cpus = rng.choose(&choices);
        let mem = rng.choose(&[0.0, 0.0, 64.0, 2048.0]);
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
