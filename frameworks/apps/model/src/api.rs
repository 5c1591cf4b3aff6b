//! Messages of the API that Mezzo adds to `/v2`. Errors have the same form as in `/v2`.
//!
//! | Request below [`PREFIX`] | Response |
//! |---|---|
//! | `POST /apply` with [`Apply`] | [`PlanSummary`] |
//! | `GET /apps` | List of [`AppStatus`], for apps and jobs |
//! | `GET /apps/ID` | [`AppStatus`] |
//! | `GET /page/GROUP` | [`AppPage`] |
//! | `GET /difference/ID?from=VERSION&to=VERSION` | List of [`FieldChange`](crate::FieldChange) |
//! | `GET /explain/ID` | [`Explanation`] |
//! | `GET /network`, `GET /network/ID` | [`NetworkStatus`] |
//! | `GET /deployments/ID` | [`Deployment`], also if it has recently ended |
//! | `POST /progress` with [`Progress`] | [`Deployment`] that combines the states of the named apps |
//! | `POST /promote/ID` | [`Deployment`] that continues after its canaries or a pause |
//! | `POST /rollback/ID` with [`Rollback`] | [`PlanSummary`] |
//! | `GET /projects/ID` | [`Project`](crate::project::Project) that is the group, or that holds the app |
//! | `POST /run/ID` with [`RunCommand`] | The id of the job that runs the command |
//! | `POST /keep-alive/ID` | 204; that job continues |
//! | `POST /rebalance/ID` | [`Rebalance`] that has started |
//! | `POST /replace/ID` with [`Replace`] | [`PlanSummary`] without a deployment |
//! | `POST /restart` with [`Restart`] | [`PlanSummary`] |
//! | `POST /scale/GROUP` with [`Scale`] | [`PlanSummary`] |
//! | `POST /remove/ID` with [`Remove`] | [`PlanSummary`] |
//! | `POST /impact` with an [`Action`](mezzo_harms::Action) | [`Impact`](mezzo_harms::Impact); changes nothing |
//! | `GET /versions/ID` | List of [`Version`], newest first |
//! | `GET /secrets?role=ROLE` | List of [`SecretUse`] |
//! | `GET /defaults` | [`Defaults`] |
//! | `GET /unkept-volumes` | [`VolumeAudit`](crate::VolumeAudit) |
//! | `GET /volumes/GROUP` | List of [`Volume`] in a group, or of one app |
//! | `DELETE /volumes/ID` | List of the kept [`Volume`]s that are now deleted |
//! | `DELETE /project-volumes/GROUP` with a list of ids | 204; deletes these volumes with their data |
//! | `POST /project-volumes/GROUP` with a list of ids | 204; these replaced or contested volumes get their names back |
//! | `GET /backup-storage?role=ROLE` | [`RoleStorage`](crate::backup::RoleStorage), or `null` |
//! | `PUT /backup-storage` with that storage | List with the [`Operation`](crate::backup::Operation) that tests the storage, and then sets it |
//! | `DELETE /backup-storage?role=ROLE` | 204; the snapshots stay |
//! | `POST /backup-storage/inspect` with [`InspectBackups`](crate::backup::InspectBackups) | List with the operation whose task prints the answer |
//! | `POST /backup-storage/forget` with [`ForgetBackups`](crate::backup::ForgetBackups) | List with the operation that deletes the snapshots |
//! | `POST /backup-storage/choose` with [`ChooseBackup`](crate::backup::ChooseBackup) | [`ChosenBackup`](crate::backup::ChosenBackup), or 409 with the candidates |
//! | `GET /backups/GROUP` | List of [`SetBackups`](crate::backup::SetBackups) in a group, or of one app |
//! | `POST /backups/GROUP` with [`StartBackup`](crate::backup::StartBackup) | List of the started operations. With `?dryRun=true`, list of their [`DataSet`](crate::backup::DataSet)s |
//! | `POST /restore/GROUP` with [`StartRestore`](crate::backup::StartRestore) | The same |
//! | `POST /move/GROUP` with [`StartMove`](crate::backup::StartMove) | The same |
//! | `POST /transfer/GROUP` with [`StartTransfer`](crate::backup::StartTransfer) | The same |
//! | `GET /operations/GROUP` | List of the running and recent operations |
//! | `GET /operation/OPERATION_ID` | That operation |
//! | `DELETE /operation/OPERATION_ID` | That operation, which is now cancelled |
//! | `POST /operation/OPERATION_ID/keep-alive`, `POST /operation/OPERATION_ID/confirm` | That operation, whose [`ClientCopy`](crate::backup::ClientCopy) continues or is complete |
//! | `GET /images` | List of [`KeptImage`](crate::built::KeptImage) |
//! | `GET /images/only-on/AGENT_ID` | List of the images that no other active agent has |
//! | `POST /images` with [`KeepImage`](crate::built::KeepImage) | That image, once it has enough copies. 202 without a body if that takes long; repeat the request |
//! | `GET /images/lookup?role=ROLE&name=NAME&sourceHash=HASH[&app=ID]` | [`ImageLookup`](crate::built::ImageLookup) |
//! | `GET /images/report` | [`ImageReport`](crate::built::ImageReport) |
//! | `GET /image?name=IMAGE` | That image, whose name is `mezzo://ROLE/NAME@sha256:HEX` |
//! | `POST /image/pin?name=IMAGE` | That image, which now stays without an app |
//! | `DELETE /image?name=IMAGE[&force=true]` | 204. `force` gives up the rollbacks that need the image |
//! | `GET /held` | List of [`Held`] |
//! | `POST /adopt/ID` with [`Adopt`] | [`PlanSummary`] |
//! | `DELETE /held/ID` | 204; kills the tasks of an app without a definition |
//! | `GET /runs/ID` | List of [`Run`], oldest first |
//! | `POST /runs/ID`, optionally with [`StartRun`] | [`Run`] that was started or queued |
//! | `DELETE /runs/ID[?run=NUMBER]` | 204; stops the active runs, or only that run |
//! | `GET /domains` | List of [`Domain`] |
//! | `PUT /domains/NAME?role=ROLE[&force=true]` | [`Domain`] that now belongs to the role |
//! | `DELETE /domains/NAME[?force=true]` | 204; ends the assignment |
//! | `GET /claims` | List of [`ClaimStatus`] |
//! | `DELETE /claims/NAME[?force=true]` | 204; frees a host or TCP port. `force` removes its routes |
//! | `GET /acme` | [`AcmeSettings`](crate::certificates::AcmeSettings), or `null` while ACME is off |
//! | `PUT /acme` with those settings | The settings, once the authority has accepted them; retries failed orders. 422 if a working site could break, unless `?force=true` |
//! | `DELETE /acme` | 204; turns ACME off. 422 as for `PUT` |
//! | `POST /acme/reissue` with [`Reissue`](crate::certificates::Reissue) | List of [`PendingRevocation`](crate::certificates::PendingRevocation) for the selected hosts |
//! | `GET /acme/reissue` | That list for all hosts |
//! | `GET /certificates` | List of [`CertificateStatus`](crate::certificates::CertificateStatus) |
//! | `POST /certificates?role=ROLE&secret=NAME[&dryRun=true]` | 204; routes get the secret's latest version |
//! | `GET /routes` | [`Overview`](crate::routing::Overview) |
//! | `GET /traffic/ID` | [`TrafficHistory`](crate::routing::TrafficHistory) |
//! | `GET /routers` | List of [`RouterStatus`](crate::routing::RouterStatus) |
//! | `GET /router/settings`, `PUT /router/settings?tcpPorts=RANGES&domain=NAME&force=true` | [`RouterSettings`](crate::routing::RouterSettings) |
//! | `GET /router/projects/GROUP?role=ROLE&ports=PORT,PORT` | [`ProjectRouting`](crate::routing::ProjectRouting) |
//! | `POST /router/reports` with [`Report`](mezzo_router_protocol::Report) | 204; only for routers |
//! | `GET /endpoints` | Server-sent events with [`Update`](mezzo_router_protocol::Update)s |
//! | `GET /traefik` | The routes, for the HTTP provider of Traefik 3 |
//! | `GET /changes` | Server-sent events without content. An event follows every change of these responses |
//!
//! Plans and differences contain free text only with the parameter `showValues=true`. A change that
//! does [harm](mezzo_harms) gets 409, unless the parameter `confirm` lists each harm or its kind.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use mezzo_harms::Harm;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::defaults::DefaultSet;
use crate::project::{ComposeFile, ReleaseId, Stay};
use crate::{App, AppChange, DeclaredImage, PathId, Seconds, Timestamp};

/// The beginning of all paths of this API.
pub const PREFIX: &str = "/mezzo/v1";

/// A request to create or change apps in one deployment. Apps that it does not name stay as they
/// are.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Apply {
    /// An app, a group, or a list of apps and groups.
    #[cfg_attr(test, ts(type = "unknown"))]
    pub definition: Value,
    pub mode: ApplyMode,
    /// The defaults of the fields that the definition omits. An update always has Mezzo's.
    #[serde(skip_serializing_if = "DefaultSet::is_marathon")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub defaults: DefaultSet,
    /// True to cancel running deployments of the same apps.
    pub force: bool,
    /// True to return the plan without changing anything.
    pub dry_run: bool,
    /// Apps to remove once the release has succeeded. Their volumes are kept.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub remove: BTreeSet<PathId>,
    /// Secrets that a dry run treats as stored, because the client stores them only if the
    /// definition is valid.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub pending_secrets: BTreeSet<String>,
    /// The message of the release.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, ts(optional))]
    pub message: Option<String>,
    /// Takes the images that the tags name now: for all apps without data, and for the apps with
    /// these ids or last segments.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, ts(optional))]
    pub pull: Option<BTreeSet<String>>,
    /// True to keep all apps as they are if the release fails.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub pause_on_failure: bool,
    /// True to refuse new instances that could not start on the current agents. `force` then
    /// accepts instances that would only wait.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub must_start: bool,
    /// Set for definitions from a backup. They may name built images that the cluster lacks, and
    /// then wait for their next release. The list has the settings of those images.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, ts(optional))]
    pub saved_images: Option<Vec<DeclaredImage>>,
    /// The [`PlanSummary::planned_at`] of the command's first dry run. Overwriting a release that
    /// has begun later is a harm.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, ts(skip))]
    pub began_at: Option<Timestamp>,
    /// True if the client repeats the request after a running release. That release then also gets
    /// the time to stop its old instances.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[cfg_attr(test, ts(skip))]
    pub waits: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, ts(skip))]
    pub compose_file: Option<ComposeFile>,
}

/// The treatment of existing apps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub enum ApplyMode {
    /// Create the apps, or replace their definitions.
    #[default]
    Replace,
    /// Like `Replace`, for the edit of a single app. It counts as an update, and not as a file.
    Edit,
    /// Fail with 409 if an app exists.
    Create,
    /// Apply each app as a JSON merge patch (RFC 7386). Fail with 404 if an app does not exist.
    Update,
}

/// A request to return an app or a project to an earlier release. Settings and volumes stay.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Rollback {
    /// The version to return to. The default is the last configuration that worked, other than the
    /// current one.
    pub version: Option<Timestamp>,
    /// For a project, the release to return to. The default is the last other release that worked.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, ts(optional))]
    pub release: Option<u64>,
    /// True if the apps of a project return even if a later release has used their data.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub with_data: bool,
    /// The message of the release.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, ts(optional))]
    pub message: Option<String>,
    /// True to cancel a running deployment that the rollback does not undo.
    pub force: bool,
    /// True to return the plan without changing anything.
    pub dry_run: bool,
}

/// A request to replace the instances of apps in one deployment, with the latest versions of their
/// secrets. A job uses these versions for its later tasks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Restart {
    /// Apps, jobs and groups. A group stands for its apps and jobs, apart from migrations.
    pub apps: BTreeSet<PathId>,
    /// The message of the release.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, ts(optional))]
    pub message: Option<String>,
    /// Takes the images that the tags name now: for all apps without data, and for the apps with
    /// these ids or last segments.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, ts(optional))]
    pub pull: Option<BTreeSet<String>>,
    /// True to cancel running deployments of the same apps.
    pub force: bool,
    /// True to return the plan without changing anything.
    pub dry_run: bool,
}

/// A request to multiply the instances of a project's apps. It leaves out jobs and inner projects.
/// Unless the factor is 0, it also leaves out the apps that have data or choose their own number.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Scale {
    pub factor: f64,
    /// True to replace running deployments of the same apps.
    #[serde(default)]
    pub force: bool,
    /// True to return the plan without changing anything.
    #[serde(default)]
    pub dry_run: bool,
}

/// A request to remove an app, a job, or a project without its inner projects.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Remove {
    /// True to delete the volumes that no remaining app mounts.
    pub delete_data: bool,
    /// True to confirm the harms that force implies. Running deployments end in any case.
    pub force: bool,
    /// True to return the plan without changing anything.
    pub dry_run: bool,
}

/// A stored version of an app.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct Version {
    pub version: Timestamp,
    /// True if the version's release has failed, or was undone before it had worked.
    pub failed: bool,
    /// True if no agent keeps a built image of the version, so that no rollback can return to it.
    #[serde(default)]
    pub image_gone: bool,
}

/// A request to run a command once, with the definition of an app.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RunCommand {
    pub command: Vec<String>,
    /// Further variables.
    pub env: BTreeMap<String, String>,
    pub tty: bool,
    /// True to keep standard input open.
    pub stdin: bool,
    /// True if the task continues without requests to `/keep-alive`.
    pub detach: bool,
}

impl RunCommand {
    /// Time after the last request to `/keep-alive` at which the task is stopped.
    pub const CLIENT_TIMEOUT: Duration = Duration::from_secs(60);
}

/// A request to start one instance with new, empty volumes. Its old volumes are kept.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Replace {
    pub index: u32,
    /// True to return the plan without changing anything.
    #[serde(default)]
    pub dry_run: bool,
}

/// A version of a secret that an app or job needs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct SecretUse {
    pub name: String,
    /// `None` if the caller may not view the app.
    pub app: Option<PathId>,
    /// `None` if each new task gets the latest version, as for a secret that was stored after the
    /// deployment.
    pub version: Option<u64>,
    pub kind: SecretUseKind,
}

/// The origin of the version in a [`SecretUse`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub enum SecretUseKind {
    /// The scheduler has chosen the version. A [`Restart`] takes the latest version.
    Pinned,
    /// The definition names the version.
    Explicit,
    /// Only old instances need the version, or the configuration to which a failed update returns.
    Earlier,
    /// The secret is the login for the registry of an image. Each pull uses the latest version.
    Login,
    /// The secret is the certificate of a route. A new version needs no restart.
    Certificate,
    /// The secret is a key of the role's backup storage.
    BackupStorage,
}

/// The scheduler's values for fields that a definition omits.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Defaults {
    pub role: String,
    /// True in `mezzo dev`, whose only agent is the user's machine.
    #[serde(default)]
    pub dev: bool,
}

/// A request to end the hold of an app.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Adopt {
    /// True to return the plan without changing anything.
    pub dry_run: bool,
}

/// An app or job of which nothing is started or stopped, because its records come from a backup or
/// are unreadable.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Held {
    pub id: PathId,
    /// One sentence with the cause and the next step.
    pub reason: String,
}

/// A domain, or a TCP port such as `:5432`, for which only one role and its sub-roles may add
/// routes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Domain {
    pub name: String,
    pub role: String,
    /// The routes that other roles had before the assignment. They work until their apps give them
    /// up.
    pub foreign_routes: Vec<ForeignRoute>,
}

/// A route in a domain that is assigned to another role.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ForeignRoute {
    /// A host, or a TCP port such as `:5432`.
    pub host: String,
    pub app: PathId,
}

/// A host or TCP port that belongs to a role, because the role has or recently had a route for it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClaimStatus {
    /// A host, or a TCP port such as `:5432`.
    pub name: String,
    pub role: String,
    /// The top-level group that used the claim last.
    pub group: PathId,
    /// The role's apps that have such a route.
    pub apps: Vec<PathId>,
    /// The end of the claim; `None` while the role has a route.
    pub expires_at: Option<Timestamp>,
}

/// The state of the cluster network, and the names that one app has there.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct NetworkStatus {
    pub enabled: bool,
    /// True if the master has answered that apps without `mezzo.allowFrom` accept only their own
    /// role.
    pub isolate_roles: bool,
    pub names: Vec<NameStatus>,
}

/// A DNS name or a literal address under which tasks reach an app.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct NameStatus {
    pub kind: NameKind,
    pub name: String,
    /// The port of a VIP.
    pub port: Option<u16>,
    /// The stable address, if the name has one and the master has answered.
    pub address: Option<Ipv4Addr>,
    /// The reason why the name lacks its stable address.
    pub problem: Option<String>,
}

impl NameStatus {
    /// Returns a name without details.
    pub fn new(kind: NameKind, name: String) -> NameStatus {
        NameStatus { kind, name, port: None, address: None, problem: None }
    }
}

/// The target of a [`NameStatus`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub enum NameKind {
    /// The ready instances.
    App,
    /// The instance with the index 0. The other instances have names of the same form.
    FirstInstance,
    /// The running instances, ready or not.
    AllInstances,
    /// One port of the ready instances.
    Vip,
}

/// The effects of a request.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(rename = "Plan"))]
#[serde(rename_all = "camelCase")]
pub struct PlanSummary {
    /// `None` for a dry run, and if nothing changes.
    pub deployment_id: Option<String>,
    /// An entry for each app of the request.
    pub changes: Vec<AppChange>,
    /// One sentence for each effect that the changed fields do not show.
    #[serde(default)]
    pub effects: Vec<String>,
    /// The effects that need a confirmation.
    #[serde(default)]
    #[cfg_attr(test, ts(type = "import(\"./harms\").Harm[]"))]
    pub harms: Vec<Harm>,
    /// For a dry run, the scheduler's time; see [`Apply::began_at`].
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, ts(skip))]
    pub planned_at: Option<Timestamp>,
    /// The role of each app of the request.
    #[serde(default)]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub roles: BTreeMap<PathId, String>,
    /// The `lastConfigChangeAt` of each app of the request; `None` for a removed app.
    #[serde(default)]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub releases: BTreeMap<PathId, Option<Timestamp>>,
    /// The previous version of each app of which only the settings change.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(test, ts(skip))]
    pub replaced_settings: BTreeMap<PathId, Timestamp>,
    /// The TCP ports that the image of each Compose service declares with `EXPOSE`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(test, ts(skip))]
    pub image_ports: BTreeMap<PathId, Vec<u16>>,
    /// The numbered release that the request has started or joined.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, ts(optional))]
    pub release: Option<ReleaseId>,
}

/// A request for the combined state of the apps of a [`PlanSummary`], including the unchanged apps.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Progress {
    pub deployment_id: Option<String>,
    pub releases: BTreeMap<PathId, Option<Timestamp>>,
    /// See [`PlanSummary::replaced_settings`]. An app that has these settings again counts as
    /// failed.
    pub replaced_settings: BTreeMap<PathId, Timestamp>,
    /// See [`PlanSummary::release`]. Once it has succeeded, the next release may replace its apps.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub release: Option<ReleaseId>,
    /// Time since the plan. An app without a deployment fails after its `progressDeadline`.
    pub waited: Seconds,
}

/// A volume of a project, or a persistent volume of an app's instance.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(rename = "InstanceVolume"))]
#[serde(default, rename_all = "camelCase")]
pub struct Volume {
    /// The owner: the app, or the project if `of_project` is set.
    pub app: PathId,
    /// True if the volume belongs to a project, and outlives the apps that mount it.
    pub of_project: bool,
    /// The index of the instance; 0 without `per_replica`.
    pub index: u32,
    /// True if each index has its own volume of this name.
    pub per_replica: bool,
    pub name: String,
    /// The persistence id, which tells volumes of one name apart.
    pub id: String,
    /// The short form of the id, with which users name a project's volume.
    pub short_id: String,
    pub size_mb: f64,
    /// True if the size follows the use.
    pub grows: bool,
    /// The size that the volume can reach now.
    pub max_size_mb: Option<f64>,
    /// The use that the agent has last reported, for a project's volume.
    pub used_mb: Option<f64>,
    /// The reason why the volume cannot grow as far as its use requires.
    pub growth_refusal: Option<String>,
    /// True if the latest release that mounted the volume has delivered files with content.
    pub receives_files: bool,
    /// True if a task has changed a file that a release delivered.
    pub delivered_files_changed: bool,
    pub role: String,
    pub host: String,
    /// The apps and jobs that mount the volume.
    pub users: Vec<PathId>,
    pub state: VolumeState,
}

impl Volume {
    /// Returns whether another volume of `all` has taken this one's place, or still has its data.
    pub fn is_superseded(&self, all: &[Volume]) -> bool {
        match self.state {
            VolumeState::Replaced | VolumeState::Incoming => true,
            VolumeState::Used | VolumeState::Idle | VolumeState::Contested => false,
            // A move leaves the volume of an instance in this state.
            VolumeState::Kept => all.iter().any(|other| {
                matches!(other.state, VolumeState::Used | VolumeState::Idle)
                    && (&other.app, &other.name, other.index) == (&self.app, &self.name, self.index)
            }),
        }
    }

    /// Returns the index of the instance, unless all instances share the volume.
    pub fn replica(&self) -> Option<u32> {
        (self.per_replica || !self.of_project).then_some(self.index)
    }

    /// Returns `data`, or `data[1]` for the volume of a replica.
    pub fn shown_name(&self) -> String {
        match self.replica() {
            Some(index) => format!("{}[{index}]", self.name),
            None => self.name.clone(),
        }
    }
}

/// The state of a [`Volume`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub enum VolumeState {
    /// A task has mounted the volume.
    Used,
    /// The volume's users have no task.
    #[default]
    Idle,
    /// No definition mounts the project's volume, or the instance no longer exists. An instance's
    /// volume returns to an app with the same id, role and names of volumes, unless a user has
    /// [replaced](Replace) the instance.
    Kept,
    /// An import, a restore or a move fills the volume.
    Incoming,
    /// Another volume has taken the name, after an import or a [replacement](Replace).
    Replaced,
    /// Several volumes claim the name, and a user must choose between them.
    Contested,
}

impl VolumeState {
    /// Returns whether the apps that mount the volume's name get this volume.
    pub fn is_current(self) -> bool {
        matches!(self, VolumeState::Used | VolumeState::Idle | VolumeState::Kept)
    }
}

/// An app or job with its current state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct AppStatus {
    pub app: App,
    /// Null only until the status is [judged](Self::judged).
    pub state: Option<crate::AppState>,
    /// The change or the obstacle of an app that is down.
    pub hidden_state: Option<crate::AppState>,
    /// Number of instances that should run.
    pub target: u32,
    /// Number of instances that have exited with 0, and do not start again. `target` omits them.
    #[serde(default)]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub completed: u32,
    /// Number of ready instances of any version.
    pub ready: usize,
    /// True if no instance is ready, although the app is neither stopped, asleep nor completed.
    /// False for a job.
    #[serde(default)]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub down: bool,
    /// Number of instances in the state [`InstanceState::Unknown`].
    #[serde(default)]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub unknown: usize,
    /// The agents of the unknown instances, longest silence first; at most
    /// [`SilentAgent::MAX_LISTED`].
    #[serde(default)]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub silent_agents: Vec<SilentAgent>,
    pub instances: Vec<InstanceStatus>,
    /// The deployment that is changing the app.
    pub deployment: Option<Deployment>,
    /// One sentence that says why instances are missing, unless they are just starting.
    pub waiting: Option<String>,
    /// One sentence about the quota limit that slows or blocks the move of instances from a
    /// draining agent.
    pub drain_warning: Option<String>,
    /// One sentence about an instance that has stopped, and waits for a step such as an unmount.
    pub cleanup_warning: Option<String>,
    /// One sentence about instances that keep crashing, also while they are up.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, ts(optional))]
    pub crash_warning: Option<String>,
    /// One sentence about a pinned image that an agent could not get.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, ts(optional))]
    pub image_warning: Option<String>,
    /// True if a task from Mezzo 0.2 runs, which gets the project's volumes at its next start.
    #[serde(rename = "predatesMounts", default, skip_serializing_if = "std::ops::Not::not")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub task_lacks_mounts: bool,
    /// Set if the app has not returned with its project.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, ts(optional))]
    pub stayed: Option<Stay>,
    /// True if the app has scaled to zero, and a routed request wakes it.
    #[serde(default)]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub sleeping: bool,
    pub autoscale: Option<AutoscaleStatus>,
    /// The latest rebalancing of this version.
    pub rebalance: Option<Rebalance>,
    /// True if the app is [`Held`].
    #[serde(default)]
    pub held: bool,
    /// True if `mezzo.restart` forbids further replacements.
    pub gave_up: bool,
    pub last_failure: Option<TaskFailure>,
    /// The HTTP port of the routers. `routes` has the complete URLs.
    pub router_port: Option<u16>,
    /// All routes, including the routes from labels.
    #[serde(default)]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub routes: Vec<AppRoute>,
    /// One sentence about a route whose clients mostly fail, although an instance is ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, ts(optional))]
    pub route_warning: Option<String>,
    /// The newest run. If the job's runs queue, this is the run whose turn it is, or else the run
    /// that has ended last.
    pub last_run: Option<Run>,
    /// Number of runs that wait for the end of `lastRun`.
    #[serde(default)]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub queued_runs: usize,
    pub next_run_at: Option<Timestamp>,
}

/// The state of an app's autoscaling.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct AutoscaleStatus {
    /// The current load and its targets, or the reason why the number of instances stays.
    pub summary: String,
    /// The latest decisions, oldest first.
    pub decisions: Vec<ScalingDecision>,
}

/// A change of an autoscaled app's number of instances.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct ScalingDecision {
    pub time: Timestamp,
    pub from: u32,
    pub to: u32,
    /// A clause with the numbers that led to the decision.
    pub reason: String,
}

/// The progress or the result of spreading an app's instances again.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Rebalance {
    pub active: bool,
    /// Number of instances that have moved.
    pub moved: u32,
    pub summary: String,
    /// The reason why the instances are less evenly spread than they could be.
    pub problem: Option<String>,
}

/// An address at which the routers serve an app.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct AppRoute {
    pub url: String,
    /// The reason why the address may not work.
    pub problem: Option<String>,
    /// True if all routers have failed to serve the route, for example because its port is in use.
    pub failed: bool,
}

/// An agent that has stopped answering the master.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct SilentAgent {
    pub host: String,
    /// The time of the agent's last answer.
    pub since: Timestamp,
}

impl SilentAgent {
    /// Maximum number of agents in an [`AppStatus`], which keeps a page of apps small when a rack
    /// fails.
    pub const MAX_LISTED: usize = 3;
}

/// A part of the list of apps and jobs, ordered by id.
///
/// The parameters `kind` (`app` or `job`) and `text` (part of the id) filter the list, and `first`
/// skips entries. With `order=attention`, the apps that are down come first, then the apps that
/// lack ready instances, and then the latest versions.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct AppPage {
    /// Number of entries that match the filters.
    pub total: usize,
    /// At most [`AppPage::SIZE`] entries, without their instances.
    pub apps: Vec<AppStatus>,
}

impl AppPage {
    /// Number of entries of a full page. A browser reads its page again after every change.
    pub const SIZE: usize = 100;
}

/// An instance that has a task.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(rename = "Instance"))]
#[serde(rename_all = "camelCase")]
pub struct InstanceStatus {
    pub index: u32,
    /// For a pod, the task of the first container that has not finished.
    pub task_id: String,
    pub state: InstanceState,
    /// The version that introduced the instance's configuration.
    pub version: Timestamp,
    /// True if the instance runs an earlier configuration.
    pub outdated: bool,
    pub host: String,
    /// Host ports.
    pub ports: Vec<u16>,
    pub started_at: Option<Timestamp>,
    /// The time of the agent's last answer, if the agent is silent.
    pub silent_since: Option<Timestamp>,
    /// True if the instance stands in for an instance with the same index on a suspect agent.
    #[serde(default)]
    pub spare: bool,
}

/// The state of an [`InstanceStatus`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub enum InstanceState {
    /// The task does not run yet, or its checks have not passed yet.
    Starting,
    Ready,
    Unhealthy,
    /// The instance is finishing its requests, or is being killed.
    Stopping,
    /// The agent is suspect: it has stopped answering, but the master has not given up on it yet.
    Unknown,
    Unreachable,
}

/// A task that ended although it should have continued or succeeded.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct TaskFailure {
    pub task_id: String,
    pub host: String,
    pub message: String,
    pub time: Timestamp,
}

/// A running or ended deployment.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct Deployment {
    pub id: String,
    pub version: Timestamp,
    pub apps: Vec<PathId>,
    pub state: DeploymentState,
    /// The reason of a pause or failure, or the quota limit or silent agent that blocks a running
    /// deployment.
    pub reason: Option<String>,
    /// Id of the deployment that rolls this deployment back.
    pub rollback_id: Option<String>,
}

/// The state of a [`Deployment`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub enum DeploymentState {
    Running,
    /// The canaries are ready.
    AwaitingPromotion,
    /// A release has failed and stays, or waits for a dependency that needs a user.
    Paused,
    Succeeded,
    /// The deployment failed or was cancelled.
    Failed,
}

/// The reasons why an app has fewer instances than it should.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Explanation {
    /// One sentence with numbers, also if all instances run.
    pub summary: String,
    pub agents: Vec<AgentReason>,
    pub autoscale: Option<AutoscaleStatus>,
}

/// The reason why an agent cannot take an instance.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct AgentReason {
    pub host: String,
    pub reason: String,
    /// The parts of `reason`.
    pub causes: Vec<Cause>,
}

/// A part of an [`AgentReason`], without the details that differ between agents.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Cause {
    pub phrase: String,
    /// One sentence with the next step.
    pub remedy: Option<String>,
}

/// A request to start a run of a job.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StartRun {
    /// Variables for the tasks of this run. They replace the job's variables of the same names.
    pub env: BTreeMap<String, String>,
}

/// The place of a run that waits.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct RunWait {
    /// Counts from 1. The gangs of a role share one queue; any other job has its own queue.
    pub place: u32,
    /// A phrase such as `waits for the end of run 3`.
    pub reason: String,
}

/// A run of a job.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct Run {
    /// Counts the runs of the job, from 1.
    pub number: u64,
    pub state: RunState,
    /// The time of the request, or the scheduled time.
    pub started_at: Timestamp,
    /// The launch of the run's first task. Old records of runs lack it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, ts(optional))]
    pub launched_at: Option<Timestamp>,
    pub ended_at: Option<Timestamp>,
    /// Number of tasks that have succeeded. A gang counts only its latest attempt.
    pub succeeded: u32,
    /// Number of tasks that have failed, or of a gang's attempts that have failed.
    pub failed: u32,
    /// Number of a gang's latest attempt, from 1. It is 0 before the first attempt.
    #[serde(default, skip_serializing_if = "is_zero")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub attempt: u32,
    /// Number of the tasks of a gang's attempt. It is 0 before the first attempt.
    #[serde(default, skip_serializing_if = "is_zero")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub size: u32,
    /// The reason why the last interrupted attempt of a gang has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, ts(optional))]
    pub interruption: Option<String>,
    /// The names of the run's own variables.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub variables: Vec<String>,
    /// Set while an active run waits for its turn, or its gang waits for resources.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, ts(optional))]
    pub waiting: Option<RunWait>,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// The state of a [`Run`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub enum RunState {
    Active,
    Succeeded,
    Failed,
    Stopped,
}
