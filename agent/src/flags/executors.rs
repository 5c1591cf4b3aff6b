//! Flags for custom executors.

use std::net::IpAddr;
use std::time::Duration;

use mezzo_access::ExecutorTokens;
use mezzo_agent_containerizer::ExecutorSettings;
use mezzo_types::{format_duration, parse_duration};

use super::parsers::{Variables, duration_at_most, environment_variables};

/// Maximum of `--executor-reregistration-timeout`, the same as in Mesos. A longer timeout would
/// delay the final status of tasks whose executors are gone.
const REREGISTRATION_MAX: Duration = Duration::from_secs(15);

/// The part of [`Flags`](super::Flags) that concerns executors.
#[derive(Clone, Debug, clap::Args)]
pub struct ExecutorFlags {
    /// Time allowed for an executor to subscribe, counted from the launch request.
    #[arg(long, alias = "executor_registration_timeout", env = "MEZZO_EXECUTOR_REGISTRATION_TIMEOUT", default_value = "1mins", value_parser = parse_duration)]
    #[arg(value_name = "TIME", help_heading = "Executors")]
    pub executor_registration_timeout: Duration,

    /// Time allowed for an executor to resubscribe after an agent restart; at most 15secs.
    #[arg(long, alias = "executor_reregistration_timeout", env = "MEZZO_EXECUTOR_REREGISTRATION_TIMEOUT", default_value = "2secs", value_parser = duration_at_most(REREGISTRATION_MAX))]
    #[arg(value_name = "TIME", help_heading = "Executors")]
    pub executor_reregistration_timeout: Duration,

    /// Time allowed for an executor to exit after a shutdown request, unless its framework sets a
    /// grace period.
    #[arg(long, alias = "executor_shutdown_grace_period", env = "MEZZO_EXECUTOR_SHUTDOWN_GRACE_PERIOD", default_value = "5secs", value_parser = parse_duration)]
    #[arg(value_name = "TIME", help_heading = "Executors")]
    pub executor_shutdown_grace_period: Duration,

    /// Time that executors should wait for a disconnected agent before they exit; passed in their
    /// environment.
    #[arg(long, alias = "recovery_timeout", env = "MEZZO_RECOVERY_TIMEOUT", default_value = "15mins", value_parser = parse_duration)]
    #[arg(value_name = "TIME", help_heading = "Executors")]
    pub recovery_timeout: Duration,

    /// Environment variables for every executor: a JSON object of strings, or the path of a file
    /// with that object.
    #[arg(long, alias = "executor_environment_variables", env = "MEZZO_EXECUTOR_ENVIRONMENT_VARIABLES", value_name = "JSON|PATH", value_parser = environment_variables)]
    #[arg(help_heading = "Executors")]
    pub executor_environment_variables: Option<Variables>,
}

impl ExecutorFlags {
    pub(crate) fn settings(
        &self,
        ip: IpAddr,
        tokens: Option<ExecutorTokens>,
        allow_v0: bool,
    ) -> ExecutorSettings {
        let variables = self.executor_environment_variables.clone().unwrap_or_default().0;
        ExecutorSettings {
            variables,
            shutdown_grace: self.executor_shutdown_grace_period,
            recovery_timeout: self.recovery_timeout,
            backoff_max: self.executor_reregistration_timeout,
            // An agent that listens on all addresses does not know which address to advertise.
            ip: (!ip.is_unspecified()).then_some(ip),
            tokens,
            allow_v0,
        }
    }

    pub(super) fn flag_values(&self) -> [(&'static str, Option<String>); 5] {
        [
            (
                "executor_registration_timeout",
                Some(format_duration(self.executor_registration_timeout)),
            ),
            (
                "executor_reregistration_timeout",
                Some(format_duration(self.executor_reregistration_timeout)),
            ),
            (
                "executor_shutdown_grace_period",
                Some(format_duration(self.executor_shutdown_grace_period)),
            ),
            ("recovery_timeout", Some(format_duration(self.recovery_timeout))),
            (
                "executor_environment_variables",
                self.executor_environment_variables.as_ref().map(Variables::to_json),
            ),
        ]
    }
}
