//! The rules of Docker Compose for checks, exits and updates, which a definition can choose instead
//! of Marathon's rules.
//!
//! With Compose's rules, a new instance counts as starting for `start_period` plus `retries`
//! intervals. If it is not healthy at the deadline, the release stays, and continues once the
//! instance becomes healthy. Only a service with a route that has stopped its old instance returns,
//! if its volumes are unchanged.
//!
//! A *completed* instance has exited with 0. It counts as deployed, keeps its room, and has no task
//! in `/v2`. It runs again after a new release, a restart, or a change of its inputs.

use serde::{Deserialize, Serialize};

use crate::{App, COMPOSE_SERVICE_LABEL, Route};

/// The key `mezzo.lifecycle`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub enum Lifecycle {
    /// An instance that fails its check keeps running, and gets traffic while no instance is
    /// healthy. A job runs again when its dependencies or their volumes have changed.
    Compose,
}

impl App {
    /// Returns whether `mezzo.lifecycle` is `compose`.
    pub fn has_compose_lifecycle(&self) -> bool {
        self.mezzo.lifecycle == Some(Lifecycle::Compose)
    }

    /// Returns whether an exit with 0 completes an instance, which then does not start again.
    pub fn may_complete(&self) -> bool {
        self.mezzo.may_complete && self.sign_of_server().is_none()
    }

    /// Returns a clause such as `it has a route` for an app that never completes, whatever its
    /// settings say. The clients of such a server would fail while its status is good.
    pub fn sign_of_server(&self) -> Option<&'static str> {
        // Other definitions get a host port by default, so it says nothing about them.
        let publishes_port = self.labels.contains_key(COMPOSE_SERVICE_LABEL)
            && self.ports().any(|port| port.host_port.is_some());

        let signs = [
            (!self.mezzo.routes.is_empty(), "it has a route"),
            (publishes_port, "it publishes a port"),
            (self.mezzo.autoscale.is_some(), "it has autoscaling"),
            (self.is_pod(), "it is a pod"),
            (!self.has_plain_updates(), "it has `mode: global`, canaries or persistent volumes"),
        ];
        signs.into_iter().find_map(|(applies, clause)| applies.then_some(clause))
    }

    /// Returns whether only the exits of processes count toward `mezzo.restart`, as in Docker. A
    /// failed download or a shutdown of the machine then does not end the app.
    pub fn counts_only_exits(&self) -> bool {
        self.has_compose_lifecycle() || self.mezzo.may_complete
    }

    /// Returns whether a completion counts only while the dependencies and volumes of its time
    /// exist.
    pub fn repeats_after_changes(&self) -> bool {
        self.may_complete() || (self.has_compose_lifecycle() && self.mezzo.runs_on_deploy())
    }

    /// Returns the number of instances that an update stops at once, before their replacements
    /// start. Returns `None` if only the `upgradeStrategy` decides.
    pub fn stop_first_count(&self) -> Option<u32> {
        let serves_without_data = self.host_route().is_some() && !self.has_data();
        if serves_without_data || self.overlaps_replicas() || !self.has_plain_updates() {
            return None;
        }
        self.mezzo.stop_first.map(|count| if count == 0 { u32::MAX } else { count })
    }

    /// Returns whether an instance writes to volumes of its project, and must therefore end before
    /// its replacement starts. `mezzo.overlapWriters` lifts that rule for an app with a route or
    /// with replicas, unless a volume belongs to a single replica.
    pub fn writes_mounts_alone(&self) -> bool {
        let may_overlap = self.mezzo.overlap_writers
            && (self.host_route().is_some() || self.instances > 1)
            && self.writes_only_shared_mounts();
        self.writes_mounts() && !may_overlap && !self.overlaps_replicas()
    }

    /// Returns whether the app writes to volumes of its project, and all replicas share them.
    pub(crate) fn writes_only_shared_mounts(&self) -> bool {
        self.writes_mounts()
            && self.mounts().iter().all(|mount| mount.read_only || !mount.per_replica)
    }

    /// Returns the first route for a host name, as opposed to a TCP port.
    pub(crate) fn host_route(&self) -> Option<&Route> {
        self.mezzo.routes.iter().find(|route| route.port.is_none())
    }

    /// Returns false for the kinds of apps that have their own ways to replace instances.
    fn has_plain_updates(&self) -> bool {
        self.mezzo.job.is_none()
            && self.mezzo.instances.is_none()
            && self.mezzo.canary.unwrap_or(0) == 0
            && !self.is_resident()
    }
}
