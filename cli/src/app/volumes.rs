//! `mezzo app volumes`.

use hyper::Method;
use mezzo_apps_model::PathId;
use mezzo_apps_model::api::{PREFIX, Volume, VolumeState};

use super::client::{Client, RequestError};
use super::defaults::RelativeId;
use super::list::word;
use super::{Name, holds, show};
use crate::output::failure::{Failure, note};
use crate::output::{self, Row};

#[derive(Debug, clap::Subcommand)]
pub(super) enum VolumesCommand {
    /// List the persistent volumes of apps, including the kept volumes of replaced instances and
    /// of apps that a rollback has removed.
    #[command(alias = "list")]
    Ls {
        /// App or group whose volumes to list.
        #[arg(default_value = "/")]
        name: RelativeId,
    },
    /// Delete the kept volumes of an app, with their data.
    #[command(alias = "remove", alias = "delete")]
    Rm {
        #[command(flatten)]
        app: Name,
        /// Confirm the deletion.
        #[arg(long)]
        force: bool,
        /// List the volumes without deleting them.
        #[arg(long)]
        dry_run: bool,
    },
}

pub(super) async fn run(client: &Client, command: VolumesCommand) -> Result<(), Failure> {
    match command {
        VolumesCommand::Ls { name } => output::print(
            client.global.output,
            &list(client, &name.resolve(&client.global)?).await?,
        ),
        VolumesCommand::Rm { app, force, dry_run } => {
            remove(client, &app.id(client)?, force, dry_run).await
        }
    }
}

async fn list(client: &Client, id: &PathId) -> Result<Vec<Volume>, RequestError> {
    client.get(&format!("{PREFIX}/volumes{id}")).await
}

pub(super) async fn of_app(client: &Client, id: &PathId) -> Result<Vec<Volume>, RequestError> {
    let mut volumes = list(client, id).await?;
    volumes.retain(|volume| volume.app == *id);
    Ok(volumes)
}

async fn remove(client: &Client, id: &PathId, force: bool, dry_run: bool) -> Result<(), Failure> {
    if let Some(held) = holds::find(client, id).await {
        return Err(Failure::new(format!("{id} is {}", held.reason)));
    }

    let mut volumes = of_app(client, id).await?;
    volumes.retain(|volume| volume.state == VolumeState::Kept);
    if volumes.is_empty() {
        return Err(Failure::new(format!("{id} has no kept volumes")).hint(format!(
            "`mezzo app rm {id} --force` deletes an app with the volumes that it uses"
        )));
    }

    if dry_run {
        note("dry run: nothing was changed");
    } else if force {
        volumes = client.call(Method::DELETE, &format!("{PREFIX}/volumes{id}"), None).await?;
    } else {
        return Err(Failure::new(format!(
            "this would delete the data in the kept volumes of {id}"
        ))
        .hint("confirm with --force, or list the volumes with --dry-run"));
    }

    let lines = volumes.iter().map(|volume| deletion(volume) + "\n");
    show::print(client, &volumes, &String::from_iter(lines))
}

pub(super) fn deletion(Volume { name, size_mb, host, index, app, .. }: &Volume) -> String {
    format!("{app}: delete the volume {name} of instance {index} on {host} ({size_mb} MiB)")
}

impl Row for Volume {
    const HEADINGS: &'static [&'static str] =
        &["APP", "INDEX", "VOLUME", "SIZE", "STATE", "HOST", "ROLE"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.app.to_string(),
            self.index.to_string(),
            self.name.clone(),
            format!("{} MiB", self.size_mb),
            word(self.state),
            self.host.clone(),
            self.role.clone(),
        ]
    }
}
