//! The checks and the pre-stop command of a task. The agent runs them inside the task's network
//! namespace, so they use container ports.

use mezzo_proto::v1;
use v1::health_check::{HttpCheckInfo, TcpCheckInfo, Type};
use v1::network_info::Protocol;
use v1::task_info::Lifecycle;

use crate::{
    App, Check, CommandLine, Extensions, HealthCheck, IpProtocol, Port, ReadinessCheck, Scheme,
};

/// Maximum delay of the first run of a check that has no `delaySeconds`. A run right after the
/// start would fail, and the next run is a whole interval later.
const FIRST_RUN_SECONDS_MAX: u32 = 5;
/// Longest delay that startup probes do not wait for: the default of `mezzo app create`. A longer
/// delay was chosen by the user, perhaps because the check passes too early.
const SKIPPED_DELAY_SECONDS_MAX: f64 = 1.0;
/// Interval and timeout of the check for an [awaited port](App::awaited_port).
const PORT_CHECK_SECONDS: f64 = 2.0;

pub(super) fn add(app: &App, ports: &[Port<'_>], task: &mut v1::TaskInfo) {
    let mut health_checks = app.health_checks.iter().map(|check| health(app, check, ports));
    task.health_check = health_checks.next();
    task.check = app.check.as_ref().map(|check| general(check, ports));

    let readiness_check = app.readiness_checks.first().map(|check| readiness(app, check, ports));
    let lifecycle = Lifecycle {
        health_checks: health_checks.collect(),
        readiness_check: readiness_check.or_else(|| awaited_port(app, ports)),
        pre_stop: app.mezzo.pre_stop_command().map(shell),
        ..Lifecycle::default()
    };
    task.lifecycle = (lifecycle != Lifecycle::default()).then(|| Box::new(lifecycle));
}

/// Returns the start of a check's startup probes. A definition without the key `mezzo` keeps
/// Marathon's timing.
pub(super) fn startup_delay(app: &App, delay_seconds: f64) -> Option<f64> {
    if app.mezzo == Extensions::default() {
        return None;
    }
    Some(if delay_seconds <= SKIPPED_DELAY_SECONDS_MAX { 0.0 } else { delay_seconds })
}

fn health(app: &App, check: &HealthCheck, ports: &[Port<'_>]) -> v1::HealthCheck {
    let mut delay = check.delay_seconds;
    let mut number = check.port;
    if check.protocol.is_legacy() {
        delay = check.interval_seconds.min(FIRST_RUN_SECONDS_MAX);
        // Marathon connected from outside, so `port` is a host port.
        let mapped = |number| ports.iter().find(|port| port.host_port == Some(number));
        number = number.map(|number| mapped(number).map_or(number, |port| port.container_port));
    }

    let mut message = v1::HealthCheck {
        delay_seconds: Some(delay.into()),
        startup_delay_seconds: startup_delay(app, delay.into()),
        interval_seconds: Some(check.interval_seconds.into()),
        timeout_seconds: Some(check.timeout_seconds.into()),
        grace_period_seconds: Some(check.grace_period_seconds.into()),
        consecutive_failures: Some(match check.max_consecutive_failures {
            0 => u32::MAX,
            failures => failures,
        }),
        ..v1::HealthCheck::default()
    };

    let port = port(ports, number, check.port_index);
    let protocol = (check.ip_protocol == IpProtocol::IPv6).then_some(Protocol::IPv6 as i32);
    if let Some(given) = &check.command {
        message.set_type(Type::Command);
        message.command = given.line().as_ref().map(command);
    } else if let Some(scheme) = check.protocol.scheme() {
        message.set_type(Type::Http);
        let follow_redirects = check.protocol.is_legacy().then_some(false);
        message.http = Some(HttpCheckInfo {
            protocol,
            follow_redirects,
            ..http(scheme, port, check.path.as_deref())
        });
    } else {
        message.set_type(Type::Tcp);
        message.tcp = Some(TcpCheckInfo { protocol, port });
    }

    message
}

fn readiness(app: &App, check: &ReadinessCheck, ports: &[Port<'_>]) -> v1::HealthCheck {
    let index = ports.iter().position(|port| port.name == Some(&check.port_name));
    let request = http(check.protocol, port(ports, None, index), Some(&check.path));
    let statuses = check.http_status_codes_for_ready.iter().copied().collect();
    v1::HealthCheck {
        r#type: Some(Type::Http as i32),
        http: Some(HttpCheckInfo { statuses, follow_redirects: Some(false), ..request }),
        delay_seconds: Some(check.interval_seconds.min(FIRST_RUN_SECONDS_MAX).into()),
        startup_delay_seconds: startup_delay(app, 0.0),
        interval_seconds: Some(check.interval_seconds.into()),
        timeout_seconds: Some(check.timeout_seconds.into()),
        ..v1::HealthCheck::default()
    }
}

fn awaited_port(app: &App, ports: &[Port<'_>]) -> Option<v1::HealthCheck> {
    let port = ports.get(app.awaited_port()?)?.container_port.into();
    Some(v1::HealthCheck {
        r#type: Some(Type::Tcp as i32),
        tcp: Some(TcpCheckInfo { protocol: None, port }),
        delay_seconds: Some(PORT_CHECK_SECONDS),
        startup_delay_seconds: Some(0.0),
        interval_seconds: Some(PORT_CHECK_SECONDS),
        timeout_seconds: Some(PORT_CHECK_SECONDS),
        ..v1::HealthCheck::default()
    })
}

fn general(check: &Check, ports: &[Port<'_>]) -> v1::CheckInfo {
    use v1::check_info::{Command, Http, Tcp, Type};
    let kind = match check {
        Check { http: Some(_), .. } => Type::Http,
        Check { tcp: Some(_), .. } => Type::Tcp,
        _ => Type::Command,
    };
    v1::CheckInfo {
        r#type: Some(kind as i32),
        command: check.exec.as_ref().map(|exec| Command { command: command(&exec.command) }),
        http: check.http.as_ref().map(|http| Http {
            port: port(ports, http.port, http.port_index),
            path: http.path.as_deref().map(absolute),
        }),
        tcp: check.tcp.as_ref().map(|tcp| Tcp { port: port(ports, tcp.port, tcp.port_index) }),
        delay_seconds: Some(check.delay_seconds.into()),
        interval_seconds: Some(check.interval_seconds.into()),
        timeout_seconds: Some(check.timeout_seconds.into()),
    }
}

fn port(ports: &[Port<'_>], number: Option<u16>, index: Option<usize>) -> u32 {
    let by_index = ports.get(index.unwrap_or(0)).map(|port| port.container_port);
    number.or(by_index).unwrap_or(0).into()
}

fn http(scheme: Scheme, port: u32, path: Option<&str>) -> HttpCheckInfo {
    let scheme = if scheme == Scheme::Https { "https" } else { "http" };
    HttpCheckInfo {
        scheme: Some(scheme.to_owned()),
        port,
        path: path.map(absolute),
        ..HttpCheckInfo::default()
    }
}

fn absolute(path: &str) -> String {
    format!("/{}", path.strip_prefix('/').unwrap_or(path))
}

pub(super) fn command(line: &CommandLine) -> v1::CommandInfo {
    match line {
        CommandLine::Shell(line) => shell(line),
        CommandLine::Argv(words) => v1::CommandInfo {
            shell: Some(false),
            value: words.first().cloned(),
            arguments: words.clone(),
            ..v1::CommandInfo::default()
        },
    }
}

fn shell(line: &str) -> v1::CommandInfo {
    v1::CommandInfo { value: Some(line.to_owned()), ..v1::CommandInfo::default() }
}
