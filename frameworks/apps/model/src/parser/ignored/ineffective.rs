//! Known settings that have no effect. The defaults that Marathon writes into its responses cause
//! no warning.

use mezzo_types::ContainerRequest;
use serde::Deserialize;
use serde_json::Value;

use crate::parser::pod_notation;
use crate::{App, Container, HealthCheck, Invalid};

pub(super) fn find(app: &Value, is_pod: bool, warnings: &mut Invalid) {
    if is_pod {
        pod(app, warnings);
    } else {
        process(app, warnings);
        ports(app, warnings);
        checks(app, warnings);
        strategies(app, warnings);
        warnings.within("/container", |warnings| container(&app["container"], warnings));
    }

    let reason = "without the Admin Router of DC/OS; use mezzo.routes";
    warn_if_set(app, "/labels/DCOS_SERVICE_NAME", reason, warnings);
    warn_if_set(app, "/labels/VIP_0", "here; move it to the labels of a port", warnings);
}

fn pod(pod: &Value, warnings: &mut Invalid) {
    warn_if_set(pod, "/linuxInfo", "on a pod; set it in each container", warnings);
    warn_if_set(pod, "/legacySharedCgroups", "because each container has its own limits", warnings);

    let factor = "/scheduling/backoff/backoffFactor";
    if pod.pointer(factor).and_then(Value::as_f64).is_some_and(|factor| factor < 1.0) {
        warnings.add(factor, "counts as 1, because a launch delay never shrinks");
    }

    warnings.each("/containers", items(&pod["containers"]), |container, warnings| {
        warn_if_set(container, "/image/labels", "on Docker images", warnings);
        general_check(container, warnings);
        warnings.each("/endpoints", items(&container["endpoints"]), |endpoint, warnings| {
            let mut protocols = items(&endpoint["protocol"]).iter().filter_map(Value::as_str);
            if let Some(name) = protocols.find(|name| !pod_notation::is_transport(name)) {
                warnings.add("/protocol", format_args!("'{name}' counts as 'tcp'"));
            }
        });
    });
}

fn process(app: &Value, warnings: &mut Invalid) {
    warn_if_set(app, "/volumes", "here; move it to container.volumes", warnings);
    warn_if_set(app, "/storeUrls", "since Marathon 1.5; use fetch", warnings);
    if matches!(app["executor"].as_str(), None | Some("" | "//cmd")) {
        warn_if_set(app, "/executorResources", "without a custom executor", warnings);
    }
    if app["residency"]["taskLostBehavior"] == "RELAUNCH_AFTER_TIMEOUT" {
        warn_if_set(app, "/residency", "because instances wait for their volumes", warnings);
    }
}

fn ports(app: &Value, warnings: &mut Invalid) {
    let uses_host_network = match app["container"]["docker"]["network"].as_str() {
        Some(network) => network == "HOST",
        None => {
            app["ipAddress"].is_null()
                && items(&app["networks"]).iter().all(|network| network["mode"] == "host")
        }
    };

    if uses_host_network {
        let reason = "on the host's network; use portDefinitions, or set networks";
        for path in ["/container/portMappings", "/container/docker/portMappings"] {
            warn_if_set(app, path, reason, warnings);
        }
    } else {
        let reason = "outside the host's network; use container.portMappings";
        for path in ["/ports", "/portDefinitions", "/requirePorts"] {
            warn_if_set(app, path, reason, warnings);
        }
    }

    warn_if_set(app, "/ipAddress/groups", "since Marathon 1.5; use mezzo.allowFrom", warnings);
}

fn checks(app: &Value, warnings: &mut Invalid) {
    warnings.each("/healthChecks", items(&app["healthChecks"]), health_check);
    warnings.each("/readinessChecks", items(&app["readinessChecks"]), |check, warnings| {
        warn_if_set(check, "/preserveLastResponse", "because responses are not stored", warnings);
    });
    general_check(app, warnings);
}

fn health_check(check: &Value, warnings: &mut Invalid) {
    let protocol = check["protocol"].as_str().unwrap_or("HTTP");
    let reason = format!("with the protocol {protocol}");

    if matches!(protocol, "TCP" | "MESOS_TCP" | "COMMAND") {
        warn_if_set(check, "/path", &reason, warnings);
    }
    if matches!(protocol, "HTTP" | "HTTPS" | "TCP")
        && check["delaySeconds"] != HealthCheck::default().delay_seconds
    {
        warn_if_set(check, "/delaySeconds", &format!("{reason}; use MESOS_{protocol}"), warnings);
    }
    if protocol == "COMMAND" {
        warn_if_set(check, "/port", &reason, warnings);
    }

    port_index(check, warnings);
    warn_if_set(check, "/ignoreHttp1xx", "because checks wait for the final status", warnings);
}

fn general_check(owner: &Value, warnings: &mut Invalid) {
    let check = &owner["check"];
    if check["http"]["scheme"] == "HTTPS" {
        warn_if_set(owner, "/check/http/scheme", "because only health checks use TLS", warnings);
    }
    warnings.within("/check/http", |warnings| port_index(&check["http"], warnings));
    warnings.within("/check/tcp", |warnings| port_index(&check["tcp"], warnings));
}

fn port_index(check: &Value, warnings: &mut Invalid) {
    if !check["port"].is_null() {
        warn_if_set(check, "/portIndex", "because port is set", warnings);
    }
}

fn strategies(app: &Value, warnings: &mut Invalid) {
    let mut container = Container::deserialize(&app["container"]).unwrap_or_default();
    for volume in &mut container.volumes {
        volume.mode.get_or_insert_default();
    }
    let candidate = App { container: Some(container), ..App::default() };
    if !candidate.is_sole_writer() {
        return;
    }

    for path in ["/unreachableStrategy/expungeAfterSeconds", "/upgradeStrategy/maximumOverCapacity"]
    {
        if app.pointer(path).and_then(Value::as_f64) > Some(0.0) {
            warn_if_set(app, path, "because an external volume has one writer at a time", warnings);
        }
    }
}

fn container(container: &Value, warnings: &mut Invalid) {
    let docker = &container["docker"];
    if container["type"] == "MESOS" {
        warn_if_set(container, "/docker/privileged", "with the type MESOS; use DOCKER", warnings);
    }

    warnings.each("/docker/parameters", items(&docker["parameters"]), |parameter, warnings| {
        if let Some(key) = parameter["key"].as_str()
            && let Some(value) = parameter["value"].as_str()
            && ContainerRequest::ignores_docker_parameter(key, value)
        {
            warnings.add("", format_args!("'{key}' has no effect; see docs/apps/containers.md"));
        }
    });

    warnings.each("/volumes", items(&container["volumes"]), |volume, warnings| {
        if !volume["secret"].is_null() && volume["mode"] == "RW" {
            warn_if_set(volume, "/mode", "because secrets are read-only", warnings);
        }
        if volume["external"]["options"]["dvdi/driver"] == "local" {
            warn_if_set(volume, "/external/size", "with the driver 'local'", warnings);
        }
        if volume["hostPath"] == "/" && docker["privileged"] != true {
            warnings.add("/hostPath", "agents mount '/' only into privileged containers");
        }
    });
}

/// Warns about the field at `path`, unless it is missing, empty or false.
fn warn_if_set(object: &Value, path: &str, reason: &str, warnings: &mut Invalid) {
    let is_set = match object.pointer(path) {
        None | Some(Value::Bool(false)) => false,
        Some(Value::Array(items)) => !items.is_empty(),
        Some(Value::Object(fields)) => !fields.is_empty(),
        Some(_) => true,
    };
    if is_set {
        warnings.add(path, format_args!("has no effect {reason}"));
    }
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}
