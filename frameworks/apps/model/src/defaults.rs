//! The one table of defaults for flags, the web form and Compose files. `/v2` and files in
//! Marathon's form keep Marathon's defaults, which [`App::default`] has.
//!
//! | Field | Default | Differs for Compose, because |
//! |---|---|---|
//! | Image's `VOLUME` | A volume for each instance, except of a job | Also for a job, which is a service there |
//! | Time to stop | [`GRACE_SECONDS`], or [`DATA_GRACE_SECONDS`] with data | |
//! | Update of replicas that share a volume | New instances start first | |
//! | Update with other data | An old instance stops first | |
//! | Update with a fixed host port | [`EXCLUSIVE_UPGRADE`] | |
//! | Any other update without data | New instances start first | Only with a route for a host. A file may rely on Docker never running a container twice |
//! | Ports | None, unless a route or a check needs a port | |
//! | CPUs | [`CPUS`], without a limit | [`COMPOSE_CPUS`] |
//! | Memory | [`MEM_MB`] as request and limit; [`GANG_MEM_MB_PER_GPU`] | No limit. Docker has none, so files do not state their needs |
//! | Health check | The image's `HEALTHCHECK`, else a connection to the first port | Only a route's port must open. Files also list ports that nothing uses |
//! | Failed health check | Replaces the instance | [Only reported](crate::Lifecycle::Compose). Files have checks that Docker never acts on |
//! | Exit with 0 | Starts the instance again | [Completes it](App::may_complete). Files have services that run once |
//! | First process | `mezzo-init` | [`COMPOSE_INIT`] |
//! | `HOST` and `PORT` variables | Set | [`COMPOSE_ADDRESS_VARIABLES`] |
//! | Clients | The cluster's policy | Only the services on the same networks, which is stricter |
//!
//! All ways share the remaining defaults: of rollbacks, launch delays, unreachable agents,
//! capabilities, and limits on processes.
//!
//! The scheduler applies the table to the fields that a request omits. Only the
//! translation of a Compose file knows which keys the file lacks, so it reads its exceptions here.

use std::ops::Not;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    App, COMPOSE_SERVICE_LABEL, Container, DockerCheck, Engine, HealthCheck, HealthProtocol,
    ImageVolumes, IpProtocol, Limit, Protocol, ResourceLimits, UpgradeFields, VolumeMode,
};

/// Time between the stop signal and SIGKILL, as in Docker.
pub const GRACE_SECONDS: u32 = 10;
/// The same time for an app with a writable volume, which may save its data when it stops.
pub const DATA_GRACE_SECONDS: u32 = 30;

/// CPU request of an instance.
pub const CPUS: f64 = 0.1;
/// Memory request of an instance in MiB.
pub const MEM_MB: u64 = 128;
/// Memory of a gang's task for each of its GPUs. `torchrun` starts a process for each GPU, and
/// [`MEM_MB`] is too small even for `torchrun` itself.
pub const GANG_MEM_MB_PER_GPU: f64 = 4096.0;

/// The strategy of an app whose new instances need a port or a volume of its old instances.
pub const EXCLUSIVE_UPGRADE: UpgradeFields =
    UpgradeFields { minimum_health_capacity: Some(0.5), maximum_over_capacity: Some(0.0) };

/// A check of the first port. All other checks have its times too, unless they set their own.
pub const HEALTH_CHECK: HealthCheck = HealthCheck {
    protocol: HealthProtocol::MesosTcp,
    port_index: Some(0),
    delay_seconds: 1,
    interval_seconds: 2,
    timeout_seconds: 20,
    grace_period_seconds: 60,
    max_consecutive_failures: 3,
    command: None,
    ignore_http1xx: None,
    path: None,
    port: None,
    ip_protocol: IpProtocol::IPv4,
};

/// CPU request of a Compose service. Docker reserves nothing, so a large project must fit on a
/// laptop.
pub const COMPOSE_CPUS: f64 = 0.05;
/// As in Docker, the command of a service is PID 1. Images with s6-overlay depend on that.
pub const COMPOSE_INIT: bool = false;
/// Docker sets no `HOST` or `PORT`, and many images would listen on the addresses in them.
pub const COMPOSE_ADDRESS_VARIABLES: bool = false;

/// The defaults that a request asks for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub enum DefaultSet {
    #[default]
    Marathon,
    /// The table, for flags and the web form.
    Mezzo,
    /// The table, for the translation of a Compose file.
    Compose,
}

impl DefaultSet {
    pub(crate) fn is_marathon(&self) -> bool {
        *self == DefaultSet::Marathon
    }
}

/// The parts of an app that its user has left to the table. They follow the app's image, ports and
/// volumes. An app from `/v2` or from Mezzo 0.3 begins without such parts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default, rename_all = "camelCase")]
pub struct Defaulted {
    /// `taskKillGracePeriodSeconds`.
    #[serde(skip_serializing_if = "Not::not")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub grace_period: bool,
    #[serde(skip_serializing_if = "Not::not")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub health_checks: bool,
    /// See [`App::overlaps_replicas`].
    #[serde(skip_serializing_if = "Not::not")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub update_order: bool,
}

impl Defaulted {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Defaulted::default()
    }
}

/// The fields of the table that a request lacks, before it is merged with the stored app.
pub(crate) struct Omissions {
    set: DefaultSet,
    /// True if the request names only the fields that change.
    is_partial: bool,
    fields: Defaulted,
    image_volumes: bool,
    upgrade_strategy: bool,
}

impl Omissions {
    /// `null` turns a feature off, so it is no omission. Only the grace period cannot be off.
    pub fn of(request: &Value, set: DefaultSet, is_partial: bool) -> Omissions {
        let lacks = |key| request["mezzo"].get(key).is_none();
        let fields = Defaulted {
            grace_period: request["taskKillGracePeriodSeconds"].is_null(),
            health_checks: request.get("healthChecks").is_none() && lacks("healthcheck"),
            update_order: lacks("overlapWriters"),
        };
        let upgrade_strategy = request.get("upgradeStrategy").is_none() && lacks("stopFirst");
        let image_volumes = lacks("imageVolumes");
        Omissions { set, is_partial, fields, image_volumes, upgrade_strategy }
    }

    /// Fills in the fixed values, which must precede Marathon's defaults. `app` was read from
    /// `body`.
    pub fn fill_in(&self, app: &mut App, body: &Value, old: Option<&App>) {
        if self.set != DefaultSet::Mezzo || app.is_pod() {
            return;
        }

        if body["cpus"].is_null() {
            app.cpus = CPUS;
            let limits =
                app.resource_limits.get_or_insert(ResourceLimits { cpus: None, mem: None });
            limits.cpus.get_or_insert(Limit::Unlimited);
        }
        if body["mem"].is_null() {
            let is_training = app.gang().is_some() && app.gpus > 0;
            app.mem =
                if is_training { GANG_MEM_MB_PER_GPU * f64::from(app.gpus) } else { MEM_MB as f64 };
        }
        for (index, check) in app.health_checks.iter_mut().enumerate() {
            fill_in_times(check, &body["healthChecks"][index]);
        }

        let gains_image = app.image().is_some() && old.is_none_or(|old| old.image().is_none());
        if self.image_volumes && gains_image && app.mezzo.job.is_none() {
            app.mezzo.image_volumes.get_or_insert_with(ImageVolumes::default);
        }

        // The scheduler knows the users of all other volumes, but not those of an agent's path.
        let gains_path = writes_host_path(app)
            && old.is_none_or(|old| old.defaulted.update_order && !writes_host_path(old));
        if self.upgrade_strategy && gains_path && app.mezzo.job.is_none() {
            app.mezzo.stop_first.get_or_insert(1);
        }

        if !needs_port(app) && old.is_none_or(|old| old.ports().next().is_none()) {
            prevent_default_port(app);
        }
    }

    /// Records the parts of a complete `app` that follow the table, and gives them their values.
    pub fn record(&self, app: &mut App, old: Option<&App>) {
        let mut parts = match old {
            Some(old) => self.remaining_parts(app, old),
            // A backup has all values, but only this record tells the order of updates.
            None if self.set.is_marathon() => {
                Defaulted { update_order: app.defaulted.update_order, ..Defaulted::default() }
            }
            None => self.fields,
        };
        parts.health_checks &= app.mezzo.job.is_none() && app.mezzo.healthcheck.is_none();
        parts.update_order &= self.fields.update_order && app.mezzo.job.is_none();

        app.defaulted = if app.is_pod() { Defaulted::default() } else { parts };
        app.follow_defaults(old);
    }

    /// Returns the parts of a stored app that its user still leaves to the table.
    fn remaining_parts(&self, app: &App, old: &App) -> Defaulted {
        let omitted = self.fields;
        let grace = app.task_kill_grace_period_seconds;

        let (grace_period, health_checks) = match self.set {
            DefaultSet::Compose => (omitted.grace_period, false),
            // Marathon's form states all values, so any new release makes them the user's.
            DefaultSet::Marathon if app.same_release(old) => return old.defaulted,
            DefaultSet::Marathon => (false, false),
            DefaultSet::Mezzo if self.is_partial => (
                omitted.grace_period && (grace.is_none() || old.has_default_grace()),
                omitted.health_checks && old.defaulted.health_checks,
            ),
            // The web form sends the stored values back.
            DefaultSet::Mezzo => (
                grace.is_none()
                    || (grace == old.task_kill_grace_period_seconds && old.has_default_grace()),
                app.health_checks == old.health_checks && old.defaulted.health_checks,
            ),
        };
        Defaulted { grace_period, health_checks, ..old.defaulted }
    }
}

impl App {
    /// Sets the [defaulted](Defaulted) values. A value of `old` stays until the table's answer for
    /// the app changes, so an unrelated change never applies a newer default.
    pub fn follow_defaults(&mut self, old: Option<&App>) {
        if self.defaulted.grace_period {
            // A migration alone restarts no task.
            let keeps = |old: &&App| {
                old.has_default_grace()
                    && (old.default_grace() == self.default_grace() || old.is_migrated_by(self))
            };
            self.task_kill_grace_period_seconds = match old.filter(keeps) {
                Some(old) => old.task_kill_grace_period_seconds,
                None => Some(self.default_grace()),
            };
        }

        if self.defaulted.health_checks {
            let check = self.default_check();
            self.health_checks = match old.filter(|old| old.default_check() == check) {
                Some(old) => old.health_checks.clone(),
                None => Vec::from_iter(check),
            };
        }
    }

    /// Returns whether new instances start first by default, because the replicas write to their
    /// volumes at the same time anyway.
    pub fn overlaps_replicas(&self) -> bool {
        // Each Compose service has `stopFirst`, whereas any other app has it from its user.
        let may_start_first = self.upgrade_strategy.maximum_over_capacity > 0.0
            && (self.mezzo.stop_first.is_none() || self.labels.contains_key(COMPOSE_SERVICE_LABEL));

        self.defaulted.update_order
            && may_start_first
            && self.instances > 1
            && self.writes_only_shared_mounts()
    }

    /// Returns whether the grace period is no choice of the user. Mezzo 0.3 has not recorded that,
    /// but has left the field empty, or has given Docker's default to a Compose service.
    fn has_default_grace(&self) -> bool {
        let is_old_service =
            self.defaulted.is_empty() && self.labels.contains_key(COMPOSE_SERVICE_LABEL);
        match self.task_kill_grace_period_seconds {
            None => true,
            Some(seconds) => {
                self.defaulted.grace_period || (is_old_service && seconds == GRACE_SECONDS)
            }
        }
    }

    fn default_grace(&self) -> u32 {
        // The `preStop` command runs within the same time.
        let is_slow = self.has_data() || self.mezzo.pre_stop_command().is_some();
        if is_slow { DATA_GRACE_SECONDS } else { GRACE_SECONDS }
    }

    /// The `HEALTHCHECK` describes the image's own program, so it does not judge another command.
    fn default_check(&self) -> Option<HealthCheck> {
        let mut parameters = self.docker().into_iter().flat_map(|docker| &docker.parameters);
        let runs_own_command = self.cmd.is_some()
            || !self.args.is_empty()
            || parameters.any(|parameter| parameter.key == "entrypoint");
        let declared = if runs_own_command { None } else { self.declared_image() };
        let of_image = declared.and_then(|image| image.healthcheck.as_ref());

        let listens = self.ports().next().is_some_and(|port| port.protocol != Protocol::Udp);
        of_image
            .and_then(|check| DockerCheck::default().complete(check, false))
            .or(listens.then_some(HEALTH_CHECK))
    }
}

fn writes_host_path(app: &App) -> bool {
    app.volumes().iter().any(|volume| {
        volume.host_path.as_ref().is_some_and(|path| path.starts_with('/'))
            && volume.mode.unwrap_or_default() == VolumeMode::Rw
    })
}

/// An empty list prevents Marathon's default port, whose health check would kill a worker.
fn prevent_default_port(app: &mut App) {
    app.port_definitions.get_or_insert_default();
    if !app.uses_host_network() {
        app.container.get_or_insert(Container { engine: Engine::Mesos, ..Container::default() });
    }
    if let Some(container) = &mut app.container {
        container.port_mappings.get_or_insert_default();
    }
}

fn needs_port(app: &App) -> bool {
    let checks_port =
        |check: &HealthCheck| check.protocol != HealthProtocol::Command && check.port.is_none();
    !app.mezzo.routes.is_empty() || app.health_checks.iter().any(checks_port)
}

fn fill_in_times(check: &mut HealthCheck, request: &Value) {
    for (key, field, default) in [
        ("delaySeconds", &mut check.delay_seconds, HEALTH_CHECK.delay_seconds),
        ("intervalSeconds", &mut check.interval_seconds, HEALTH_CHECK.interval_seconds),
        ("timeoutSeconds", &mut check.timeout_seconds, HEALTH_CHECK.timeout_seconds),
        ("gracePeriodSeconds", &mut check.grace_period_seconds, HEALTH_CHECK.grace_period_seconds),
    ] {
        if request[key].is_null() {
            *field = default;
        }
    }
}
