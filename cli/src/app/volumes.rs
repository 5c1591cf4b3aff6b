//! `mezzo app volumes`.

mod archive;
mod names;
mod transfer;

use std::future::pending;
use std::io::{self, IsTerminal, Read};

use hyper::Method;
use mezzo_access::SchedulerKind;
use mezzo_apps_model::api::{PREFIX, Volume, VolumeState};
use mezzo_apps_model::backup::{Direction, StartTransfer};
use mezzo_apps_model::{PathId, Timestamp};
use mezzo_sdk::v1::master::response::GetFrameworks;
use mezzo_text::megabytes;
use serde::Serialize;
use serde_json::json;

use self::names::Names;
use super::client::{Client, RequestError};
use super::defaults::{Defaults, RelativeId};
use super::list::{or_dash, relative, word};
use super::{backup_facts, holds, show};
use crate::arguments::Global;
use crate::client::{find, scheduler};
use crate::output::failure::{Failure, note, warn};
use crate::output::machines::Machines;
use crate::output::{self, Row};
use crate::platform::interrupt::Interrupts;

#[derive(Debug, clap::Subcommand)]
pub(super) enum VolumesCommand {
    /// List the volumes of projects and apps, with their use and their users.
    #[command(alias = "list")]
    Ls {
        /// Project, group or app whose volumes to list.
        #[arg(default_value = "/")]
        name: RelativeId,
    },
    /// Replace or create a volume from an uncompressed tar archive on standard input. The former
    /// data is kept.
    Import {
        #[command(flatten)]
        transfer: TransferArguments,
        /// Accept a name that the project does not have yet, such as that of an external volume.
        #[arg(long)]
        new: bool,
    },
    /// Write a volume to standard output, as a tar archive.
    #[command(mut_arg("stop", |flag| flag.help("Stop the tasks that write to the volume meanwhile")))]
    Export(TransferArguments),
    /// Return to a replaced volume, or choose between two volumes of one name. The volume's users
    /// restart, and no data is deleted.
    Keep {
        /// Project or app that owns the volume.
        owner: RelativeId,
        /// IDs of the volumes, as `ls` shows them.
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
    },
    /// Delete volumes that no app mounts, with their data.
    #[command(alias = "remove", alias = "delete")]
    Rm(RemoveArguments),
}

#[derive(Debug, clap::Args)]
pub(super) struct TransferArguments {
    /// Project that owns the volume, or one of its apps.
    project: RelativeId,
    /// Name or ID of the volume, as `ls` or the plan of `apply` shows it.
    volume: String,
    /// Index of the replica, if each replica has its own volume.
    #[arg(long)]
    index: Option<u32>,
    /// Stop the tasks that use the volume meanwhile.
    #[arg(long)]
    stop: bool,
}

#[derive(Debug, clap::Args)]
pub(super) struct RemoveArguments {
    /// Project or app that owns the volumes.
    owner: RelativeId,
    /// Name or ID of a project's volume [default: the replaced volumes of a project, or the kept
    /// volumes of an app]
    #[arg(value_name = "VOLUME")]
    volumes: Vec<String>,
    /// Confirm the deletion, like --delete-data.
    #[arg(long)]
    force: bool,
    /// List the volumes without deleting them.
    #[arg(long)]
    dry_run: bool,
}

pub(super) async fn run(client: &Client, command: VolumesCommand) -> Result<(), Failure> {
    match command {
        VolumesCommand::Ls { name } => print_list(client, &name.find(client).await?).await,
        VolumesCommand::Import { transfer, new } => transfer.import(client, new).await,
        VolumesCommand::Export(arguments) => arguments.export(client).await,
        VolumesCommand::Keep { owner, ids } => keep(client, &owner.find(client).await?, &ids).await,
        VolumesCommand::Rm(arguments) => remove(client, arguments).await,
    }
}

/// Returns the volumes in a group, or those that an app owns or mounts.
pub(super) async fn list(client: &Client, id: &PathId) -> Result<Vec<Volume>, RequestError> {
    client.get(&format!("{PREFIX}/volumes{id}")).await
}

/// Returns all volumes that the caller may see. The list is empty without an app scheduler.
pub(crate) async fn all_volumes(
    global: &Global,
    frameworks: &GetFrameworks,
) -> Result<Vec<Volume>, Failure> {
    scheduler::list(global, frameworks, SchedulerKind::APPS, &format!("{PREFIX}/volumes/")).await
}

/// Returns the persistent volumes of an app's instances.
async fn of_app(client: &Client, id: &PathId) -> Result<Vec<Volume>, RequestError> {
    let mut volumes = list(client, id).await?;
    volumes.retain(|volume| volume.app == *id && !volume.of_project);
    Ok(volumes)
}

/// Returns the volumes of a project, without those of its subgroups.
pub(super) async fn of_project(client: &Client, id: &PathId) -> Result<Vec<Volume>, RequestError> {
    let mut volumes = list(client, id).await?;
    volumes.retain(|volume| volume.app == *id && volume.of_project);
    Ok(volumes)
}

async fn print_list(client: &Client, id: &PathId) -> Result<(), Failure> {
    let volumes = list(client, id).await?;
    let sets = backup_facts::fetch(client, id).await?;

    let machines = client.machines().await;
    let rows = volumes.iter().map(|volume| {
        let backups = sets.iter().find(|backups| backups.set.contains(volume));
        let last_backup = backups.and_then(|backups| backups.last_backup.as_ref());
        VolumeRow {
            volume,
            machine: machines.at(&volume.host),
            last_backup_at: last_backup.map(|backup| backup.time),
        }
    });
    let rows = Vec::from_iter(rows);
    show::print(client, &rows, &output::table(&rows))?;

    for Volume { app, name, growth_refusal, .. } in &volumes {
        if let Some(reason) = growth_refusal {
            warn(&format!("the growth of the volume {name} of {app} ends: {reason}"));
        }
    }
    Ok(())
}

/// Imports an archive as one step of a longer command. Installs no signal handlers, because they
/// would outlast this step.
pub(super) async fn import(
    client: &Client,
    project: &PathId,
    request: StartTransfer,
    archive: impl Read + Send + 'static,
) -> Result<(), Failure> {
    transfer::import(client, project, request, archive, pending()).await
}

impl TransferArguments {
    async fn import(&self, client: &Client, is_new: bool) -> Result<(), Failure> {
        if io::stdin().is_terminal() {
            return Err(Failure::new("standard input is a terminal, and not an archive")
                .hint("add `< FILE.tar` to the command"));
        }

        let (project, request) = self.request(client, Direction::Import, is_new).await?;
        let name = request.name.clone();
        let index = request.index.unwrap_or(0);
        let is_target = |volume: &Volume| volume.name == name && volume.index == index;
        let mut former = of_project(client, &project).await?;
        former.retain(|volume| is_target(volume) && volume.state.is_current());
        transfer::import(client, &project, request, io::stdin(), Interrupts::listen()?.next())
            .await?;

        let mut volumes = of_project(client, &project).await?;
        volumes.retain(is_target);
        show::print(client, &volumes, &format!("{project}: imported the volume {name}\n"))?;
        let replaced = volumes.iter().filter(|volume| volume.state == VolumeState::Replaced);
        for Volume { short_id, .. } in
            replaced.filter(|volume| former.iter().any(|old| old.id == volume.id))
        {
            note(&format!(
                "the former data is kept until `mezzo app volumes rm {project} {short_id} --delete-data`"
            ));
        }
        if volumes.iter().all(|volume| volume.users.is_empty()) {
            note(&format!("no service of {project} mounts this volume yet"));
        }
        Ok(())
    }

    async fn export(&self, client: &Client) -> Result<(), Failure> {
        if io::stdout().is_terminal() {
            return Err(Failure::new(
                "standard output is a terminal, which cannot take an archive",
            )
            .hint("add `> FILE.tar` to the command"));
        }

        let (project, request) = self.request(client, Direction::Export, false).await?;
        transfer::export(client, &project, request, Interrupts::listen()?.next()).await
    }

    async fn request(
        &self,
        client: &Client,
        direction: Direction,
        is_new: bool,
    ) -> Result<(PathId, StartTransfer), Failure> {
        let names = Names::fetch(client, &self.project.find_project(client).await?).await?;
        let (name, index) = names.resolve(&self.volume, is_new)?;

        let role = Defaults::of(&client.global).role_in(&names.project).map(str::to_owned);
        let index = self.index.or(index);
        let request = StartTransfer { direction, name, index, role, stop: self.stop };
        Ok((names.project, request))
    }
}

async fn keep(client: &Client, owner: &PathId, short_ids: &[String]) -> Result<(), Failure> {
    let mut volumes = list(client, owner).await?;
    volumes.retain(|volume| volume.app == *owner);
    let volumes = select_all(volumes, owner, short_ids)?;

    let of_project = volumes.iter().any(|volume| volume.of_project);
    let path =
        format!("{PREFIX}/{}{owner}", if of_project { "project-volumes" } else { "volumes" });
    let ids = Vec::from_iter(volumes.iter().map(|volume| &volume.id));
    client.call::<()>(Method::POST, &path, Some(json!(ids))).await?;

    let machines = client.machines().await;
    let lines =
        volumes.iter().map(|volume| format!("{owner}: use {}\n", describe(volume, machines)));
    show::print(client, &volumes, &String::from_iter(lines))
}

async fn remove(client: &Client, arguments: RemoveArguments) -> Result<(), Failure> {
    let RemoveArguments { owner, volumes: names, force, dry_run } = arguments;
    let mut id = owner.resolve(&client.global)?;
    // The app of kept volumes may no longer exist.
    let mut volumes = of_app(client, &id).await?;
    if volumes.iter().any(|volume| names.contains(&volume.short_id)) {
        return Err(Failure::new(format!("the kept volumes of {id} are only deleted together"))
            .hint("leave out the ID"));
    }
    if !names.is_empty() {
        volumes.clear();
    }
    if let Some(held) = holds::find(client, &id).await {
        return Err(Failure::new(format!("{id} is {}", held.reason)));
    }

    if volumes.is_empty() {
        id = owner.find_project(client).await?;
        volumes = select_all(of_project(client, &id).await?, &id, &names)?;
    } else if volumes.iter().any(|volume| volume.state == VolumeState::Contested) {
        return Err(Failure::new(format!("the records do not show which volumes of {id} are current"))
            .hint(format!("first choose with `mezzo app volumes keep {id} ID`; `mezzo app volumes ls {id}` lists the IDs")));
    } else {
        volumes.retain(|volume| volume.state == VolumeState::Kept);
    }
    let Some(first) = volumes.first() else {
        return Err(Failure::new(format!(
            "{id} has no kept volumes of instances, and no replaced volumes"
        ))
        .hint("to delete a volume of a project, add its name or ID from `mezzo app volumes ls`"));
    };

    if dry_run {
        note("dry run: nothing was changed");
    } else if first.of_project {
        let path = format!("{PREFIX}/project-volumes{id}?force={force}");
        let ids = Vec::from_iter(volumes.iter().map(|volume| &volume.id));
        client.call::<()>(Method::DELETE, &path, Some(json!(ids))).await?;
    } else {
        let path = format!("{PREFIX}/volumes{id}?force={force}");
        volumes = client.call(Method::DELETE, &path, None).await?;
    }

    let machines = client.machines().await;
    let lines = volumes.iter().map(|volume| deletion(volume, machines) + "\n");
    show::print(client, &volumes, &String::from_iter(lines))?;

    // The deletion is stored in any case, and the caller may have no access to the agents.
    let _ = warn_about_inactive_agents(client, &volumes).await;
    Ok(())
}

/// A deletion needs an offer of the volume.
async fn warn_about_inactive_agents(client: &Client, volumes: &[Volume]) -> Result<(), Failure> {
    for agent in client.global.connect().await?.agents().await?.agents {
        let host = &agent.agent_info.hostname;
        if find::is_inactive(&agent) && volumes.iter().any(|volume| volume.host == *host) {
            let name = client.machines().await.at(host);
            warn(&format!(
                "{name} is drained or deactivated, so its volumes keep their files and their quota \
                 until `mezzo reactivate {name}`"
            ));
        }
    }
    Ok(())
}

/// Returns the named volumes, or the replaced volumes if there are no names.
fn select_all(
    mut volumes: Vec<Volume>,
    project: &PathId,
    names: &[String],
) -> Result<Vec<Volume>, Failure> {
    if names.is_empty() {
        volumes.retain(|volume| volume.state == VolumeState::Replaced);
        return Ok(volumes);
    }
    names.iter().map(|name| select(&volumes, project, name)).collect()
}

/// Finds a volume by its name or its short id. Refuses to guess.
fn select(volumes: &[Volume], project: &PathId, name: &str) -> Result<Volume, Failure> {
    let matches = volumes.iter().filter(|volume| {
        volume.name == name || volume.short_id == name || volume.shown_name() == name
    });
    match Vec::from_iter(matches)[..] {
        [only] => Ok(only.clone()),
        [] => Err(Failure::new(format!("{project} has no volume {name:?}"))
            .hint(format!("`mezzo app volumes ls {project}` lists the volumes"))),
        _ => Err(Failure::new(format!("{project} has several volumes named {name:?}"))
            .hint(format!("give an ID from `mezzo app volumes ls {project}`"))),
    }
}

fn deletion(volume: &Volume, machines: &Machines) -> String {
    format!("{}: delete {}", volume.app, describe(volume, machines))
}

pub(super) fn retention(volume: &Volume, machines: &Machines) -> String {
    let remark = if volume.state == VolumeState::Replaced { ", which was replaced" } else { "" };
    format!("{} keeps {}{remark}", volume.app, describe(volume, machines))
}

fn describe(volume: &Volume, machines: &Machines) -> String {
    let Volume { name, size_mb, host, short_id, .. } = volume;
    let instance =
        volume.replica().map(|index| format!(" of instance {index}")).unwrap_or_default();
    let detail =
        if volume.of_project { format!("ID {short_id}") } else { format!("{size_mb} MiB") };
    format!("the volume {name}{instance} on {} ({detail})", machines.at(host))
}

#[derive(Serialize)]
struct VolumeRow<'a> {
    #[serde(flatten)]
    volume: &'a Volume,
    last_backup_at: Option<Timestamp>,
    #[serde(skip)]
    machine: &'a str,
}

impl Row for VolumeRow<'_> {
    const HEADINGS: &'static [&'static str] = &[
        "OWNER",
        "VOLUME",
        "INDEX",
        "ID",
        "USED",
        "LIMIT",
        "STATE",
        "AGENT",
        "USERS",
        "LAST BACKUP",
    ];
    const OPTIONAL_HEADINGS: &'static [&'static str] = &["LAST BACKUP"];

    fn cells(&self) -> Vec<String> {
        let volume = self.volume;
        let users = volume.users.iter().filter_map(|user| user.segments().next_back());
        let users = Vec::from_iter(users).join(",");

        vec![
            volume.app.to_string(),
            volume.name.clone(),
            or_dash(volume.replica().map(|index| index.to_string())),
            or_dash((!volume.short_id.is_empty()).then(|| volume.short_id.clone())),
            or_dash(volume.used_mb.map(megabytes)),
            or_dash((!volume.grows).then(|| megabytes(volume.size_mb))),
            word(volume.state),
            self.machine.to_owned(),
            or_dash((!users.is_empty()).then_some(users)),
            self.last_backup_at.map(relative).unwrap_or_default(),
        ]
    }
}
