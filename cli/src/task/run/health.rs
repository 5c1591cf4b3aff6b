//! The health check of `mezzo run`.

use std::time::Duration;

use mezzo_sdk::{CheckPort, HealthCheck};
use mezzo_types::parse_seconds;

use crate::arguments::values::positive_duration;

/// Health check flags: at most one of the four check types, and its timing.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Health check")]
pub(crate) struct HealthArguments {
    /// Shell command that checks the task's health; exit code 0 means healthy.
    #[arg(long, value_name = "LINE", group = "health")]
    pub(crate) health_cmd: Option<String>,

    /// Path to check with HTTP GET; status 200 to 399 means healthy. The port defaults to PORT0.
    #[arg(long, value_name = "[PORT]/PATH", group = "health", value_parser = parse_endpoint)]
    pub(crate) health_http: Option<(CheckPort, String)>,

    /// Like --health-http, but over TLS. The certificate is not verified.
    #[arg(long, value_name = "[PORT]/PATH", group = "health", value_parser = parse_endpoint)]
    pub(crate) health_https: Option<(CheckPort, String)>,

    /// Port to check with a TCP connection: a number, or `PORT0`, `PORT1`, … from --ports.
    #[arg(long, value_name = "PORT", group = "health", value_parser = parse_port)]
    pub(crate) health_tcp: Option<CheckPort>,

    /// Time before the first check [default: 15s]
    #[arg(long, value_name = "TIME", requires = "health", value_parser = parse_seconds)]
    pub(crate) health_delay: Option<Duration>,

    /// Time between checks [default: 10s]
    #[arg(long, value_name = "TIME", requires = "health", value_parser = positive_duration)]
    pub(crate) health_interval: Option<Duration>,

    /// Timeout of each check [default: 20s]
    #[arg(long, value_name = "TIME", requires = "health", value_parser = positive_duration)]
    pub(crate) health_timeout: Option<Duration>,

    /// Time after the start in which failures are ignored, until the first success [default: 10s]
    #[arg(long, value_name = "TIME", requires = "health", value_parser = parse_seconds)]
    pub(crate) health_start_period: Option<Duration>,

    /// Number of consecutive failures after which the task is killed [default: 3]
    #[arg(long, value_name = "N", requires = "health", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) health_retries: Option<u32>,
}

impl HealthArguments {
    /// Returns the health check, if the flags request a check.
    pub(crate) fn check(&self) -> Option<HealthCheck> {
        let mut check = if let Some(line) = &self.health_cmd {
            HealthCheck::shell(line)
        } else if let Some((port, path)) = &self.health_http {
            HealthCheck::http(*port, path)
        } else if let Some((port, path)) = &self.health_https {
            HealthCheck::https(*port, path)
        } else {
            HealthCheck::tcp(self.health_tcp?)
        };

        if let Some(delay) = self.health_delay {
            check = check.delay(delay);
        }
        if let Some(interval) = self.health_interval {
            check = check.interval(interval);
        }
        if let Some(timeout) = self.health_timeout {
            check = check.timeout(timeout);
        }
        if let Some(grace) = self.health_start_period {
            check = check.grace(grace);
        }
        if let Some(retries) = self.health_retries {
            check = check.consecutive_failures(retries);
        }
        Some(check)
    }

    /// Returns the number of ports that the task needs for its check.
    pub(crate) fn ports_needed(&self) -> usize {
        let endpoints = [&self.health_http, &self.health_https].into_iter().flatten();
        let ports = endpoints.map(|(port, _)| *port).chain(self.health_tcp);
        let needed = ports.map(|port| match port {
            CheckPort::Own(index) => index + 1,
            CheckPort::Number(_) => 0,
        });
        needed.max().unwrap_or(0)
    }
}

/// Parses the port and path of an HTTP check: `8080/health`, `PORT1/health` or `/health`.
fn parse_endpoint(text: &str) -> Result<(CheckPort, String), String> {
    let text = text.strip_prefix(':').unwrap_or(text);
    let Some(slash) = text.find('/') else {
        return Err("the path is missing; use [PORT]/PATH, for example 8080/health".to_owned());
    };
    let (port, path) = text.split_at(slash);
    let port = if port.is_empty() { CheckPort::Own(0) } else { parse_port(port)? };
    Ok((port, path.to_owned()))
}

/// Parses a port number or a variable name such as `PORT0`.
fn parse_port(text: &str) -> Result<CheckPort, String> {
    if let Some(index) = text.strip_prefix("PORT").and_then(|index| index.parse().ok()) {
        return Ok(CheckPort::Own(index));
    }
    match text.parse() {
        Ok(0) | Err(_) => {
            Err(format!("'{text}' is not a port; use 1 to 65535, or PORT0, PORT1, …"))
        }
        Ok(port) => Ok(CheckPort::Number(port)),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct CommandLine {
        #[command(flatten)]
        health: HealthArguments,
    }

    fn parse(line: &[&str]) -> Result<HealthArguments, String> {
        CommandLine::try_parse_from(std::iter::once("run").chain(line.iter().copied()))
            .map(|line| line.health)
            .map_err(|error| error.to_string())
    }

    fn check(line: &[&str], expected: Option<HealthCheck>, ports: usize) {
        let arguments = parse(line).expect("valid");
        assert_eq!(arguments.check(), expected);
        assert_eq!(arguments.ports_needed(), ports);
    }

    #[test]
    fn parses_check_type_and_timing() {
        check(&[], None, 0);
        check(&["--health-cmd", "test -e up"], Some(HealthCheck::shell("test -e up")), 0);
        check(&["--health-http", "/h"], Some(HealthCheck::http(CheckPort::Own(0), "/h")), 1);
        check(&["--health-http", "8080/h"], Some(HealthCheck::http(8080, "/h")), 0);
        check(&["--health-https", "PORT1/"], Some(HealthCheck::https(CheckPort::Own(1), "/")), 2);

        let second = Duration::from_secs(1);
        let expected = HealthCheck::tcp(80)
            .delay(Duration::ZERO)
            .interval(second)
            .timeout(second)
            .grace(Duration::ZERO)
            .consecutive_failures(2);
        check(
            &[
                "--health-tcp",
                "80",
                "--health-delay",
                "0",
                "--health-interval",
                "1s",
                "--health-timeout",
                "1s",
                "--health-start-period",
                "0s",
                "--health-retries",
                "2",
            ],
            Some(expected),
            0,
        );
    }

    #[test]
    fn wrong_usage_is_explained() {
        for (line, part) in [
            (&["--health-tcp", "80", "--health-cmd", "x"][..], "cannot be used with"),
            (&["--health-retries", "2"], "required"),
            (&["--health-tcp", "0"], "'0' is not a port"),
            (&["--health-tcp", "PORTX"], "'PORTX' is not a port"),
            (&["--health-http", "health"], "the path is missing"),
        ] {
            let error = parse(line).expect_err("refused");
            assert!(error.contains(part), "{error}");
        }
    }
}
