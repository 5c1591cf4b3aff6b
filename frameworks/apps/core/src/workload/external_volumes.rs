//! Apps with external volumes. Two rules keep a volume from getting a second writer:
//!
//! 1. Each launch checks the [`VolumeWriters`](crate::volume_writers::VolumeWriters) of all apps.
//! 2. A sole writer is never given up. Its instance stays until the master reports the end of its
//!    task.
//!
//! These rules override `upgradeStrategy` and `unreachableStrategy`, unless the volume is `shared`.
//! The wait for an unreachable writer outlasts a kill and the removal of its app, and ends when the
//! masters forget the agent. Read-only mounts never wait. A job that writes to an app's volume runs
//! only while the app has no instance, even if the app depends on that job. The rules do not cover
//! apps that a restored backup lacks.

use mezzo_apps_model::App;
use mezzo_toolkit::Mismatch;

use super::Workload;
use crate::cluster::Cluster;
use crate::offer::Offer;
use crate::volume_writers::{VolumeWriters, Writer};

/// A missing agent may run a writer that the backup of the masters lacks.
pub(super) const AWAITS_AGENTS: &str = "external volumes wait for the agents to return after the \
                                        restore, or for `mezzo mark-agent-gone`";

/// Returns the reason why its external volumes keep `app` from starting on an offer.
pub(super) fn check_external_volumes(
    app: &App,
    offer: &Offer,
    cluster: &Cluster,
) -> Option<Mismatch> {
    if cluster.writers.conflict(app).is_some() {
        return Some(Mismatch::Policy("another task writes to an external volume"));
    }
    if cluster.last_restore.lacks_agents() && app.is_sole_writer() {
        return Some(Mismatch::Policy(AWAITS_AGENTS));
    }
    offer.check_agent_support(app)
}

impl Workload {
    /// Returns the writer for whose end the next launch waits.
    pub fn awaited_writer(&self) -> Option<&Writer> {
        self.awaited_writer.as_ref()
    }

    pub(super) fn find_awaited_writer(&self, writers: &VolumeWriters) -> Option<Writer> {
        let (app, count) = self.next_launches();
        if count == 0 { None } else { writers.conflict(app) }
    }

    /// Returns whether the app's own instances are all that keeps their replacement from starting.
    pub(super) fn must_stop_first(&self, writers: &VolumeWriters) -> bool {
        let (app, _) = self.next_launches();
        writers.conflict(app).is_some_and(|writer| writer.instance.app == *self.id())
    }
}
