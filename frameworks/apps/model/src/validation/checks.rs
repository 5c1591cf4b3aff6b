//! Rules for health checks, readiness checks and general checks.

use super::{is_exactly_one, port_index, text};
use crate::{App, Check, CommandLine, HealthCheck, HealthProtocol, Invalid, ReadinessCheck};

/// Maximum number of health checks, as the master allows for a task.
const HEALTH_CHECKS_MAX: usize = 8;

pub(super) fn validate(app: &App, errors: &mut Invalid) {
    let checks = &app.health_checks;
    if checks.len() > HEALTH_CHECKS_MAX {
        errors.add("/healthChecks", format!("may have at most {HEALTH_CHECKS_MAX} entries"));
        return;
    }
    if app.readiness_checks.len() > 1 {
        errors.add("/readinessChecks", "may have at most one entry");
        return;
    }

    errors.each("/healthChecks", checks, |check, errors| health(app, check, errors));
    errors.each("/readinessChecks", &app.readiness_checks, |check, errors| {
        readiness(app, check, errors);
    });
    if let Some(check) = &app.check {
        errors.within("/check", |errors| general(app, check, errors));
    }

    if app.custom_executor().is_some() {
        let rule =
            "a custom executor can run one health check, but no readiness check or preStop command";
        let is_plain = checks.len() <= 1 && app.readiness_checks.is_empty();
        errors.require(is_plain && app.mezzo.pre_stop_command().is_none(), "/executor", rule);
    }
}

fn health(app: &App, check: &HealthCheck, errors: &mut Invalid) {
    if check.protocol == HealthProtocol::Command {
        text(errors, "/command/value", check.command.as_ref().map_or("", |command| &command.value));
        let is_split = check.command.as_ref().is_none_or(|command| command.line().is_some());
        errors.require(is_split, "/command/value", "must name a program, and close its quotes");
    } else {
        errors.require(check.command.is_none(), "/command", "needs the protocol COMMAND");
        port(app, check.port, check.port_index, errors);
    }
}

fn readiness(app: &App, check: &ReadinessCheck, errors: &mut Invalid) {
    let name = check.port_name.as_str();
    let exists = app.ports().any(|port| port.name == Some(name));
    errors.require(exists, "/portName", format_args!("the app has no port with the name '{name}'"));

    let is_shorter = (1..check.interval_seconds).contains(&check.timeout_seconds);
    errors.require(
        is_shorter,
        "/timeoutSeconds",
        "must be at least 1, and less than intervalSeconds",
    );

    let codes = &check.http_status_codes_for_ready;
    let are_codes = !codes.is_empty() && codes.iter().all(|code| (100..=999).contains(code));
    errors.require(are_codes, "/httpStatusCodesForReady", "must list codes from 100 to 999");
}

fn general(app: &App, check: &Check, errors: &mut Invalid) {
    let kinds = [check.http.is_some(), check.tcp.is_some(), check.exec.is_some()];
    errors.require(is_exactly_one(kinds), "", "needs exactly one of http, tcp and exec");

    if let Some(http) = &check.http {
        errors.within("/http", |errors| port(app, http.port, http.port_index, errors));
    }
    if let Some(tcp) = &check.tcp {
        errors.within("/tcp", |errors| port(app, tcp.port, tcp.port_index, errors));
    }
    match check.exec.as_ref().map(|exec| &exec.command) {
        Some(CommandLine::Shell(line)) => text(errors, "/exec/command/shell", line),
        Some(CommandLine::Argv(words)) => text(errors, "/exec/command/argv", &words.concat()),
        None => {}
    }
}

fn port(app: &App, number: Option<u16>, index: Option<usize>, errors: &mut Invalid) {
    match number {
        Some(number) => errors.require(number > 0, "/port", "must be at least 1"),
        None => port_index(app, errors, index.unwrap_or(0)),
    }
}
