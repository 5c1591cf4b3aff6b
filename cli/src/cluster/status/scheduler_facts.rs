//! Reads the facts of the checks that only the schedulers know.

use mezzo_access::SchedulerKind;
use mezzo_apps_model::api::{AppStatus, Defaults, PREFIX, Volume};
use mezzo_apps_model::backup::SetBackups;
use mezzo_apps_model::built::ImageReport;
use mezzo_apps_model::masters_backup::{MastersBackup, PATH as MASTERS_BACKUP_PATH};
use mezzo_apps_model::routing::RouterStatus;
use mezzo_apps_model::{PathId, VolumeAudit};
use mezzo_apps_notifications::api::{TARGETS_PATH, TargetStatus};
use mezzo_health::https::Certificate;
use mezzo_health::routers::{self, Routers};
use mezzo_health::secrets::MissingVersions;
use mezzo_health::{Facts, Finding, Level, backups};
use mezzo_sdk::Master;
use mezzo_sdk::v1::master::response::GetFrameworks;
use mezzo_services_core::api::ServiceStatus;
use serde::de::DeserializeOwned;

use super::schedulers::list;
use crate::app::{all_volumes, backup_facts};
use crate::arguments::Global;
use crate::client::scheduler::{Client, candidates};
use crate::cluster::client;
use crate::output::findings::{ReportFailure, in_time};

/// The answers of the app scheduler. The check `apps` reports a scheduler that fails, so most
/// failures need no finding of their own.
pub(super) struct SchedulerFacts {
    routing: Result<Option<Routing>, Finding>,
    backups: Result<Vec<SetBackups>, Finding>,
    certificates: Vec<Certificate>,
    targets: Vec<TargetStatus>,
    images: Option<ImageReport>,
    volume_audit: Option<VolumeAudit>,
    masters_backup: Option<Option<MastersBackup>>,
}

struct Routing {
    listed: Vec<RouterStatus>,
    joined: Option<Vec<String>>,
}

/// Calls the app scheduler, if the cluster has one.
#[derive(Clone, Copy)]
struct Reader<'a> {
    global: &'a Global,
    frameworks: &'a GetFrameworks,
}

impl SchedulerFacts {
    pub(super) async fn read(
        global: &Global,
        frameworks: &GetFrameworks,
        apps: &[AppStatus],
        volumes: &[Volume],
    ) -> Self {
        let reader = Reader { global, frameworks };
        let report_path = format!("{PREFIX}/images/report");
        let (routing, backups, certificates, targets, images, volume_audit, masters_backup) = tokio::join!(
            reader.routing(apps),
            reader.backups(volumes),
            reader.certificates(),
            reader.get(TARGETS_PATH),
            reader.get(&report_path),
            reader.volume_audit(apps),
            reader.masters_backup(),
        );
        let targets = targets.unwrap_or_default();
        Self { routing, backups, certificates, targets, images, volume_audit, masters_backup }
    }

    pub(super) fn facts(&self) -> Facts<'_> {
        let routing = self.routing.iter().flatten().next();
        Facts {
            routers: routing
                .map(|it| Routers { listed: &it.listed, expected: it.joined.as_deref() }),
            backups: self.backups.as_deref().ok(),
            certificates: Some(&self.certificates),
            targets: Some(&self.targets),
            images: self.images.as_ref(),
            volume_audit: self.volume_audit.as_ref(),
            masters_backup: self.masters_backup.as_ref().map(Option::as_ref),
            ..Facts::default()
        }
    }

    /// Returns the findings that take the place of a check.
    pub(super) fn failures(&self) -> impl Iterator<Item = Finding> {
        [self.routing.as_ref().err(), self.backups.as_ref().err()].into_iter().flatten().cloned()
    }
}

impl Reader<'_> {
    /// Returns `None` if no app has a route.
    async fn routing(self, apps: &[AppStatus]) -> Result<Option<Routing>, Finding> {
        let check = routers::CHECK;
        let routes = Vec::from_iter(apps.iter().flat_map(|status| &status.routes));
        if routes.is_empty() {
            return Ok(None);
        }
        if let Some(route) = routes.iter().find(|route| route.failed) {
            return Err(
                check.error(format!("no router serves {}", route.url), "see `mezzo routes`")
            );
        }

        // Among users, only an administrator can list the machines of a joined cluster.
        let listing = async { Ok(routers::joined(&client(self.global)?).await?) };
        let joined = in_time("the master", listing).await.ok();
        let path = format!("{PREFIX}/routers");
        let listed = list(self.global, self.frameworks, check, SchedulerKind::APPS, &path).await?;
        Ok(Some(Routing { listed, joined }))
    }

    async fn backups(self, volumes: &[Volume]) -> Result<Vec<SetBackups>, Finding> {
        if volumes.is_empty() {
            return Ok(Vec::new());
        }

        let request = async {
            let client = Client::new(self.global, SchedulerKind::APPS, None).await?;
            Ok(backup_facts::fetch(&client, &PathId::root()).await?)
        };
        let sets = in_time("the app scheduler", request).await;
        sets.map_err(|failure| {
            backups::CHECK.failed(Level::Error, &failure, "see the scheduler's log")
        })
    }

    async fn certificates(self) -> Vec<Certificate> {
        let statuses: Option<Vec<_>> = self.get(&format!("{PREFIX}/certificates")).await;
        statuses.into_iter().flatten().map(|status| Certificate { status, owner: None }).collect()
    }

    async fn volume_audit(self, apps: &[AppStatus]) -> Option<VolumeAudit> {
        apps.iter().find(|status| status.app.image().is_some())?;
        self.get(&format!("{PREFIX}/unkept-volumes")).await
    }

    /// Returns `None` if the caller may not see the age, and for `mezzo dev`, which needs no
    /// backup.
    async fn masters_backup(self) -> Option<Option<MastersBackup>> {
        let backup: Option<MastersBackup> = self.get(MASTERS_BACKUP_PATH).await?;
        if backup.is_none() && self.get::<Defaults>(&format!("{PREFIX}/defaults")).await?.dev {
            return None;
        }
        Some(backup)
    }

    async fn get<T: DeserializeOwned>(self, path: &str) -> Option<T> {
        let kind = SchedulerKind::APPS;
        if candidates(kind, self.frameworks).is_empty() {
            return None;
        }

        let request = async { Ok(Client::new(self.global, kind, None).await?.get(path).await?) };
        in_time("the app scheduler", request).await.ok()
    }
}

/// Lists the volumes of apps and projects.
pub(super) async fn volumes(global: &Global, frameworks: &GetFrameworks) -> Vec<Volume> {
    all_volumes(global, frameworks).await.unwrap_or_default()
}

pub(super) async fn service_secrets(
    global: &Global,
    master: &Master,
    services: &[ServiceStatus],
) -> Option<MissingVersions> {
    if services.is_empty() {
        return None;
    }

    let request = async {
        let client = Client::new(global, SchedulerKind::SERVICES, None).await?;
        Ok(client.get("/v1/secrets").await?)
    };
    let secrets = in_time("the service scheduler", request).await.ok()?;
    Some(MissingVersions::of_services(master, secrets).await)
}
