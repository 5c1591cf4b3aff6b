//! `mezzo backup`, which chooses where backups go. The commands that make and restore the backups
//! of volumes belong to `mezzo app`.

mod flags;
mod pending_password;

pub(crate) use self::flags::{StorageFlags, read_secret_key};
pub(crate) use self::pending_password::PendingPassword;
use crate::app::{StorageArguments, backup_storage};
use crate::arguments::Global;
#[cfg(feature = "daemons")]
use crate::daemon::masters_backup::{self, MastersArguments};
use crate::output::failure::Failure;

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  mezzo backup storage set s3://bucket/shop --endpoint URL --access-key ID < secret-key.txt
  mezzo app update shop/db --backup '30 2 * * *' --keep 7d,4w
  mezzo app backup shop/db --wait
  mezzo app restore shop/db --wait")]
pub(crate) struct BackupArguments {
    #[command(subcommand)]
    command: BackupCommand,
}

#[derive(Debug, clap::Subcommand)]
enum BackupCommand {
    /// Set, show or remove the bucket for the backups of a role's volumes and services.
    Storage(Box<StorageArguments>),
    /// Back up the masters' state to a bucket, from a master's machine.
    #[cfg(feature = "daemons")]
    Masters(Box<MastersArguments>),
}

impl BackupArguments {
    /// Returns whether the command calls the cluster of the current context.
    pub(crate) fn uses_context(&self) -> bool {
        matches!(self.command, BackupCommand::Storage(_))
    }
}

pub(crate) async fn backup(global: &Global, arguments: BackupArguments) -> Result<(), Failure> {
    match arguments.command {
        BackupCommand::Storage(arguments) => backup_storage(global, *arguments).await,
        #[cfg(feature = "daemons")]
        BackupCommand::Masters(arguments) => masters_backup::run(global, *arguments).await,
    }
}
