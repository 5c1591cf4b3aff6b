//! The key `mezzo` of an [`AppDefinition`](super::AppDefinition).

use std::collections::{BTreeMap, BTreeSet};

use mezzo_backups::Keep;
use serde::Serialize;

use super::{Patch, is_default};
use crate::{
    AllowFrom, BackupMode, ConfigFile, DockerCheck, FileMode, FileOwner, ImageVolumes,
    InstanceRule, Lifecycle, OnFailure, Overlap, PathId, PreStop, ProjectMount, Promote,
    RestartPolicy, Route, Seconds,
};

/// The fields of the [`Extensions`](crate::Extensions) that a request sets.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ExtensionFields {
    #[serde(skip_serializing_if = "is_default")]
    pub instances: Option<InstanceRule>,
    #[serde(skip_serializing_if = "is_default")]
    pub autoscale: Patch<AutoscaleFields>,
    #[serde(skip_serializing_if = "is_default")]
    pub routes: Vec<Route>,
    #[serde(skip_serializing_if = "is_default")]
    pub allow_from: Patch<AllowFrom>,
    #[serde(skip_serializing_if = "is_default")]
    pub segments: BTreeSet<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub internal: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub aliases: Option<BTreeSet<String>>,
    #[serde(skip_serializing_if = "is_default")]
    pub segment_names: BTreeMap<String, BTreeSet<String>>,
    #[serde(skip_serializing_if = "is_default")]
    pub links: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "is_default")]
    pub files: Option<Vec<ConfigFile>>,
    #[serde(skip_serializing_if = "is_default")]
    pub volumes: Option<Vec<ProjectMount>>,
    #[serde(skip_serializing_if = "is_default")]
    pub image_volumes: Patch<ImageVolumes>,
    #[serde(skip_serializing_if = "is_default")]
    pub backup: Patch<BackupFields>,
    /// `None` removes the stored mode of a path.
    #[serde(skip_serializing_if = "is_default")]
    pub secret_file_modes: BTreeMap<String, Option<FileMode>>,
    #[serde(skip_serializing_if = "is_default")]
    pub file_owners: BTreeMap<String, FileOwner>,
    #[serde(skip_serializing_if = "is_default")]
    pub restart: Option<RestartPolicy>,
    #[serde(skip_serializing_if = "is_default")]
    pub lifecycle: Option<Lifecycle>,
    #[serde(skip_serializing_if = "is_default")]
    pub healthcheck: Patch<DockerCheck>,
    #[serde(skip_serializing_if = "is_default")]
    pub may_complete: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub stop_first: Option<u32>,
    #[serde(skip_serializing_if = "is_default")]
    pub overlap_writers: Option<bool>,
    #[serde(skip_serializing_if = "is_default")]
    pub await_only_start: BTreeSet<PathId>,
    #[serde(skip_serializing_if = "is_default")]
    pub spare: Option<bool>,
    #[serde(skip_serializing_if = "is_default")]
    pub pre_stop: PreStop,
    #[serde(skip_serializing_if = "is_default")]
    pub canary: Option<u32>,
    #[serde(skip_serializing_if = "is_default")]
    pub resize_in_place: Option<bool>,
    #[serde(skip_serializing_if = "is_default")]
    pub promote: Option<Promote>,
    #[serde(skip_serializing_if = "is_default")]
    pub min_healthy_time: Option<Seconds>,
    #[serde(skip_serializing_if = "is_default")]
    pub check_responses: Option<bool>,
    #[serde(skip_serializing_if = "is_default")]
    pub progress_deadline: Option<Seconds>,
    #[serde(skip_serializing_if = "is_default")]
    pub on_failure: Option<OnFailure>,
    /// Makes the definition a job, even if no field is set.
    #[serde(skip_serializing_if = "is_default")]
    pub job: Option<JobFields>,
}

/// The fields of [`Autoscale`](crate::Autoscale) that a request sets.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct AutoscaleFields {
    #[serde(skip_serializing_if = "is_default")]
    pub min: Option<u32>,
    #[serde(skip_serializing_if = "is_default")]
    pub max: Option<u32>,
    #[serde(skip_serializing_if = "is_default")]
    pub target: TargetFields,
    #[serde(skip_serializing_if = "is_default")]
    pub idle_after: Patch<Seconds>,
    #[serde(skip_serializing_if = "is_default")]
    pub scale_down_after: Option<Seconds>,
}

/// The fields of an [`AutoscaleTarget`](crate::AutoscaleTarget) that a request sets.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TargetFields {
    #[serde(skip_serializing_if = "is_default")]
    pub cpu: Patch<f64>,
    #[serde(skip_serializing_if = "is_default")]
    pub concurrency: Patch<f64>,
    #[serde(skip_serializing_if = "is_default")]
    pub run_queue_delay: Patch<f64>,
}

/// The fields of a [`BackupPolicy`](crate::BackupPolicy) that a request sets.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupFields {
    #[serde(skip_serializing_if = "is_default")]
    pub cron: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub time_zone: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub keep: Option<Keep>,
    #[serde(skip_serializing_if = "is_default")]
    pub mode: Option<BackupMode>,
    #[serde(skip_serializing_if = "is_default")]
    pub max_pause: Option<Seconds>,
}

/// The fields of a [`Job`](crate::Job) that a request sets.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct JobFields {
    #[serde(skip_serializing_if = "is_default")]
    pub completions: Option<u32>,
    #[serde(skip_serializing_if = "is_default")]
    pub parallelism: Option<u32>,
    #[serde(skip_serializing_if = "is_default")]
    pub retries: Option<u32>,
    #[serde(skip_serializing_if = "is_default")]
    pub timeout: Option<Seconds>,
    #[serde(skip_serializing_if = "is_default")]
    pub schedule: ScheduleFields,
    #[serde(skip_serializing_if = "is_default")]
    pub run_on_deploy: Option<bool>,
    #[serde(skip_serializing_if = "is_default")]
    pub gang: GangFields,
}

/// The fields of a [`Gang`](crate::Gang) that a request sets.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct GangFields {
    #[serde(skip_serializing_if = "is_default")]
    pub size: Option<u32>,
    #[serde(skip_serializing_if = "is_default")]
    pub until_first: Option<bool>,
}

/// The fields of a [`Schedule`](crate::Schedule) that a request sets.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ScheduleFields {
    #[serde(skip_serializing_if = "is_default")]
    pub cron: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub time_zone: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub overlap: Option<Overlap>,
    #[serde(skip_serializing_if = "is_default")]
    pub suspended: Option<bool>,
}
