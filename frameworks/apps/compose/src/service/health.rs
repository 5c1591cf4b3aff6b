//! `healthcheck`. As in Swarm, an unhealthy instance is replaced.

use mezzo_apps_model::{HealthCheck, HealthCommand, HealthProtocol, Patch};

use super::Service;
use crate::definition::routed_ports;
use crate::node::Node;
use crate::report::EXTENSION;

/// Docker's default interval and timeout.
const DEFAULT_SECONDS: u32 = 30;
/// Docker's default of `start_interval`.
const START_INTERVAL_SECONDS: u32 = 5;
/// Minimum time in which an instance can become healthy. Compose never kills a slow starter, so
/// files omit `start_period`.
const GRACE_SECONDS_MIN: u32 = 60;

pub(super) fn write(service: &mut Service<'_>) {
    let node = service.node.get("healthcheck");
    let seconds = |key| node.get(key).seconds().filter(|seconds| *seconds > 0);
    let interval = seconds("interval").unwrap_or(DEFAULT_SECONDS);
    let check = HealthCheck {
        protocol: HealthProtocol::Command,
        interval_seconds: interval,
        timeout_seconds: seconds("timeout").unwrap_or(DEFAULT_SECONDS),
        delay_seconds: seconds("start_interval").unwrap_or(START_INTERVAL_SECONDS).min(interval),
        grace_period_seconds: seconds("start_period")
            .unwrap_or(0)
            .saturating_add(interval)
            .max(GRACE_SECONDS_MIN),
        max_consecutive_failures: node
            .get("retries")
            .count()
            .filter(|count| *count > 0)
            .unwrap_or(3),
        ..HealthCheck::default()
    };

    let test = node.get("test");
    if node.get("disable").is_true() || test.value[0] == "NONE" {
        return;
    }

    if !test.is_set() {
        service
            .node
            .ignore(&["healthcheck"], "it has no `test`, and an image's HEALTHCHECK is not run");
        check_routed_port(service);
        return;
    }

    // A one-off service often inherits the check of a server through an anchor.
    if service.is_job() {
        service.node.ignore(&["healthcheck"], "the service runs to completion");
        return;
    }

    if let Some(command) = command(&test) {
        let check = HealthCheck { command: Some(command), ..check };
        service.definition.health_checks = Patch::Set(vec![check]);
    }
}

fn command(test: &Node<'_>) -> Option<HealthCommand> {
    let words = test.texts();
    let words = Vec::from_iter(words.iter().map(String::as_str));

    match &words[..] {
        [line] if test.value.is_string() => {
            Some(HealthCommand { value: (*line).to_owned(), shell: None })
        }
        ["CMD-SHELL", line, rest @ ..] => {
            if !rest.is_empty() {
                test.warn(
                    "as in Docker, the shell runs only the first item after CMD-SHELL; \
                     join the items",
                );
            }
            Some(HealthCommand { value: (*line).to_owned(), shell: None })
        }
        ["CMD", _, ..] => match shlex::try_join(words[1..].iter().copied()) {
            Ok(value) => Some(HealthCommand { value, shell: Some(false) }),
            Err(error) => test.fail(error),
        },
        _ => test.fail("must be a string, [CMD, PROGRAM, …], [CMD-SHELL, LINE] or [NONE]"),
    }
}

/// Keeps connections away from an instance that does not listen yet. The user has not asked for
/// this check, so it kills nothing.
fn check_routed_port(service: &mut Service<'_>) {
    let extension = &service.node.value[EXTENSION];
    if !extension["healthChecks"].is_null() {
        return;
    }

    let published = service.definition.mezzo.routes.iter().map(|route| route.port_index);
    let added = [extension, &extension["mezzo"]].into_iter().flat_map(routed_ports);
    let Some(index) = published.chain(added).min() else { return };
    let mappings = service.definition.container.port_mappings.as_deref().unwrap_or_default();
    let Some(port) = mappings.get(index).map(|mapping| mapping.container_port) else { return };

    service.node.note(format!(
        "has no healthcheck, so it is ready when its port {port} accepts connections"
    ));
    let check = HealthCheck {
        protocol: HealthProtocol::MesosTcp,
        port_index: Some(index),
        delay_seconds: 1,
        interval_seconds: 2,
        grace_period_seconds: GRACE_SECONDS_MIN,
        max_consecutive_failures: 0,
        ..HealthCheck::default()
    };
    service.definition.health_checks = Patch::Set(vec![check]);
}
