//! Random requests about apps and jobs.

use std::collections::BTreeMap;

use mezzo_agent_container::CommandExit;
use mezzo_apps_core::{Change, Command, Error, Input, Instance, Scheduler};
use mezzo_apps_model::api::{ApplyMode, StartRun, VolumeState};
use mezzo_apps_model::{App, Definitions, PathId};
use mezzo_types::ContainerId;
use serde_json::{Value, json};

use super::app_api::AppApi;
use super::definitions::{Feature, autoscale, persistent_volume, release};
use super::scheduler::now;
use super::traffic::Traffic;
use crate::network::Client;
use crate::rng::Rng;
use crate::world::{MS, World};

const CPUS: [f64; 6] = [0.1, 0.5, 0.5, 1.0, 1.5, 3.0];

/// A request about one app, or a fault that strikes the app.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppAction {
    Create,
    /// Applies the first definition of an app that was removed, or that a backup lacks.
    Recreate,
    Release,
    ReleaseCanary,
    Scale,
    SetBounds,
    SetStrategy,
    GrowVolume,
    Restart,
    /// Restarts all apps that have an instance on a silent agent.
    RestartSilent,
    RollBack,
    Promote,
    UndoDeployment,
    CancelDeployment,
    Remove,
    /// Removes an app, but keeps its volumes.
    Prune,
    DeleteKeptVolumes,
    Kill,
    KillAndScale,
    Wipe,
    Replace,
    Rebalance,
    ResetDelay,
    StartRun,
    StopRuns,
    Adopt,
    Discard,
    ChangeTraffic,
    CrashInstance,
    CutOffInstance,
}

impl AppAction {
    /// Returns whether a user might try this on an app. The API may still refuse.
    fn suits(self, id: &PathId, core: &Scheduler) -> bool {
        let app = core.catalog().app(id);
        match (self, app) {
            (Self::Create, _) => true,
            (Self::DeleteKeptVolumes, _) => {
                core.volumes(id).iter().any(|volume| volume.state == VolumeState::Kept)
            }
            (Self::Recreate, _) => app.is_none(),
            (Self::Discard, _) => app.is_none() && core.is_held(id),
            (_, None) => false,
            (Self::Adopt, _) => core.is_held(id),
            (Self::UndoDeployment | Self::CancelDeployment, _) => core.deployment_of(id).is_some(),
            (Self::RestartSilent, Some(app)) => {
                app.mezzo.job.is_none()
                    && !core.is_held(id)
                    && core.instances(id).any(Instance::is_suspect)
            }
            (Self::RollBack, _) => core.catalog().versions(id).count() > 1,
            (Self::Promote, _) => {
                let explanation = core.explain(now(0), id, |_| true);
                explanation.is_some_and(|found| found.summary.contains("`mezzo app promote"))
            }
            (Self::ReleaseCanary, Some(app)) => app.mezzo.canary.is_some(),
            (Self::CutOffInstance, Some(app)) => app.is_singleton() && !app.is_resident(),
            (Self::SetBounds | Self::ChangeTraffic, Some(app)) => app.mezzo.autoscale.is_some(),
            (Self::GrowVolume | Self::Wipe | Self::Replace | Self::Prune, Some(app)) => {
                app.is_resident()
            }
            (Self::StartRun | Self::StopRuns, Some(app)) => app.mezzo.job.is_some(),
            (Self::Remove, _) => true,
            (_, Some(app)) => app.mezzo.job.is_none(),
        }
    }
}

#[derive(Default)]
pub(super) struct Developer {
    /// The first definition of each app and job.
    definitions: BTreeMap<PathId, Value>,
    /// The app of the previous action. Most faults need several actions on one app.
    focus: PathId,
}

impl Developer {
    /// Creates a small app of each feature.
    pub(super) fn populate(&mut self, world: &mut World, rng: &mut Rng) {
        for feature in Feature::ALL {
            let definition = self.draw(feature, 0.1, world, rng);
            AppApi::create(world, definition);
        }
    }

    /// Returns the API's answer, or `None` if no app suits the action.
    pub(super) fn act(
        &mut self,
        action: AppAction,
        api: &mut AppApi,
        rng: &mut Rng,
    ) -> Option<Result<(), Error>> {
        let suitable = Vec::from_iter(
            self.definitions.keys().filter(|id| action.suits(id, api.core)).cloned(),
        );
        if !suitable.contains(&self.focus) || rng.chance(35) {
            self.focus = rng.pick(&suitable)?.clone();
        }
        let id = self.focus.clone();
        let force = rng.chance(70);
        api.world.note(format_args!("a developer tries {action:?} on {id}"));

        let deployment = api.core.deployment_of(&id).map(|running| running.plan().id);
        let instances = Vec::from_iter(api.core.instances(&id).chain(api.core.reservations(&id)));
        let instance = rng.pick(&instances).copied().cloned();
        Some(match action {
            AppAction::Create => {
                let feature =
                    if rng.chance(30) { Feature::Volume } else { rng.choose(&Feature::ALL) };
                let definition = self.draw(feature, rng.choose(&CPUS), api.world, rng);
                api.apply(definition, ApplyMode::Create, false)
            }
            AppAction::Recreate => {
                api.apply(self.definitions[&id].clone(), ApplyMode::Replace, force)
            }
            AppAction::Release
            | AppAction::ReleaseCanary
            | AppAction::Scale
            | AppAction::SetBounds
            | AppAction::SetStrategy
            | AppAction::GrowVolume => {
                let fields = changed_fields(action, api.core.catalog().app(&id)?, api.core, rng)?;
                api.apply(fields, ApplyMode::Update, force)
            }
            AppAction::Restart => api.change(Change::Restart(vec![id]), force),
            AppAction::RestartSilent => api.change(Change::Restart(suitable), force),
            AppAction::RollBack => api.change(Change::RollBackApp(id, None), force),
            AppAction::Promote => {
                api.promote(&id).expect("the command that `explain` names should work");
                Ok(())
            }
            AppAction::UndoDeployment => api.change_v2(Change::RollBack(deployment?), true),
            AppAction::CancelDeployment => api.execute(Command::Cancel(deployment?)),
            AppAction::Remove if force => api.remove_v2(&id),
            AppAction::Remove => api.remove(&id, rng.chance(70), rng.chance(70)),
            AppAction::Prune => {
                let definitions = Definitions { removed: [id].into(), ..Definitions::default() };
                api.change(Change::Define(definitions), force)
            }
            AppAction::DeleteKeptVolumes => {
                api.execute_with_answer(Command::DeleteKeptVolumes(id), rng.chance(70))
            }
            AppAction::Kill => api.kill(&instance?, false),
            AppAction::KillAndScale => api.kill_and_scale(&instance?, force),
            AppAction::Wipe => api.kill(&instance?, true),
            AppAction::Replace => api.execute(Command::Replace { app: id, index: instance?.index }),
            AppAction::Rebalance => api.execute(Command::Rebalance(id)),
            AppAction::ResetDelay => api.execute(Command::ResetDelay(id)),
            AppAction::StartRun => api.execute(Command::StartRun(id, StartRun::default())),
            AppAction::StopRuns => api.execute(Command::StopRuns(id)),
            AppAction::Adopt => api.execute(Command::Adopt(id)),
            AppAction::Discard => api.execute(Command::Discard(id)),
            AppAction::ChangeTraffic => {
                change_traffic(id, api, rng);
                Ok(())
            }
            AppAction::CrashInstance | AppAction::CutOffInstance => {
                strike(action, &instance?, api.world, rng)?;
                Ok(())
            }
        })
    }

    fn draw(&mut self, feature: Feature, cpus: f64, world: &World, rng: &mut Rng) -> Value {
        let apps = feature.draw(rng, cpus, world.agents.len() as u64);
        for app in &apps {
            let id = serde_json::from_value(app["id"].clone()).expect("the id should be valid");
            self.definitions.insert(id, app.clone());
        }
        Value::Array(apps)
    }
}

fn changed_fields(action: AppAction, app: &App, core: &Scheduler, rng: &mut Rng) -> Option<Value> {
    let id = &app.id;
    Some(match action {
        AppAction::Scale => json!({"id": id, "instances": rng.below(4)}),
        AppAction::SetBounds => json!({"id": id, "mezzo": {"autoscale": autoscale(rng)}}),
        AppAction::SetStrategy => json!({"id": id, "upgradeStrategy": {
            "minimumHealthCapacity": rng.choose(&[0.0, 0.5, 1.0]),
            "maximumOverCapacity": rng.choose(&[0.0, 0.0, 1.0]),
        }}),
        AppAction::GrowVolume => {
            let (_, volume) = app.persistent_volumes().next()?;
            json!({"id": id, "container": persistent_volume(volume.size + 16)})
        }
        _ => {
            let mut releases = vec![release(rng, id, None)];
            for job in app.dependencies.iter().filter(|job| core.catalog().app(job).is_some()) {
                releases.push(release(rng, job, Some(500)));
            }
            Value::Array(releases)
        }
    })
}

fn change_traffic(id: PathId, api: &mut AppApi, rng: &mut Rng) {
    let open_requests = rng.choose(&[0, 5, 40]);
    api.world.traffic = Traffic::new(open_requests, api.world.now_ns);

    let has_route = api.core.catalog().published_routes(&id).next().is_some();
    if open_requests > 0 && has_route && api.core.is_sleeping(&id) {
        api.world.note(format_args!("a routed request wakes {id}"));
        api.core.handle(now(api.world.now_ns), Input::Wake(id));
    }
}

/// Ends an instance's process, or cuts its machine off. Returns `None` if it has no container.
fn strike(action: AppAction, instance: &Instance, world: &mut World, rng: &mut Rng) -> Option<()> {
    let (agent, container) = find_container(instance, world)?;
    if action == AppAction::CrashInstance {
        world.command_ends(agent, &container, CommandExit::Status(9));
    } else {
        cut_off(agent, world, rng);
    }
    Some(())
}

/// Returns the machine and the container of an instance.
pub(super) fn find_container(instance: &Instance, world: &World) -> Option<(usize, ContainerId)> {
    let agent =
        world.agents.iter().position(|agent| agent.info.hostname == instance.agent.hostname)?;
    let mut containers = world.agents[agent].host.containers.iter();
    let (id, _) =
        containers.find(|(_, container)| container.key.1 == instance.task_id().as_str())?;
    Some((agent, id.clone()))
}

pub(super) fn cut_off(agent: usize, world: &mut World, rng: &mut Rng) {
    world.agents[agent].unreachable_until = world.now_ns + rng.between(5_000, 40_000) * MS;
    world.break_connections(Client::Agent(agent));
}
