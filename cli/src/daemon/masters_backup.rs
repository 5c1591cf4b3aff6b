//! `mezzo backup masters`: sends the masters' state to a bucket.
//!
//! A snapshot has the state and this machine's keys, and lets its holder pose as a master. It
//! therefore passes through no task, and the storage's keys stay in a file of root on this machine.
//!
//! - `settings`: that file
//! - `archive`: the snapshots in the bucket
//! - `timer`: the systemd timer that calls `run`

mod archive;
mod settings;
mod timer;

use std::path::PathBuf;
use std::time::Duration;

use hyper::Method;
use mezzo_access::SchedulerKind;
use mezzo_apps_model::Seconds;
use mezzo_apps_model::masters_backup::{Attempt, PATH};
use mezzo_backups::{Keep, Storage};
use mezzo_enrollment::Directory;
use mezzo_restic::Source;
use serde::Serialize;
use serde_json::{Value, json};

use self::archive::{Archive, MasterKeys};
pub(crate) use self::settings::SETTINGS_FILE;
use self::settings::{Settings, create_directory, file_failure};
use crate::arguments::values::positive_duration;
use crate::arguments::{DEFAULT_MASTER, Global};
use crate::backup::{PendingPassword, StorageFlags, read_secret_key};
use crate::client::context::renew_certificate;
use crate::client::local_machine::DEFAULT_CONFIG_DIR;
use crate::client::scheduler::Client;
use crate::daemon::key_archive;
use crate::daemon::registry::backup::fetch;
use crate::output::failure::{Failure, note, warn};
use crate::output::findings::in_time;
use crate::output::{self, Format, Row, api_json, print_text};

/// Lets two runs of the hourly timer fail.
const DEFAULT_MAX_AGE: Duration = Duration::from_hours(3);
/// Name of the [`PendingPassword`] in the cache directory. The settings have the password before it
/// encrypts a backup.
const PENDING_PASSWORD_FILE: &str = "new-password";

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Run these commands as root on a master. They ignore contexts.

Examples:
  mezzo backup masters storage set s3://bucket/masters --endpoint URL --access-key ID < secret-key.txt
  mezzo backup masters ls
  mezzo backup masters download state.backup")]
pub(crate) struct MastersArguments {
    #[command(subcommand)]
    command: MastersCommand,

    /// Directory with this machine's keys and settings.
    #[arg(long, value_name = "DIR", global = true)]
    #[arg(env = "MEZZO_CONFIG_DIR", default_value = DEFAULT_CONFIG_DIR)]
    config_dir: PathBuf,

    /// Directory for restic and for temporary files.
    #[arg(long, value_name = "DIR", global = true)]
    #[arg(env = "MEZZO_BACKUP_CACHE_DIR", default_value = "/var/cache/mezzo-backup")]
    cache_dir: PathBuf,
}

#[derive(Debug, clap::Subcommand)]
enum MastersCommand {
    /// Set, show or remove the bucket for the masters' state.
    #[command(subcommand)]
    Storage(StorageCommand),
    /// Back up the masters' state now, and remove expired snapshots.
    Run,
    /// List the snapshots.
    #[command(alias = "list")]
    Ls,
    /// Write a snapshot to FILE, and the cluster's keys to FILE.keys, for `mezzo log restore`.
    Download {
        /// Backup file to write. An existing file is replaced.
        file: PathBuf,

        /// ID of the snapshot, as `ls` shows it [default: the latest]
        #[arg(long, value_name = "ID")]
        snapshot: Option<String>,
    },
}

#[derive(Debug, clap::Subcommand)]
enum StorageCommand {
    /// Test a bucket, make the first backup, and start this machine's hourly backups.
    ///
    /// Use keys that only administrators hold. The first command prints the password that encrypts
    /// the backups. Keep it outside the cluster. Later commands never replace the password.
    Set(Box<SetArguments>),
    /// Show the storage. The secret key and the password are never shown.
    Show,
    /// End this machine's backups, and delete its copy of the password. The backups stay in the
    /// bucket.
    #[command(alias = "remove", alias = "delete")]
    Rm,
}

#[derive(Debug, clap::Args)]
struct SetArguments {
    #[command(flatten)]
    storage: StorageFlags,

    /// Snapshots to keep: a number of the latest, and one for each recent hour, day or week
    /// [default: the current setting, that of the latest snapshot, or else 24,24h,7d,4w]
    #[arg(long, value_name = "LIST")]
    keep: Option<Keep>,

    /// Age of the last good backup at which `mezzo status` fails [default: the current setting, or
    /// else 3h]
    #[arg(long, value_name = "TIME", value_parser = positive_duration)]
    max_age: Option<Duration>,

    /// URL or path of restic's package, or path of the program [default: the current setting, or
    /// else download the package from conda-forge]
    #[arg(long, value_name = "URL|FILE", env = "MEZZO_RESTIC", hide_env_values = true)]
    restic: Option<Source>,
}

/// The settings without their secrets.
#[derive(Serialize)]
struct StorageRow {
    storage: Storage,
    keep: Keep,
    max_age_seconds: Seconds,
}

impl Row for StorageRow {
    const HEADINGS: &'static [&'static str] =
        &["STORAGE", "ENDPOINT", "ACCESS KEY", "KEEP", "MAX AGE"];

    fn cells(&self) -> Vec<String> {
        vec![
            self.storage.to_string(),
            self.storage.endpoint_or_default().to_owned(),
            self.storage.access_key.clone(),
            self.keep.to_string(),
            mezzo_types::format_duration(self.max_age_seconds.0),
        ]
    }
}

pub(crate) async fn run(global: &Global, arguments: MastersArguments) -> Result<(), Failure> {
    let MastersArguments { command, config_dir, cache_dir } = arguments;
    let machine = Machine::new(global, config_dir, cache_dir);

    match command {
        MastersCommand::Storage(StorageCommand::Set(flags)) => machine.set_storage(*flags).await,
        MastersCommand::Storage(StorageCommand::Show) => {
            let Settings { storage, keep, max_age_seconds, .. } = machine.settings()?;
            let row = StorageRow { storage, keep, max_age_seconds };
            match global.output {
                Format::Table => print_text(&output::table(&[row])),
                Format::Json => output::json::print(&api_json::convert(&row)?),
            }
        }
        MastersCommand::Storage(StorageCommand::Rm) => machine.remove_storage().await,
        MastersCommand::Run => machine.back_up_and_report().await,
        MastersCommand::Ls => output::print(global.output, &machine.archive().await?.list()?),
        MastersCommand::Download { file, snapshot } => {
            machine.archive().await?.download(snapshot.as_deref(), &file)
        }
    }
}

/// This machine's directories, and its connection to the cluster.
struct Machine {
    global: Global,
    config_dir: PathBuf,
    cache_dir: PathBuf,
    /// True if `config_dir` has the key of the cluster that `global` connects to.
    has_keys: bool,
}

impl Machine {
    /// Uses root's certificate from `mezzo cluster init` or `join`, unless the flags name the
    /// masters. A context would not do, because root may select another cluster at any time.
    fn new(global: &Global, config_dir: PathBuf, cache_dir: PathBuf) -> Machine {
        let mut global = global.clone();
        let admin = Directory::new(config_dir.join("admin"));
        let master = key_archive::master_in(&config_dir);

        let is_own_cluster = admin.is_enrolled() && global.master == DEFAULT_MASTER;
        if is_own_cluster {
            global.master = master.master_flag();
            global.identity = admin.identity_flags();
        }
        let has_keys = is_own_cluster && master.ca_key_path().exists();
        Machine { global, config_dir, cache_dir, has_keys }
    }

    fn settings(&self) -> Result<Settings, Failure> {
        Settings::read(&self.config_dir)?.ok_or_else(|| {
            Failure::new("this machine has no storage for the masters' state")
                .hint("run `mezzo backup masters storage set`")
        })
    }

    async fn archive(&self) -> Result<Archive, Failure> {
        Archive::open(&self.settings()?, &self.cache_dir).await
    }

    /// Needs no running master if the password is known, so that it also works for a restore.
    async fn set_storage(&self, flags: SetArguments) -> Result<(), Failure> {
        let storage = flags.storage.storage()?;
        let current = Settings::read(&self.config_dir)?;
        let current = current.as_ref();
        let known_password = choose_password(flags.storage.password()?, current)?;
        if known_password.is_none() {
            // On a laptop or an agent, the new password would lock the masters out of the prefix.
            self.global.connect().await.map_err(|_| {
                Failure::new("no master answers on this machine, so the storage was not set").hint(
                    "run this command as root on a running master; to read existing backups, pass \
                     --password-file",
                )
            })?;
        }

        create_directory(&self.cache_dir)?;
        let pending = PendingPassword::at(self.cache_dir.join(PENDING_PASSWORD_FILE));
        let keep = flags.keep.or(current.map(|current| current.keep));
        let max_age = flags.max_age.or(current.map(|current| current.max_age_seconds.0));
        let restic = flags.restic.map(|source| source.to_string());
        let mut settings = Settings {
            storage,
            secret_key: read_secret_key().await?,
            password: known_password.map_or_else(|| pending.read_or_generate(), Ok)?,
            keep: keep.unwrap_or(Keep::FREQUENT),
            max_age_seconds: Seconds(max_age.unwrap_or(DEFAULT_MAX_AGE)),
            restic: restic.or_else(|| current?.restic.clone()),
        };

        let archive = Archive::open(&settings, &self.cache_dir).await?;
        archive.test()?;
        // The default of a new machine must not expire the snapshots that the cluster has kept.
        if keep.is_none() {
            settings.keep = archive.latest_keep()?.unwrap_or(settings.keep);
        }
        settings.write(&self.config_dir)?;

        let is_unseen = pending.read()?.is_some_and(|password| password == settings.password);
        if is_unseen {
            print_text(&format!("{}\n", settings.password))?;
            pending.remove();
        }
        note(&format!("the masters' state now goes to {}", settings.storage));
        if is_unseen {
            warn("keep the printed password outside the cluster; the backups need it");
        }
        if self.has_keys {
            note("the backups have the cluster's keys, so their password gives full access");
        }
        timer::start(&self.config_dir)?;

        // Until the scheduler has heard of a backup, it cannot report that backups are overdue.
        if !archive.list()?.is_empty() {
            return Ok(());
        }

        // The backup would wait for this archive's lock.
        drop(archive);
        self.back_up_and_report().await.map_err(|failure| {
            failure.hint(
                "the storage is set, but has no backup; run `mezzo backup masters run` as root on \
                 a master with these settings",
            )
        })
    }

    async fn remove_storage(&self) -> Result<(), Failure> {
        let storage = self.settings()?.storage;
        timer::stop(&self.config_dir)?;
        Settings::remove(&self.config_dir)?;
        self.tell_scheduler(Method::DELETE, None).await;
        print_text(&format!(
            "ended this machine's backups; the earlier backups stay in {storage}\n"
        ))
    }

    async fn back_up_and_report(&self) -> Result<(), Failure> {
        let settings = self.settings()?;
        renew_certificate(&self.global).await;
        let outcome = self.back_up(&settings).await;

        let attempt = match &outcome {
            Ok(cleanup_failure) => Attempt::Succeeded {
                max_age: settings.max_age_seconds,
                warning: cleanup_failure.as_ref().map(Failure::without_hint),
            },
            Err(failure) => Attempt::Failed { reason: failure.without_hint() },
        };
        self.tell_scheduler(Method::POST, Some(json!(attempt))).await;

        if let Some(failure) = outcome? {
            warn(&failure.without_hint());
        }
        Ok(())
    }

    /// Returns the failure of the cleanup, which leaves the new backup usable.
    async fn back_up(&self, settings: &Settings) -> Result<Option<Failure>, Failure> {
        let archive = Archive::open(settings, &self.cache_dir).await?;
        let header = fetch(&self.global, &archive.scratch_path()).await?;

        let keys = self.has_keys.then(|| self.keys()).transpose()?;
        let id = archive.upload(&header.cluster_id, settings.keep, keys.as_ref())?;
        if keys.is_none() {
            note("the backup lacks the masters' keys; keep a copy of them outside the cluster");
        }

        note(&format!(
            "stored the snapshot {id} in {}: cluster {} up to log entry {}",
            settings.storage, header.cluster_id, header.index
        ));
        Ok(archive.remove_expired(&header.cluster_id, settings.keep).err())
    }

    fn keys(&self) -> Result<MasterKeys, Failure> {
        let subject = key_archive::master_in(&self.config_dir).enrollment()?.subject;
        let archive = key_archive::pack(&self.config_dir);
        let archive = archive.map_err(|error| file_failure("read", &self.config_dir, &error))?;
        Ok(MasterKeys { address: subject.hosts.join("/"), archive })
    }

    /// A failure is only a warning, because a cluster need not have an app scheduler.
    async fn tell_scheduler(&self, method: Method, body: Option<Value>) {
        let request = async {
            let client = Client::new(&self.global, SchedulerKind::APPS, None).await?;
            Ok(client.call::<()>(method, PATH, body).await?)
        };
        if let Err(failure) = in_time("the app scheduler", request).await {
            let reason = failure.without_hint();
            warn(&format!("`mezzo status` and the alerts do not learn of this command: {reason}"));
        }
    }
}

/// Returns `None` if a new password is needed. Refuses to replace the current password.
fn choose_password(
    given: Option<String>,
    current: Option<&Settings>,
) -> Result<Option<String>, Failure> {
    match (given, current) {
        (Some(given), Some(current)) if given != current.password => {
            Err(Failure::new("the backups of the masters' state have another password").hint(
                "leave out --password-file; to give up that password, first run `mezzo backup \
                 masters storage rm`",
            ))
        }
        (_, Some(current)) => Ok(Some(current.password.clone())),
        (given, None) => Ok(given),
    }
}
