//! A developer who changes a project with volumes at random, and tells the ledger what each
//! request allows. A crash can lose a request, so the developer looks its outcome up.

use std::collections::BTreeSet;

use mezzo_apps_core::{Change, Command, OperationRequest, Source, VolumePhase, VolumeRecord};
use mezzo_apps_model::api::RunCommand;
use mezzo_apps_model::backup::{Direction, OperationKind, OperationPhase, StartTransfer};
use mezzo_apps_model::{COMPOSE_SERVICE_LABEL, PathId, VolumeKey};
use serde_json::{Value, json};

use crate::data_ledger::{PER_REPLICA, PROJECT, key};
use crate::images::with_image;
use crate::projects::{file, migration, release, service};
use crate::simulation::pick;
use crate::steps::is_of_operation;
use crate::world::{World, by_ann, id};

const NAMES: [&str; 5] = ["data", "logs", "files", "cache", "fixed"];
const SERVICES: [&str; 3] = ["db", "web", "worker"];
pub const INSTANCES_MAX: u32 = 3;
const DATABASE: &str = "/shop/db";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    Apply,
    RollBackProject,
    RollBackApp,
    Scale,
    Restart,
    Run,
    RemoveApp,
    Import,
    Export,
    DeleteVolume,
    KeepVolume,
    Replace,
}

/// Each action with its weight.
pub const ACTIONS: [(Action, usize); 12] = [
    (Action::Apply, 6),
    (Action::RollBackProject, 1),
    (Action::RollBackApp, 1),
    (Action::Scale, 2),
    (Action::Restart, 1),
    (Action::Run, 1),
    (Action::RemoveApp, 1),
    (Action::Import, 2),
    (Action::Export, 1),
    (Action::DeleteVolume, 2),
    (Action::KeepVolume, 2),
    (Action::Replace, 1),
];

pub struct Owner {
    /// The last file that the scheduler has accepted, with the database first.
    file: Vec<Value>,
    /// The operation and the volume of the transfer whose client is running.
    transfer: Option<(String, VolumeKey)>,
    /// The actions that the scheduler has accepted, and the transfers that have finished.
    pub completed: BTreeSet<Action>,
}

impl Owner {
    /// Applies the first file. With `is_upgraded`, only its database runs, as defined by 0.2.
    pub fn begin(world: &mut World, is_upgraded: bool) -> Owner {
        let (name, count) = pick(world, &[("files", 1), ("data", 1), ("data", 2)]);
        let mut database = compose_service("db", "v1", count);
        if is_upgraded {
            deploy_as_old_version(world, database.clone(), name);
        }
        database["mezzo"]["volumes"] = json!([mount(name, false)]);

        // A second replica could need both volumes of the database on one agent.
        let mut web = draw_service(world, "web", "v1");
        web["instances"] = json!(1);

        let file = vec![database, web];
        let owner = Owner { file, transfer: None, completed: BTreeSet::new() };
        if !is_upgraded {
            assert!(owner.apply_again(world));
        }
        owner
    }

    pub fn apply_again(&self, world: &mut World) -> bool {
        world.request(file(world, &self.file), by_ann(Source::File), true).is_ok()
    }

    pub fn act(&mut self, world: &mut World) {
        // Until the carry-over, the rules of Marathon's volumes apply.
        if world.scheduler.catalog().app(&id(DATABASE)).is_some_and(|app| app.is_resident()) {
            self.apply_again(world);
            return;
        }

        let action = pick(world, &ACTIONS.map(|(action, weight)| vec![action; weight]).concat());
        let app = id(&format!("{PROJECT}/{}", pick(world, &SERVICES)));
        let count = world.below(INSTANCES_MAX as usize + 1);
        let is_completed = match action {
            Action::Apply => self.apply_changed_file(world),
            Action::RollBackProject => {
                let with_data = world.below(2) == 0;
                command(
                    world,
                    Change::RollBackProject { id: id(PROJECT), release: None, with_data },
                )
            }
            Action::RollBackApp => command(world, Change::RollBackApp(app, None)),
            Action::Scale => {
                world.scheduler.catalog().app(&app).is_some()
                    && command(world, world.define(&[json!({"id": app, "instances": count})]))
            }
            Action::Restart => command(world, Change::Restart(vec![app])),
            Action::Run => {
                let check = RunCommand { command: vec!["check".into()], ..RunCommand::default() };
                command(world, Change::Run(app, check))
            }
            Action::RemoveApp => command(world, Change::RemoveApp(app)),
            Action::Import => return self.start_transfer(world, Direction::Import),
            Action::Export => return self.start_transfer(world, Direction::Export),
            Action::DeleteVolume => random_volume(world).is_some_and(|any| delete(world, &any)),
            Action::KeepVolume => keep_replaced_volume(world),
            Action::Replace => {
                let index = pick(world, &[0, 0, 1]);
                replace(world, &app, index)
            }
        };

        if is_completed {
            self.completed.insert(action);
        }
    }

    fn apply_changed_file(&mut self, world: &mut World) -> bool {
        let mut apps = self.file.clone();
        for _ in 0..=world.below(2) {
            let name = pick(world, &["db", "web", "worker", "migrate"]);
            let command = pick(world, &["v1", "v2", "v2", "v3", "v3", "crash", "hang"]);
            let app = match name {
                "migrate" => draw_job(world),
                _ => draw_service(world, name, command),
            };

            match apps.iter().position(|old| old["id"] == app["id"]) {
                Some(position @ 1..) if world.below(4) == 0 => drop(apps.remove(position)),
                Some(position) if name != "migrate" && world.below(3) == 0 => {
                    apps[position]["cmd"] = json!(command);
                }
                Some(position) => apps[position] = app,
                None => apps.push(app),
            }
        }

        let force = world.below(4) > 0;
        let is_accepted = world.request(file(world, &apps), by_ann(Source::File), force).is_ok();
        if is_accepted {
            self.file = apps;
        }
        is_accepted
    }

    /// Starts a transfer. The client of an earlier transfer dies.
    fn start_transfer(&mut self, world: &mut World, direction: Direction) {
        let key = match random_volume(world) {
            Some(volume) if world.below(4) > 0 => volume.key().clone(),
            _ => key(pick(world, &NAMES), 0),
        };
        let stop = world.below(4) > 0;
        if stop {
            allow_stops(world);
        }

        let name = key.name.clone();
        let request = StartTransfer { direction, name, index: key.index, role: None, stop };
        if let Ok(mut started) = world.operate(OperationRequest::Transfer(id(PROJECT), request)) {
            self.transfer = Some((started.remove(0).id, key));
        }
    }

    /// Sometimes finishes a transfer that may copy. Checks `transfer-alone`: no app then writes to
    /// the volume.
    pub fn continue_transfer(&mut self, world: &mut World) {
        let Some((transfer, key)) = self.transfer.clone() else { return };
        _ = world.execute(Command::ContinueCopy(transfer.clone()));
        let copy = world.scheduler.operation(&transfer).and_then(|operation| operation.copy);
        let step = copy.and_then(|copy| copy.source.or(copy.target));
        let Some(task) = step.and_then(|step| world.cluster.tasks.get(&step.task_id)) else {
            return;
        };
        let view = task.views[0].clone();
        if world.below(3) == 0 {
            return;
        }

        self.transfer = None;
        let old = volumes(world)
            .into_iter()
            .find(|old| *old.key() == key && is_current(world, old.id().as_str()));
        _ = world.execute(Command::ConfirmCopy(transfer.clone()));
        let ended = world.scheduler.operation(&transfer).unwrap();
        if ended.phase != OperationPhase::Succeeded {
            return;
        }
        assert!(is_current(world, &view.volume), "{ended:?}");

        let old = old.map(|old| old.id().to_string()).unwrap_or_default();
        let writer =
            world.cluster.live_tasks().find(|task| task.writes_to(&old) && !is_of_operation(task));
        assert!(writer.is_none(), "transfer-alone: {writer:?}");
        if ended.kind == OperationKind::Import {
            world.ledger().retire(&old);
            world.ledger().assign(&key, &view.volume);
            self.completed.insert(Action::Import);
        } else {
            world.ledger().check_data(&key, &view.volume);
            self.completed.insert(Action::Export);
        }
    }
}

/// Returns the volumes that `mezzo app volumes ls` shows.
pub fn volumes(world: &World) -> Vec<VolumeRecord> {
    let all = world.scheduler.project_volumes(&id(PROJECT));
    all.filter(|volume| volume.phase() != VolumePhase::Deleted).cloned().collect()
}

pub fn delete(world: &mut World, volume: &VolumeRecord) -> bool {
    let name = volume.id().as_str();
    let is_deleted = world.execute(Command::DeleteVolumes(vec![volume.id().clone()])).is_ok()
        && phase(world, name).is_none();
    if is_deleted {
        world.checker.wiped.push(name.to_owned());
        world.ledger().allow_deletion(name);
        world.ledger().retire(name);
    }
    is_deleted
}

pub fn keep(world: &mut World, volume: &VolumeRecord) -> bool {
    allow_stops(world);
    world.disks.choose(volume.id().as_str());
    let is_kept =
        world.keep(vec![volume.id().clone()]).is_ok() && is_current(world, volume.id().as_str());
    if is_kept {
        world.disks.accept(volume.id().as_str());
        for other in volumes(world).iter().filter(|other| other.key() == volume.key()) {
            world.ledger().retire(other.id().as_str());
        }
        world.ledger().assign(volume.key(), volume.id().as_str());
    }
    is_kept
}

/// Replaces a set. Only the volumes that the harms name may lose their names.
pub fn replace(world: &mut World, app: &PathId, index: u32) -> bool {
    let command = Command::Replace { app: app.clone(), index };
    let Ok(harms) = world.scheduler.harms_of(&command) else { return false };
    allow_stops(world);
    world.execute(command).unwrap();

    for volume in volumes(world) {
        let is_named =
            harms.iter().any(|harm| harm.message.contains(&format!("'{}'", volume.key())));
        if is_named && volume.phase() == VolumePhase::Replaced {
            world.ledger().retire(volume.id().as_str());
        }
    }
    true
}

fn keep_replaced_volume(world: &mut World) -> bool {
    let mut replaced = volumes(world);
    replaced.retain(|volume| volume.phase() == VolumePhase::Replaced);
    if replaced.is_empty() {
        return false;
    }

    let chosen = pick(world, &replaced);
    keep(world, &chosen)
}

fn command(world: &mut World, change: Change) -> bool {
    let force = world.below(4) > 0;
    world.request(change, by_ann(Source::Command), force).is_ok()
}

/// Exempts the present tasks, also those that the records lack, from the minimum health.
fn allow_stops(world: &mut World) {
    let tasks = world.scheduler.all_instances().map(|instance| instance.task_id().to_string());
    world.checker.killed.extend(tasks);
    world.checker.killed.extend(world.cluster.live_tasks().map(|task| task.id.clone()));
}

fn phase(world: &World, id: &str) -> Option<VolumePhase> {
    Some(volumes(world).into_iter().find(|volume| volume.id().as_str() == id)?.phase())
}

fn is_current(world: &World, id: &str) -> bool {
    phase(world, id) == Some(VolumePhase::Current)
}

fn random_volume(world: &mut World) -> Option<VolumeRecord> {
    let all = volumes(world);
    (!all.is_empty()).then(|| pick(world, &all))
}

fn deploy_as_old_version(world: &mut World, mut database: Value, name: &str) {
    database["mezzo"]["imageVolumes"] = Value::Null;
    database["container"]["volumes"] = json!([
        {"containerPath": name, "mode": "RW", "persistent": {"size": 2048}},
        {"containerPath": format!("/{name}"), "hostPath": format!("{name}/_data"), "mode": "RW"},
    ]);
    release(world, &[database]);

    for (index, (_, volume)) in (0..).zip(world.volumes(DATABASE)) {
        world.ledger().assign(&key(name, index), &volume);
    }
}

fn compose_service(name: &str, command: &str, instances: usize) -> Value {
    let mut app = with_image(service(name, command, &[]), "shop:1");
    app["instances"] = json!(instances);
    app["labels"] = json!({COMPOSE_SERVICE_LABEL: name});
    app["container"]["volumes"] = json!([]);
    app["mezzo"]["imageVolumes"] = json!({});
    app
}

fn draw_service(world: &mut World, name: &str, command: &str) -> Value {
    let mut app = compose_service(name, command, 1 + world.below(2));
    app["cpus"] = json!(pick(world, &[0.5, 1.0]));
    app["mezzo"]["volumes"] = draw_mounts(world);
    app
}

fn draw_job(world: &mut World) -> Value {
    let mut job = migration(pick(world, &["exit", "exit", "crash"]), world.below(3));
    job["mezzo"]["volumes"] = draw_mounts(world);
    with_image(job, "shop:1")
}

fn draw_mounts(world: &mut World) -> Value {
    let count = pick(world, &[0, 1, 1, 1, 2, 2]);
    let names = BTreeSet::from_iter((0..count).map(|_| pick(world, &NAMES)));
    names.into_iter().map(|name| mount(name, world.below(4) == 0)).collect()
}

pub fn mount(name: &str, read_only: bool) -> Value {
    json!({
        "name": name, "path": format!("/{name}"), "readOnly": read_only,
        "perReplica": PER_REPLICA.contains(&name), "size": (name == "fixed").then_some(100),
    })
}
