//! `mezzo backup storage`.
//!
//! The password and the secret key go from here to the role's secrets on the masters. The scheduler
//! learns only their versions.
//!
//! A generated password waits in a file beside the contexts until the test has passed, so that a
//! repeated command prints it. With `MEZZO_LOGIN`, the user passes `--password-file`. The storage
//! uses fixed versions of its secrets, so `mezzo secret set` does not change it. Snapshots are not
//! copied to a new bucket.

use hyper::Method;
use mezzo_apps_model::api::PREFIX;
use mezzo_apps_model::backup::RoleStorage;
use mezzo_apps_model::role_flag;
use mezzo_harms::Action;
use mezzo_sdk::Master;
use serde::Serialize;
use serde_json::json;

use super::operations;
use crate::app::client::{Client, RequestError, SchedulerFlag};
use crate::app::domains::percent_encoded;
use crate::app::{default_role_of_apps, show};
use crate::arguments::Global;
use crate::backup::{PendingPassword, StorageFlags, read_secret_key};
use crate::client::context::ContextsFile;
use crate::client::impact::Schedulers;
use crate::output::failure::{Failure, note, warn};

#[derive(Debug, clap::Args)]
pub(crate) struct StorageArguments {
    #[command(subcommand)]
    command: StorageCommand,

    /// Role whose volumes and services are backed up [default: the context's role, or else the
    /// default role of apps]
    #[arg(long, global = true)]
    role: Option<String>,

    #[command(flatten)]
    scheduler: SchedulerFlag,
}

#[derive(Debug, clap::Subcommand)]
enum StorageCommand {
    /// Test a bucket from an agent, and then use it for the role's backups.
    ///
    /// The first command prints the password that encrypts the backups. Keep it outside the
    /// cluster. Later commands change the bucket or the keys, and never replace the password.
    Set(StorageFlags),
    /// Show the storage. The secret key and the password are never shown.
    Show,
    /// Stop using the storage. The backups stay in the bucket.
    #[command(alias = "remove", alias = "delete")]
    Rm {
        /// Remove the storage even if apps or services have a schedule of backups.
        #[arg(long)]
        force: bool,
    },
}

/// The JSON form of `set`.
#[derive(Serialize)]
struct Requested<'a> {
    #[serde(flatten)]
    storage: &'a RoleStorage,
    /// Null unless the command has generated the password, or takes it from an interrupted command.
    password: Option<&'a str>,
}

pub(crate) async fn backup_storage(
    global: &Global,
    arguments: StorageArguments,
) -> Result<(), Failure> {
    let client = &Client::for_apps(global, arguments.scheduler).await?;
    let role = role_or_default(client, arguments.role).await?;

    match arguments.command {
        StorageCommand::Set(flags) => set(client, &role, &flags).await,
        StorageCommand::Show => {
            let current = require(client, &role).await?;
            show::print(client, &current, &describe(&current))
        }
        StorageCommand::Rm { force } => remove(client, &role, force).await,
    }
}

/// Returns `role`, or else the role that a new app would get.
pub(super) async fn role_or_default(
    client: &Client,
    role: Option<String>,
) -> Result<String, Failure> {
    match role.or_else(|| client.global.default_role.clone()) {
        Some(role) => Ok(role),
        None => default_role_of_apps(client).await,
    }
}

/// Returns the storage of a role. Fails if the role has no storage.
pub(super) async fn require(client: &Client, role: &str) -> Result<RoleStorage, Failure> {
    find(client, role).await?.ok_or_else(|| {
        Failure::new(format!("the role {role} has no backup storage")).hint(format!(
            "set it with `mezzo backup storage set s3://BUCKET/PREFIX --access-key ID {}`, or \
             choose another role with --role",
            role_flag(role)
        ))
    })
}

async fn find(client: &Client, role: &str) -> Result<Option<RoleStorage>, RequestError> {
    client.get(&path(role)).await
}

fn path(role: &str) -> String {
    format!("{PREFIX}/backup-storage?role={}", percent_encoded(role))
}

async fn set(client: &Client, role: &str, flags: &StorageFlags) -> Result<(), Failure> {
    let storage = flags.storage()?;
    let given = flags.password()?;
    let current = find(client, role).await?;
    let secret_key = read_secret_key().await?;

    let mut secrets = NewSecrets { master: client.global.connect().await?, role, added: vec![] };
    let pending = pending_password(&client.global, role);
    let unseen = match (&given, &current, &pending) {
        (Some(_), ..) | (None, Some(_), None) => None,
        (None, Some(current), Some(pending)) => secrets.if_in_use(pending.read()?, current).await?,
        (None, None, Some(pending)) => {
            let password = pending.read_or_generate()?;
            note(&format!(
                "testing the storage; the new password waits in {} until a test passes",
                pending.path().display()
            ));
            Some(password)
        }
        (None, None, None) => {
            return Err(Failure::new("a new password needs a file until the storage is tested")
                .hint("with MEZZO_LOGIN or without a home directory, pass --password-file"));
        }
    };

    let password = given.or_else(|| unseen.clone());
    let password_version = secrets.store_password(password, current.as_ref()).await?;
    let secret_key_version = secrets.store(RoleStorage::SECRET_KEY_SECRET, secret_key).await?;
    let request =
        RoleStorage { role: role.to_owned(), storage, password_version, secret_key_version };

    let tested = test(client, &request).await.map_err(|failure| {
        failure.hint("the storage may still take effect; repeat this command to find out")
    })?;
    if let Err(refusal) = tested {
        secrets.discard().await;
        return Err(refusal);
    }

    let line = unseen.as_ref().map(|password| format!("{password}\n")).unwrap_or_default();
    show::print(client, &Requested { storage: &request, password: unseen.as_deref() }, &line)?;
    note(&format!("the backups of the role {role} now go to {}", request.storage));
    if let (Some(_), Some(pending)) = (unseen, pending) {
        pending.remove();
        warn(
            "keep the printed password outside the cluster; it is not shown again, and the backups \
             cannot be read without it",
        );
    }
    Ok(())
}

/// Returns `None` if there is no place for a file that outlives the command, as on a runner of CI.
fn pending_password(global: &Global, role: &str) -> Option<PendingPassword> {
    if global.ci_session.is_some() {
        return None;
    }
    let contexts = ContextsFile::locate().ok()?;
    Some(PendingPassword::at(contexts.backup_password_path(&global.master, role)))
}

/// Asks the scheduler to test and use a storage. The outer error leaves the outcome unknown, and
/// the inner error means that nothing has changed.
async fn test(client: &Client, request: &RoleStorage) -> Result<Result<(), Failure>, Failure> {
    let path = format!("{PREFIX}/backup-storage");
    let started = match client.call(Method::PUT, &path, Some(json!(request))).await {
        Err(error) if !error.is_temporary() => return Ok(Err(error.into())),
        answer => answer?,
    };

    let ended = operations::follow(client, started).await?;
    Ok(operations::check(&ended))
}

async fn remove(client: &Client, role: &str, force: bool) -> Result<(), Failure> {
    let current = require(client, role).await?;

    let master = client.global.connect().await?;
    let action = Action::RemoveBackupStorage { role: role.to_owned() };
    Schedulers::new(&client.global, &master).confirm(&action, force).await?;

    client.call::<()>(Method::DELETE, &format!("{}&force={force}", path(role)), None).await?;
    let text = format!("removed the storage of the role {role}\n");
    show::print(client, &current, &text)?;
    note(&format!("the backups stay in {}; keep their password", current.storage));
    Ok(())
}

fn describe(RoleStorage { role, storage, .. }: &RoleStorage) -> String {
    let mut lines = vec![
        ("Role", role.clone()),
        ("Storage", storage.to_string()),
        ("Endpoint", storage.endpoint_or_default().to_owned()),
    ];
    lines.extend(storage.region.clone().map(|region| ("Region", region)));
    lines.push(("Access key", storage.access_key.clone()));
    if storage.ca_certificate.is_some() {
        lines.push(("Authority", "from --ca-file".to_owned()));
    }

    lines.iter().map(|(label, value)| format!("{label:<12}{value}\n")).collect()
}

/// The versions of secrets that `set` adds, and removes again if the storage is refused.
struct NewSecrets<'a> {
    master: Master,
    role: &'a str,
    /// References such as `backup-password@2`.
    added: Vec<String>,
}

impl NewSecrets<'_> {
    /// Returns the version that has `value`.
    async fn store(&mut self, name: &str, value: String) -> Result<u64, Failure> {
        let stored = self.master.set_secret(self.role, name, value).await?;
        if stored.changed {
            self.added.push(format!("{name}@{}", stored.version));
        }
        Ok(stored.version)
    }

    /// Returns `password` if `current` uses it. The masters reveal that only by its version.
    async fn if_in_use(
        &mut self,
        password: Option<String>,
        current: &RoleStorage,
    ) -> Result<Option<String>, Failure> {
        let Some(password) = password else { return Ok(None) };
        let version = self.store(RoleStorage::PASSWORD_SECRET, password.clone()).await?;
        self.discard().await;
        Ok((version == current.password_version).then_some(password))
    }

    /// Returns the version of the password. Refuses a password that differs from the current one.
    async fn store_password(
        &mut self,
        password: Option<String>,
        current: Option<&RoleStorage>,
    ) -> Result<u64, Failure> {
        let current_version = current.map(|current| current.password_version);
        let version = match password {
            Some(password) => self.store(RoleStorage::PASSWORD_SECRET, password).await?,
            None => current_version.unwrap_or_default(),
        };
        if current_version.is_none_or(|current| current == version) {
            return Ok(version);
        }

        self.discard().await;
        let role = self.role;
        Err(Failure::new(format!("the role {role} already has a password for backups")).hint(
            format!(
                "leave out --password-file; to give up that password, first run `mezzo backup \
                 storage rm {}`",
                role_flag(role)
            ),
        ))
    }

    async fn discard(&mut self) {
        for reference in std::mem::take(&mut self.added) {
            if let Err(error) = self.master.remove_secret(self.role, &reference).await {
                warn(&format!("could not remove the unused secret {reference}: {error}"));
            }
        }
    }
}
