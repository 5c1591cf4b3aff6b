//! The answers to `--wait`, in a cluster at rest.
//!
//! - `wait-is-true`: an app counts as deployed only if its processes run, all with its release.
//! - `conditions-hold`: a release that waits for a user names a command that ends the wait.

use mezzo_apps_core::{Instance, Scheduler};
use mezzo_apps_model::api::{DeploymentState, Progress};
use mezzo_apps_model::{App, PathId};

use super::gate::is_running;
use crate::apps::scheduler::now;
use crate::invariants::Failure;
use crate::world::World;

pub(crate) fn check_waits(world: &World) -> Result<(), Failure> {
    let Some(core) = world.app_scheduler() else { return Ok(()) };
    let now = now(world.now_ns);
    for app in core.catalog().apps(&PathId::root()).filter(|app| !core.is_held(&app.id)) {
        let id = &app.id;
        let releases = [(id.clone(), Some(app.config_version()))].into();
        let query = Progress { releases, ..Progress::default() };
        let summary =
            core.explain(now, id, |_| true).map(|found| found.summary).unwrap_or_default();

        match core.progress(now, &query, &|_| true).state {
            DeploymentState::Succeeded if !is_deployed(app, core, world) => {
                return Err(Failure::new(
                    "wait-is-true",
                    format!("{id} counts as deployed: {summary}"),
                ));
            }
            DeploymentState::Paused | DeploymentState::AwaitingPromotion
                if !summary.contains(&format!("`mezzo app promote {id}`")) =>
            {
                return Err(Failure::new(
                    "conditions-hold",
                    format!("{id} names no command: {summary}"),
                ));
            }
            _ => {}
        }
    }
    Ok(())
}

fn is_deployed(app: &App, core: &Scheduler, world: &World) -> bool {
    let has_process = |instance: &&Instance| is_running(instance.task_id().as_str(), world);
    let running = Vec::from_iter(core.instances(&app.id).filter(has_process));
    let is_current =
        |instance: &&Instance| instance.app.same_release(app) || instance.task.stopping;

    let count = match app.autoscale() {
        Some(settings) => settings.min,
        None if app.mezzo.instances.is_some() => app.instances.min(1),
        None => app.instances,
    };
    app.mezzo.job.is_some() || (running.len() >= count as usize && running.iter().all(is_current))
}
