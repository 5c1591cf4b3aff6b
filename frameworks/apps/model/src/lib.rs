//! Definitions of apps, pods, jobs and groups in the JSON format of Marathon 1.10. This crate does
//! no I/O.
//!
//! ```text
//!  request ──Parser──▶ App ──App::to_json────▶ response
//!               │       ├───App::demand──────▶ resources to find in an offer
//!               ▼       └───App::task_info───▶ task to launch
//!            Invalid
//! ```
//!
//! The [`Parser`] translates old notations, fills in [`defaults`] and validates, so an [`App`] has
//! one form. Rules that involve several apps, such as cycles of dependencies, belong to the
//! scheduler's core. Features that Marathon lacks are in [`Extensions`], and the requests for them
//! in [`api`]. A client builds its request as an [`AppDefinition`].

pub mod api;
mod app;
mod app_state;
mod autoscale;
pub mod backup;
mod backup_policy;
pub mod built;
pub mod certificates;
mod change;
mod check;
mod container;
pub mod defaults;
mod definition;
mod demand;
mod deployment;
mod docker_check;
mod extensions;
mod external_volume;
mod file;
mod free_text;
mod gang;
mod haproxy;
mod host_name;
mod image_volumes;
mod images;
mod instance_id;
mod invalid;
mod job;
mod lifecycle;
pub mod masters_backup;
mod migration;
mod names;
mod network;
mod one_off;
mod parser;
mod path_id;
mod pod;
mod process;
pub mod project;
mod project_volume;
mod release;
mod route;
pub mod routing;
mod run_variables;
mod secrets;
mod segments;
mod spare;
mod strategy;
mod task;
mod time;
#[cfg(test)]
mod typescript;
mod validation;
mod vip;

pub use app::{App, Labels, VersionInfo, subject_of};
pub use app_state::AppState;
pub use autoscale::{Autoscale, AutoscaleTarget, LoadMetric};
pub use backup_policy::{BackupMode, BackupPolicy};
pub use change::{AppChange, ChangeKind, FieldChange};
pub use check::{
    Check, CommandLine, ExecCheck, HealthCheck, HealthCommand, HealthProtocol, HttpCheck,
    IpProtocol, ReadinessCheck, Scheme, TcpCheck,
};
pub use container::{
    Container, ContainerVolume, DiskType, Docker, Engine, ExternalVolume, IpcInfo, IpcMode,
    LinuxInfo, Parameter, PersistentVolume, Seccomp, VolumeMode, persistent_volume_name,
};
pub use definition::{
    AppDefinition, AutoscaleFields, BackupFields, ContainerFields, DockerFields, ExtensionFields,
    GangFields, JobFields, LimitFields, Patch, ScheduleFields, TargetFields, UpgradeFields,
    apply_merge_patch,
};
pub use deployment::{
    CurrentAction, DeploymentAction, DeploymentPlan, DeploymentStep, ReadinessResult,
};
pub use docker_check::DockerCheck;
pub use extensions::{
    Extensions, GiveUp, InstanceRule, OnFailure, PreStop, Promote, RestartPolicy,
};
pub use external_volume::{PluginVolume, VolumeAccess};
pub use file::{ConfigFile, FileMode, FileModeError, FileOwner};
pub use gang::{GANG_SIZE_MAX, Gang, GangLaunch};
pub use haproxy::{IgnoredLabel, LabelRoutes};
pub use host_name::is_host_name;
pub use image_volumes::{DeclaredImage, ImageVolumes, UnkeptVolumes, VolumeAudit};
pub use images::{ImageDigests, is_unbuilt_image, unbuilt_image};
pub use instance_id::{InstanceId, InvalidInstanceId};
pub use invalid::{Detail, Invalid};
pub use job::{Job, Overlap, Schedule};
pub use lifecycle::Lifecycle;
pub use mezzo_router_protocol::{RouteKey, RouteProtocol};
pub use migration::{COMPOSE_SERVICE_LABEL, SAVE_ANONYMOUS_VOLUMES};
pub use names::AppNames;
pub use network::{AllowFrom, Network, NetworkMode, Port, PortDefinition, PortMapping, Protocol};
pub use one_off::OneOff;
pub use parser::{
    Definitions, GroupDefinition, GroupUpdate, Parser, Settings, Stored, ignored_settings,
    requested_version, similar_key,
};
pub use path_id::{PathId, PathIdError};
pub use pod::{
    Endpoint, EndpointCheck, ImageKind, PodCheck, PodContainer, PodExec, PodImage, PodLifecycle,
    PodResources, PodVolume, VolumeMount,
};
pub use process::{
    Artifact, EnvValue, ExecutorResources, Limit, ResourceLimits, Secret, SecretRef,
};
pub use project_volume::{Delivery, ProjectMount, VolumeKey, VolumeNameError, check_volume_name};
pub use route::{ROUTES_MAX, Route, RouteUrlError, canonical_reference};
pub use secrets::{MissingSecret, referenced_service, role_flag};
pub use segments::{PEERINGS_MAX, is_segment_name};
pub use spare::NoSpares;
pub use strategy::{
    KillSelection, Residency, TaskLostBehavior, UnreachableStrategy, UpgradeStrategy,
};
pub use task::{INDEX_LABEL, Launch, RUN_LABEL};
pub use time::{Seconds, Timestamp, TimestampError};
pub use validation::{FILES_BYTES_MAX, FILES_MAX};
pub use vip::{Vip, VipError, VipHost, VipLabel};
