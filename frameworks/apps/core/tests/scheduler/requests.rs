//! The random requests of the simulation, and the rules for their effects on definitions.

use std::collections::BTreeMap;
use std::sync::Arc;

use mezzo_apps_core::{Change, Command, InstanceId};
use mezzo_apps_model::api::{DeploymentState, StartRun};
use mezzo_apps_model::{App, PathId};
use serde_json::{Value, json};

use crate::https;
use crate::simulation::{pick, random_task};
use crate::world::{World, id, with_volume};

pub const BROKEN: [&str; 2] = ["crash", "sick"];
/// A size in MiB for which no agent has room.
pub const TOO_LARGE: u32 = 9000;

type Definitions = BTreeMap<PathId, Arc<App>>;

/// A user who remembers the definitions after the last request.
#[derive(Default)]
pub struct User {
    requested: Definitions,
}

impl User {
    /// Checks the changes that the scheduler has made by itself since the last request.
    pub fn check(&self, world: &World) {
        let current = definitions(world);
        assert!(current.keys().eq(self.requested.keys()), "only-named: an app came or went");
        for (requested, app) in self.requested.values().zip(current.values()) {
            assert_eq!(app.instances, requested.instances, "scaling-stays: {}", app.id);
            if app.cmd != requested.cmd {
                check_rollback(world, app);
            }
        }
    }

    pub fn put(&mut self, world: &mut World, apps: &[Value]) {
        world.put(apps);
        self.requested = definitions(world);
    }

    /// Gives `/web` random routes, if it exists.
    pub fn change_routes(&mut self, world: &mut World) {
        self.check(world);
        let Some(app) = world.scheduler.catalog().app(&id("/web")) else { return };
        let mut settings = json!(app.mezzo);
        settings["routes"] = https::random_routes(world);
        self.put(world, &[json!({"id": "/web", "mezzo": settings})]);
    }

    /// Makes a random request, which the scheduler may refuse.
    pub fn request(&mut self, world: &mut World, apps: &[Value; 2]) {
        self.check(world);
        let chosen = world.below(5) / 3;
        let [name, other] = [chosen, 1 - chosen].map(|app| id(apps[app]["id"].as_str().unwrap()));
        if world.scheduler.catalog().app(&name).is_some() && world.below(5) > 0 {
            request_for_app(world, &name, &other);
        } else {
            request_for_all(world, apps, &name);
        }
        self.requested = definitions(world);
    }
}

fn definitions(world: &World) -> Definitions {
    world.scheduler.catalog().apps(&id("/")).map(|app| (app.id.clone(), app.clone())).collect()
}

fn check_rollback(world: &World, app: &App) {
    let name = app.id.as_str();
    let command = app.cmd.as_deref().unwrap();
    assert!(world.checker.has_worked(name, command), "rollback-works: {name} returns to {command}");
}

fn random_command(world: &mut World) -> &'static str {
    pick(world, &["v1", "v2", "v3", "v4", BROKEN[0], BROKEN[1]])
}

fn request_for_all(world: &mut World, apps: &[Value; 2], name: &PathId) {
    let deployment = world.scheduler.deployment_of(name).map(|running| running.plan().id);
    let versions = world.scheduler.catalog().group(&id("/")).unwrap().versions.clone();
    let change = match (world.below(9), deployment) {
        (0, Some(deployment)) => {
            _ = world.execute(Command::Cancel(deployment));
            return;
        }
        (1..=3, Some(deployment)) => Change::RollBack(deployment),
        (4, _) if !versions.is_empty() => Change::RevertGroup(id("/"), pick(world, &versions)),
        (5, _) => Change::ScaleGroup(id("/"), 0.5),
        (6, _) if world.scheduler.catalog().app(name).is_none() => {
            give_up_volumes(world, name);
            _ = world.execute(Command::DeleteKeptVolumes(name.clone()));
            return;
        }
        _ => {
            let mut apps = apps.clone();
            for app in apps.iter_mut().filter(|app| app["id"] != "/job") {
                app["cmd"] = json!(random_command(world));
            }
            world.define(&apps)
        }
    };

    let force = world.below(4) > 0;
    _ = world.try_change(change, force);
}

/// Makes a request that names one app, and checks that the other app does not notice.
fn request_for_app(world: &mut World, name: &PathId, other: &PathId) {
    // A pause for the named app describes that app, so the request may end the pause.
    let wait = format!("the deployment waits for {name},");
    let observe = |world: &World| {
        let status = world.scheduler.status(world.now(), other, |_| true)?;
        let own = status.deployment.filter(|deployment| {
            deployment.reason.as_ref().is_none_or(|reason| !reason.contains(&wait))
        });
        let state = own.map(|deployment| deployment.state);
        Some((status.app, state.filter(|state| *state != DeploymentState::Running)))
    };
    let before = observe(world);

    let app = world.scheduler.catalog().app(name).unwrap().clone();
    let Some(change) = random_change(world, &app) else { return };
    let is_rollback = matches!(change, Change::RollBackApp(_, None));
    let force = world.below(4) > 0;

    // A crash would change the state of the deployments too.
    let may_crash = world.crash_after.is_some();
    let is_accepted = world.try_change(change, force).is_ok();
    if may_crash || !is_accepted {
        return;
    }

    if let Some((definition, state)) = before {
        let after = observe(world).unwrap();
        assert!(
            definition == after.0 && (state.is_none() || state == after.1),
            "only-named: {other}"
        );
    }

    if is_rollback && app.mezzo.job.is_none() {
        let after = world.scheduler.catalog().app(name).unwrap();
        assert_eq!(after.instances, app.instances, "scaling-stays: {name}");
        check_rollback(world, after);
    }
}

/// Returns a change of `app`, or carries out a command.
fn random_change(world: &mut World, app: &App) -> Option<Change> {
    let name = app.id.clone();
    let command = random_command(world);
    let instances = world.below(5);
    let fields = match world.below(16) {
        0 if app.mezzo.job.is_some() => return execute(world, Command::StopRuns(name)),
        _ if app.mezzo.job.is_some() => {
            return execute(world, Command::StartRun(name, StartRun::default()));
        }
        0 | 1 => return execute(world, Command::Promote(name)),
        2 => {
            let task = random_task(world)?;
            _ = world.kill(&task, instances < 2);
            return None;
        }
        3 if instances == 0 => return execute(world, Command::ResetDelay(name)),
        3 => {
            let task = world.scheduler.instances(&name).next()?.task_id().to_string();
            world.checker.killed.push(task.clone());
            return Some(Change::KillAndScale(vec![InstanceId::parse(&task)?]));
        }
        4 if instances < 2 => {
            give_up_volumes(world, &name);
            return Some(Change::RemoveApp(name));
        }
        4 => return Some(Change::Restart(vec![name])),
        5 | 6 => return Some(Change::RollBackApp(name, None)),
        7 => {
            let versions = Vec::from_iter(world.scheduler.catalog().versions(&name));
            return Some(Change::RollBackApp(name, Some(pick(world, &versions))));
        }
        8 | 9 => json!({"id": name, "instances": instances}),
        10 => json!({"id": name, "instances": instances, "cmd": command}),
        11 => json!({"id": name, "mem": pick(world, &[64, 256, 512, TOO_LARGE])}),
        12 if app.is_resident() => {
            json!({"id": name, "container": with_volume(pick(world, &[20, 40, TOO_LARGE]))})
        }
        13 | 14 if app.is_resident() => {
            _ = world.replace(instances as u32 / 2);
            return None;
        }
        _ => json!({"id": name, "cmd": command}),
    };
    Some(world.define(&[fields]))
}

fn execute(world: &mut World, command: Command) -> Option<Change> {
    _ = world.execute(command);
    None
}

/// Allows the scheduler to destroy the volumes that the app has now, but no later volumes.
pub fn give_up_volumes(world: &mut World, name: &PathId) {
    let volumes = world.checker.volumes_of(name.as_str());
    world.checker.wiped.extend(volumes);
}
