//! The settings below the key `mezzo`, which Marathon does not have. Unknown fields are errors
//! here, so that a misspelled setting is noticed.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{
    AllowFrom, Autoscale, BackupPolicy, ConfigFile, DockerCheck, FileMode, FileOwner, ImageVolumes,
    Job, Lifecycle, PathId, ProjectMount, Route, Seconds,
};

/// The key `mezzo` of an app. With the default value, the app behaves as in Marathon.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Extensions {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub routes: Vec<Route>,
    /// `None` for the cluster's default.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, ts(optional, type = "Array<string> | \"all\""))]
    pub allow_from: Option<AllowFrom>,
    /// The segments of the cluster network that the tasks are in, within their role. An app with
    /// segments admits only their tasks, its role's tasks without a segment, and `allowFrom`.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub segments: BTreeSet<String>,
    /// True if the tasks may connect only to addresses of the cluster network.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub internal: bool,
    /// Further short names under which the tasks of the app's group reach the app on the cluster
    /// network.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub aliases: BTreeSet<String>,
    /// The names under which the tasks of each of its `segments` reach the app. A name that ends
    /// with `{index}`, or with `{number}` for the index plus 1, stands for each instance.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub segment_names: BTreeMap<String, BTreeSet<String>>,
    /// The names that only the app's own tasks resolve, each with the name that it stands for. The
    /// target `.` is the task itself.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub links: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub files: Vec<ConfigFile>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub volumes: Vec<ProjectMount>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image_volumes: Option<ImageVolumes>,
    /// A request without this field keeps the stored schedule; `"off"` removes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupPolicy>,
    /// Permissions of secret volumes by their paths in the container. Marathon's volumes have no
    /// field for them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(test, ts(as = "Option<BTreeMap<String, String>>", optional))]
    pub secret_file_modes: BTreeMap<String, FileMode>,
    /// Owners of `files` and of secret volumes by their paths in the container, which needs an
    /// image. The default is the task's user.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub file_owners: BTreeMap<String, FileOwner>,
    /// A deployment fails if no further instance becomes ready for this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress_deadline: Option<Seconds>,
    /// A deployment fails when this many of its new instances have failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_failures: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<OnFailure>,
    /// Time for which a new instance must stay ready before it replaces an old instance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_healthy_time: Option<Seconds>,
    /// False if errors from 500 neither fail a release nor make a route a problem. The default is
    /// true.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check_responses: Option<bool>,
    /// Number of new instances that run beside the old instances until the deployment is promoted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub canary: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub promote: Option<Promote>,
    /// An update of only `cpus` and `mem` resizes the running tasks, and replaces only the tasks
    /// for which that fails.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resize_in_place: Option<bool>,
    /// Overrides the [default](crate::App::check_spares) for starting a spare when an instance's
    /// agent is suspect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spare: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restart: Option<RestartPolicy>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lifecycle: Option<Lifecycle>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub healthcheck: Option<DockerCheck>,
    /// See [`App::may_complete`](crate::App::may_complete).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub may_complete: bool,
    /// See [`App::stop_first_count`](crate::App::stop_first_count). 0 stands for all instances.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stop_first: Option<u32>,
    /// See [`App::writes_mounts_alone`](crate::App::writes_mounts_alone).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub overlap_writers: bool,
    /// The `dependencies` of which only a first instance must have started.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub await_only_start: BTreeSet<PathId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pre_stop: Option<PreStop>,
    /// Overrides the app's `instances`, unless that is 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instances: Option<InstanceRule>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub autoscale: Option<Autoscale>,
    /// Makes the definition a job, whose tasks run to completion. Its `instances` is then 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub job: Option<Job>,
}

impl Extensions {
    /// Returns `job.runOnDeploy`.
    pub fn runs_on_deploy(&self) -> bool {
        self.job.as_ref().is_some_and(|job| job.run_on_deploy)
    }

    /// Returns `checkResponses`.
    pub fn checks_responses(&self) -> bool {
        self.check_responses != Some(false)
    }

    /// Returns the configuration files, and the files that are delivered into volumes.
    pub(crate) fn all_files(&self) -> impl Iterator<Item = &ConfigFile> {
        self.files.iter().chain(self.volumes.iter().flat_map(ProjectMount::files))
    }

    pub(crate) fn all_files_mut(&mut self) -> impl Iterator<Item = &mut ConfigFile> {
        let deliveries = self.volumes.iter_mut().flat_map(|mount| &mut mount.delivery);
        self.files.iter_mut().chain(deliveries.flat_map(|delivery| &mut delivery.files))
    }

    /// Returns `preStop.command`.
    pub fn pre_stop_command(&self) -> Option<&str> {
        self.pre_stop.as_ref()?.command.as_deref()
    }

    /// Returns whether all settings for an automatic rollback are set. `mezzo app` always sets
    /// them, whereas `/v2` adds no setting.
    pub fn has_rollback_defaults(&self) -> bool {
        self.progress_deadline.is_some()
            && self.max_failures.is_some()
            && self.on_failure.is_some()
            && self.min_healthy_time.is_some()
    }

    /// Fills in the settings with which a broken version is rolled back. The times are Nomad's
    /// defaults, adjusted so that the deadline can be met.
    pub(crate) fn default_to_rollback(&mut self) {
        let healthy_time = self.min_healthy_time.unwrap_or_default().0;
        let deadline = Seconds::new(600).max(Seconds(healthy_time * 2));
        let deadline = *self.progress_deadline.get_or_insert(deadline);
        self.max_failures.get_or_insert(3);
        self.on_failure.get_or_insert_default();
        self.min_healthy_time.get_or_insert(Seconds::new(10.min(deadline.0.as_secs() / 2)));
    }
}

/// The reaction to a failed deployment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub enum OnFailure {
    /// Return to the previous release, or pause if the new release has run on the app's data.
    #[default]
    Rollback,
    /// Return to the previous release in any case.
    #[serde(rename = "rollback-with-data")]
    RollbackWithData,
    /// Keep the old and new instances until a user decides.
    Pause,
}

/// The event that lets a deployment continue after its canaries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub enum Promote {
    /// `mezzo app promote`.
    #[default]
    Manual,
    /// All canaries have been ready for `minHealthyTime`.
    Auto,
}

/// The limit on replacements of failed instances. A new version or a restart resets the count.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(deny_unknown_fields)]
pub struct RestartPolicy {
    /// Number of failed instances that are replaced.
    pub attempts: u32,
    /// Time for which a failure counts; `None` for ever.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub within: Option<Seconds>,
    #[serde(default)]
    pub then: GiveUp,
}

/// The reaction to a failure beyond [`RestartPolicy::attempts`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub enum GiveUp {
    /// Start no further instances.
    #[default]
    Stop,
}

/// The steps between the removal of an instance from routing and its stop signal.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct PreStop {
    /// Time in which the instance can finish its requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait: Option<Seconds>,
    /// Shell command that then runs in the container, within the kill grace period.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
}

/// A number of instances that follows the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(rename = "Instances"))]
#[serde(rename_all = "camelCase")]
pub enum InstanceRule {
    /// One instance on each agent that meets the constraints.
    Every,
}
