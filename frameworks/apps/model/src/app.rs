//! The definition of an app, pod or job.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mezzo_journal::{Subject, SubjectKind};
use mezzo_text::OutOfMemory;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::defaults::Defaulted;
use crate::{
    Artifact, COMPOSE_SERVICE_LABEL, Check, Container, ContainerVolume, EnvValue,
    ExecutorResources, Extensions, HealthCheck, ImageDigests, KillSelection, Limit, Network,
    PathId, PersistentVolume, PodContainer, PodVolume, PortDefinition, ReadinessCheck, Residency,
    ResourceLimits, Secret, Timestamp, UnreachableStrategy, UpgradeStrategy, VolumeMode,
};

/// Names and values that describe an app, a port or a network.
pub type Labels = BTreeMap<String, String>;

/// Default of `preStop.wait` for apps with routes, VIPs or a name on the cluster network. All
/// routers and agents learn of the stop, and short requests end, in this time.
const ROUTED_DRAIN_TIME: Duration = Duration::from_secs(2);

/// The complete definition of an app, with the fields, defaults and field order of Marathon 1.10.
///
/// Read requests with a [`Parser`](crate::Parser), and write responses with
/// [`to_json`](Self::to_json). The serde implementations are lossless and meant for storage; they
/// do not validate.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(default, rename_all = "camelCase")]
pub struct App {
    pub id: PathId,
    /// Reservations that the app may use: `*` for unreserved resources, and its own role. `None`
    /// allows both.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub accepted_resource_roles: Option<BTreeSet<String>>,
    /// Command line that runs without a shell.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub args: Vec<String>,
    pub backoff_factor: f64,
    pub backoff_seconds: u32,
    /// Command line for `/bin/sh -c`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cmd: Option<String>,
    /// Each constraint is `[field, operator]` or `[field, operator, value]`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub constraints: Vec<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub container: Option<Container>,
    /// Makes the definition a pod. Its own command, image, checks, ports and resources are then
    /// empty.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub containers: Vec<PodContainer>,
    #[serde(rename = "volumes", skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub pod_volumes: Vec<PodVolume>,
    pub cpus: f64,
    /// Apps and groups that are deployed before this app.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub dependencies: BTreeSet<PathId>,
    /// Size of the sandbox in MiB.
    pub disk: f64,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub env: BTreeMap<String, EnvValue>,
    /// Path of a custom executor. Empty or `//cmd` if the agent runs the command itself.
    pub executor: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub executor_resources: Option<ExecutorResources>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub fetch: Vec<Artifact>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub health_checks: Vec<HealthCheck>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check: Option<Check>,
    pub instances: u32,
    pub labels: Labels,
    pub max_launch_delay_seconds: u32,
    /// Memory in MiB.
    pub mem: f64,
    pub gpus: u32,
    pub networks: Vec<Network>,
    /// Set exactly if the app uses the host's network. [`ports`](Self::ports) covers all networks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port_definitions: Option<Vec<PortDefinition>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub readiness_checks: Vec<ReadinessCheck>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub residency: Option<Residency>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resource_limits: Option<ResourceLimits>,
    /// True if the ports of `port_definitions` are also the host ports.
    pub require_ports: bool,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub secrets: BTreeMap<String, Secret>,
    /// The versions that tasks receive, by the name of the stored secret. Only the scheduler sets
    /// this field.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub secret_versions: BTreeMap<String, u64>,
    /// The digests of the images that tasks run. Only the scheduler sets this field.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub image_digests: ImageDigests,
    /// The scheduler's record of the defaults in use. It is not below `mezzo`, where 0.3 would
    /// refuse it.
    #[serde(skip_serializing_if = "Defaulted::is_empty")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub defaulted: Defaulted,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task_kill_grace_period_seconds: Option<u32>,
    pub upgrade_strategy: UpgradeStrategy,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// Time of the last change.
    pub version: Timestamp,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version_info: Option<VersionInfo>,
    pub kill_selection: KillSelection,
    pub unreachable_strategy: UnreachableStrategy,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tty: Option<bool>,
    pub role: String,
    pub mezzo: Extensions,
}

/// The times of an app's last changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct VersionInfo {
    pub last_scaling_at: Timestamp,
    /// Time of the last change that restarted the instances.
    pub last_config_change_at: Timestamp,
}

impl Default for App {
    fn default() -> App {
        App {
            id: PathId::root(),
            accepted_resource_roles: None,
            args: Vec::new(),
            backoff_factor: 1.15,
            backoff_seconds: 1,
            cmd: None,
            constraints: Vec::new(),
            container: None,
            containers: Vec::new(),
            pod_volumes: Vec::new(),
            cpus: 1.0,
            dependencies: BTreeSet::new(),
            disk: 0.0,
            env: BTreeMap::new(),
            executor: String::new(),
            executor_resources: None,
            fetch: Vec::new(),
            health_checks: Vec::new(),
            check: None,
            instances: 1,
            labels: Labels::new(),
            max_launch_delay_seconds: 300,
            mem: 128.0,
            gpus: 0,
            networks: Vec::new(),
            port_definitions: None,
            readiness_checks: Vec::new(),
            residency: None,
            resource_limits: None,
            require_ports: false,
            secrets: BTreeMap::new(),
            secret_versions: BTreeMap::new(),
            image_digests: ImageDigests::new(),
            defaulted: Defaulted::default(),
            task_kill_grace_period_seconds: None,
            upgrade_strategy: UpgradeStrategy::default(),
            user: None,
            version: Timestamp::default(),
            version_info: None,
            kill_selection: KillSelection::default(),
            unreachable_strategy: UnreachableStrategy::default(),
            tty: None,
            role: "*".to_owned(),
            mezzo: Extensions::default(),
        }
    }
}

impl App {
    /// Returns the fields that Marathon would return, and the fields that Mezzo adds only if
    /// `with_mezzo` is true.
    pub fn to_json(&self, with_mezzo: bool) -> serde_json::Map<String, Value> {
        let Ok(Value::Object(mut fields)) = serde_json::to_value(self) else {
            unreachable!("an app is a struct, and all its maps have texts as keys");
        };
        if !with_mezzo {
            fields.shift_remove("mezzo");
            fields.shift_remove("secretVersions");
            fields.shift_remove("imageDigests");
            fields.shift_remove("defaulted");
        }
        fields
    }

    /// Returns whether the definitions are equal apart from their versions.
    pub fn same_definition(&self, other: &App) -> bool {
        // A first record of defaults is no change, or each older app would change when reapplied.
        let has_records = !self.defaulted.is_empty() && !other.defaulted.is_empty();
        let defaulted = if has_records { other.defaulted } else { self.defaulted };

        let App { version, version_info, .. } = *self;
        *self == App { version, version_info, defaulted, ..other.clone() }
    }

    /// Returns whether the definition differs from `old` only by fewer instances.
    pub fn only_scales_down(&self, old: &App) -> bool {
        self.instances < old.instances
            && self.same_definition(&App { instances: self.instances, ..old.clone() })
    }

    /// Returns whether a task of `old` may become a task of this definition by a resize.
    pub fn can_resize(&self, old: &App) -> bool {
        self.mezzo.resize_in_place == Some(true)
            && self.same_release(&App { cpus: self.cpus, mem: self.mem, ..old.clone() })
    }

    /// Returns the version of the last change that restarted the instances.
    pub fn config_version(&self) -> Timestamp {
        self.version_info.map_or(self.version, |info| info.last_config_change_at)
    }

    /// Returns the name of the container image.
    pub fn image(&self) -> Option<&str> {
        Some(&self.docker()?.image)
    }

    /// Returns `container.docker`.
    pub fn docker(&self) -> Option<&crate::Docker> {
        self.container.as_ref()?.docker.as_ref()
    }

    /// Returns the volumes of all kinds.
    pub fn volumes(&self) -> &[ContainerVolume] {
        self.container.as_ref().map_or(&[], |container| &container.volumes)
    }

    /// Returns the host paths that the agent must allow, each with `true` if it is read-only.
    /// Marathon's definitions are placed without regard to their host paths.
    pub fn required_host_paths(&self) -> impl Iterator<Item = (&str, bool)> {
        let is_checked = self.labels.contains_key(COMPOSE_SERVICE_LABEL) || self.gang().is_some();
        let volumes = if is_checked { self.volumes() } else { &[] };
        volumes.iter().filter_map(|volume| {
            let path = volume.host_path.as_deref().filter(|path| path.starts_with('/'))?;
            Some((path, volume.mode == Some(VolumeMode::Ro)))
        })
    }

    /// Returns the settings of the container that the agent must allow. Marathon's definitions and
    /// services that have not been [migrated](Self::carried_over) are placed without regard to
    /// them.
    pub fn container_needs(&self) -> Vec<mezzo_types::ContainerNeed> {
        let is_service =
            self.labels.contains_key(COMPOSE_SERVICE_LABEL) && self.mezzo.image_volumes.is_some();
        if !is_service && self.gang().is_none() {
            return Vec::new();
        }

        let owners = self.mezzo.file_owners.values().map(|owner| owner.uid.max(owner.gid));
        let mut needs = Vec::from_iter(owners.map(mezzo_types::ContainerNeed::Id));

        // Each offer asks again, so the usual service must not build its container.
        let is_usual = |key: &str| matches!(key, "init" | "hostname" | "entrypoint" | "workdir");
        let has_usual_settings = self.docker().is_some_and(|docker| {
            !docker.privileged && docker.parameters.iter().all(|parameter| is_usual(&parameter.key))
        });
        if has_usual_settings
            && self.container.as_ref().is_some_and(|container| container.linux_info.is_none())
            && self.required_host_paths().next().is_none()
        {
            return needs;
        }
        needs.extend(self.container_request().map(|request| request.needs()).unwrap_or_default());
        needs
    }

    /// Returns the volumes that are created on reserved disk space, with their names.
    pub fn persistent_volumes(&self) -> impl Iterator<Item = (&String, &PersistentVolume)> {
        let of_app =
            self.volumes().iter().map(|volume| (&volume.container_path, &volume.persistent));
        let of_pod = self.pod_volumes.iter().map(|volume| (&volume.name, &volume.persistent));
        of_app.chain(of_pod).filter_map(|(name, persistent)| Some((name, persistent.as_ref()?)))
    }

    /// Returns the step that gives the tasks more memory after this `end`.
    pub fn memory_remedy(&self, end: OutOfMemory) -> String {
        if self.is_pod() {
            return "raise the container's `mem`, and run `mezzo app apply -f FILE`".to_owned();
        }
        if let Some(ResourceLimits { mem: Some(Limit::Unlimited), .. }) = self.resource_limits {
            return "its machine was full; raise `mem_reservation` in the Compose file or `mem` in \
                    the definition, and run `mezzo app apply -f FILE`"
                .to_owned();
        }
        // `--mem` sets only the request, which cannot exceed a separate limit.
        if let Some(ResourceLimits { mem: Some(Limit::Amount(_)), .. }) = self.resource_limits {
            return "raise `mem_limit` in the Compose file or `resourceLimits.mem` in the \
                    definition, and run `mezzo app apply -f FILE`"
                .to_owned();
        }

        let (noun, id) = match &self.mezzo.job {
            // `mezzo app run` copies the limit of an app.
            Some(job) if job.one_off.is_some() => ("app", "APP"),
            Some(_) => ("job", self.id.as_str()),
            None => ("app", self.id.as_str()),
        };
        let size = end.suggested_size();
        format!("run `mezzo {noun} update {id} --mem {size}`, or raise `mem_limit` in Compose")
    }

    /// Returns whether persistent volumes bind each instance to its agent.
    pub fn is_resident(&self) -> bool {
        self.persistent_volumes().next().is_some()
    }

    /// Returns whether the label `MARATHON_SINGLE_INSTANCE_APP` forbids a second instance.
    pub fn is_single_instance(&self) -> bool {
        self.labels.get("MARATHON_SINGLE_INSTANCE_APP").is_some_and(|value| value == "true")
    }

    /// Returns whether an update stops an instance first if the strategy leaves no room, because
    /// the replacement may need the instance's host port. Apps from `/v2` get an additional
    /// instance instead, as in Marathon.
    pub fn frees_host_port_first(&self) -> bool {
        self.upgrade_strategy.maximum_over_capacity == 0.0
            && self.upgrade_strategy.minimum_health_capacity < 1.0
            && self.mezzo.has_rollback_defaults()
            && self.ports().any(|port| port.host_port > Some(0))
    }

    /// Returns the path of the custom executor, if the app has one.
    pub fn custom_executor(&self) -> Option<&str> {
        Some(self.executor.as_str()).filter(|path| !matches!(*path, "" | "//cmd"))
    }

    /// Returns whether routers must expect times in which no instance accepts connections. A
    /// Compose service may stop before its successor starts, and gets requests before it listens.
    pub fn listens_late(&self) -> bool {
        self.labels.contains_key(COMPOSE_SERVICE_LABEL) && self.instances > 0 && !self.may_sleep()
    }

    /// Returns the time between the removal of an instance from routing and its kill.
    pub fn drain_time(&self) -> Duration {
        let has_clients = !self.mezzo.routes.is_empty()
            || (self.joins_cluster() && self.mezzo.job.is_none())
            || self.vips().next().is_some();
        let default = if has_clients { ROUTED_DRAIN_TIME } else { Duration::ZERO };
        self.mezzo.pre_stop.as_ref().and_then(|stop| stop.wait).map_or(default, |wait| wait.0)
    }
}

/// Returns the subject of an app's entries in the journal.
pub fn subject_of(app: &App) -> Subject {
    let kind = if app.mezzo.job.is_some() { SubjectKind::Job } else { SubjectKind::App };
    Subject::new(kind, app.id.as_str(), &app.role)
}
