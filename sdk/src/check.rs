//! Health checks and general checks. The agent runs them from inside the task's container.

use std::time::Duration;

use crate::v1;
use v1::network_info::Protocol;

/// The port that a check connects to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckPort {
    /// A fixed port number.
    Number(u16),
    /// An index into the ports allocated to the task: 0 selects `PORT0`. For a
    /// [published](crate::Task::publish) port, the check connects to the task's side of the
    /// mapping.
    Own(usize),
}

impl From<u16> for CheckPort {
    fn from(number: u16) -> Self {
        CheckPort::Number(number)
    }
}

#[derive(Debug, Clone, PartialEq)]
enum Probe {
    Command(v1::CommandInfo),
    Http { scheme: Option<&'static str>, port: CheckPort, path: String },
    Tcp { port: CheckPort },
}

#[derive(Debug, Clone, PartialEq, Default)]
struct CheckTiming {
    delay: Option<Duration>,
    interval: Option<Duration>,
    timeout: Option<Duration>,
}

/// A periodic probe of a task. The agent kills the task if the probe fails repeatedly. Status
/// updates report the result in `healthy`.
///
/// Defaults: a delay of 15 s, an interval of 10 s, a timeout of 20 s, a grace period of 10 s, and 3
/// consecutive failures.
///
/// ```
/// use std::time::Duration;
/// use mezzo_sdk::{CheckPort, HealthCheck, Task};
///
/// let check = HealthCheck::http(CheckPort::Own(0), "/health").interval(Duration::from_secs(2));
/// let task =
///     Task::command("web.0", "web").ports(1).shell("exec serve $PORT0").health_check(check);
/// ```
#[derive(Debug, Clone, PartialEq)]
pub struct HealthCheck {
    probe: Probe,
    timing: CheckTiming,
    ipv6: bool,
    grace: Option<Duration>,
    consecutive_failures: Option<u32>,
}

/// A periodic probe that never kills the task, for example a readiness check. Status updates report
/// the result in `check_status`.
///
/// Defaults: a delay of 15 s, an interval of 10 s and a timeout of 20 s.
#[derive(Debug, Clone, PartialEq)]
pub struct Check {
    probe: Probe,
    timing: CheckTiming,
}

fn shell_probe(line: impl Into<String>) -> Probe {
    Probe::Command(v1::CommandInfo {
        shell: Some(true),
        value: Some(line.into()),
        ..Default::default()
    })
}

fn argv_probe<A: Into<String>>(argv: impl IntoIterator<Item = A>) -> Probe {
    let arguments: Vec<String> = argv.into_iter().map(Into::into).collect();
    Probe::Command(v1::CommandInfo {
        shell: Some(false),
        value: arguments.first().cloned(),
        arguments,
        ..Default::default()
    })
}

impl HealthCheck {
    fn from_probe(probe: Probe) -> Self {
        let timing = CheckTiming::default();
        HealthCheck { probe, timing, ipv6: false, grace: None, consecutive_failures: None }
    }

    /// Runs `sh -c line` as the task's user, in its sandbox. Exit code 0 means success.
    pub fn shell(line: impl Into<String>) -> Self {
        Self::from_probe(shell_probe(line))
    }

    /// Like [`shell`](Self::shell), but runs a program without a shell.
    pub fn argv<A: Into<String>>(argv: impl IntoIterator<Item = A>) -> Self {
        Self::from_probe(argv_probe(argv))
    }

    /// Sends a GET request over loopback. Status 200 to 399 means success. `path` must start with a
    /// slash.
    pub fn http(port: impl Into<CheckPort>, path: impl Into<String>) -> Self {
        Self::from_probe(Probe::Http { scheme: None, port: port.into(), path: path.into() })
    }

    /// Like [`http`](Self::http), but with TLS. The certificate is not verified.
    pub fn https(port: impl Into<CheckPort>, path: impl Into<String>) -> Self {
        Self::from_probe(Probe::Http {
            scheme: Some("https"),
            port: port.into(),
            path: path.into(),
        })
    }

    /// Opens a TCP connection over loopback. An accepted connection means success.
    pub fn tcp(port: impl Into<CheckPort>) -> Self {
        Self::from_probe(Probe::Tcp { port: port.into() })
    }

    /// Connects to `::1` instead of `127.0.0.1`.
    pub fn ipv6(mut self) -> Self {
        self.ipv6 = true;
        self
    }

    /// Sets the time from the start of the task's command to the first probe.
    pub fn delay(mut self, delay: Duration) -> Self {
        self.timing.delay = Some(delay);
        self
    }

    /// Sets the time from the result of a probe to the next probe.
    pub fn interval(mut self, interval: Duration) -> Self {
        self.timing.interval = Some(interval);
        self
    }

    /// Sets the timeout of each probe. Zero means no timeout.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timing.timeout = Some(timeout);
        self
    }

    /// Sets the grace period, counted from the start of the task's command. Failures are ignored
    /// until this period ends or a probe succeeds.
    pub fn grace(mut self, grace: Duration) -> Self {
        self.grace = Some(grace);
        self
    }

    /// Sets the number of consecutive failures after which the task is killed.
    pub fn consecutive_failures(mut self, count: u32) -> Self {
        self.consecutive_failures = Some(count);
        self
    }

    /// Builds the protobuf message for a task that has `ports`.
    pub(crate) fn message(&self, ports: &[u64]) -> v1::HealthCheck {
        use v1::health_check::{HttpCheckInfo, TcpCheckInfo, Type};
        let protocol = self.ipv6.then_some(Protocol::IPv6 as i32);
        let mut message = v1::HealthCheck {
            delay_seconds: self.timing.delay.map(|delay| delay.as_secs_f64()),
            interval_seconds: self.timing.interval.map(|interval| interval.as_secs_f64()),
            timeout_seconds: self.timing.timeout.map(|timeout| timeout.as_secs_f64()),
            grace_period_seconds: self.grace.map(|grace| grace.as_secs_f64()),
            consecutive_failures: self.consecutive_failures,
            ..Default::default()
        };

        let kind = match &self.probe {
            Probe::Command(command) => {
                message.command = Some(command.clone());
                Type::Command
            }
            Probe::Http { scheme, port, path } => {
                message.http = Some(HttpCheckInfo {
                    protocol,
                    scheme: scheme.map(str::to_owned),
                    port: resolve_port(*port, ports),
                    path: Some(path.clone()),
                    ..Default::default()
                });
                Type::Http
            }
            Probe::Tcp { port } => {
                message.tcp = Some(TcpCheckInfo { protocol, port: resolve_port(*port, ports) });
                Type::Tcp
            }
        };
        message.r#type = Some(kind as i32);
        message
    }
}

impl Check {
    fn from_probe(probe: Probe) -> Self {
        Check { probe, timing: CheckTiming::default() }
    }

    /// Like [`HealthCheck::shell`]; the result is the exit code.
    pub fn shell(line: impl Into<String>) -> Self {
        Self::from_probe(shell_probe(line))
    }

    /// Like [`HealthCheck::argv`]; the result is the exit code.
    pub fn argv<A: Into<String>>(argv: impl IntoIterator<Item = A>) -> Self {
        Self::from_probe(argv_probe(argv))
    }

    /// Like [`HealthCheck::http`]; the result is the status code.
    pub fn http(port: impl Into<CheckPort>, path: impl Into<String>) -> Self {
        Self::from_probe(Probe::Http { scheme: None, port: port.into(), path: path.into() })
    }

    /// Like [`HealthCheck::tcp`]; the result is whether the connection succeeded.
    pub fn tcp(port: impl Into<CheckPort>) -> Self {
        Self::from_probe(Probe::Tcp { port: port.into() })
    }

    /// See [`HealthCheck::delay`].
    pub fn delay(mut self, delay: Duration) -> Self {
        self.timing.delay = Some(delay);
        self
    }

    /// See [`HealthCheck::interval`].
    pub fn interval(mut self, interval: Duration) -> Self {
        self.timing.interval = Some(interval);
        self
    }

    /// See [`HealthCheck::timeout`].
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timing.timeout = Some(timeout);
        self
    }

    pub(crate) fn message(&self, ports: &[u64]) -> v1::CheckInfo {
        use v1::check_info::{Command, Http, Tcp, Type};
        let mut message = v1::CheckInfo {
            delay_seconds: self.timing.delay.map(|delay| delay.as_secs_f64()),
            interval_seconds: self.timing.interval.map(|interval| interval.as_secs_f64()),
            timeout_seconds: self.timing.timeout.map(|timeout| timeout.as_secs_f64()),
            ..Default::default()
        };

        let kind = match &self.probe {
            Probe::Command(command) => {
                message.command = Some(Command { command: command.clone() });
                Type::Command
            }
            Probe::Http { port, path, .. } => {
                let path = Some(path.clone());
                message.http = Some(Http { port: resolve_port(*port, ports), path });
                Type::Http
            }
            Probe::Tcp { port } => {
                message.tcp = Some(Tcp { port: resolve_port(*port, ports) });
                Type::Tcp
            }
        };
        message.r#type = Some(kind as i32);
        message
    }
}

/// Resolves `port` to a number. Returns 0, which the master rejects, if the task has no such port.
fn resolve_port(port: CheckPort, ports: &[u64]) -> u32 {
    match port {
        CheckPort::Number(number) => number.into(),
        CheckPort::Own(index) => {
            ports.get(index).and_then(|port| u32::try_from(*port).ok()).unwrap_or(0)
        }
    }
}

/// Returns a task's ports in ascending order, so that index `i` holds the value of the task's
/// environment variable `PORT<i>`. Returns at most 512 ports, the maximum number of those
/// variables.
pub(crate) fn ports_of(resources: &[v1::Resource]) -> Vec<u64> {
    const PORTS_MAX: usize = 512;
    let ranges = resources
        .iter()
        .filter(|resource| resource.name == "ports")
        .flat_map(|resource| resource.ranges.iter().flat_map(|ranges| &ranges.range));
    let mut bounds: Vec<(u64, u64)> = ranges.map(|range| (range.begin, range.end)).collect();
    bounds.sort_unstable();
    bounds.into_iter().flat_map(|(begin, end)| begin..=end).take(PORTS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Task;

    fn ports(ranges: &[(u64, u64)]) -> v1::Resource {
        let range = ranges.iter().map(|(begin, end)| v1::value::Range { begin: *begin, end: *end });
        v1::Resource {
            name: "ports".to_owned(),
            r#type: v1::value::Type::Ranges as i32,
            ranges: Some(v1::value::Ranges { range: range.collect() }),
            ..Default::default()
        }
    }

    fn task_info(task: Task) -> v1::TaskInfo {
        let ports = vec![ports(&[(31_005, 31_006), (31_000, 31_000)])];
        task.on(v1::AgentId { value: "a".to_owned() }, ports)
    }

    #[test]
    fn resolves_port_index_to_allocated_port() {
        let check = HealthCheck::https(CheckPort::Own(1), "/h").ipv6().consecutive_failures(2);
        let task = Task::command("t", "t").health_check(check).check(Check::tcp(CheckPort::Own(0)));
        let info = task_info(task);
        let health = info.health_check.expect("a health check");
        assert_eq!(health.r#type(), v1::health_check::Type::Http);
        let http = health.http.expect("http");
        assert_eq!((http.port, http.scheme(), http.path()), (31_005, "https", "/h"));
        assert_eq!(http.protocol(), Protocol::IPv6);
        assert_eq!(health.consecutive_failures, Some(2));
        assert_eq!(info.check.and_then(|check| check.tcp).map(|tcp| tcp.port), Some(31_000));

        let missing = Task::command("t", "t").check(Check::tcp(CheckPort::Own(3)));
        let missing = task_info(missing).check.and_then(|check| check.tcp);
        assert_eq!(missing.map(|tcp| tcp.port), Some(0));
    }

    #[test]
    fn converts_durations_to_seconds_and_omits_unset_fields() {
        let half_second = Duration::from_millis(500);
        let check = HealthCheck::shell("true").delay(half_second).grace(Duration::ZERO);
        let info = task_info(Task::command("t", "t").health_check(check));
        let health = info.health_check.expect("a health check");
        assert_eq!((health.delay_seconds, health.grace_period_seconds), (Some(0.5), Some(0.0)));
        assert_eq!((health.interval_seconds, health.timeout_seconds), (None, None));
        assert_eq!(health.command.and_then(|command| command.value).as_deref(), Some("true"));

        let check = Check::argv(["ready", "-q"]).interval(half_second).timeout(half_second);
        let check = task_info(Task::command("t", "t").check(check)).check.expect("a check");
        assert_eq!((check.interval_seconds, check.timeout_seconds), (Some(0.5), Some(0.5)));
        let command = check.command.expect("a command").command;
        assert_eq!((command.shell, command.arguments.len()), (Some(false), 2));
    }
}
