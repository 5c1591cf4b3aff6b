//! The input of the checks.

use mezzo_apps_model::backup::SetBackups;
use mezzo_apps_model::built::ImageReport;
use mezzo_apps_model::masters_backup::MastersBackup;
use mezzo_apps_model::{App, Timestamp, VolumeAudit};
use mezzo_apps_notifications::api::TargetStatus;
use mezzo_sdk::v1::Metric;
use mezzo_services_core::api::ServiceStatus;

use crate::Finding;
use crate::https::Certificate;
use crate::machines::Machines;
use crate::memory::ShortAgent;
use crate::routers::Routers;
use crate::routes::RouteHealth;
use crate::secrets::{MissingVersions, SecretKey};
use crate::service_scheduler::Presence;
use crate::tunnel::BrokenPaths;
use crate::volumes::Volumes;

/// What a caller has read about the cluster. `None` is a fact that it has not read or could not
/// get. The checks that need such a fact do not run, so their problems neither begin nor end.
#[derive(Default)]
pub struct Facts<'a> {
    pub now: Timestamp,
    pub machines: Option<Machines<'a>>,
    /// The metrics of the leading master.
    pub metrics: Option<&'a [Metric]>,
    pub broken_paths: Option<&'a [BrokenPaths]>,
    pub service_scheduler: Option<Presence>,
    pub secret_key: Option<&'a SecretKey>,
    pub app_secrets: Option<&'a MissingVersions>,
    pub service_secrets: Option<&'a MissingVersions>,
    pub routers: Option<Routers<'a>>,
    /// The worst route of each app. Apps that are not listed are healthy.
    pub routes: Option<&'a [(&'a App, RouteHealth)]>,
    pub certificates: Option<&'a [Certificate]>,
    pub targets: Option<&'a [TargetStatus]>,
    pub images: Option<&'a ImageReport>,
    pub backups: Option<&'a [SetBackups]>,
    pub volumes: Option<Volumes<'a>>,
    /// The inner `None` is a state that has no backup.
    pub masters_backup: Option<Option<&'a MastersBackup>>,

    // The remaining facts give only advice, so the journal does not read them.
    pub apps: &'a [&'a App],
    pub services: &'a [ServiceStatus],
    pub short_agents: &'a [ShortAgent],
    pub volume_audit: Option<&'a VolumeAudit>,
    /// The caller's counts of tasks, apps and services, and its reasons for missing facts.
    pub own_findings: &'a [Finding],
}
