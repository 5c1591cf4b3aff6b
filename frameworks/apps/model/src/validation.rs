//! The rules for a single app. They include the master's rules for tasks, so that a mistake is
//! reported to the author of the definition, and not as a failed task.
//!
//! Marathon stores some definitions that it cannot run, which are refused here: no command and no
//! image, a check of a missing port, or two volumes at one path. Constraints with an empty pattern
//! or a count of 0 are refused too. Errors have Marathon's form, but other words.
//!
//! Other definitions are valid only here: up to 8 health checks of any kind, and `DOCKER`
//! containers with GPUs, `pullConfig` or `check`.

mod autoscale;
mod checks;
mod container;
mod extensions;
mod files;
mod gang;
mod mounts;
mod network;
mod pod;
mod routes;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use mezzo_types::{SecretName, SecretNameError, UNRESERVED_ROLE};

pub use self::files::{FILES_BYTES_MAX, FILES_MAX};
use crate::demand::parse_constraint;
use crate::{App, DiskType, EnvValue, Invalid, PersistentVolume, UnreachableStrategy};

/// Maximum number of instances of an app, and of tasks of a job's run. The scheduler keeps a record
/// of each.
const INSTANCES_MAX: f64 = 100_000.0;
/// Maximum amount of a resource. Sums of such amounts still fit into a `Scalar`.
const AMOUNT_MAX: f64 = 1e10;
/// Maximum number of constraints of an app and its volumes. Each may be a regular expression to
/// compile.
const CONSTRAINTS_MAX: usize = 32;

impl App {
    /// Checks a definition that has changed since the [`Parser`](crate::Parser) read it.
    pub fn validate(&self) -> Result<(), Invalid> {
        let mut errors = Invalid::default();
        errors.require(!self.id.is_root(), "/id", "must not be the root group");
        let is_independent = !self.dependencies.contains(&self.id);
        errors.require(is_independent, "/dependencies", "must not contain the app itself");

        let parts = [
            command,
            environment,
            resources,
            constraints,
            strategies,
            residency,
            network::validate,
            checks::validate,
            routes::validate,
            extensions::validate,
            gang::validate,
            autoscale::validate,
            mounts::validate,
            files::contents,
            files::secret_modes,
            files::owners,
            expansion,
            pod::validate,
            container::validate,
            files::paths,
        ];

        for validate in parts {
            validate(self, &mut errors);
        }
        errors.into_result()
    }

    /// Checks that this definition may replace `old`. A resident app keeps its role and its
    /// volumes.
    pub fn validate_change(&self, old: &App) -> Result<(), Invalid> {
        let mut errors = Invalid::default();
        let rule = "cannot be added or removed; remove the app with its tasks and volumes, and create it again";
        errors.require(self.mezzo.job.is_some() == old.mezzo.job.is_some(), "/mezzo/job", rule);
        errors.require(
            self.gang().is_some() == old.gang().is_some(),
            "/mezzo/job/gang",
            "cannot be added or removed; remove the job, and create it again",
        );
        errors.require(self.mezzo.instances == old.mezzo.instances, "/mezzo/instances", rule);
        errors.require(self.is_pod() == old.is_pod(), "/containers", rule);

        errors.require(
            old.is_migrated_by(self) || fixed_volume_settings(self) == fixed_volume_settings(old),
            self.volumes_path(),
            "persistent volumes cannot be added or removed, and only the size of a volume of the type 'root' or 'path' can change; \
             create a new app, or remove this app first",
        );

        let keeps_role = !old.is_resident() || self.role == old.role;
        errors.require(keeps_role, "/role", "cannot change in an app with persistent volumes");
        errors.require(
            self.role == old.role
                || self.plugin_volumes().is_empty()
                || old.plugin_volumes().is_empty(),
            "/role",
            "cannot change, because the app's external volumes belong to its role",
        );
        errors.into_result()
    }

    /// Returns the field of the definition that lists the persistent volumes.
    pub fn volumes_path(&self) -> &'static str {
        if self.is_pod() { "/volumes" } else { "/container/volumes" }
    }
}

/// Returns the persistent volumes by name, without the sizes that can change.
fn fixed_volume_settings(app: &App) -> BTreeMap<&String, PersistentVolume> {
    let settings = app.persistent_volumes().map(|(name, volume)| {
        let size = if volume.disk == DiskType::Mount { volume.size } else { 0 };
        (name, PersistentVolume { size, ..volume.clone() })
    });
    settings.collect()
}

fn command(app: &App, errors: &mut Invalid) {
    if let Some(cmd) = &app.cmd {
        errors.require(cmd.len() > 1, "/cmd", "must have at least 2 characters");
        errors.require(app.args.is_empty(), "/cmd", "cannot be combined with args");
        no_zero_byte(errors, "/cmd", cmd);
    } else if app.args.is_empty() && app.image().is_none() && !app.is_pod() {
        errors.add("/cmd", "is missing; an app needs cmd, args or container.docker.image");
    }

    errors.each("/args", &app.args, |argument, errors| no_zero_byte(errors, "", argument));
    errors.each("/fetch", &app.fetch, |artifact, errors| text(errors, "/uri", &artifact.uri));
    if let Some(user) = &app.user {
        text(errors, "/user", user);
    }
}

fn environment(app: &App, errors: &mut Invalid) {
    for (name, value) in &app.env {
        let path = format!("/env/{name}");
        let is_name = !name.is_empty() && !name.contains(['=', '\0']);
        errors.require(is_name, &path, "the name must not be empty, or contain '=' or a zero byte");
        match value {
            EnvValue::Text(value) => no_zero_byte(errors, &path, value),
            EnvValue::Secret(reference) => secret(app, errors, &path, &reference.secret),
        }
    }

    for (name, value) in &app.labels {
        no_zero_byte(errors, &format!("/labels/{name}"), value);
    }

    for (name, secret) in &app.secrets {
        let path = format!("/secrets/{name}/source");
        text(errors, &path, &secret.source);
        // Other invalid names may be those of the agents' own secrets.
        if let Err(error @ SecretNameError::Service) = secret.source.parse::<SecretName>() {
            errors.add(path, error.to_string());
        }
    }
}

/// Must precede the rules that translate the definition, which they do only if it has no errors.
fn expansion(app: &App, errors: &mut Invalid) {
    if let Err(error) = app.check_expansion() {
        errors.add("/", format_args!("{error}; shorten them, or use 'fetch' for large data"));
    }
}

fn resources(app: &App, errors: &mut Invalid) {
    in_range(errors, "/instances", app.instances, 0.0..=INSTANCES_MAX);

    let executor = app.executor_resources.unwrap_or_default();
    for (path, amount, minimum) in [
        ("/cpus", app.cpus, if app.is_pod() { 0.0 } else { 0.001 }),
        ("/mem", app.mem, 0.0),
        ("/disk", app.disk, 0.0),
        ("/executorResources/cpus", executor.cpus, 0.1),
        ("/executorResources/mem", executor.mem, 32.0),
        ("/executorResources/disk", executor.disk, 10.0),
    ] {
        in_range(errors, path, amount, minimum..=AMOUNT_MAX);
    }

    for (name, limit) in app.limits().filter(|(_, limit)| limit.is_finite()) {
        let path = format!("/resourceLimits/{name}");
        in_range(errors, &path, limit, 0.0..=AMOUNT_MAX);

        let request = if name == "cpus" { app.cpus } else { app.mem };
        let key = if name == "cpus" { "cpus" } else { "mem_limit" };
        let rule = format!(
            "is {limit}, but must be at least the app's `{name}` of {request}; request less, or \
             raise the limit in the definition, which is `{key}` in a Compose file"
        );
        errors.require(limit >= request, path, rule);
    }

    if let Some(roles) = &app.accepted_resource_roles {
        let is_usable = |role: &String| role == UNRESERVED_ROLE || *role == app.role;
        let rule = format!("must list '*', the app's role '{}', or both", app.role);
        errors.require(
            !roles.is_empty() && roles.iter().all(is_usable),
            "/acceptedResourceRoles",
            rule,
        );
    }
}

fn constraints(app: &App, errors: &mut Invalid) {
    let of_volumes: usize =
        app.persistent_volumes().map(|(_, volume)| volume.constraints.len()).sum();
    if app.constraints.len() + of_volumes > CONSTRAINTS_MAX {
        errors.add(
            "/constraints",
            format!("an app and its volumes may have at most {CONSTRAINTS_MAX} constraints"),
        );
        return;
    }

    let parse = |words: &Vec<String>, errors: &mut Invalid| {
        errors.append(parse_constraint(words).err().unwrap_or_default());
    };
    errors.each("/constraints", &app.constraints, parse);
    errors.each("/container/volumes", app.volumes(), |volume, errors| {
        let constraints = volume.persistent.iter().flat_map(|volume| &volume.constraints);
        errors.each("/persistent/constraints", constraints, parse);
    });
}

fn strategies(app: &App, errors: &mut Invalid) {
    in_range(errors, "/backoffFactor", app.backoff_factor, 1.0..=f64::MAX);

    let strategy = app.upgrade_strategy;
    in_range(
        errors,
        "/upgradeStrategy/maximumOverCapacity",
        strategy.maximum_over_capacity,
        0.0..=1.0,
    );
    in_range(
        errors,
        "/upgradeStrategy/minimumHealthCapacity",
        strategy.minimum_health_capacity,
        0.0..=1.0,
    );

    if let UnreachableStrategy::Enabled { inactive_after_seconds, expunge_after_seconds } =
        app.unreachable_strategy
    {
        let path = "/unreachableStrategy/inactiveAfterSeconds";
        errors.require(
            inactive_after_seconds <= expunge_after_seconds,
            path,
            "must not exceed expungeAfterSeconds",
        );
    }

    if app.is_single_instance() {
        let reason = "because of the label MARATHON_SINGLE_INSTANCE_APP";
        errors.require(app.instances <= 1, "/instances", format!("must be 0 or 1 {reason}"));
        let stops_first =
            strategy.maximum_over_capacity == 0.0 && strategy.minimum_health_capacity == 0.0;
        errors.require(stops_first, "/upgradeStrategy", format!("both values must be 0 {reason}"));
    }
}

fn residency(app: &App, errors: &mut Invalid) {
    if !app.is_resident() {
        return;
    }

    let reason = "in an app with persistent volumes";
    let waits = app.unreachable_strategy == UnreachableStrategy::Disabled;
    let stops_first = app.upgrade_strategy.maximum_over_capacity == 0.0;
    errors.require(waits, "/unreachableStrategy", format_args!("must be \"disabled\" {reason}"));
    errors.require(
        stops_first,
        "/upgradeStrategy/maximumOverCapacity",
        format_args!("must be 0 {reason}"),
    );
    reservations(app, errors, reason);
}

/// Checks that the scheduler can reserve resources for the app.
fn reservations(app: &App, errors: &mut Invalid, reason: &str) {
    let can_reserve =
        app.accepted_resource_roles.as_ref().is_none_or(|roles| roles.contains(UNRESERVED_ROLE));
    errors.require(
        can_reserve,
        "/acceptedResourceRoles",
        format_args!("must contain '*' {reason}"),
    );
    errors.require(
        app.role != UNRESERVED_ROLE,
        "/role",
        format_args!("must not be '*' (see the scheduler's --mesos-role) {reason}"),
    );
}

/// Returns whether the containers can be translated into tasks in spite of `errors`, to find their
/// errors too.
fn can_translate(errors: &Invalid) -> bool {
    let unrelated = [
        "/acceptedResourceRoles",
        "/backoffFactor",
        "/cmd",
        "/constraints(",
        "/cpus",
        "/disk",
        "/healthChecks",
        "/instances",
        "/mem",
        "/readinessChecks",
        "/resourceLimits",
        "/unreachableStrategy",
        "/upgradeStrategy",
    ];
    errors.details.iter().all(|detail| unrelated.iter().any(|path| detail.path.starts_with(path)))
}

fn in_range(errors: &mut Invalid, path: &str, value: impl Into<f64>, range: RangeInclusive<f64>) {
    let value = value.into();
    let (minimum, maximum) = range.into_inner();
    errors.require(
        value >= minimum,
        path,
        format_args!("is {value}, but must be at least {minimum}"),
    );
    errors.require(
        value <= maximum,
        path,
        format_args!("is {value}, but must be at most {maximum}"),
    );
}

fn text(errors: &mut Invalid, path: &str, value: &str) {
    errors.require(!value.is_empty(), path, "must not be missing or empty");
    no_zero_byte(errors, path, value);
}

fn no_zero_byte(errors: &mut Invalid, path: &str, value: &str) {
    errors.require(!value.contains('\0'), path, "must not contain a zero byte");
}

/// Checks the field `secret` below `path`.
fn secret(app: &App, errors: &mut Invalid, path: &str, name: &str) {
    if !app.secrets.contains_key(name) {
        errors.add(format!("{path}/secret"), format!("'{name}' is not an entry of 'secrets'"));
    }
}

/// Checks the field `portIndex`.
fn port_index(app: &App, errors: &mut Invalid, index: usize) {
    match app.ports().count() {
        0 => errors.add("/portIndex", "needs a port, but the app has no ports"),
        ports if index >= ports => errors.add(
            "/portIndex",
            format!("is {index}, but must be less than {ports}, the number of ports"),
        ),
        _ => {}
    }
}

fn is_exactly_one<const N: usize>(alternatives: [bool; N]) -> bool {
    alternatives.into_iter().filter(|is_set| *is_set).count() == 1
}
