//! The environment of an executor (Mesos 1.11: `executorEnvironment` in `src/slave/slave.cpp`).

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use mezzo_access::{ExecutorClaims, ExecutorTokens};
use mezzo_agent_container::ContainerSpec;
use mezzo_proto::v1;
use mezzo_types::format_duration;

/// Settings that are passed to executors.
#[derive(Clone, Debug)]
pub struct ExecutorSettings {
    /// Variables that every executor gets unless its command sets them
    /// (`--executor-environment-variables`).
    pub variables: Vec<(String, String)>,
    /// Shutdown grace period for executors that do not set their own.
    pub shutdown_grace: Duration,
    /// Time that an executor waits for a disconnected agent before it exits.
    pub recovery_timeout: Duration,
    /// Maximum pause between an executor's attempts to subscribe.
    pub backoff_max: Duration,
    /// IP address that an executor built on libmesos listens on; `None` if unknown.
    pub ip: Option<IpAddr>,
    /// Issues the executors' tokens, if they must authenticate.
    pub tokens: Option<ExecutorTokens>,
    /// True to put the token into `MESOS_SLAVE_PID` too, which makes a v0 driver send it with every
    /// message.
    pub allow_v0: bool,
}

impl Default for ExecutorSettings {
    /// Returns the same defaults as Mesos.
    fn default() -> Self {
        ExecutorSettings {
            variables: Vec::new(),
            shutdown_grace: Duration::from_secs(5),
            recovery_timeout: Duration::from_secs(15 * 60),
            backoff_max: Duration::from_secs(2),
            ip: None,
            tokens: None,
            allow_v0: false,
        }
    }
}

impl ExecutorSettings {
    /// Returns the environment variables that an executor gets in addition to those of every
    /// container.
    pub(super) fn environment_for(
        &self,
        executor: &v1::ExecutorInfo,
        spec: &ContainerSpec,
        agent_endpoint: &str,
    ) -> Vec<(&'static str, String)> {
        let grace_period = executor.shutdown_grace_period.as_ref();
        let grace_period = grace_period
            .map(|period| Duration::from_nanos(u64::try_from(period.nanoseconds).unwrap_or(0)));
        let mut variables = vec![
            // Always 0: this variable selects Mesos' HTTP command executor, and this agent runs
            // command tasks without an executor.
            ("MESOS_HTTP_COMMAND_EXECUTOR", "0".to_owned()),
            (
                "MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD",
                format_duration(grace_period.unwrap_or(self.shutdown_grace)),
            ),
            ("MESOS_RECOVERY_TIMEOUT", format_duration(self.recovery_timeout)),
            ("MESOS_SUBSCRIPTION_BACKOFF_MAX", format_duration(self.backoff_max)),
            ("LIBPROCESS_PORT", "0".to_owned()),
        ];

        let token = self.tokens.as_ref().map(|tokens| token_variable(spec, tokens));
        if !agent_endpoint.is_empty() {
            let id = match &token {
                Some((_, token)) if self.allow_v0 => token.as_str(),
                _ => "1",
            };
            variables.push(("MESOS_SLAVE_PID", format!("slave({id})@{agent_endpoint}")));
        }
        if let Some(ip) = self.ip {
            variables.push(("MESOS_CONTAINER_IP", ip.to_string()));
            variables.push(("LIBPROCESS_IP", ip.to_string()));
        }
        variables.extend(token);
        variables
    }
}

/// Returns the variables that differ for an executor in its own network namespace, where the agent
/// listens at `endpoint`.
pub(super) fn namespace_variables(
    spec: &ContainerSpec,
    endpoint: SocketAddr,
    tokens: &ExecutorTokens,
) -> [(&'static str, String); 4] {
    [
        ("MESOS_AGENT_ENDPOINT", endpoint.to_string()),
        ("MESOS_SLAVE_PID", format!("slave(1)@{endpoint}")),
        ("LIBPROCESS_IP", "0.0.0.0".to_owned()),
        token_variable(spec, tokens),
    ]
}

fn token_variable(spec: &ContainerSpec, tokens: &ExecutorTokens) -> (&'static str, String) {
    let claims = ExecutorClaims {
        fid: spec.framework_id.to_string(),
        eid: spec.executor_id.to_string(),
        cid: spec.container_id.to_string(),
    };
    ("MESOS_EXECUTOR_AUTHENTICATION_TOKEN", tokens.issue(&claims))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use mezzo_types::Resources;

    use super::*;
    use mezzo_agent_container::Workload;

    fn environment_of(
        executor: v1::ExecutorInfo,
        settings: &ExecutorSettings,
    ) -> BTreeMap<&'static str, String> {
        let spec = ContainerSpec {
            container_id: "c".into(),
            agent_id: "a".into(),
            framework_id: "f".into(),
            executor_id: "e".into(),
            framework: Arc::default(),
            workload: Workload::Executor(Arc::new(executor.clone())),
            user: "root".to_owned(),
            resources: Resources::default(),
            viewed_volumes: Resources::new(),
        };
        settings.environment_for(&executor, &spec, "10.0.0.2:5051").into_iter().collect()
    }

    #[test]
    fn executor_environment_matches_mesos() {
        let settings =
            ExecutorSettings { ip: Some([10, 0, 0, 2].into()), ..ExecutorSettings::default() };
        let variables = environment_of(v1::ExecutorInfo::default(), &settings);
        for (name, value) in [
            ("MESOS_HTTP_COMMAND_EXECUTOR", "0"),
            ("MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD", "5secs"),
            ("MESOS_RECOVERY_TIMEOUT", "15mins"),
            ("MESOS_SUBSCRIPTION_BACKOFF_MAX", "2secs"),
            ("MESOS_SLAVE_PID", "slave(1)@10.0.0.2:5051"),
            ("MESOS_CONTAINER_IP", "10.0.0.2"),
            ("LIBPROCESS_IP", "10.0.0.2"),
            ("LIBPROCESS_PORT", "0"),
        ] {
            assert_eq!(variables.get(name).map(String::as_str), Some(value), "{name}");
        }

        let executor = v1::ExecutorInfo {
            shutdown_grace_period: Some(v1::DurationInfo { nanoseconds: 90_000_000_000 }),
            ..v1::ExecutorInfo::default()
        };
        let variables = environment_of(executor, &ExecutorSettings::default());
        assert_eq!(variables["MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD"], "1.5mins");
        assert!(!variables.contains_key("MESOS_CONTAINER_IP"));
    }
}
