//! Validation of task checks and health checks: Mesos' rules (`src/common/validation.cpp`), plus
//! checks of ports, durations and environments.

use mezzo_proto::v1;
use prost::Message;
use v1::environment::variable::Type as VariableType;

use crate::refusal::{Refusal, invalid};

/// Maximum size of a check's command. The agent's event loop and the launcher, which serve all
/// tasks, copy every argument for each probe, up to ten times per second.
const COMMAND_BYTES_MAX: usize = 64 << 10;

/// Maximum length of `lifecycle.health_checks`. The agent has a timer for each.
const FURTHER_HEALTH_CHECKS_MAX: usize = 7;

/// Validates a task's `health_check`, `check` and `lifecycle`. The error begins with the field
/// name.
pub(super) fn of_task(task: &v1::TaskInfo) -> Result<(), Refusal> {
    if let Some(check) = &task.health_check {
        validate_health_check("health_check", check)?;
    }
    if let Some(info) = &task.check {
        validate_check(info)?;
    }
    match &task.lifecycle {
        Some(_) if task.command.is_none() || task.executor.is_some() => {
            Err(invalid!("lifecycle is allowed only in a task with a 'command' and no 'executor'"))
        }
        Some(lifecycle) => validate_lifecycle(lifecycle),
        None => Ok(()),
    }
}

fn validate_lifecycle(lifecycle: &v1::task_info::Lifecycle) -> Result<(), Refusal> {
    let count = lifecycle.health_checks.len();
    if count > FURTHER_HEALTH_CHECKS_MAX {
        return Err(invalid!(
            "lifecycle.health_checks has {count} entries: it may have at most {FURTHER_HEALTH_CHECKS_MAX}"
        ));
    }

    for (index, check) in lifecycle.health_checks.iter().enumerate() {
        validate_health_check(&format!("lifecycle.health_checks[{index}]"), check)?;
    }
    if let Some(check) = &lifecycle.readiness_check {
        validate_health_check("lifecycle.readiness_check", check)?;
    }
    if let Some(command) = &lifecycle.pre_stop {
        check_command("lifecycle.pre_stop", command)?;
    }
    Ok(())
}

fn validate_health_check(field: &str, check: &v1::HealthCheck) -> Result<(), Refusal> {
    use v1::health_check::Type;
    match parse_type(field, check.r#type)? {
        Type::Command => match &check.command {
            Some(info) => check_command(&format!("{field}.command"), info)?,
            None => return Err(missing_body_error(field, "COMMAND", "command")),
        },
        Type::Http => {
            let Some(http) = &check.http else {
                return Err(missing_body_error(field, "HTTP", "http"));
            };
            if let Some(scheme) = http.scheme.as_deref().filter(|s| !matches!(*s, "http" | "https"))
            {
                return Err(invalid!(
                    "{field}.http.scheme is '{scheme}', but it must be 'http' or 'https'"
                ));
            }
            check_path(&format!("{field}.http.path"), http.path.as_deref())?;
            check_port(&format!("{field}.http.port"), http.port)?;
        }
        Type::Tcp => match &check.tcp {
            Some(tcp) => check_port(&format!("{field}.tcp.port"), tcp.port)?,
            None => return Err(missing_body_error(field, "TCP", "tcp")),
        },
        Type::Unknown => return Err(unknown_type_error(field)),
    }

    for (name, value) in [
        ("delay_seconds", check.delay_seconds),
        ("startup_delay_seconds", check.startup_delay_seconds),
        ("grace_period_seconds", check.grace_period_seconds),
        ("interval_seconds", check.interval_seconds),
        ("timeout_seconds", check.timeout_seconds),
    ] {
        check_seconds(field, name, value)?;
    }
    Ok(())
}

fn validate_check(check: &v1::CheckInfo) -> Result<(), Refusal> {
    use v1::check_info::Type;
    let field = "check";
    match parse_type(field, check.r#type)? {
        Type::Command => match &check.command {
            Some(info) => check_command(&format!("{field}.command.command"), &info.command)?,
            None => return Err(missing_body_error(field, "COMMAND", "command")),
        },
        Type::Http => match &check.http {
            Some(http) => {
                check_path(&format!("{field}.http.path"), http.path.as_deref())?;
                check_port(&format!("{field}.http.port"), http.port)?;
            }
            None => return Err(missing_body_error(field, "HTTP", "http")),
        },
        Type::Tcp => match &check.tcp {
            Some(tcp) => check_port(&format!("{field}.tcp.port"), tcp.port)?,
            None => return Err(missing_body_error(field, "TCP", "tcp")),
        },
        Type::Unknown => return Err(unknown_type_error(field)),
    }

    for (name, value) in [
        ("delay_seconds", check.delay_seconds),
        ("interval_seconds", check.interval_seconds),
        ("timeout_seconds", check.timeout_seconds),
    ] {
        check_seconds(field, name, value)?;
    }
    Ok(())
}

fn parse_type<T: TryFrom<i32>>(field: &str, number: Option<i32>) -> Result<T, Refusal> {
    let Some(number) = number else {
        return Err(invalid!("{field} has no 'type': it must be COMMAND, HTTP or TCP"));
    };
    T::try_from(number).map_err(|_| {
        invalid!("{field}.type is {number}, which does not exist: it must be COMMAND, HTTP or TCP")
    })
}

fn unknown_type_error(field: &str) -> Refusal {
    invalid!("{field}.type is UNKNOWN: it must be COMMAND, HTTP or TCP")
}

fn missing_body_error(field: &str, kind: &str, body: &str) -> Refusal {
    invalid!("{field}.type is {kind} without '{field}.{body}', which that type requires")
}

fn check_port(field: &str, port: u32) -> Result<(), Refusal> {
    if (1..=u32::from(u16::MAX)).contains(&port) {
        return Ok(());
    }
    Err(invalid!("{field} is {port}, but it must be between 1 and {}", u16::MAX))
}

fn check_path(field: &str, path: Option<&str>) -> Result<(), Refusal> {
    match path {
        Some(path) if !path.starts_with('/') => {
            Err(invalid!("{field} is '{path}', but it must start with '/'"))
        }
        _ => Ok(()),
    }
}

fn check_seconds(field: &str, name: &str, value: Option<f64>) -> Result<(), Refusal> {
    match value {
        Some(value) if !value.is_finite() || value < 0.0 => Err(invalid!(
            "{field}.{name} is {value}, but it must be a non-negative number of seconds"
        )),
        _ => Ok(()),
    }
}

fn check_command(field: &str, command: &v1::CommandInfo) -> Result<(), Refusal> {
    let bytes = command.encoded_len();
    if bytes > COMMAND_BYTES_MAX {
        return Err(invalid!(
            "{field} has {bytes} bytes: it may have at most {COMMAND_BYTES_MAX}; put a long script \
             into a file in the sandbox"
        ));
    }
    if command.value.as_deref().is_none_or(str::is_empty) {
        let expected =
            if command.shell() { "the shell command to run" } else { "the path of the program" };
        return Err(invalid!("{field} has no 'value': set it to {expected}"));
    }
    let texts = command.value.iter().chain(&command.arguments);
    if texts.into_iter().any(|text| text.contains('\0')) {
        return Err(invalid!(
            "{field} contains a zero byte, which is not allowed in a command line"
        ));
    }

    let Some(environment) = &command.environment else { return Ok(()) };
    let environment_field = format!("{field}.environment");
    super::environment::check(&environment_field, environment)?;

    // Also reject variables that the agent could not set.
    for variable in &environment.variables {
        let name = &variable.name;
        if name.is_empty() || name.contains(['=', '\0']) {
            return Err(invalid!(
                "{environment_field} variable '{name}' has an invalid name: it must not be empty or \
                 contain '=' or a zero byte"
            ));
        }
        if variable.r#type() == VariableType::Secret {
            return Err(invalid!(
                "{environment_field} variable '{name}' has type SECRET, which this version of Mezzo \
                 does not support in checks: use type VALUE"
            ));
        }
        if variable.value.as_ref().is_some_and(|value| value.contains('\0')) {
            return Err(invalid!(
                "{environment_field} variable '{name}' has a value with a zero byte, which is not \
                 allowed in an environment variable"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use v1::health_check::{HttpCheckInfo, TcpCheckInfo};
    use v1::{check_info, health_check};

    use super::*;

    fn with_health(check: v1::HealthCheck) -> v1::TaskInfo {
        v1::TaskInfo { health_check: Some(check), ..v1::TaskInfo::default() }
    }

    fn with_check(check: v1::CheckInfo) -> v1::TaskInfo {
        v1::TaskInfo { check: Some(check), ..v1::TaskInfo::default() }
    }

    fn health_of(kind: health_check::Type) -> v1::HealthCheck {
        let http = HttpCheckInfo { port: 80, path: Some("/health".into()), ..Default::default() };
        v1::HealthCheck {
            r#type: Some(kind as i32),
            command: Some(v1::CommandInfo { value: Some("true".into()), ..Default::default() }),
            http: Some(http),
            tcp: Some(TcpCheckInfo { port: 80, ..Default::default() }),
            ..Default::default()
        }
    }

    fn check_of(kind: check_info::Type) -> v1::CheckInfo {
        let command = v1::CommandInfo { value: Some("true".into()), ..Default::default() };
        v1::CheckInfo {
            r#type: Some(kind as i32),
            command: Some(check_info::Command { command }),
            http: Some(check_info::Http { port: 80, path: None }),
            tcp: Some(check_info::Tcp { port: 80 }),
            ..Default::default()
        }
    }

    /// Applies `make_invalid` to a valid health check, and returns the validation error.
    fn health_check_error(
        kind: health_check::Type,
        make_invalid: impl FnOnce(&mut v1::HealthCheck),
    ) -> String {
        let mut check = health_of(kind);
        assert_eq!(of_task(&with_health(check.clone())), Ok(()));
        make_invalid(&mut check);
        of_task(&with_health(check)).expect_err("must be refused").message
    }

    fn check_error(
        kind: check_info::Type,
        make_invalid: impl FnOnce(&mut v1::CheckInfo),
    ) -> String {
        let mut check = check_of(kind);
        assert_eq!(of_task(&with_check(check.clone())), Ok(()));
        make_invalid(&mut check);
        of_task(&with_check(check)).expect_err("must be refused").message
    }

    #[test]
    fn lifecycle_is_validated_like_other_checks() {
        let error = |health_checks| {
            let lifecycle = v1::task_info::Lifecycle { health_checks, ..Default::default() };
            let command = Some(Default::default());
            let lifecycle = Some(Box::new(lifecycle));
            of_task(&v1::TaskInfo { command, lifecycle, ..Default::default() }).unwrap_err().message
        };
        assert!(error(vec![Default::default()]).starts_with("lifecycle.health_checks[0] has no"));
        assert!(error(vec![Default::default(); 8]).ends_with("at most 7"));
    }

    #[test]
    fn check_requires_type_and_matching_body() {
        use health_check::Type::{Command, Http, Tcp, Unknown};
        let hint = "it must be COMMAND, HTTP or TCP";
        assert_eq!(
            health_check_error(Tcp, |c| c.r#type = None),
            format!("health_check has no 'type': {hint}")
        );
        let unknown = health_check_error(Tcp, |c| c.r#type = Some(Unknown as i32));
        assert_eq!(unknown, format!("health_check.type is UNKNOWN: {hint}"));
        let out_of_range = health_check_error(Tcp, |c| c.r#type = Some(77));
        assert_eq!(out_of_range, format!("health_check.type is 77, which does not exist: {hint}"));

        for (error, body) in [
            (
                health_check_error(Command, |c| c.command = None),
                "COMMAND without 'health_check.command'",
            ),
            (health_check_error(Http, |c| c.http = None), "HTTP without 'health_check.http'"),
            (health_check_error(Tcp, |c| c.tcp = None), "TCP without 'health_check.tcp'"),
            (check_error(check_info::Type::Command, |c| c.command = None), "'check.command'"),
            (check_error(check_info::Type::Http, |c| c.http = None), "'check.http'"),
            (check_error(check_info::Type::Tcp, |c| c.tcp = None), "'check.tcp'"),
        ] {
            assert!(error.contains(body), "{error}");
        }

        let error = check_error(check_info::Type::Tcp, |c| c.r#type = None);
        assert_eq!(error, format!("check has no 'type': {hint}"));
    }

    #[test]
    fn validates_http_scheme_path_and_port() {
        fn http(change: impl FnOnce(&mut HttpCheckInfo)) -> String {
            let make_invalid = |c: &mut v1::HealthCheck| change(c.http.as_mut().expect("http"));
            health_check_error(health_check::Type::Http, make_invalid)
        }

        assert_eq!(
            http(|h| h.scheme = Some("ftp".into())),
            "health_check.http.scheme is 'ftp', but it must be 'http' or 'https'"
        );
        assert_eq!(
            http(|h| h.path = Some("health".into())),
            "health_check.http.path is 'health', but it must start with '/'"
        );
        let error = http(|h| h.port = 65_536);
        assert_eq!(error, "health_check.http.port is 65536, but it must be between 1 and 65535");
        assert!(http(|h| h.port = 0).contains("port is 0"));

        let error = check_error(check_info::Type::Http, |c| {
            c.http = Some(check_info::Http { port: 80, path: Some("x".into()) });
        });
        assert_eq!(error, "check.http.path is 'x', but it must start with '/'");

        for scheme in ["http", "https"] {
            let mut check = health_of(health_check::Type::Http);
            check.http.as_mut().expect("http").scheme = Some(scheme.into());
            assert_eq!(of_task(&with_health(check)), Ok(()));
        }
    }

    #[test]
    fn rejects_negative_or_non_finite_durations() {
        use health_check::Type::Tcp;
        assert_eq!(
            health_check_error(Tcp, |c| c.delay_seconds = Some(-1.0)),
            "health_check.delay_seconds is -1, but it must be a non-negative number of seconds"
        );

        for (error, name) in [
            (
                health_check_error(Tcp, |c| c.grace_period_seconds = Some(-0.5)),
                "grace_period_seconds is -0.5",
            ),
            (
                health_check_error(Tcp, |c| c.interval_seconds = Some(f64::NAN)),
                "interval_seconds is NaN",
            ),
            (
                health_check_error(Tcp, |c| c.timeout_seconds = Some(f64::INFINITY)),
                "timeout_seconds is inf",
            ),
            (
                check_error(check_info::Type::Tcp, |c| c.timeout_seconds = Some(-2.0)),
                "check.timeout_seconds is -2",
            ),
        ] {
            assert!(error.contains(name), "{error}");
        }
    }

    #[test]
    fn rejects_oversized_check_commands() {
        let health = health_check_error(health_check::Type::Command, |c| {
            c.command.as_mut().expect("command").arguments = vec![String::new(); 100_000];
        });
        let general = check_error(check_info::Type::Command, |c| {
            let command = &mut c.command.as_mut().expect("command").command;
            command.uris = vec![Default::default(); 100_000];
        });
        for error in [health, general] {
            assert!(error.contains("it may have at most 65536"), "{error}");
        }
    }

    #[test]
    fn rejects_invalid_check_commands() {
        fn command(change: impl FnOnce(&mut v1::CommandInfo)) -> String {
            let make_invalid =
                |c: &mut v1::HealthCheck| change(c.command.as_mut().expect("command"));
            health_check_error(health_check::Type::Command, make_invalid)
        }

        fn variable(change: impl FnOnce(&mut v1::environment::Variable)) -> String {
            let mut variable = v1::environment::Variable {
                name: "A".into(),
                value: Some("b".into()),
                ..Default::default()
            };
            change(&mut variable);
            command(|c| c.environment = Some(v1::Environment { variables: vec![variable] }))
        }

        assert_eq!(
            command(|c| c.value = None),
            "health_check.command has no 'value': set it to the shell command to run"
        );
        let error = command(|c| {
            c.value = None;
            c.shell = Some(false);
        });
        assert!(error.ends_with("set it to the path of the program"), "{error}");
        assert!(command(|c| c.value = Some("a\0".into())).contains("a zero byte"));

        let error = variable(|v| v.value = None);
        let start = "health_check.command.environment variable 'A' has no 'value'";
        assert!(error.starts_with(start), "{error}");
        assert!(variable(|v| v.name = "A=".into()).contains("an invalid name"));
        let secret = |v: &mut v1::environment::Variable| {
            v.r#type = Some(VariableType::Secret as i32);
            v.value = None;
            v.secret = Some(v1::Secret::default());
        };
        assert!(variable(secret).contains("type SECRET, which"));
        assert!(variable(|v| v.r#type = Some(VariableType::Unknown as i32)).contains("UNKNOWN"));
        assert!(variable(|v| v.value = Some("\0".into())).contains("zero byte"));

        let error = check_error(check_info::Type::Command, |c| {
            c.command.as_mut().expect("command").command.value = None;
        });
        assert_eq!(
            error,
            "check.command.command has no 'value': set it to the shell command to run"
        );
    }
}
