//! External volumes, which Docker's volume plugins provide.
//!
//! A plugin mounts a volume in its own directory, and the launcher binds that mount into the
//! container's mount namespace. The agent's view of a sandbox therefore never contains the volume,
//! so the agent cannot delete, measure or wait for the volume's files.
//!
//! | Module | Contents |
//! |---|---|
//! | `policy` | The drivers, options and volumes that each role may use |
//! | `discovery`, `plugin` | Finding and calling a plugin |
//! | `attachment` | One container's use of one volume, from its mount to its unmount |
//! | `record` | The file that lets an attachment outlive the agent |
//! | `host_mount` | A plugin's mount, as the kernel reports it |

mod attachment;
mod discovery;
mod host_mount;
mod plugin;
mod policy;
mod record;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use mezzo_types::{ContainerId, ExternalVolumeRequest};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tracing::Instrument;

use self::attachment::{Attachment, Control};
use self::plugin::PluginError;
use self::policy::Denial;
pub use self::policy::{VolumeDrivers, VolumeDriversError};
use self::record::Record;
use crate::{StartError, span};

/// Directory of the records, in the work directory. A plugin may remember its mounts across a
/// reboot.
const RECORDS: &str = "volumes/external";
/// Time for which a launch waits for a mount, as in Docker.
const MOUNT_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum number of attachments per role and driver. Each attachment that waits for a hung plugin
/// holds a socket.
const ATTACHMENTS_MAX: usize = 1024;
/// Interval of the warnings about a container that waits for an unmount.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// The reason why a container cannot use an external volume.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AttachError {
    #[error(transparent)]
    Denied(#[from] Denial),
    #[error(transparent)]
    Plugin(#[from] PluginError),
    #[error("the plugin did not mount the volume within {MOUNT_TIMEOUT:?}; check the plugin's log")]
    Timeout,
    #[error("the role already has {ATTACHMENTS_MAX} mounts of this driver on this agent")]
    TooMany,
    #[error("could not write the record of the mount in the agent's work directory")]
    Record(#[source] io::Error),
    #[error("could not inspect the driver's mountDirectory")]
    Inspect(#[source] io::Error),
    #[error("other users can enter the driver's mountDirectory; run `chmod 700 {0}` on the agent")]
    Exposed(PathBuf),
    #[error(
        "the plugin's mount point {0:?} is outside the mountDirectory in the agent's --volume-drivers"
    )]
    Outside(PathBuf),
}

/// An external volume that is mounted on this machine. Displays as a phrase for messages.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MountedVolume {
    driver: String,
    /// The plugin's name of the volume.
    name: String,
}

impl fmt::Display for MountedVolume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the volume '{}' of the driver '{}'", self.name, self.driver)
    }
}

/// The attachments of all containers. Each attachment has its own async task, so a plugin delays
/// only its own users.
#[derive(Debug)]
pub(crate) struct ExternalVolumes {
    drivers: VolumeDrivers,
    records: PathBuf,
    /// The attachments by container, and by the volume's position in the container.
    attachments: Mutex<BTreeMap<(ContainerId, usize), Arc<Control>>>,
}

impl ExternalVolumes {
    /// Creates the mount directories, because a launch can hide only a directory that exists.
    /// Blocks.
    pub(crate) fn open(work_dir: &Path, drivers: VolumeDrivers) -> Result<Arc<Self>, StartError> {
        for path in drivers.mount_directories() {
            host_mount::create_directory(&path)
                .map_err(|source| StartError::Directory { path, source })?;
        }
        let records = work_dir.join(RECORDS);
        Ok(Arc::new(ExternalVolumes { drivers, records, attachments: Mutex::default() }))
    }

    /// Returns the mounted volumes according to the records in `work_dir`. Blocks.
    pub(crate) fn recorded(work_dir: &Path) -> Result<BTreeSet<MountedVolume>, StartError> {
        let path = work_dir.join(RECORDS);
        let records =
            Record::load_all(&path).map_err(|source| StartError::ReadDirectory { path, source })?;
        let mounted = records.into_iter().filter(|record| record.is_mounted);
        Ok(mounted
            .map(|record| MountedVolume { driver: record.plugin.driver, name: record.volume })
            .collect())
    }

    /// Takes over the volumes of the `live` containers, and releases all other volumes in the
    /// background. Blocks.
    pub(crate) fn recover(self: &Arc<Self>, live: &BTreeSet<String>) -> Result<(), StartError> {
        let records = Record::remove_drafts(&self.records)
            .and_then(|()| Record::load_all(&self.records))
            .map_err(|source| StartError::ReadDirectory { path: self.records.clone(), source })?;

        // A release must see all other users of its volume.
        let attachments =
            Vec::from_iter(records.into_iter().map(|record| Attachment::register(self, record)));
        for attachment in attachments {
            let container = attachment.container();
            if !live.contains(container.as_str()) {
                self.start_release(&container);
            }
            tokio::spawn(attachment.hold().instrument(span::of_orphan(&container)));
        }
        Ok(())
    }

    /// Mounts a container's volume number `index`, and returns its path on the host. The caller
    /// must release the container's volumes even if this call fails or is cancelled.
    pub(crate) async fn attach(
        self: &Arc<Self>,
        container: &ContainerId,
        index: usize,
        role: &str,
        request: &ExternalVolumeRequest,
    ) -> Result<PathBuf, AttachError> {
        let volume = self.drivers.authorize(role, request)?;
        let is_counted =
            |other: &&Arc<Control>| other.role == role && other.driver == request.driver;
        if self.attachments.lock().values().filter(is_counted).count() >= ATTACHMENTS_MAX {
            return Err(AttachError::TooMany);
        }

        let record = Record {
            container: container.to_string(),
            index,
            role: role.to_owned(),
            plugin: volume.plugin.clone(),
            volume: volume.name.clone(),
            is_mounted: false,
            mount: None,
        };

        let (sender, outcome) = oneshot::channel();
        tokio::spawn(Attachment::register(self, record).run(volume, sender).in_current_span());
        match timeout(MOUNT_TIMEOUT, outcome).await {
            Ok(Ok(outcome)) => outcome,
            _ => Err(AttachError::Timeout),
        }
    }

    /// Checks that [`attach`](Self::attach) would allow `role` this volume.
    pub(crate) fn authorize(
        &self,
        role: &str,
        request: &ExternalVolumeRequest,
    ) -> Result<(), AttachError> {
        self.drivers.authorize(role, request)?;
        Ok(())
    }

    /// Returns whether [`release`](Self::release) would have to wait.
    pub(crate) fn has_mounts(&self, container: &ContainerId) -> bool {
        !self.mounted_for(container).is_empty()
    }

    /// Returns the volumes for which [`release`](Self::release) would have to wait.
    pub(crate) fn mounted_for(&self, container: &ContainerId) -> BTreeSet<MountedVolume> {
        self.of_container(container).iter().filter_map(|control| control.mounted()).collect()
    }

    /// Unmounts a container's volumes in the background.
    pub(crate) fn start_release(&self, container: &ContainerId) {
        for control in self.of_container(container) {
            control.release.cancel();
        }
    }

    /// Unmounts a container's volumes. Waits without a time limit, because a mount may hold data
    /// that the next writer needs. Does not wait for a volume that the container never received.
    pub(crate) async fn release(&self, container: &ContainerId) {
        self.start_release(container);
        for control in self.of_container(container) {
            let mut is_mounted = control.is_mounted.subscribe();
            while timeout(WARNING_INTERVAL, is_mounted.wait_for(|value| !value)).await.is_err() {
                tracing::warn!(
                    driver = control.driver,
                    volume = control.volume,
                    "a task cannot end until its external volume is unmounted; check or restart the plugin"
                );
            }
        }
    }

    /// Waits up to `limit` until no volume is mounted. Returns the volumes that remain.
    pub(crate) async fn wait_for_unmounts(&self, limit: Duration) -> BTreeSet<MountedVolume> {
        let controls = Vec::from_iter(self.attachments.lock().values().cloned());
        let unmounts = async {
            for control in &controls {
                // The channel cannot close, because `control` owns its sender.
                let _ = control.is_mounted.subscribe().wait_for(|value| !value).await;
            }
        };

        let _ = timeout(limit, unmounts).await;
        controls.iter().filter_map(|control| control.mounted()).collect()
    }

    fn of_container(&self, container: &ContainerId) -> Vec<Arc<Control>> {
        let keys = (container.clone(), 0)..=(container.clone(), usize::MAX);
        self.attachments.lock().range(keys).map(|(_, control)| Arc::clone(control)).collect()
    }
}
