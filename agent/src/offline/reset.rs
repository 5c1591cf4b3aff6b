//! The agent's part of `mezzo cluster reset`.

use std::collections::BTreeSet;
use std::future::{pending, ready};
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io};

use mezzo_access::{IdentityFlags, is_local_address};
use mezzo_agent_containerizer::leftovers::{self, RemovalError};
use mezzo_agent_containerizer::volumes::MountedVolume;
use mezzo_agent_containerizer::{IMAGES, StartError};
use mezzo_agent_images::KeptImages;
use mezzo_builds::BuiltImage;
use mezzo_telemetry::{Heartbeat, chain};
use mezzo_types::Resources;
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::checkpoint::{marker, store_path};
use crate::cluster_network::state_files;
use crate::flags::access::EXECUTOR_KEY;
use crate::start::{PLUGINS, machine};
use crate::{AccessFlags, AgentError, Flags, Shutdown, dns, run, shutdown};

/// Time for the removal of the containers after the last grace period. A process that waits for a
/// hung file system survives SIGKILL.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(60);

/// Failure of a step of a [`Reset`].
#[derive(Debug, thiserror::Error)]
pub enum ResetError {
    #[error(transparent)]
    Agent(#[from] Box<AgentError>),
    #[error("could not delete {path}")]
    Delete { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Removal(#[from] RemovalError),
    #[error("could not list the external volumes")]
    ExternalVolumes(#[source] Box<StartError>),
    #[error(
        "containers remain {REMOVAL_TIMEOUT:?} after their processes were killed; a volume or a \
         plugin may hang"
    )]
    StuckContainers,
}

/// Removes a stopped agent from its machine. Each step can be repeated.
#[derive(Debug)]
pub struct Reset {
    flags: Flags,
    /// The configured resources, which name the disks with volumes.
    resources: Resources,
}

impl Reset {
    /// Prepares the reset of the agent that has run with `flags`.
    ///
    /// # Errors
    /// `--resources` is invalid.
    pub fn new(mut flags: Flags) -> Result<Self, ResetError> {
        // The agent's last run needs no other machine, so it also works after a change of address.
        if matches!(is_local_address(flags.ip), Ok(false)) {
            flags.ip = Ipv4Addr::LOCALHOST.into();
        }

        let resources =
            machine::explicit(flags.machine.resources.as_deref(), &flags.machine.default_role);
        let resources = resources.map_err(|error| Box::new(AgentError::Resources(error)))?;
        Ok(Self { flags: Flags { is_resetting: true, ..flags }, resources })
    }

    /// Returns the directories of all persistent and named volumes. Also works while the agent
    /// runs.
    pub fn volumes(&self) -> Vec<PathBuf> {
        leftovers::volumes(&self.flags.work_dir, &self.resources)
    }

    /// Returns the built images that the agent keeps. Also works while the agent runs.
    pub fn built_images(&self) -> Vec<BuiltImage> {
        KeptImages::recorded(&self.flags.work_dir.join(IMAGES))
    }

    /// Returns the external volumes that are mounted. Also works while the agent runs.
    ///
    /// # Errors
    /// The records of the mounts cannot be read.
    pub fn external_volumes(&self) -> Result<BTreeSet<MountedVolume>, ResetError> {
        leftovers::external_volumes(&self.flags.work_dir)
            .map_err(|error| ResetError::ExternalVolumes(Box::new(error)))
    }

    /// Returns the configured disks that seem not to be mounted.
    pub fn missing_disks(&self) -> BTreeSet<PathBuf> {
        leftovers::missing_disks(&self.flags.work_dir, &self.resources)
    }

    /// Runs the agent without a master until it has stopped its tasks and removed their containers
    /// and networks. With `force`, an agent that fails is replaced by a new agent, which kills the
    /// containers as orphans.
    ///
    /// # Errors
    /// The agent fails, its directories belong to another agent, or killed containers remain.
    pub async fn end_tasks(&self, max_grace: Duration, force: bool) -> Result<(), ResetError> {
        let Flags { work_dir, runtime_dir, .. } = &self.flags;
        let has_never_run =
            !store_path(work_dir).exists() && marker::check(runtime_dir, work_dir, None).is_ok();
        if has_never_run {
            return Ok(());
        }

        match drain(self.flags.clone(), max_grace).await {
            Err(ResetError::Agent(error)) if force && !matches!(*error, AgentError::Marker(_)) => {
                tracing::warn!(error = %chain(&*error), "the agent failed; killing its tasks");
                self.erase_records()?;
                drain(self.minimal_flags(), max_grace).await
            }
            outcome => outcome,
        }
    }

    /// Unmounts the external volumes, and returns the volumes that remain after `limit`. Call
    /// [`end_tasks`](Self::end_tasks) first.
    ///
    /// # Errors
    /// The records of the mounts cannot be read.
    pub async fn unmount(&self, limit: Duration) -> Result<BTreeSet<MountedVolume>, ResetError> {
        let remaining = leftovers::unmount_external_volumes(&self.flags.work_dir, limit).await;
        remaining.map_err(|error| ResetError::ExternalVolumes(Box::new(error)))
    }

    /// Deletes the records, sandboxes and images. Volumes and unknown files stay.
    ///
    /// # Errors
    /// An agent is running, or a file cannot be deleted.
    pub fn erase(&self) -> Result<(), ResetError> {
        let Flags { work_dir, runtime_dir, .. } = &self.flags;
        self.erase_records()?;
        leftovers::remove_container_files(work_dir)?;
        leftovers::empty_directory(&work_dir.join(PLUGINS))?;

        for path in [
            work_dir.join(EXECUTOR_KEY),
            runtime_dir.join(dns::cache_file::FILE),
            runtime_dir.join(dns::names_file::FILE),
            runtime_dir.join(dns::scopes_file::FILE),
            runtime_dir.join(state_files::RESTORE),
            runtime_dir.join(state_files::ROLES),
            runtime_dir.join(shutdown::MARKER),
        ] {
            if let Err(source) = fs::remove_file(&path)
                && source.kind() != io::ErrorKind::NotFound
            {
                return Err(ResetError::Delete { path, source });
            }
        }
        Ok(())
    }

    /// Deletes all volumes. Call [`erase`](Self::erase) first.
    ///
    /// # Errors
    /// A file cannot be deleted.
    pub fn delete_volumes(&self) -> Result<(), ResetError> {
        Ok(leftovers::remove_volumes(&self.flags.work_dir, &self.resources)?)
    }

    fn erase_records(&self) -> Result<(), ResetError> {
        let path = store_path(&self.flags.work_dir);
        mezzo_store::erase(&path).map_err(|source| ResetError::Delete { path, source })?;
        marker::clear(&self.flags.runtime_dir);
        Ok(())
    }

    /// Returns flags that need no address, key, disk or plugin, any of which may be the cause of
    /// the failure.
    fn minimal_flags(&self) -> Flags {
        let mut flags = self.flags.clone();
        flags.machine.resources = None;
        flags.machine.attributes = None;
        Flags {
            master: "127.0.0.1:5050".to_owned(),
            ip: Ipv4Addr::LOCALHOST.into(),
            port: 0,
            plugins: Vec::new(),
            identity: IdentityFlags::default(),
            access: AccessFlags::default(),
            // The API has no authentication now, so it must refuse other users.
            owners: Some(mezzo_access::Owners::of_process()),
            ..flags
        }
    }
}

async fn drain(flags: Flags, max_grace: Duration) -> Result<(), ResetError> {
    let shutdown = ready(Shutdown::DrainAndLeave(max_grace));
    let (start, started) = oneshot::channel();
    let on_start = Box::new(move |_| _ = start.send(()));
    let agent = run(flags, Heartbeat::default(), on_start, Box::pin(shutdown));

    // Only an agent that has started is known to have killed the tasks.
    let deadline = async {
        match started.await {
            Ok(()) => sleep(max_grace.saturating_add(REMOVAL_TIMEOUT)).await,
            Err(_) => pending().await,
        }
    };
    tokio::select! {
        outcome = agent => Ok(outcome.map_err(Box::new)?),
        () = deadline => Err(ResetError::StuckContainers),
    }
}
