//! The environment variables of a task.

use std::collections::BTreeMap;

use mezzo_proto::v1;
use mezzo_types::ADDRESS_VARIABLES_SWITCH;
use v1::environment::{Variable, variable};

use super::secret;
use crate::{App, EnvValue, Labels, Launch, PodContainer, Port, run_variables};

/// Length from which the name or value of a label's variable is too long for Marathon.
const LABEL_LENGTH_LIMIT: usize = 512;
const LABEL_PREFIX: &str = "MARATHON_APP_LABEL_";

type TaskVariables = BTreeMap<String, String>;

/// Returns Marathon's variables and the app's own variables, which take precedence. The variables
/// of a run replace both.
pub(super) fn build(app: &App, launch: &Launch, ports: &[Port<'_>]) -> v1::Environment {
    let mut addresses = TaskVariables::new();
    if app.env.get(ADDRESS_VARIABLES_SWITCH) != Some(&EnvValue::Text("false".to_owned())) {
        addresses = of_ports(app, ports);
        addresses.insert("HOST".to_owned(), launch.host.clone());
    }

    let mut own = app.env.clone();
    own.extend(run_variables::as_entries(&launch.variables));

    let generated = [of_instance(app, launch), addresses, of_labels(&app.labels)];
    let is_own = |name: &str| app.env.contains_key(name) || launch.variables.contains_key(name);
    let generated = generated.into_iter().flatten().filter(|(name, _)| !is_own(name));
    let all = generated.map(|(name, value)| (name, EnvValue::Text(value))).chain(own);

    let variables = all.map(|(name, value)| match value {
        EnvValue::Text(value) => Variable { name, value: Some(value), ..Variable::default() },
        EnvValue::Secret(reference) => Variable {
            name,
            r#type: Some(variable::Type::Secret as i32),
            value: None,
            secret: secret(app, &reference.secret),
        },
    });
    v1::Environment { variables: variables.collect() }
}

fn of_instance(app: &App, launch: &Launch) -> TaskVariables {
    let always = [
        ("MESOS_TASK_ID", launch.task_id.clone()),
        ("MARATHON_APP_ID", app.id.to_string()),
        ("MARATHON_APP_VERSION", app.version.to_string()),
        // `{:?}` writes `128.0`, as Marathon does.
        ("MARATHON_APP_RESOURCE_CPUS", format!("{:?}", app.cpus)),
        ("MARATHON_APP_RESOURCE_MEM", format!("{:?}", app.mem)),
        ("MARATHON_APP_RESOURCE_DISK", format!("{:?}", app.disk)),
        ("MARATHON_APP_RESOURCE_GPUS", app.gpus.to_string()),
        ("MARATHON_APP_ENFORCE_GROUP_ROLE", launch.enforce_role.to_string().to_uppercase()),
        ("MEZZO_INSTANCE_INDEX", launch.index.to_string()),
    ];

    let image = app.image().map(|image| ("MARATHON_APP_DOCKER_IMAGE", image.to_owned()));
    let run = launch.run.map(|run| ("MEZZO_JOB_RUN", run.to_string()));
    let gang = launch.gang.iter().flat_map(|gang| gang.variables(launch.index, app.gpus));
    always
        .into_iter()
        .chain(image)
        .chain(run)
        .chain(gang)
        .map(|(name, value)| (name.to_owned(), value))
        .collect()
}

/// Returns the additional variables of a pod's container. Each container learns the endpoints of
/// the whole pod.
pub(super) fn of_container(
    pod: &App,
    container: &PodContainer,
    ports: &[Port<'_>],
) -> TaskVariables {
    let mut variables =
        TaskVariables::from([("MARATHON_CONTAINER_ID".to_owned(), container.name.clone())]);
    let own = container.resources;
    for (name, amount) in [("CPUS", own.cpus), ("MEM", own.mem), ("DISK", own.disk)] {
        variables.insert(format!("MARATHON_CONTAINER_RESOURCE_{name}"), format!("{amount:?}"));
    }
    variables.insert("MARATHON_CONTAINER_RESOURCE_GPUS".to_owned(), own.gpus.to_string());

    for port in ports {
        let inner = if pod.uses_host_network() { None } else { Some(port.container_port) };
        for (prefix, number) in [
            ("ENDPOINT", port.host_port.or(inner)),
            ("EP_HOST", port.host_port),
            ("EP_CONTAINER", inner),
        ] {
            let Some(number) = number else { continue };
            let name = format!("{prefix}_{}", port.name.unwrap_or_default().to_uppercase());
            variables.extend([variable_name(&name), name].map(|name| (name, number.to_string())));
        }
    }
    variables
}

fn of_ports(app: &App, ports: &[Port<'_>]) -> TaskVariables {
    let mut variables = TaskVariables::new();
    let mut assigned = Vec::new();
    for (index, (port, defined)) in ports.iter().zip(app.ports()).enumerate() {
        let number = port.host_port.unwrap_or(port.container_port).to_string();
        let has_service_port = app.uses_host_network() && port.service_port != 0;
        let requested = if has_service_port { port.service_port } else { port.container_port };

        let by_name = port.name.map(|name| format!("PORT_{}", name.to_uppercase()));
        // A shell cannot read Marathon's `PORT_HTTP-API`.
        let for_shells = by_name.as_deref().map(variable_name);
        let names = [format!("PORT{index}"), format!("PORT_{requested}")];
        variables.extend(
            names.into_iter().chain(by_name).chain(for_shells).map(|name| (name, number.clone())),
        );

        if port.host_port.is_some() || defined.container_port == 0 {
            assigned.push(number);
        }
    }

    if let Some(first) = assigned.first() {
        variables.insert("PORT".to_owned(), first.clone());
    }
    if !ports.is_empty() {
        variables.insert("PORTS".to_owned(), assigned.join(","));
    }
    variables
}

fn of_labels(labels: &Labels) -> TaskVariables {
    let is_short = |text: &str| text.chars().count() < LABEL_LENGTH_LIMIT;
    let mut variables: TaskVariables = labels
        .iter()
        .map(|(key, value)| (format!("{LABEL_PREFIX}{}", variable_name(key)), value.clone()))
        .filter(|(name, value)| is_short(name) && is_short(value))
        .collect();
    let names = Vec::from_iter(variables.keys().map(|name| &name[LABEL_PREFIX.len()..])).join(" ");
    variables.insert("MARATHON_APP_LABELS".to_owned(), names);
    variables
}

/// Converts to uppercase, and replaces each run of other characters than letters, digits and `_` by
/// one `_`.
fn variable_name(text: &str) -> String {
    let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    let runs = text.as_bytes().chunk_by(|left, right| !is_allowed(left) && !is_allowed(right));
    runs.map(|run| if is_allowed(&run[0]) { run[0].to_ascii_uppercase().into() } else { '_' })
        .collect()
}
