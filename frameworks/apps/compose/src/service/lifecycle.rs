//! Decides between an app and a job, and translates restarts, replicas and dependencies.
//!
//! A service becomes a job that runs once for each release if another service awaits its
//! completion, or if it has `mode: replicated-job`. A service with `restart: "no"` that is stored
//! as such a job stays a job. A scheduled job runs with a release only if another service awaits
//! it. An app and a job cannot turn into each other; the user removes the service first.
//!
//! `on-failure:N` and `max_attempts` limit the restarts of all replicas together.
//!
//! `service_started`, `links` and `volumes_from` wait until one instance of the new release has
//! started. `service_healthy` waits until all its instances are ready, and that service never
//! completes.

use std::collections::BTreeSet;

use mezzo_apps_model::{GiveUp, InstanceRule, JobFields, Lifecycle, RestartPolicy, Seconds};

use super::Service;
use crate::node::YamlNode;

const STARTED: &str = "service_started";
const HEALTHY: &str = "service_healthy";
const COMPLETED: &str = "service_completed_successfully";
/// Number of retries of a job with `restart: on-failure`. Docker has no limit, but a deployment
/// must end.
const JOB_RETRIES: u32 = 10;
/// The keys of `deploy` that show that a file is meant for Swarm. Compose itself reads the others.
const SWARM_KEYS: [&str; 4] = ["mode", "placement", "rollback_config", "update_config"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum RestartKey {
    Never,
    OnFailure,
    Always,
}

/// `restart`, or `deploy.restart_policy`.
struct Policy<'a> {
    origin: YamlNode<'a>,
    restart: Option<RestartKey>,
    attempts: Option<u32>,
}

impl<'a> Policy<'a> {
    fn read(service: &YamlNode<'a>) -> Policy<'a> {
        let swarm = service.get("deploy").get("restart_policy");
        let origin = swarm.get("condition").or(service.get("restart"));
        let parsed = origin.parse("'no', 'always', 'unless-stopped' or 'on-failure[:N]'", |text| {
            Some(match text {
                "no" | "none" | "false" => (RestartKey::Never, Some(0)),
                "always" | "unless-stopped" | "any" => (RestartKey::Always, None),
                "on-failure" => (RestartKey::OnFailure, None),
                _ => (RestartKey::OnFailure, Some(text.strip_prefix("on-failure:")?.parse().ok()?)),
            })
        });

        let (restart, attempts) = parsed.unzip();
        let max_attempts = swarm.get("max_attempts").count().filter(|count| *count > 0);
        Policy { origin, restart, attempts: attempts.flatten().or(max_attempts) }
    }
}

/// The way in which a service runs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LifecycleKind {
    App,
    /// A job that runs once for each release.
    Migration,
    /// A job that `x-mezzo.job` describes, usually with a schedule.
    Job,
}

impl LifecycleKind {
    fn of(service: &Service<'_>, restart: Option<RestartKey>) -> LifecycleKind {
        let job = service.extension("job");
        let is_scheduled = !job["schedule"].is_null();

        // A stored job stays a job, although `restart: "no"` alone makes no job.
        let stored = service.project.deployed.app(&service.definition.id);
        let stays_migration = restart == Some(RestartKey::Never)
            && stored.is_some_and(|stored| stored.mezzo.runs_on_deploy());
        let is_declared = service.node.value["deploy"]["mode"] == "replicated-job";

        if is_awaited(service, COMPLETED) || ((is_declared || stays_migration) && !is_scheduled) {
            LifecycleKind::Migration
        } else if job.is_null() {
            LifecycleKind::App
        } else {
            LifecycleKind::Job
        }
    }
}

pub(super) fn write(service: &mut Service<'_>) {
    let deploy = service.node.get("deploy");
    let mode = deploy.get("mode").choice(&["replicated", "global", "replicated-job"]);
    let replicas = deploy.get("replicas").or(service.node.get("scale"));
    let count = replicas.count().unwrap_or(1);

    let policy = Policy::read(service.node);
    let swarm = deploy.get("restart_policy");
    service.definition.backoff_seconds = swarm.get("delay").seconds();
    let window = swarm.get("window").seconds().filter(|seconds| *seconds > 0);

    match LifecycleKind::of(service, policy.restart) {
        LifecycleKind::App => write_app(service, &policy, count, window),
        kind => write_job(service, &policy, count, kind),
    }
    check_stored_kind(service);

    if service.definition.mezzo.restart.is_none() {
        swarm.ignore(
            &["window"],
            "it applies only to the max_attempts of a service that keeps running",
        );
    }

    if mode == Some("global") {
        service.definition.mezzo.instances = Some(InstanceRule::Every);
        if count > 1 {
            replicas.error("cannot be combined with `mode: global`");
        }
    }

    dependencies(service);
}

fn write_app(service: &mut Service<'_>, policy: &Policy<'_>, count: u32, window: Option<u32>) {
    // `docker compose config` adds an empty `placement` to each `deploy`.
    let deploy = service.node.peek("deploy");
    let is_for_swarm = SWARM_KEYS.iter().any(|key| deploy.peek(key).is_set());
    // Docker does not restart a service without a policy, but a cluster should after a failure.
    let default = if is_for_swarm { RestartKey::Always } else { RestartKey::OnFailure };

    // An exit must not satisfy `service_healthy`.
    let may_complete =
        policy.restart.unwrap_or(default) != RestartKey::Always && !is_awaited(service, HEALTHY);

    service.definition.instances = Some(count);
    let settings = &mut service.definition.mezzo;
    settings.lifecycle = (!is_for_swarm).then_some(Lifecycle::Compose);
    settings.may_complete = may_complete;
    if let Some(attempts) = policy.attempts {
        let within = window.map(|seconds| Seconds::new(seconds.into()));
        settings.restart = Some(RestartPolicy { attempts, within, then: GiveUp::Stop });
    }
}

fn write_job(service: &mut Service<'_>, policy: &Policy<'_>, count: u32, kind: LifecycleKind) {
    let is_migration = kind == LifecycleKind::Migration;
    if is_migration && policy.restart == Some(RestartKey::Always) {
        policy.origin.error("must be \"no\" or on-failure in a service that runs to completion");
    }

    // `replicas: 0` keeps Docker from starting a service that has a schedule here.
    let count = if is_migration { count } else { count.max(1) };
    let default_retries =
        if policy.restart == Some(RestartKey::OnFailure) { JOB_RETRIES } else { 0 };
    service.definition.mezzo.lifecycle = Some(Lifecycle::Compose);
    service.definition.mezzo.job = Some(JobFields {
        completions: Some(count),
        parallelism: Some(count),
        retries: Some(policy.attempts.unwrap_or(default_retries)),
        run_on_deploy: Some(is_migration),
        ..JobFields::default()
    });
}

/// Returns whether another service depends on a service with `condition`. All profiles count,
/// because a stored app cannot become a job.
fn is_awaited(service: &Service<'_>, condition: &str) -> bool {
    let mut services = service.project.all_services.as_object().into_iter().flatten();
    services.any(|(_, other)| other["depends_on"][service.name]["condition"] == condition)
}

fn check_stored_kind(service: &Service<'_>) {
    let Some(stored) = service.project.deployed.app(&service.definition.id) else { return };
    if stored.mezzo.job.is_some() == service.is_job() {
        return;
    }

    let (old, new) = if service.is_job() { ("app", "a job") } else { ("job", "an app") };
    service.node.error(format!(
        "is now {new}, and cannot replace the {old} {id}; first run `mezzo {old} rm {id}`, which \
         keeps the volumes of the project",
        id = stored.id
    ));
}

fn dependencies(service: &mut Service<'_>) {
    let project = service.project;
    let mut entries = service.node.get("depends_on").names();
    let links = ["links", "volumes_from"].into_iter().flat_map(|key| service.node.get(key).names());
    for (link, origin) in links {
        entries.push((link.split(':').next().unwrap_or_default().to_owned(), origin));
    }

    let mut ids = BTreeSet::new();
    let mut awaited_fully = BTreeSet::new();
    for (name, entry) in entries {
        let condition = entry.get("condition").choice(&[STARTED, HEALTHY, COMPLETED]);
        let is_optional = entry.get("required").boolean() == Some(false);
        entry.ignore(&["restart"], "an update replaces only the services that have changed");

        match project.services.get(&name) {
            Some(_) => {
                ids.extend(project.id_of(&name));
                if matches!(condition, Some(HEALTHY | COMPLETED)) {
                    awaited_fully.extend(project.id_of(&name));
                }
            }
            None if is_optional => {}
            None if project.all_services.get(&name).is_some() => entry.error(format!(
                "'{name}' is in no active profile; pass --profile, or set `required: false`"
            )),
            None => entry.error(format!("the file has no service '{name}'")),
        }
    }

    service.definition.mezzo.await_only_start = &ids - &awaited_fully;
    service.definition.dependencies = ids;
}
