//! Random gangs, and requests about them.

use mezzo_agent_container::CommandExit;
use mezzo_apps_core::{Command, Error, Instance, Scheduler};
use mezzo_apps_model::api::{ApplyMode, StartRun};
use mezzo_apps_model::{App, PathId};
use serde_json::{Value, json};

use super::app_api::AppApi;
use super::definitions::{BATCH, GUARANTEED, GUEST, command, plain_app};
use super::developer::{cut_off, find_container};
use crate::rng::Rng;

pub(super) const ROLES: [&str; 4] = [BATCH, GUARANTEED[0], GUARANTEED[1], GUEST];

/// A request about a gang, or a fault that strikes one of its tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GangAction {
    Create,
    StartRun,
    StopRuns,
    Release,
    Remove,
    KillRank,
    CrashRank,
    /// Lets one task succeed before the other tasks.
    FinishRank,
    CutOffRank,
}

impl GangAction {
    /// Returns `None` if no gang or task suits the action, or if the API refuses it.
    pub(super) fn perform(self, api: &mut AppApi, rng: &mut Rng) -> Option<()> {
        let ids = Vec::from_iter(gangs(api.core).map(|job| job.id.clone()));
        let id = rng.pick(&ids).cloned();
        let ranks: Vec<&Instance> = ids.iter().flat_map(|id| api.core.instances(id)).collect();
        let rank = rng.pick(&ranks).copied().cloned();

        match self {
            Self::Create => {
                let role = rng.choose(&ROLES);
                api.apply(draw_gang(rng, role), ApplyMode::Create, false).ok()
            }
            Self::StartRun => start_run(api, id?).ok(),
            Self::StopRuns => api.execute(Command::StopRuns(id?)).ok(),
            Self::Release => {
                let fields = json!({"id": id?, "cmd": draw_command(rng)});
                api.apply(fields, ApplyMode::Update, true).ok()
            }
            Self::Remove => api.remove_v2(&id?).ok(),
            Self::KillRank => api.kill(&rank?, false).ok(),
            Self::CrashRank | Self::FinishRank => {
                let (agent, container) = find_container(&rank?, api.world)?;
                let status = if self == Self::CrashRank { 9 } else { 0 };
                api.world.command_ends(agent, &container, CommandExit::Status(status));
                Some(())
            }
            Self::CutOffRank => {
                let (agent, _) = find_container(&rank?, api.world)?;
                cut_off(agent, api.world, rng);
                Some(())
            }
        }
    }
}

pub(super) fn gangs(core: &Scheduler) -> impl Iterator<Item = &App> {
    core.catalog().apps(&PathId::root()).map(|app| &**app).filter(|app| app.gang().is_some())
}

pub(super) fn start_run(api: &mut AppApi, id: PathId) -> Result<(), Error> {
    api.execute(Command::StartRun(id, StartRun::default()))
}

/// Returns a gang that needs between 1 and 8 CPUs, and thus may not fit.
pub(super) fn draw_gang(rng: &mut Rng, role: &str) -> Value {
    let cpus = rng.choose(&[0.5, 1.0, 1.0, 2.0]);
    let mut job = plain_app(rng, role, cpus, 1);
    job["id"] = json!(format!("/{role}/a{}-gang", rng.below(1_000_000)));
    job["cmd"] = draw_command(rng);

    let gang = json!({"size": rng.choose(&[2, 2, 3, 4]), "untilFirst": rng.chance(25)});
    job["mezzo"] = json!({"job": {"gang": gang, "retries": rng.choose(&[0, 2, 10])}});
    if rng.chance(20) {
        job["constraints"] = json!([["hostname", "UNIQUE"]]);
    }
    job
}

/// Returns a command that mostly outlasts the time for which a gang may run in part, and sometimes
/// also that time after a fault.
fn draw_command(rng: &mut Rng) -> Value {
    let run_time_ms = if rng.chance(10) { 240_000 } else { rng.between(20_000, 90_000) };
    command(rng, Some(run_time_ms))
}
