//! Decides between an app and a job, and translates restarts, replicas and dependencies.

use std::collections::BTreeSet;

use mezzo_apps_model::{GiveUp, Instances, JobFields, RestartPolicy, Seconds};
use serde_json::Value;

use super::Service;
use crate::node::Node;
use crate::project::Project;

const STARTED: &str = "service_started";
const HEALTHY: &str = "service_healthy";
const COMPLETED: &str = "service_completed_successfully";
/// Number of retries of a job with `restart: on-failure`. Docker has no limit, but a deployment
/// must end.
const JOB_RETRIES: u32 = 10;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Restart {
    Never,
    OnFailure,
    Always,
}

/// `restart`, or `deploy.restart_policy`.
struct Policy<'a> {
    origin: Node<'a>,
    restart: Option<Restart>,
    attempts: Option<u32>,
}

impl<'a> Policy<'a> {
    fn read(service: &Node<'a>) -> Policy<'a> {
        let swarm = service.get("deploy").get("restart_policy");
        let origin = swarm.get("condition").or(service.get("restart"));
        let parsed = origin.parse("'no', 'always', 'unless-stopped' or 'on-failure[:N]'", |text| {
            Some(match text {
                "no" | "none" | "false" => (Restart::Never, Some(0)),
                "always" | "unless-stopped" | "any" => (Restart::Always, None),
                "on-failure" => (Restart::OnFailure, None),
                _ => (Restart::OnFailure, Some(text.strip_prefix("on-failure:")?.parse().ok()?)),
            })
        });

        let (restart, attempts) = parsed.unzip();
        let max_attempts = swarm.get("max_attempts").count().filter(|count| *count > 0);
        Policy { origin, restart, attempts: attempts.flatten().or(max_attempts) }
    }
}

pub(super) fn write(service: &mut Service<'_>) {
    let deploy = service.node.get("deploy");
    let mode = deploy.get("mode").choice(&["replicated", "global", "replicated-job"]);
    let replicas = deploy.get("replicas").or(service.node.get("scale"));
    let count = replicas.count().unwrap_or(1);

    let Policy { origin, restart, attempts } = Policy::read(service.node);
    let swarm = deploy.get("restart_policy");
    service.definition.backoff_seconds = swarm.get("delay").seconds();
    let window = swarm.get("window").seconds().filter(|seconds| *seconds > 0);

    if is_job(service.project, service.name, service.node) {
        if restart == Some(Restart::Always) {
            origin.error("must be \"no\" or on-failure in a service that runs to completion");
        }

        let retries = attempts.unwrap_or(if restart.is_some() { JOB_RETRIES } else { 0 });
        service.definition.mezzo.job = Some(JobFields {
            completions: Some(count),
            parallelism: Some(count),
            retries: Some(retries),
            run_on_deploy: Some(true),
            ..JobFields::default()
        });
    } else {
        service.definition.instances = Some(count);
        if let Some(attempts) = attempts {
            let within = window.map(|seconds| Seconds::new(seconds.into()));
            service.definition.mezzo.restart =
                Some(RestartPolicy { attempts, within, then: GiveUp::Stop });
        }
        if restart == Some(Restart::OnFailure) {
            origin.note("the service is also restarted after it exits with 0");
        }
    }

    if service.definition.mezzo.restart.is_none() {
        swarm.ignore(
            &["window"],
            "it applies only to the max_attempts of a service that keeps running",
        );
    }

    if mode == Some("global") {
        service.definition.mezzo.instances = Some(Instances::Every);
        if count > 1 {
            replicas.error("cannot be combined with `mode: global`");
        }
    }

    dependencies(service);
}

/// Returns whether a service runs to completion. All profiles count, because a stored app cannot
/// become a job.
fn is_job(project: &Project<'_>, name: &str, node: &Node<'_>) -> bool {
    let services = project.all_services.as_object().into_iter().flatten();
    let conditions =
        Vec::from_iter(services.filter_map(|(_, other)| condition(&other["depends_on"], name)));
    // Servers have `restart: "no"` too.
    let is_server = !conditions.is_empty()
        || ["ports", "expose", "healthcheck"].iter().any(|key| node.get(key).is_set());
    if conditions.contains(&COMPLETED) || node.value["deploy"]["mode"] == "replicated-job" {
        return true;
    }

    let policy = Policy::read(node);
    if !is_server && policy.restart.is_none() {
        node.note("is restarted whenever it exits; `restart: \"no\"` runs it once");
    }
    if is_server || policy.restart != Some(Restart::Never) {
        return false;
    }

    policy
        .origin
        .note("the deployment waits for the service's exit; remove the key if it never exits");
    true
}

/// Returns the condition with which `depends_on` names a service.
fn condition<'a>(depends_on: &'a Value, name: &str) -> Option<&'a str> {
    match depends_on {
        Value::Array(names) => names.iter().any(|other| other == name).then_some(STARTED),
        _ => Some(depends_on.get(name)?["condition"].as_str().unwrap_or(STARTED)),
    }
}

fn dependencies(service: &mut Service<'_>) {
    let project = service.project;
    let mut entries = service.node.get("depends_on").names();
    let links = ["links", "volumes_from"].into_iter().flat_map(|key| service.node.get(key).names());
    for (link, origin) in links {
        entries.push((link.split(':').next().unwrap_or_default().to_owned(), origin));
    }

    let mut ids = BTreeSet::new();
    for (name, entry) in entries {
        let condition = entry.get("condition").choice(&[STARTED, HEALTHY, COMPLETED]);
        let is_optional = entry.get("required").boolean() == Some(false);
        entry.ignore(&["restart"], "an update replaces only the services that have changed");

        match project.services.get(&name) {
            Some(other) => {
                if condition == Some(HEALTHY) && other.value["healthcheck"]["test"].is_null() {
                    entry.warn(format!(
                        "'{name}' needs a healthcheck in this file, because an image's \
                         HEALTHCHECK is not run"
                    ));
                }
                ids.extend(project.id_of(&name));
            }
            None if is_optional => {}
            None if project.all_services.get(&name).is_some() => entry.error(format!(
                "'{name}' is in no active profile; pass --profile, or set `required: false`"
            )),
            None => entry.error(format!("the file has no service '{name}'")),
        }
    }

    service.definition.dependencies = ids;
}
