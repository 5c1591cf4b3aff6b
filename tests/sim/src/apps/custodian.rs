//! Random requests about the volumes of tier 5.

use std::sync::Arc;

use mezzo_apps_core::{Change, Command, Error, Listing, OperationRequest, VolumeId};
use mezzo_apps_model::api::{ApplyMode, Volume, VolumeState};
use mezzo_apps_model::backup::{
    Direction, OperationPhase, RoleStorage, StartBackup, StartMove, StartRestore, StartTransfer,
};
use mezzo_apps_model::{BackupMode, PathId};
use mezzo_backups::Storage;
use serde_json::{Value, json};

use super::app_api::AppApi;
use super::capacity::Capacity;
use super::definitions::{GUARANTEED, plain_app};
use super::developer::{cut_off, find_container};
use super::scheduler::now;
use crate::contents::Contents;
use crate::rng::Rng;

const ROLE: &str = GUARANTEED[0];

/// The app that writes to the volumes of one kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// The app mounts two volumes of its project, and a second app reads one of them.
    Project,
    /// The app has two persistent volumes of Marathon.
    Instance,
}

impl Owner {
    pub const ALL: [Owner; 2] = [Owner::Project, Owner::Instance];

    pub(super) fn app(self) -> PathId {
        let name = match self {
            Owner::Project => "shop/db",
            Owner::Instance => "old",
        };
        format!("/{ROLE}/{name}").parse().expect("the id should be valid")
    }

    /// Returns the project or the app that the volumes belong to.
    fn group(self) -> PathId {
        match self {
            Owner::Project => self.app().parent().unwrap_or_default(),
            Owner::Instance => self.app(),
        }
    }

    pub(super) fn definitions(self, rng: &mut Rng) -> Value {
        let mut app = plain_app(rng, ROLE, 0.1, 1);
        app["id"] = json!(self.app());
        app["container"] = json!({"type": "MESOS", "docker": {"image": "db"}});
        if self == Owner::Instance {
            let volume =
                |name| json!({"containerPath": name, "mode": "RW", "persistent": {"size": 16}});
            app["container"]["volumes"] = json!([volume("rows"), volume("log")]);
            return json!([app]);
        }

        let mut reader = app.clone();
        reader["id"] = json!(format!("{}/reader", self.group()));
        reader["mezzo"] =
            json!({"volumes": [{"name": "files", "path": "/files", "readOnly": true}]});
        let mount = |name| json!({"name": name, "path": format!("/{name}")});
        app["mezzo"] = json!({"volumes": [mount("data"), mount("files")]});
        json!([app, reader])
    }
}

/// A request about the volumes of one [`Owner`], or a fault that strikes their agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataAction {
    BackUp,
    Restore,
    Move,
    Import,
    Export,
    Cancel,
    /// Makes any volume current that is contested, replaced or possibly outdated.
    Choose,
    Replace,
    /// Deletes former data.
    Delete,
    Restart,
    /// Scales the app to 0, or back to 1.
    Toggle,
    Adopt,
    CutOff,
}

impl DataAction {
    /// Returns the API's answer, or `None` if the action does not suit the volumes.
    pub(super) fn perform(
        self,
        owner: Owner,
        api: &mut AppApi,
        rng: &mut Rng,
    ) -> Option<Result<(), Error>> {
        let app = owner.app();
        let listed = api.core.volumes(&owner.group());
        Some(match self {
            Self::BackUp => {
                let mode = Some(rng.choose(&[BackupMode::Pause, BackupMode::Stop]));
                operate(
                    OperationRequest::BackUp(app, StartBackup { mode, ..StartBackup::default() }),
                    api,
                )
            }
            Self::Restore => {
                let mut snapshots = contents(api).snapshots();
                snapshots.retain(|(_, saved)| saved.origin.apps.contains(&app.to_string()));
                let (repository, snapshot) = rng.pick(&snapshots)?.clone();
                let snapshots = vec![snapshot];
                let request =
                    StartRestore { repository, snapshots, role: None, to: None, force: false };
                operate(OperationRequest::Restore(app, request), api)
            }
            Self::Move => operate(OperationRequest::Move(app, StartMove::default()), api),
            Self::Import | Self::Export => {
                let direction =
                    if self == Self::Import { Direction::Import } else { Direction::Export };
                let name = rng.pick(&listed).filter(|volume| volume.of_project)?.name.clone();
                let request =
                    StartTransfer { direction, name, stop: true, ..StartTransfer::default() };
                operate(OperationRequest::Transfer(owner.group(), request), api)
            }
            Self::Cancel => {
                let operations = api.core.operations(&owner.group());
                let running = operations.into_iter().find(|own| !own.phase.has_ended())?;
                api.execute(Command::CancelOperation(running.id))
            }
            Self::Choose => choose(rng.pick(&listed)?, &listed, api),
            Self::Replace => replace(owner, api),
            Self::Delete => delete_former(owner, &listed, api, rng)?,
            Self::Restart => api.change(Change::Restart(vec![app]), true),
            Self::Toggle => {
                let instances = 1 - api.core.catalog().app(&app)?.instances;
                api.apply(json!({"id": app, "instances": instances}), ApplyMode::Update, true)
            }
            Self::Adopt => adopt(owner, api)?,
            Self::CutOff => {
                let (agent, _) = find_container(api.core.instances(&app).next()?, api.world)?;
                cut_off(agent, api.world, rng);
                Ok(())
            }
        })
    }
}

fn contents<'a>(api: &'a mut AppApi) -> &'a mut Contents {
    api.world.contents.as_mut().expect("tier 5 should follow the data")
}

fn operate(request: OperationRequest, api: &mut AppApi) -> Result<(), Error> {
    let plan = api.core.plan_operations(request)?;
    api.core.start_operations(now(api.world.now_ns), plan, None);
    Ok(())
}

/// Gives the role a storage, or takes it away, so that clients must copy.
pub(super) fn toggle_storage(api: &mut AppApi) -> Result<(), Error> {
    if api.core.backup_storage(ROLE).is_some() {
        return api.execute(Command::RemoveBackupStorage(ROLE.to_owned()));
    }

    let storage = Storage::new("s3://bucket", "key").expect("the storage should be valid");
    let role = ROLE.to_owned();
    let storage = RoleStorage { role, storage, password_version: 1, secret_key_version: 1 };
    operate(OperationRequest::SetStorage(storage), api)
}

/// Does the work of the clients of moves, imports and exports.
pub(super) fn attend(api: &mut AppApi) {
    for operation in api.core.operations(&PathId::root()) {
        if operation.phase == OperationPhase::Stopping {
            _ = api.execute(Command::ContinueCopy(operation.id));
        } else if let Some(copy) = operation.copy {
            let [source, target] =
                [&copy.source, &copy.target].map(|step| Some(&*step.as_ref()?.task_id));
            if api.world.copy_contents(source, target) {
                _ = api.execute(Command::ConfirmCopy(operation.id));
            }
        }
    }
}

/// Ends the holds of an owner's apps. Returns `None` if no app is held.
pub(super) fn adopt(owner: Owner, api: &mut AppApi) -> Option<Result<(), Error>> {
    let held = api.core.held().map(|held| held.id).filter(|id| id.is_within(&owner.group()));
    let answers = Vec::from_iter(held).into_iter().map(|id| api.execute(Command::Adopt(id)));
    answers.reduce(Result::and)
}

/// Chooses `volume`, and for each other name of a project a volume on the same host.
pub(super) fn choose(volume: &Volume, listed: &[Volume], api: &mut AppApi) -> Result<(), Error> {
    let mut neighbours = listed.iter().filter(|other| {
        volume.of_project
            && (other.host == volume.host && other.name != volume.name)
            && matches!(other.state, VolumeState::Contested | VolumeState::Replaced)
    });
    let chosen = [volume].into_iter().chain(neighbours.next());
    let ids = Vec::from_iter(chosen.map(persistence_id));

    let quotas = Capacity::new(api.world).quota_usage();
    let agents = api.world.leader_parts().map(|parts| parts.inventory().listed_agents());
    let listing = Arc::new(Listing::new(agents.unwrap_or_default(), quotas));
    api.execute(Command::KeepVolumes(ids.clone(), listing))?;

    for id in &ids {
        contents(api).choose(id, listed.iter().map(|volume| volume.id.clone()));
    }
    Ok(())
}

pub(super) fn replace(owner: Owner, api: &mut AppApi) -> Result<(), Error> {
    let listed = api.core.volumes(&owner.group());
    api.execute(Command::Replace { app: owner.app(), index: 0 })?;
    for volume in listed {
        contents(api).give_up(&volume.id);
    }
    Ok(())
}

fn delete_former(
    owner: Owner,
    listed: &[Volume],
    api: &mut AppApi,
    rng: &mut Rng,
) -> Option<Result<(), Error>> {
    if owner == Owner::Instance {
        return Some(api.execute(Command::DeleteKeptVolumes(owner.app())));
    }
    let replaced = Vec::from_iter(listed.iter().filter(|own| own.state == VolumeState::Replaced));
    Some(api.execute(Command::DeleteVolumes(vec![persistence_id(rng.pick(&replaced)?)])))
}

fn persistence_id(volume: &Volume) -> VolumeId {
    volume.id.parse().expect("the scheduler should list valid ids")
}
