//! The commands that back up, restore and move volumes.
//!
//! | module | purpose |
//! |---|---|
//! | `storage` | `mezzo backup storage` |
//! | `snapshots` | `mezzo app backups` |
//! | `archive` | reads the snapshots and definitions in a storage, through tasks |
//! | `scope`, `history`, `found`, `selection` | the snapshots that a name stands for, and their targets |
//! | `restore`, `definitions` | `mezzo app restore`, and the apps that it creates |
//! | `moves`, `copy` | `mezzo app move`, the moves of a drain, and moves without a storage |
//! | `operations` | lists, follows and cancels the scheduler's operations |

mod archive;
pub(super) mod copy;
mod definitions;
mod found;
mod history;
mod moves;
pub(super) mod operations;
mod restore;
mod scope;
mod selection;
mod snapshots;
mod storage;

use hyper::Method;
use mezzo_apps_model::BackupMode;
use mezzo_apps_model::api::PREFIX;
use mezzo_apps_model::backup::{OperationKind, OperationPhase, StartBackup};
use serde_json::json;

pub(crate) use self::moves::AgentSets;
pub(crate) use self::storage::{StorageArguments, backup_storage};
use super::Name;
use super::client::Client;
use super::defaults::RelativeId;
use super::deploy::WaitFlags;
use super::flags::{BACKUP_MODES, one_of};
use crate::output;
use crate::output::failure::Failure;

#[derive(Debug, clap::Subcommand)]
pub(super) enum DataCommand {
    /// Back up the volumes of an app or a project now.
    Backup {
        #[command(flatten)]
        app: Name,
        /// Treatment of the instances during the last pass [default: the mode of the schedule, or
        /// else pause]
        #[arg(long, value_name = "MODE", value_parser = one_of(BACKUP_MODES))]
        mode: Option<BackupMode>,
        /// Continue the backups in the storage, although another cluster has made them, or the last
        /// one is missing. That other cluster can then only read them.
        #[arg(long)]
        take_over: bool,
        #[command(flatten)]
        wait: WaitFlags,
    },
    /// List or delete the snapshots of an app or a project in the backup storage.
    Backups(snapshots::BackupsArguments),
    /// Give an app or a project the data of a snapshot, in new volumes. The former volumes are
    /// kept.
    Restore(restore::RestoreArguments),
    /// Move the volumes of an app or a project to another agent, with all instances that mount
    /// them. The former volumes are kept.
    Move(moves::MoveArguments),
    /// List the running and recent backups, restores, moves, imports and exports.
    Operations {
        /// App, project or group whose operations to list.
        #[arg(default_value = "/")]
        name: RelativeId,
    },
    /// Cancel the backups, restores, moves, imports and exports of an app or a project. The apps
    /// continue on their current volumes.
    Cancel {
        #[command(flatten)]
        app: Name,
    },
}

#[derive(Debug, clap::Args)]
struct RoleFlag {
    /// Role whose storage has the backups [default: the role of the apps, or else the role that a
    /// new app would get]
    #[arg(long)]
    role: Option<String>,
}

pub(super) async fn run(client: &Client, command: DataCommand) -> Result<(), Failure> {
    match command {
        DataCommand::Backup { app, mode, take_over, wait } => {
            let request = StartBackup { mode, take_over, ..StartBackup::default() };
            let path = format!("{PREFIX}/backups{}", app.find(client).await?);
            let started = client.call(Method::POST, &path, Some(json!(request))).await?;
            operations::finish(client, started, &wait).await
        }
        DataCommand::Backups(arguments) => snapshots::run(client, arguments).await,
        DataCommand::Restore(arguments) => restore::run(client, arguments).await,
        DataCommand::Move(arguments) => moves::run(client, arguments).await,
        DataCommand::Operations { name } => {
            let mut operations = operations::list(client, &name.find(client).await?).await?;
            // Each restore and each list of snapshots leaves such entries.
            operations.retain(|own| {
                (own.kind, own.phase) != (OperationKind::Inspect, OperationPhase::Succeeded)
            });
            for host in operations.iter_mut().flat_map(|own| own.from.iter_mut().chain(&mut own.to))
            {
                client.machines().await.rename(host);
            }
            super::show::print(client, &operations, &output::table(&operations))
        }
        DataCommand::Cancel { app } => {
            operations::cancel_all(client, &app.find(client).await?).await
        }
    }
}
