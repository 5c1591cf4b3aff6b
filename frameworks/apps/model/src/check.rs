//! Health checks, readiness checks and general checks. The agent runs all of them.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// A check whose repeated failure replaces the instance.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(default, rename_all = "camelCase")]
pub struct HealthCheck {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<HealthCommand>,
    /// Time after the start in which failures do not count, unless the check has already passed.
    pub grace_period_seconds: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ignore_http1xx: Option<bool>,
    pub interval_seconds: u32,
    /// Number of failures that kills the task; 0 for never.
    pub max_consecutive_failures: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port_index: Option<usize>,
    pub protocol: HealthProtocol,
    pub ip_protocol: IpProtocol,
    pub timeout_seconds: u32,
    pub delay_seconds: u32,
}

impl Default for HealthCheck {
    fn default() -> HealthCheck {
        HealthCheck {
            command: None,
            grace_period_seconds: 300,
            ignore_http1xx: None,
            interval_seconds: 60,
            max_consecutive_failures: 3,
            path: None,
            port: None,
            port_index: None,
            protocol: HealthProtocol::Http,
            ip_protocol: IpProtocol::IPv4,
            timeout_seconds: 20,
            delay_seconds: 15,
        }
    }
}

/// The command of a health check.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
pub struct HealthCommand {
    pub value: String,
    /// `false` splits `value` into words and runs them without a shell, which many images lack.
    /// Marathon lacks this setting.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shell: Option<bool>,
}

impl HealthCommand {
    /// Reads `CMD` with a program and its arguments, or `CMD-SHELL` with a line. Returns `None` for
    /// any other list.
    pub fn from_docker(test: &[String]) -> Option<HealthCommand> {
        let (kind, words) = test.split_first()?;
        let first = words.first().filter(|first| !first.is_empty())?;
        match kind.as_str() {
            "CMD-SHELL" => Some(HealthCommand { value: first.clone(), shell: None }),
            "CMD" => {
                let value = shlex::try_join(words.iter().map(String::as_str)).ok()?;
                Some(HealthCommand { value, shell: Some(false) })
            }
            _ => None,
        }
    }

    /// Returns the command to run, or `None` if `value` cannot be split into words.
    pub(crate) fn line(&self) -> Option<CommandLine> {
        if self.shell != Some(false) {
            return Some(CommandLine::Shell(self.value.clone()));
        }
        shlex::split(&self.value).filter(|words| !words.is_empty()).map(CommandLine::Argv)
    }
}

/// The kind of a health check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum HealthProtocol {
    Http,
    Https,
    Tcp,
    Command,
    MesosHttp,
    MesosHttps,
    MesosTcp,
}

impl HealthProtocol {
    /// Returns the scheme if the check sends an HTTP request.
    pub fn scheme(self) -> Option<Scheme> {
        match self {
            Self::Http | Self::MesosHttp => Some(Scheme::Http),
            Self::Https | Self::MesosHttps => Some(Scheme::Https),
            Self::Tcp | Self::MesosTcp | Self::Command => None,
        }
    }

    /// Returns whether Marathon ran this kind of check itself. Such checks ignore `delaySeconds`
    /// and follow no redirects.
    pub fn is_legacy(self) -> bool {
        matches!(self, Self::Http | Self::Https | Self::Tcp)
    }
}

/// The IP version with which a health check connects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub enum IpProtocol {
    IPv4,
    IPv6,
}

/// HTTP with or without TLS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Scheme {
    #[default]
    Http,
    Https,
}

/// A check that must pass once before an instance gets requests and before a deployment continues.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(default, rename_all = "camelCase")]
pub struct ReadinessCheck {
    pub name: String,
    pub protocol: Scheme,
    pub path: String,
    pub port_name: String,
    pub interval_seconds: u32,
    pub timeout_seconds: u32,
    pub http_status_codes_for_ready: BTreeSet<u32>,
    pub preserve_last_response: bool,
}

impl Default for ReadinessCheck {
    fn default() -> ReadinessCheck {
        ReadinessCheck {
            name: "readinessCheck".to_owned(),
            protocol: Scheme::Http,
            path: "/".to_owned(),
            port_name: "http-api".to_owned(),
            interval_seconds: 30,
            timeout_seconds: 10,
            http_status_codes_for_ready: [200].into(),
            preserve_last_response: false,
        }
    }
}

/// A check whose result is only reported. Exactly one of `http`, `tcp` and `exec` is set.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(default, rename_all = "camelCase")]
pub struct Check {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http: Option<HttpCheck>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tcp: Option<TcpCheck>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exec: Option<ExecCheck>,
    pub interval_seconds: u32,
    pub timeout_seconds: u32,
    pub delay_seconds: u32,
}

impl Default for Check {
    fn default() -> Check {
        Check {
            http: None,
            tcp: None,
            exec: None,
            interval_seconds: 60,
            timeout_seconds: 20,
            delay_seconds: 15,
        }
    }
}

/// The request of a [`Check`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(default, rename_all = "camelCase")]
pub struct HttpCheck {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port_index: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    pub scheme: Scheme,
}

/// The port to which a [`Check`] connects.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(rename_all = "camelCase")]
pub struct TcpCheck {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port_index: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
}

/// The command of a [`Check`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct ExecCheck {
    pub command: CommandLine,
}

/// A command with or without a shell.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub enum CommandLine {
    Shell(String),
    Argv(Vec<String>),
}
