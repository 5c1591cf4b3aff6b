//! Rules for pods.

use std::collections::BTreeSet;

use super::container::persistent_volume;
use super::{can_translate, is_exactly_one, secret, text};
use crate::demand::parse_constraint;
use crate::path_id::is_label;
use crate::{App, Invalid, NetworkMode, PodCheck, PodContainer, PodVolume};

/// Maximum number of containers, and of volumes. The task of each container repeats the pod's
/// settings.
const ENTRIES_MAX: usize = 32;
/// Maximum length of a container's name and the pod's id together. The rest of a task id's 255
/// bytes is generated.
const NAMES_BYTES_MAX: usize = 196;

/// The path of each setting in a container's app, and in the container. The first match counts.
const PATHS: [(&str, &str); 14] = [
    ("/cmd", "/exec/command/shell"),
    ("/args", "/exec/command/argv"),
    ("/cpus", "/resources/cpus"),
    ("/mem", "/resources/mem"),
    ("/disk", "/resources/disk"),
    ("/env", "/environment"),
    ("/fetch", "/artifacts"),
    ("/healthChecks(0)/command/value", "/healthCheck/exec/command"),
    ("/healthChecks(0)", "/healthCheck"),
    ("/container/docker/image", "/image/id"),
    ("/container/docker", "/image"),
    ("/container/volumes", "/volumeMounts"),
    ("/container", ""),
    ("/mezzo/files", ""),
];

/// Must run after the rules for the pod's own fields, because each container would repeat their
/// errors.
pub(super) fn validate(pod: &App, errors: &mut Invalid) {
    if !pod.is_pod() {
        return;
    }

    for (path, length) in
        [("/containers", pod.containers.len()), ("/volumes", pod.pod_volumes.len())]
    {
        if length > ENTRIES_MAX {
            errors.add(path, format!("may have at most {ENTRIES_MAX} entries"));
            return;
        }
    }

    fields_of_apps(pod, errors);
    names(errors, "/containers", pod.containers.iter().map(|container| &container.name));
    names(errors, "/volumes", pod.pod_volumes.iter().map(|volume| &volume.name));
    errors.each("/containers", &pod.containers, |entry, errors| container(pod, entry, errors));

    if can_translate(errors) {
        errors.each("/volumes", &pod.pod_volumes, |entry, errors| volume(pod, entry, errors));
    }
    if can_translate(errors) {
        errors.each("/containers", pod.container_apps(), |app, errors| {
            if let Err(invalid) = app.validate() {
                errors.append(invalid.renamed(&PATHS));
            } else if let Err(error) =
                app.container_request().and_then(|request| request.check_in_pod())
            {
                errors.add("", error);
            }
        });
    }
}

fn fields_of_apps(pod: &App, errors: &mut Invalid) {
    for (is_unset, path) in [
        (pod.cmd.is_none(), "/cmd"),
        (pod.args.is_empty(), "/args"),
        (pod.cpus == 0.0, "/cpus"),
        (pod.mem == 0.0, "/mem"),
        (pod.disk == 0.0, "/disk"),
        (pod.gpus == 0, "/gpus"),
        (pod.resource_limits.is_none(), "/resourceLimits"),
        (pod.container.is_none(), "/container"),
        (pod.port_definitions.is_none(), "/portDefinitions"),
        (pod.fetch.is_empty(), "/fetch"),
        (pod.health_checks.is_empty(), "/healthChecks"),
        (pod.readiness_checks.is_empty(), "/readinessChecks"),
        (pod.check.is_none(), "/check"),
        (pod.task_kill_grace_period_seconds.is_none(), "/taskKillGracePeriodSeconds"),
        (pod.tty.is_none(), "/tty"),
        (pod.executor.is_empty(), "/executor"),
    ] {
        errors.require(
            is_unset,
            path,
            "does not apply to a pod; configure the entries of 'containers' instead",
        );
    }
}

fn names<'a>(errors: &mut Invalid, list: &str, names: impl Iterator<Item = &'a String>) {
    let mut seen = BTreeSet::new();
    errors.each(list, names, |name, errors| {
        errors.require(
            is_label(name),
            "/name",
            "must be lowercase letters and digits, with hyphens between them",
        );
        errors.require(seen.insert(name), "/name", format_args!("'{name}' is used twice"));
    });
}

fn container(pod: &App, container: &PodContainer, errors: &mut Invalid) {
    let fits = container.name.len() + pod.id.as_str().len() <= NAMES_BYTES_MAX;
    errors.require(
        fits,
        "/name",
        format_args!("may have at most {NAMES_BYTES_MAX} characters, together with the pod's id"),
    );

    let can_run = container.exec.is_some() || container.image.is_some();
    errors.require(can_run, "/exec", "is missing; a container needs exec or image");

    errors.each("/endpoints", &container.endpoints, |endpoint, errors| {
        if pod.uses_host_network() {
            errors.require(
                endpoint.container_port.is_none(),
                "/containerPort",
                "does not apply to the host's network; use hostPort",
            );
        } else {
            // On a bridge, the default is the host port.
            let is_bridged = pod.networks.iter().any(|network| network.mode == NetworkMode::Bridge);
            errors.require(
                endpoint.container_port.map_or(is_bridged, |port| port > 0),
                "/containerPort",
                "must be a port from 1 to 65535",
            );
        }
    });

    errors.each("/volumeMounts", &container.volume_mounts, |mount, errors| {
        let exists = pod.pod_volumes.iter().any(|volume| volume.name == mount.name);
        errors.require(
            exists,
            "/name",
            format_args!("'{}' is not an entry of 'volumes'", mount.name),
        );
    });

    for (path, entry) in [("/healthCheck", &container.health_check), ("/check", &container.check)] {
        if let Some(entry) = entry {
            errors.within(path, |errors| check(pod, entry, errors));
        }
    }
}

fn check(pod: &App, check: &PodCheck, errors: &mut Invalid) {
    let kinds = [check.http.is_some(), check.tcp.is_some(), check.exec.is_some()];
    errors.require(is_exactly_one(kinds), "", "needs exactly one of http, tcp and exec");
    for (path, target) in [("/http/endpoint", &check.http), ("/tcp/endpoint", &check.tcp)] {
        let exists =
            target.iter().all(|target| pod.ports().any(|port| port.name == Some(&target.endpoint)));
        errors.require(exists, path, "must be the name of an endpoint of the pod");
    }
}

fn volume(pod: &App, volume: &PodVolume, errors: &mut Invalid) {
    let sources = [volume.host.is_some(), volume.persistent.is_some(), volume.secret.is_some()];
    errors.require(
        !sources.contains(&true) || is_exactly_one(sources),
        "",
        "may have only one of host, persistent and secret",
    );

    if let Some(path) = &volume.host {
        text(errors, "/host", path);
        let has_name = path.starts_with('/') || !path.trim_matches(['.', '/']).is_empty();
        errors.require(has_name, "/host", "must be absolute, or name a directory in the sandbox");
    }
    if let Some(name) = &volume.secret {
        secret(pod, errors, "", name);
    }

    if let Some(persistent) = &volume.persistent {
        errors.within("/persistent", |errors| persistent_volume(persistent, errors));
        errors.each("/persistent/constraints", &persistent.constraints, |words, errors| {
            errors.append(parse_constraint(words).err().unwrap_or_default());
        });
    }
}
