//! The keys that become Docker parameters, which are the long options of `docker run`.
//!
//! `pids_limit` has no effect, because the agent's `--pids-limit` applies. Only the `sysctls` of
//! the service's own namespaces apply. Without `shm_size`, `/dev/shm` may take half of the
//! machine's memory, and its files count as the service's memory.

use mezzo_apps_model::{App, Container, Docker, Parameter, defaults};
use mezzo_types::{ContainerRequest, is_container_sysctl};

use super::{Service, push_unique};
use crate::node::YamlNode;

/// Keys with one value, and their parameters.
const SCALARS: [(&str, &str); 8] = [
    ("cgroup", "cgroupns"),
    ("hostname", "hostname"),
    ("ipc", "ipc"),
    ("pid", "pid"),
    ("runtime", "runtime"),
    ("stop_signal", "stop-signal"),
    ("user", "user"),
    ("working_dir", "workdir"),
];
/// Keys with a list, and the parameters of their items.
const LISTS: [(&str, &str); 8] = [
    ("cap_add", "cap-add"),
    ("cap_drop", "cap-drop"),
    ("dns", "dns"),
    ("dns_opt", "dns-option"),
    ("dns_search", "dns-search"),
    ("group_add", "group-add"),
    ("security_opt", "security-opt"),
    ("tmpfs", "tmpfs"),
];
/// Keys that are false by default, and their parameters.
const SWITCHES: [(&str, &str); 4] = [
    ("privileged", "privileged"),
    ("read_only", "read-only"),
    ("stdin_open", "interactive"),
    ("tty", "tty"),
];

/// Capabilities that act on the network or the machine, which a user namespace does not own.
const HOST_CAPABILITIES: [&str; 4] = ["NET_ADMIN", "SYS_MODULE", "SYS_RAWIO", "SYS_TIME"];

impl Service<'_> {
    /// Adds a parameter. Checks it alone, so that an error names its origin.
    pub(super) fn parameter(&mut self, key: &str, value: String, origin: &YamlNode<'_>) {
        let parameter = Parameter { key: key.to_owned(), value };
        let docker = Docker {
            image: "any".to_owned(),
            parameters: vec![parameter.clone()],
            ..Docker::default()
        };
        let container = Some(Container { docker: Some(docker), ..Container::default() });

        match (App { container, ..App::default() }).container_request() {
            // The options of other log drivers are dropped with their driver.
            Ok(request) if key == "log-opt" && !request.logs.ignored.is_empty() => {}
            Ok(request) if !request.logs.ignored.is_empty() => origin
                .warn("has no effect, because logs are always files, which `mezzo app logs` reads"),
            Ok(_) => push_unique(&mut self.definition.container.docker.parameters, parameter),
            Err(error) => origin.error(error),
        }
    }

    /// Adds a parameter if `origin` is set. Its value follows `prefix`.
    fn copy_parameter(&mut self, key: &str, prefix: &str, origin: &YamlNode<'_>) {
        if let Some(value) = origin.text() {
            self.parameter(key, format!("{prefix}{value}"), origin);
        }
    }
}

pub(super) fn write(service: &mut Service<'_>) {
    let node = service.node;
    for (key, parameter) in SCALARS {
        service.copy_parameter(parameter, "", &node.get(key));
    }

    for (key, parameter) in LISTS {
        if key == "dns" && node.value["network_mode"] != "host" {
            node.ignore(
                &[key],
                "the names of services need the agent's DNS server; remove it, or ask an \
                 administrator to set the agents' --dns-resolvers",
            );
            continue;
        }
        for item in node.get(key).items() {
            service.copy_parameter(parameter, "", &item);
        }
    }

    for (key, parameter) in SWITCHES {
        if node.get(key).is_true() {
            service.parameter(parameter, true.to_string(), &node.get(key));
        }
    }

    warn_of_host_capabilities(node);

    let has_init = node.get("init").boolean().unwrap_or(defaults::COMPOSE_INIT);
    service.parameter("init", has_init.to_string(), node);
    if let Some(bytes) = node.get("shm_size").bytes() {
        service.parameter("shm-size", bytes.to_string(), &node.get("shm_size"));
    }

    let logging = node.get("logging");
    service.copy_parameter("log-driver", "", &logging.get("driver"));
    for (name, option) in logging.get("options").entries() {
        service.copy_parameter("log-opt", &format!("{name}="), &option);
    }

    for (name, limit) in node.get("ulimits").entries() {
        if limit.value.is_object() {
            let soft = limit.get("soft").required().text().unwrap_or_default();
            service.copy_parameter(
                "ulimit",
                &format!("{name}={soft}:"),
                &limit.get("hard").required(),
            );
        } else {
            service.copy_parameter("ulimit", &format!("{name}="), &limit);
        }
    }

    for entry in node.get("devices").items() {
        if let Some(device) = device(&entry) {
            service.parameter("device", device, &entry);
        }
    }

    extra_hosts(service, &node.get("extra_hosts"));
    sysctls(service, &node.get("sysctls"));
}

fn warn_of_host_capabilities(service: &YamlNode<'_>) {
    if service.get("privileged").is_true() {
        return;
    }

    for item in service.get("cap_add").items() {
        let name = item.text().unwrap_or_default().to_ascii_uppercase();
        if HOST_CAPABILITIES.contains(&name.trim_start_matches("CAP_")) {
            item.warn(
                "has no effect, because only a privileged service can change its network or the \
                 machine; remove it, or ask an administrator",
            );
        }
    }
}

/// The scheduler checks that the service has the namespace of each parameter for itself.
fn sysctls(service: &mut Service<'_>, node: &YamlNode<'_>) {
    // The order must restart nothing.
    let mut pairs = node.pairs();
    pairs.sort_by(|left, right| left.0.cmp(&right.0));

    let mut ignored = Vec::new();
    for (name, value) in pairs {
        let value = format!("{name}={}", value.unwrap_or_default());
        if !is_container_sysctl(&name) {
            ignored.push(name);
        } else if let Err(error) = ContainerRequest::check_docker_parameter("sysctl", &value) {
            node.error(error);
        } else {
            let parameter = Parameter { key: "sysctl".to_owned(), value };
            service.definition.container.docker.parameters.push(parameter);
        }
    }

    if !ignored.is_empty() {
        node.warn(format!(
            "has no effect for {}, because a service may set only the common parameters of its own \
             namespaces; check the spelling, or remove the entries",
            ignored.join(", ")
        ));
    }
}

/// Returns `SOURCE:TARGET:PERMISSIONS` for both notations.
fn device(entry: &YamlNode<'_>) -> Option<String> {
    let [source, target, permissions] = if entry.value.is_object() {
        [entry.get("source").required(), entry.get("target"), entry.get("permissions")]
            .map(|part| part.text())
    } else {
        let text = entry.text()?;
        [0, 1, 2].map(|index| text.splitn(3, ':').nth(index).map(str::to_owned))
    };
    let source = source?;
    Some(format!(
        "{source}:{}:{}",
        target.as_ref().unwrap_or(&source),
        permissions.as_deref().unwrap_or("rwm")
    ))
}

fn extra_hosts(service: &mut Service<'_>, hosts: &YamlNode<'_>) {
    if hosts.value.is_object() {
        for (name, addresses) in hosts.entries() {
            for address in addresses.items() {
                service.copy_parameter("add-host", &format!("{name}="), &address);
            }
        }
        return;
    }

    for item in hosts.items() {
        if let Some(text) = item.text() {
            service.parameter("add-host", text.replacen([':', '='], "=", 1), &item);
        }
    }
}
