//! Schedules measurements. The kernel has no event for the size of a tree, so this polls.
//!
//! A container that has used no CPU time cannot have written. So an idle container costs one read
//! of a cgroup file per interval, and a volume is measured only after one of its users has run.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::Disks;
use super::pace::Pace;
use crate::blocking::spawn_detached;

/// Time after which the next measurement starts, although the current measurement has not finished.
const PATIENCE: Duration = Duration::from_millis(50);
/// Maximum time to wait for slow measurements while the reserve is short. Tasks keep writing
/// meanwhile.
const URGENT_TIMEOUT: Duration = Duration::from_secs(2);

/// Locked during a measurement, so that each container and volume occupies at most one thread.
pub(super) type Turn = Arc<Mutex<()>>;

/// A container or a volume.
pub(super) trait Measurable: Send + Sync + 'static {
    fn turn(&self) -> &Turn;

    /// Updates the usage, and signals breaches. Blocks for as long as a task wants.
    fn measure(&self, pace: &Pace);
}

/// Measures containers and volumes forever.
pub(crate) async fn monitor(disks: Arc<Disks>) {
    tokio::join!(monitor_containers(&disks), monitor_volumes(&disks));
}

async fn monitor_containers(disks: &Disks) {
    loop {
        disks.wait_for_container().await;
        sleep(disks.options.interval).await;
        let accounts = disks.accounts();
        let active = spawn_blocking(|| {
            Vec::from_iter(accounts.into_iter().filter(|account| account.may_have_changed()))
        });
        measure_each(&active.await.unwrap_or_default(), &disks.pace).await;
    }
}

async fn monitor_volumes(disks: &Disks) {
    loop {
        let mut volumes = disks.volumes.all();
        volumes.retain(|volume| !volume.is_current());
        measure_each(&volumes, &disks.pace).await;
        if disks.volumes.overdrafts.take_change() {
            follow_overdrafts(disks).await;
        }

        // A volume that was still being measured needs another attempt.
        let needs_retry = volumes.into_iter().any(|volume| !volume.is_current());
        tokio::select! {
            () = disks.volumes.changed.notified() => {}
            () = sleep(disks.options.interval), if needs_retry => {}
        }
    }
}

/// Updates the quotas of idle volumes too, which no measurement visits.
async fn follow_overdrafts(disks: &Disks) {
    let volumes = disks.volumes.all();
    let update = spawn_blocking(|| {
        for volume in volumes {
            volume.follow_overdraft();
        }
    });
    // The task fails only while the runtime shuts down.
    let _ = update.await;
}

/// Measures all containers and their volumes at full speed. Includes idle containers, into which
/// other processes may have written.
pub(super) async fn measure_everything(disks: &Disks) {
    let accounts = disks.accounts();
    let mut volumes = disks.volumes.all();
    volumes.retain(|volume| volume.usage().in_use);
    disks.pace.set_urgent(true);
    measure_and_wait(&accounts, &disks.pace).await;
    measure_and_wait(&volumes, &disks.pace).await;
    disks.pace.set_urgent(false);
}

/// A subject that takes too long keeps its previous usage.
async fn measure_and_wait(subjects: &[Arc<impl Measurable>], pace: &Arc<Pace>) {
    measure_each(subjects, pace).await;
    let finished = async {
        for subject in subjects {
            drop(subject.turn().lock().await);
        }
    };
    let _ = timeout(URGENT_TIMEOUT, finished).await;
}

/// Measures one subject after another, and skips those that are being measured. Slow measurements
/// continue in the background.
async fn measure_each(subjects: &[Arc<impl Measurable>], pace: &Arc<Pace>) {
    for subject in subjects {
        let Ok(turn) = Arc::clone(subject.turn()).try_lock_owned() else { continue };
        let subject = Arc::clone(subject);
        let pace = Arc::clone(pace);
        let measure = move || {
            subject.measure(&pace);
            drop(turn);
        };

        match spawn_detached("disk-usage", measure) {
            Ok(ended) => {
                let _ = timeout(PATIENCE, ended).await;
            }
            Err(error) => {
                tracing::warn!(%error, "could not start a thread to measure disk usage");
                return;
            }
        }
    }
}
