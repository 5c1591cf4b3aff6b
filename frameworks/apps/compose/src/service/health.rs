//! `healthcheck`. The scheduler takes the missing fields from the image.
//!
//! `disable: true` and the test `NONE` also turn the image's check off, and `x-mezzo.healthChecks`
//! replaces both. Jobs have no checks.

use mezzo_apps_model::{DockerCheck, HealthCommand, Patch};

use super::Service;
use crate::node::YamlNode;

pub(super) fn write(service: &mut Service<'_>) {
    let node = service.node.get("healthcheck");
    let seconds = |key| node.get(key).seconds().filter(|seconds| *seconds > 0);
    let test = node.get("test");
    let disabled = node.get("disable").is_true() || test.value[0] == "NONE";
    let check = DockerCheck {
        disabled,
        command: if test.is_set() && !disabled { command(&test) } else { None },
        interval_seconds: seconds("interval"),
        timeout_seconds: seconds("timeout"),
        start_period_seconds: seconds("start_period"),
        start_interval_seconds: seconds("start_interval"),
        retries: node.get("retries").count().filter(|count| *count > 0),
    };

    // A job often inherits the check of a server through an anchor.
    if !service.is_job() {
        service.definition.mezzo.healthcheck = Patch::Set(check);
    }
}

fn command(test: &YamlNode<'_>) -> Option<HealthCommand> {
    let mut words = test.texts();
    if test.value.is_string() {
        words.insert(0, "CMD-SHELL".to_owned());
    }

    HealthCommand::from_docker(&words)
        .or_else(|| test.fail("must be a string, [CMD, PROGRAM, …], [CMD-SHELL, LINE] or [NONE]"))
}
