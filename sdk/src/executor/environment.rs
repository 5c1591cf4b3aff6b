//! The environment variables that an agent sets for its executors.

use std::fmt;
use std::time::Duration;

use crate::v1;

/// Defaults for environment variables that the agent did not set.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(5);
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(15 * 60);
const SUBSCRIPTION_BACKOFF_MAX: Duration = Duration::from_secs(2);

/// An executor's configuration, as provided by its agent. The `Debug` output omits the token.
#[derive(Clone, PartialEq)]
pub struct Environment {
    /// The agent, `host:port`.
    pub agent: String,
    /// Id of the executor's framework.
    pub framework_id: v1::FrameworkId,
    /// The executor's own id.
    pub executor_id: v1::ExecutorId,
    /// True if the executor survives agent restarts; see `FrameworkInfo.checkpoint`.
    pub checkpoint: bool,
    /// Maximum time that the executor tries to reconnect after it loses the connection to the
    /// agent.
    pub recovery_timeout: Duration,
    /// Maximum delay between reconnection attempts.
    pub subscription_backoff_max: Duration,
    /// Time that the executor has to exit after a shutdown request.
    pub shutdown_grace: Duration,
    /// Token that authenticates the executor to the agent.
    pub token: Option<String>,
}

impl fmt::Debug for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Environment")
            .field("agent", &self.agent)
            .field("framework_id", &self.framework_id)
            .field("executor_id", &self.executor_id)
            .field("checkpoint", &self.checkpoint)
            .field("recovery_timeout", &self.recovery_timeout)
            .field("subscription_backoff_max", &self.subscription_backoff_max)
            .field("shutdown_grace", &self.shutdown_grace)
            .finish_non_exhaustive()
    }
}

/// The environment variables do not describe an executor.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EnvironmentError {
    /// A required variable is not set.
    #[error("environment variable {name} is not set; an executor must be started by an agent")]
    Missing {
        /// Name of the environment variable.
        name: &'static str,
    },
    /// A variable has an invalid value.
    #[error("environment variable {name} is {value:?}: {problem}")]
    Invalid {
        /// Name of the environment variable.
        name: &'static str,
        /// The variable's value.
        value: String,
        /// The reason why the value is invalid.
        problem: String,
    },
}

impl Environment {
    /// Reads the variables of the process.
    ///
    /// # Errors
    /// Returns an [`EnvironmentError`] if a variable is missing or invalid. The error names the
    /// variable.
    pub fn read() -> Result<Self, EnvironmentError> {
        Environment::from(|name| std::env::var(name).ok())
    }

    fn from(variable: impl Fn(&str) -> Option<String>) -> Result<Self, EnvironmentError> {
        let variable = |name| variable(name).filter(|value| !value.is_empty());
        let required = |name| variable(name).ok_or(EnvironmentError::Missing { name });
        let duration = |name, default| match variable(name) {
            None => Ok(default),
            Some(value) => mezzo_types::parse_duration(&value).map_err(|error| {
                EnvironmentError::Invalid { name, value, problem: error.to_string() }
            }),
        };

        let checkpoint = match variable("MESOS_CHECKPOINT").as_deref() {
            None | Some("0" | "false") => false,
            Some("1" | "true") => true,
            Some(other) => {
                return Err(EnvironmentError::Invalid {
                    name: "MESOS_CHECKPOINT",
                    value: other.to_owned(),
                    problem: "must be 0 or 1".to_owned(),
                });
            }
        };

        // Older Mesos agents set only MESOS_SLAVE_PID, in the form `slave(1)@ip:port`.
        let address_from_pid = || Some(variable("MESOS_SLAVE_PID")?.rsplit_once('@')?.1.to_owned());
        let agent = variable("MESOS_AGENT_ENDPOINT").or_else(address_from_pid);
        Ok(Environment {
            agent: agent.ok_or(EnvironmentError::Missing { name: "MESOS_AGENT_ENDPOINT" })?,
            framework_id: v1::FrameworkId { value: required("MESOS_FRAMEWORK_ID")? },
            executor_id: v1::ExecutorId { value: required("MESOS_EXECUTOR_ID")? },
            checkpoint,
            recovery_timeout: duration("MESOS_RECOVERY_TIMEOUT", RECOVERY_TIMEOUT)?,
            subscription_backoff_max: duration(
                "MESOS_SUBSCRIPTION_BACKOFF_MAX",
                SUBSCRIPTION_BACKOFF_MAX,
            )?,
            shutdown_grace: duration("MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD", SHUTDOWN_GRACE)?,
            token: variable("MESOS_EXECUTOR_AUTHENTICATION_TOKEN"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REQUIRED_VARIABLES: [(&str, &str); 3] = [
        ("MESOS_AGENT_ENDPOINT", "10.0.0.1:5051"),
        ("MESOS_FRAMEWORK_ID", "f"),
        ("MESOS_EXECUTOR_ID", "e"),
    ];

    fn read(extra: &[(&str, &str)], without: &str) -> Result<Environment, String> {
        let variables = Vec::from_iter(
            REQUIRED_VARIABLES.iter().chain(extra).filter(|(name, _)| *name != without),
        );
        let find = |name: &str| {
            variables
                .iter()
                .rev()
                .find(|(key, _)| *key == name)
                .map(|(_, value)| (*value).to_owned())
        };
        Environment::from(find).map_err(|error| error.to_string())
    }

    #[test]
    fn debug_output_omits_the_token() {
        let environment = read(&[("MESOS_EXECUTOR_AUTHENTICATION_TOKEN", "s3cret")], "");
        let text = format!("{:?}", environment.expect("the environment should be complete"));
        assert!(text.contains("10.0.0.1:5051") && !text.contains("s3cret"), "{text}");
    }

    #[test]
    fn reads_variables_set_by_agent() {
        let defaults = read(&[], "").expect("complete");
        assert_eq!(defaults.agent, "10.0.0.1:5051");
        assert_eq!((defaults.checkpoint, defaults.shutdown_grace), (false, SHUTDOWN_GRACE));

        let variables = [
            ("MESOS_CHECKPOINT", "1"),
            ("MESOS_RECOVERY_TIMEOUT", "1.5mins"),
            ("MESOS_SUBSCRIPTION_BACKOFF_MAX", "250ms"),
            ("MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD", "7secs"),
            ("MESOS_EXECUTOR_AUTHENTICATION_TOKEN", "t"),
        ];
        let environment = read(&variables, "").expect("complete");
        assert!(environment.checkpoint);
        assert_eq!(environment.recovery_timeout, Duration::from_secs(90));
        assert_eq!(environment.subscription_backoff_max, Duration::from_millis(250));
        assert_eq!(environment.shutdown_grace, Duration::from_secs(7));
        assert_eq!(environment.token.as_deref(), Some("t"));

        let pid = read(&[("MESOS_SLAVE_PID", "slave(1)@h:1")], "MESOS_AGENT_ENDPOINT");
        assert_eq!(pid.map(|environment| environment.agent).as_deref(), Ok("h:1"));
    }

    #[test]
    fn error_names_missing_or_invalid_variable() {
        let error = read(&[], "MESOS_EXECUTOR_ID").expect_err("missing");
        assert!(error.starts_with("environment variable MESOS_EXECUTOR_ID is not set"), "{error}");
        let error = read(&[("MESOS_RECOVERY_TIMEOUT", "5")], "").expect_err("no unit");
        assert!(
            error.starts_with("environment variable MESOS_RECOVERY_TIMEOUT is \"5\": ")
                && error.contains("unit")
        );
        let error = read(&[("MESOS_CHECKPOINT", "yes")], "").expect_err("no boolean");
        assert_eq!(error, "environment variable MESOS_CHECKPOINT is \"yes\": must be 0 or 1");
    }
}
