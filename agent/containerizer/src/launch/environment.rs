//! Builds the complete environment of a task. Nothing is inherited from the agent.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::Path;

use mezzo_agent_container::{ContainerSpec, ProcessSpec};
use mezzo_agent_images::Image;
use mezzo_proto::v1;
use mezzo_proto::v1::environment::variable::Type;
use nix::sys::resource::{Resource, getrlimit};
use nix::unistd::gethostname;
use tokio_util::sync::CancellationToken;

use super::user::User;
use crate::ContainerizerConfig;
use crate::secrets::{Recipient, SecretError, Secrets};

/// `PATH` for tasks that do not set it.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Maximum number of port variables. A task may have more ports than fit into an environment.
const MAX_PORT_VARIABLES: usize = 512;

#[derive(Debug, thiserror::Error)]
pub(crate) enum EnvironmentError {
    #[error(
        "environment variable '{name}' has the type SECRET, which is allowed only in the \
         environment of the task's or executor's own command"
    )]
    Secret { name: String },
    #[error("could not resolve the secret of environment variable '{name}'")]
    Unresolved {
        name: String,
        #[source]
        source: SecretError,
    },
    #[error("environment variable '{name}' has no value")]
    NoValue { name: String },
    #[error("environment variable '{name}' has an unknown type; set its type to VALUE")]
    UnknownType { name: String },
    #[error("environment variable name '{name}' must not be empty or contain '=' or a zero byte")]
    BadName { name: String },
    #[error("environment variable '{name}' holds a zero byte")]
    ZeroByte { name: String },
    #[error(
        "environment variable '{name}' has {bytes} bytes including its name, but the kernel allows \
         at most {VARIABLE_BYTES_MAX}; put the value into a file in the sandbox"
    )]
    LongVariable { name: String, bytes: usize },
    #[error(
        "the task's environment has {bytes} bytes, but the kernel allows at most {limit} on this \
         machine; the longest variable is '{name}' with {longest} bytes"
    )]
    LongEnvironment { bytes: usize, limit: usize, name: String, longest: usize },
    #[error(
        "the secret in environment variable '{name}' exceeds the total limit of {SECRET_BYTES_MAX} bytes for \
         all secrets in the environment; use fewer or smaller secrets"
    )]
    LongSecrets { name: String },
}

/// Maximum total size of the secrets in an environment, the same as for secret files. The limit is
/// needed because a short reference in a task can expand to a long secret.
const SECRET_BYTES_MAX: usize = 512 << 10;
/// Fixed size that each secret adds towards [`SECRET_BYTES_MAX`], so that the number of lookups is
/// limited too.
const SECRET_OVERHEAD_BYTES: usize = 256;

/// Longest `NAME=value` that the kernel takes (`MAX_ARG_STRLEN`, less the zero byte at its end).
const VARIABLE_BYTES_MAX: usize = (128 << 10) - 1;
/// The kernel's cap on the total size of a program's environment and arguments. The kernel allows a
/// quarter of the stack size limit, but never more than this cap.
const TOTAL_BYTES_MAX: usize = 6 << 20;

/// Builds a container's environment from these sources, of which later ones override earlier ones:
///
/// 1. built-in defaults such as `PATH`, and the operator's defaults;
/// 2. variables that describe the task, such as its ids, sandbox and ports;
/// 3. `added`: variables from the image, the isolators and Docker parameters;
/// 4. the command's own variables.
pub(super) fn environment(
    spec: &ContainerSpec,
    user: &User,
    sandbox: &Path,
    config: &ContainerizerConfig,
    added: &[(String, String)],
    cancellation: &CancellationToken,
) -> Result<Vec<(OsString, OsString)>, EnvironmentError> {
    let mut variables: BTreeMap<String, OsString> = BTreeMap::new();
    let mut set = |name: &str, value: OsString| variables.insert(name.to_owned(), value);

    set("PATH", DEFAULT_PATH.into());
    set("HOME", user.home.clone().into());
    set("USER", user.name.clone().into());
    set("LOGNAME", user.name.clone().into());
    let operator_variables = match spec.executor() {
        None => &config.task_environment,
        Some(_) => &config.executors.variables,
    };
    for (name, value) in operator_variables {
        set(name, value.into());
    }

    set("MESOS_FRAMEWORK_ID", spec.framework_id.as_str().into());
    set("MESOS_EXECUTOR_ID", spec.executor_id.as_str().into());
    if let Some(task) = spec.task() {
        set("MESOS_TASK_ID", task.task_id.value.clone().into());
    }
    set("MESOS_SLAVE_ID", spec.agent_id.as_str().into());
    set("MESOS_CONTAINER_ID", spec.container_id.as_str().into());
    set("MESOS_DIRECTORY", sandbox.into());
    set("MESOS_SANDBOX", sandbox.into());
    set("MESOS_CHECKPOINT", "1".into());
    if !config.agent_endpoint.is_empty() {
        set("MESOS_AGENT_ENDPOINT", config.agent_endpoint.clone().into());
    }
    set("MESOS_ALLOCATION_ROLE", spec.role().into());
    if let Some(executor) = spec.executor() {
        for (name, value) in
            config.executors.environment_for(executor, spec, &config.agent_endpoint)
        {
            set(name, value.into());
        }
    }

    let ports: Vec<String> = spec
        .resources
        .ports()
        .values()
        .take(MAX_PORT_VARIABLES)
        .map(|port| port.to_string())
        .collect();
    let own = spec.command().and_then(|command| command.environment.as_ref());
    let own_variables = own.map(|environment| environment.variables.as_slice()).unwrap_or_default();
    let omits_ports = own_variables.iter().any(|variable| {
        variable.name == mezzo_types::ADDRESS_VARIABLES_SWITCH && variable.value() == "false"
    });
    if !omits_ports && let Some(first) = ports.first() {
        set("PORT", first.into());
        set("PORTS", ports.join(",").into());
        for (number, port) in ports.iter().enumerate() {
            set(&format!("PORT{number}"), port.into());
        }
    }

    for (name, value) in added {
        set(name, value.into());
    }

    let mut secret_bytes = 0;
    for variable in own_variables {
        let value = match (variable.r#type(), &variable.secret) {
            (Type::Secret, Some(secret)) => {
                let value = resolve(&variable.name, secret, spec, &config.secrets, cancellation)?;
                secret_bytes += SECRET_OVERHEAD_BYTES + value.len();
                if secret_bytes > SECRET_BYTES_MAX {
                    return Err(EnvironmentError::LongSecrets { name: variable.name.clone() });
                }
                value
            }
            _ => plain_value(variable)?.into(),
        };
        set(&variable.name, value);
    }

    check_size(&variables)?;
    Ok(variables.into_iter().map(|(name, value)| (name.into(), value)).collect())
}

/// Returns the variables that Docker sets, followed by those of the image. Entries that are not
/// `NAME=value` are skipped.
pub(super) fn image_variables(image: &Image, process: &ProcessSpec) -> Vec<(String, String)> {
    let hostname = process.hostname.clone().or_else(|| gethostname().ok()?.into_string().ok());
    let hostname = hostname.as_deref().map(|name| ("HOSTNAME", name));
    let defaults = hostname.into_iter().chain(process.terminal.then_some(("TERM", "xterm")));
    let variables = image.config().env.iter().filter_map(|entry| entry.split_once('='));
    let valid = defaults.chain(variables).filter(|(name, _)| !name.is_empty());
    valid.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// Appends `directory` to `LD_LIBRARY_PATH`.
pub(super) fn add_library_directory(variables: &mut Vec<(OsString, OsString)>, directory: &str) {
    const NAME: &str = "LD_LIBRARY_PATH";
    match variables.iter_mut().find(|(name, _)| name == NAME) {
        Some((_, value)) if value.is_empty() => value.push(directory),
        Some((_, value)) => value.push(format!(":{directory}")),
        None => variables.push((NAME.into(), directory.into())),
    }
}

/// Checks the kernel's size limits in advance, to give a clearer error than `E2BIG`.
fn check_size(variables: &BTreeMap<String, OsString>) -> Result<(), EnvironmentError> {
    // The size includes `=` and the final zero byte.
    let size = |(name, value): (&String, &OsString)| name.len() + value.len() + 2;
    let Some((name, longest)) = variables
        .iter()
        .map(|variable| (variable.0, size(variable)))
        .max_by_key(|(_, bytes)| *bytes)
    else {
        return Ok(());
    };

    let name = name.clone();
    if longest > VARIABLE_BYTES_MAX + 1 {
        return Err(EnvironmentError::LongVariable { name, bytes: longest - 1 });
    }

    // The kernel counts a pointer for each variable, too.
    let bytes: usize = variables.iter().map(|variable| size(variable) + size_of::<usize>()).sum();
    let (stack, _) = getrlimit(Resource::RLIMIT_STACK).unwrap_or((u64::MAX, u64::MAX));
    let limit = usize::try_from(stack / 4).unwrap_or(usize::MAX).min(TOTAL_BYTES_MAX);
    if bytes > limit {
        return Err(EnvironmentError::LongEnvironment { bytes, limit, name, longest });
    }
    Ok(())
}

fn resolve(
    name: &str,
    secret: &v1::Secret,
    spec: &ContainerSpec,
    secrets: &Secrets,
    cancellation: &CancellationToken,
) -> Result<OsString, EnvironmentError> {
    let unresolved_error = |source| EnvironmentError::Unresolved { name: name.to_owned(), source };
    let recipient = Recipient { framework: &spec.framework, role: &spec.role() };
    let value = secrets.resolve(secret, recipient, cancellation).map_err(unresolved_error)?;

    check_name(name)?;
    if value.contains(&0) {
        return Err(EnvironmentError::ZeroByte { name: name.to_owned() });
    }
    Ok(OsString::from_vec(value))
}

fn check_name(name: &str) -> Result<(), EnvironmentError> {
    if name.is_empty() || name.contains(['=', '\0']) {
        return Err(EnvironmentError::BadName { name: name.to_owned() });
    }
    Ok(())
}

pub(crate) fn plain_value(variable: &v1::environment::Variable) -> Result<&str, EnvironmentError> {
    let name = || variable.name.clone();
    check_name(&variable.name)?;
    match variable.r#type() {
        Type::Value => {}
        Type::Secret => return Err(EnvironmentError::Secret { name: name() }),
        Type::Unknown => return Err(EnvironmentError::UnknownType { name: name() }),
    }

    let value =
        variable.value.as_deref().ok_or_else(|| EnvironmentError::NoValue { name: name() })?;
    if value.contains('\0') {
        return Err(EnvironmentError::ZeroByte { name: name() });
    }
    Ok(value)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mezzo_types::Resources;

    use super::*;
    use mezzo_agent_container::Workload;

    fn variable(name: &str, kind: Option<Type>, value: Option<&str>) -> v1::environment::Variable {
        v1::environment::Variable {
            name: name.to_owned(),
            r#type: kind.map(|kind| kind as i32),
            value: value.map(str::to_owned),
            ..Default::default()
        }
    }

    fn build_environment(
        command_variables: Vec<v1::environment::Variable>,
        ports: &[(u64, u64)],
    ) -> Result<BTreeMap<String, String>, EnvironmentError> {
        let range = ports.iter().map(|(begin, end)| v1::value::Range { begin: *begin, end: *end });
        let ports = v1::Resource {
            name: "ports".to_owned(),
            r#type: v1::value::Type::Ranges as i32,
            ranges: Some(v1::value::Ranges { range: range.collect() }),
            ..Default::default()
        };
        let spec = ContainerSpec {
            container_id: "c".into(),
            agent_id: "a".into(),
            framework_id: "f".into(),
            executor_id: "t".into(),
            framework: Arc::default(),
            workload: Workload::Task(Arc::new(v1::TaskInfo {
                task_id: v1::TaskId { value: "t".to_owned() },
                command: Some(v1::CommandInfo {
                    environment: Some(v1::Environment { variables: command_variables }),
                    ..Default::default()
                }),
                ..Default::default()
            })),
            user: "root".to_owned(),
            resources: Resources::from_proto(&[ports]).expect("ports").allocate("web"),
            viewed_volumes: Resources::new(),
        };

        let user = User {
            name: "root".to_owned(),
            uid: 0,
            gid: 0,
            groups: vec![0],
            home: "/root".to_owned(),
        };

        let operator_variables = [("LANG".to_owned(), "C.UTF-8".to_owned())];
        let text = |text: OsString| text.into_string().expect("utf-8");
        let added_variables =
            [("GPU".to_owned(), "g".to_owned()), ("A".to_owned(), "weaker".to_owned())];
        let sandbox = Path::new("/sandbox");
        let config = ContainerizerConfig {
            agent_endpoint: "h:5051".to_owned(),
            task_environment: operator_variables.to_vec(),
            ..ContainerizerConfig::new("/work", "/run", "/launcher")
        };

        let variables = environment(
            &spec,
            &user,
            sandbox,
            &config,
            &added_variables,
            &CancellationToken::new(),
        )?;
        Ok(variables.into_iter().map(|(name, value)| (text(name), text(value))).collect())
    }

    #[test]
    fn environment_describes_task_location() {
        let command_variables =
            vec![variable("A", None, Some("1")), variable("HOME", Some(Type::Value), Some("/h"))];
        let variables = build_environment(command_variables, &[(31000, 31001), (31005, 31005)])
            .expect("environment");

        for (name, value) in [
            ("MESOS_TASK_ID", "t"),
            ("MESOS_SLAVE_ID", "a"),
            ("MESOS_SANDBOX", "/sandbox"),
            ("MESOS_AGENT_ENDPOINT", "h:5051"),
            ("MESOS_ALLOCATION_ROLE", "web"),
            ("PORT", "31000"),
            ("PORT1", "31001"),
            ("PORT2", "31005"),
            ("PORTS", "31000,31001,31005"),
            ("USER", "root"),
            ("LANG", "C.UTF-8"),
            ("GPU", "g"),
            ("A", "1"),
            ("HOME", "/h"),
        ] {
            assert_eq!(variables.get(name).map(String::as_str), Some(value), "{name}");
        }
        assert!(
            !variables.contains_key("PORT3") && !variables.contains_key("CARGO_MANIFEST_DIR"),
            "{variables:?}"
        );
    }

    #[test]
    fn port_variables_are_bounded() {
        let variables = build_environment(Vec::new(), &[(1, 60000)]).expect("environment");
        assert!(variables.contains_key("PORT511") && !variables.contains_key("PORT512"));
        assert!(!build_environment(Vec::new(), &[]).expect("environment").contains_key("PORT"));
    }

    /// A task must not be able to exhaust the agent's memory with thousands of variables that refer
    /// to the same secret.
    #[test]
    fn stops_resolving_secrets_at_total_limit() {
        let secret = v1::Secret {
            r#type: Some(v1::secret::Type::Value as i32),
            value: Some(v1::secret::Value { data: vec![b'x'; 10_000].into() }),
            reference: None,
        };
        let repeated = (0..1000).map(|number| v1::environment::Variable {
            secret: Some(secret.clone()),
            ..variable(&format!("S{number}"), Some(Type::Secret), None)
        });
        let error = build_environment(repeated.collect(), &[]).expect_err("too large").to_string();
        assert!(error.contains("'S51' exceeds the total limit"), "{error}");
    }

    #[test]
    fn errors_name_the_invalid_variable() {
        let error_message =
            |v| build_environment(vec![v], &[]).expect_err("must be refused").to_string();
        assert!(
            error_message(variable("S", Some(Type::Secret), None))
                .contains("'S' has the type SECRET")
        );
        assert_eq!(
            error_message(variable("N", None, None)),
            "environment variable 'N' has no value"
        );
        assert!(error_message(variable("A=B", None, Some(""))).contains("'A=B'"));
        assert!(error_message(variable("Z", None, Some("\0"))).contains("'Z' holds a zero byte"));

        let long_variable_error = error_message(variable("LONG", None, Some(&"x".repeat(131_067))));
        assert!(long_variable_error.contains("'LONG' has 131072 bytes"), "{long_variable_error}");

        let build_with_count = |count: usize| {
            let value = "x".repeat(100_000);
            let variables = (0..count).map(|n| variable(&format!("V{n:02}"), None, Some(&value)));
            build_environment(variables.collect(), &[])
        };
        build_with_count(15).expect("the kernel takes 2 MB");
        let error = build_with_count(70).expect_err("the kernel takes 6 MiB at most").to_string();
        assert!(error.contains("the longest variable is 'V69' with 100005 bytes"), "{error}");
    }
}
