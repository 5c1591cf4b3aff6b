//! Health checks in Docker's terms, in which a definition and its image complete each other.

use std::time::Duration;

use mezzo_proto::v1::master::ImageHealthCheck;
use serde::{Deserialize, Serialize};

use crate::{App, HealthCheck, HealthCommand, HealthProtocol};

/// Docker's default interval and timeout.
const DEFAULT_SECONDS: u32 = 30;
/// Docker's default of `start_interval`.
const START_INTERVAL_SECONDS: u32 = 5;
/// Docker's default of `retries`.
const RETRIES: u32 = 3;
/// Minimum time in which an instance can become healthy before its check kills it. Files that were
/// tried only with Compose omit `start_period`.
const GRACE_SECONDS_MIN: u32 = 60;

/// The key `mezzo.healthcheck`, or the `HEALTHCHECK` of an image. The scheduler derives the app's
/// `healthChecks` from both.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct DockerCheck {
    /// True to run no command, not even that of the image.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub disabled: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<HealthCommand>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interval_seconds: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_seconds: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_period_seconds: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_interval_seconds: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retries: Option<u32>,
}

impl DockerCheck {
    /// Reads the check of an image, and rounds its times up to seconds.
    pub(crate) fn of_image(check: &ImageHealthCheck) -> DockerCheck {
        let seconds = |time_ns| {
            let seconds = Duration::from_nanos(time_ns).as_secs_f64().ceil() as u32;
            (seconds > 0).then_some(seconds)
        };
        DockerCheck {
            disabled: false,
            command: HealthCommand::from_docker(&check.test),
            interval_seconds: seconds(check.interval_ns),
            timeout_seconds: seconds(check.timeout_ns),
            start_period_seconds: seconds(check.start_period_ns),
            start_interval_seconds: seconds(check.start_interval_ns),
            retries: (check.retries > 0).then_some(check.retries),
        }
    }

    /// Takes the missing fields from `image`, and then from Docker's defaults. Returns `None` if
    /// no command is to run.
    pub(crate) fn complete(&self, image: &DockerCheck, only_reports: bool) -> Option<HealthCheck> {
        if self.disabled {
            return None;
        }

        let command = self.command.as_ref().or(image.command.as_ref())?;
        let interval = self.interval_seconds.or(image.interval_seconds).unwrap_or(DEFAULT_SECONDS);
        let timeout = self.timeout_seconds.or(image.timeout_seconds).unwrap_or(DEFAULT_SECONDS);
        let start_period = self.start_period_seconds.or(image.start_period_seconds).unwrap_or(0);
        let start_interval = self.start_interval_seconds.or(image.start_interval_seconds);
        let retries = self.retries.or(image.retries).unwrap_or(RETRIES);

        // Docker calls a new container unhealthy only when its retries are used up.
        let grace = if only_reports {
            start_period.saturating_add(interval.saturating_mul(retries))
        } else {
            start_period.saturating_add(interval).max(GRACE_SECONDS_MIN)
        };
        Some(HealthCheck {
            protocol: HealthProtocol::Command,
            command: Some(command.clone()),
            interval_seconds: interval,
            timeout_seconds: timeout,
            delay_seconds: start_interval.unwrap_or(START_INTERVAL_SECONDS).min(interval),
            grace_period_seconds: grace,
            max_consecutive_failures: if only_reports { 0 } else { retries },
            ..HealthCheck::default()
        })
    }
}

impl App {
    /// Replaces `healthChecks` if the definition has `mezzo.healthcheck`. A job gets no check.
    pub fn derive_health_check(&mut self) {
        let Some(own) = &self.mezzo.healthcheck else { return };
        let declared = self.declared_image();
        let image = declared.and_then(|declared| declared.healthcheck.clone()).unwrap_or_default();

        self.health_checks = match self.mezzo.job {
            Some(_) => Vec::new(),
            None => Vec::from_iter(own.complete(&image, self.has_compose_lifecycle())),
        };
    }

    /// Returns the index of the port that must accept a connection before an instance is ready. It
    /// stands in for the check that neither `mezzo.healthcheck` nor the image has.
    ///
    /// A TCP route proves nothing, because files also publish ports that the service does not use.
    pub fn awaited_port(&self) -> Option<usize> {
        let lacks_check = self.mezzo.healthcheck.is_some()
            && self.health_checks.is_empty()
            && self.readiness_checks.is_empty();
        if lacks_check { Some(self.host_route()?.port_index) } else { None }
    }

    /// Names the port that is certainly closed while a running instance is not ready, because
    /// nothing else is checked. A port that the scheduler chooses has a name such as `$PORT0`.
    pub fn only_checked_port(&self) -> Option<String> {
        let index = match (&self.health_checks[..], &self.readiness_checks[..]) {
            ([check], []) if check.protocol == HealthProtocol::MesosTcp => match check.port {
                Some(number) => return Some(number.to_string()),
                None => check.port_index.unwrap_or(0),
            },
            _ => self.awaited_port()?,
        };

        Some(match self.ports().nth(index)?.container_port {
            0 => format!("$PORT{index}"),
            number => number.to_string(),
        })
    }
}
