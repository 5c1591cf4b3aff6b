//! One container's use of one volume.
//!
//! The record exists from before the call `Mount` until after the call `Unmount`, so a crash leaks
//! no mount. No call is abandoned: an `Unmount` could otherwise overtake a slow `Mount`.
//!
//! A mount that fails, or takes more than 2 minutes, fails the task with the plugin's message.
//! While an unmount hangs, the task is `TASK_KILLING`, so it leaves its routes and no other writer
//! starts. After a restart, the agent unmounts the volumes of all tasks that have ended.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use mezzo_telemetry::chain;
use mezzo_types::ContainerId;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tokio_util::sync::CancellationToken;

use super::plugin::PluginError;
use super::policy::AuthorizedVolume;
use super::record::Record;
use super::{AttachError, ExternalVolumes, MountedVolume, host_mount};

/// Bounds of the pause after a failed unmount, which doubles each time.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// The state that an [`Attachment`] shares with the supervisor of its container.
#[derive(Debug)]
pub(super) struct Control {
    pub(super) role: String,
    pub(super) driver: String,
    pub(super) volume: String,
    /// Cancelled when the container no longer needs the volume.
    pub(super) release: CancellationToken,
    /// True while the mount may hold data of the container.
    pub(super) is_mounted: watch::Sender<bool>,
    /// The volume's mount point on the host.
    mount: Mutex<Option<PathBuf>>,
    /// Cancelled after the last call to the plugin.
    ended: CancellationToken,
}

impl Control {
    /// Returns the volume while its mount may hold data of the container.
    pub(super) fn mounted(&self) -> Option<MountedVolume> {
        let volume = || MountedVolume { driver: self.driver.clone(), name: self.volume.clone() };
        self.is_mounted.borrow().then(volume)
    }
}

pub(super) struct Attachment {
    volumes: Arc<ExternalVolumes>,
    control: Arc<Control>,
    record: Record,
    /// True if the plugin may know the record's mount id.
    needs_unmount: bool,
}

impl Attachment {
    /// Adds an attachment to `volumes`. Continue with [`run`](Self::run), or with
    /// [`hold`](Self::hold) after a restart.
    pub(super) fn register(volumes: &Arc<ExternalVolumes>, record: Record) -> Self {
        let control = Arc::new(Control {
            role: record.role.clone(),
            driver: record.plugin.driver.clone(),
            volume: record.volume.clone(),
            release: CancellationToken::new(),
            is_mounted: watch::Sender::new(record.is_mounted),
            mount: Mutex::new(record.mount.clone()),
            ended: CancellationToken::new(),
        });
        let key = (record.container.as_str().into(), record.index);
        volumes.attachments.lock().insert(key, Arc::clone(&control));
        Attachment { volumes: Arc::clone(volumes), control, record, needs_unmount: true }
    }

    pub(super) fn container(&self) -> ContainerId {
        self.record.container.as_str().into()
    }

    /// Mounts the volume, reports its path, and holds it.
    pub(super) async fn run(
        mut self,
        volume: AuthorizedVolume,
        launch: oneshot::Sender<Result<PathBuf, AttachError>>,
    ) {
        // The launch may have stopped waiting.
        let _ = launch.send(self.mount(&volume).await);
        self.hold().await;
    }

    /// Keeps the volume mounted until its release.
    pub(super) async fn hold(self) {
        if self.needs_unmount {
            self.control.release.cancelled().await;
            self.unmount().await;
        }
        if let Err(error) = self.record.remove(&self.volumes.records).await {
            tracing::warn!(%error, "could not remove the record of an external volume");
        }
        self.volumes.attachments.lock().remove(&(self.container(), self.record.index));
        self.control.ended.cancel();
        self.control.is_mounted.send_replace(false);
    }

    async fn mount(&mut self, volume: &AuthorizedVolume) -> Result<PathBuf, AttachError> {
        self.needs_unmount = false;
        let AuthorizedVolume { plugin, name, options, mount_directory } = volume;
        let directory = host_mount::check_directory(mount_directory).await?;

        plugin.activate().await?;
        self.clear_earlier_mounts().await;
        plugin.create_if_missing(name, options).await?;
        // The task's replacement may already use the volume on another agent.
        if self.control.release.is_cancelled() {
            return Err(AttachError::Timeout);
        }

        self.record.save(&self.volumes.records).await.map_err(AttachError::Record)?;
        let mounted = plugin.mount(name, &self.record.mount_id()).await;
        // Some plugins only count their users, so a needless `Unmount` would take the volume from
        // another container.
        self.needs_unmount = mounted.as_ref().err().is_none_or(PluginError::is_uncertain);

        let path = directory.join(host_mount::path_below(mount_directory, &mounted?)?);
        self.record.mount =
            host_mount::find(&directory, &path).await.map_err(AttachError::Inspect)?;
        self.record.is_mounted = true;
        self.control.mount.lock().clone_from(&self.record.mount);
        self.record.save(&self.volumes.records).await.map_err(AttachError::Record)?;
        self.control.is_mounted.send_replace(true);
        Ok(path)
    }

    /// Calls `Unmount` until the plugin has answered and the mount no longer matters.
    async fn unmount(&self) {
        let Record { plugin, volume, mount, .. } = &self.record;
        let mut pause = PAUSE_MIN;
        while let Err(error) = plugin.unmount(volume, &self.record.mount_id()).await {
            tracing::warn!(
                driver = plugin.driver,
                volume,
                ?mount,
                error = chain(&error).to_string(),
                "could not unmount an external volume"
            );

            // Plugins also refuse an id that they do not know, and their errors have no codes. So
            // the kernel decides.
            let is_pending = match mount {
                Some(mount) if !self.has_other_user() => host_mount::remains(mount).await,
                _ => false,
            };
            if !is_pending {
                if matches!(error, PluginError::Refused { .. }) {
                    return;
                }
                self.control.is_mounted.send_replace(false);
            }

            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// Waits for the volume's pending unmounts, which a plugin might apply to the new mount. Also
    /// removes the mount that a crashed plugin has left to the volume's running users.
    async fn clear_earlier_mounts(&self) {
        let mut points = BTreeSet::new();
        for other in self.others() {
            if other.release.is_cancelled() {
                self.control.release.run_until_cancelled(other.ended.cancelled()).await;
            }
            points.extend(other.mount.lock().clone());
        }
        for point in points {
            host_mount::remove_if_dead(point).await;
        }
    }

    fn has_other_user(&self) -> bool {
        self.others()
            .iter()
            .any(|other| *other.is_mounted.borrow() && !other.release.is_cancelled())
    }

    /// Returns the other attachments of the same volume.
    fn others(&self) -> Vec<Arc<Control>> {
        let own = &self.control;
        let is_other = |other: &&Arc<Control>| {
            other.driver == own.driver && other.volume == own.volume && !Arc::ptr_eq(other, own)
        };
        self.volumes.attachments.lock().values().filter(is_other).cloned().collect()
    }
}
