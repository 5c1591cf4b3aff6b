//! Rules for containers and volumes.

use std::collections::BTreeSet;

use super::{AMOUNT_MAX, in_range, is_exactly_one, secret, text};
use crate::{
    App, Container, DiskType, Engine, ExternalVolume, Invalid, PersistentVolume, Volume, VolumeMode,
};

/// Maximum number of persistent volumes. Each offer is searched for a disk for each volume.
const PERSISTENT_VOLUMES_MAX: usize = 32;

/// Must follow the rules for single fields, because it translates the container, which only works for an otherwise valid app.
pub(super) fn validate(app: &App, errors: &mut Invalid) {
    if let Some(container) = &app.container {
        fields(app, container, errors);
    }
    if errors.details.is_empty()
        && let Err(error) = app.container_request()
    {
        errors.add("/container", error);
    }
    if errors.details.is_empty() && !app.has_routable_address() {
        errors.each("/mezzo/routes", &app.mezzo.routes, |route, errors| {
            let host_port = app.ports().nth(route.port_index).and_then(|port| port.host_port);
            let rule = "needs a hostPort, unless the app has only CNI networks and no executor";
            errors.require(host_port.is_some(), "/portIndex", rule);
        });
    }
}

fn fields(app: &App, container: &Container, errors: &mut Invalid) {
    if let Some(docker) = &container.docker {
        text(errors, "/container/docker/image", &docker.image);
        if let Some(config) = &docker.pull_config {
            secret(app, errors, "/container/docker/pullConfig", &config.secret);
        }
        let has_effect = docker.parameters.is_empty() || container.engine == Engine::Docker;
        errors.require(
            has_effect,
            "/container/docker/parameters",
            "need the container type DOCKER",
        );
    } else if container.engine == Engine::Docker {
        errors.add("/container/docker", "is missing; without an image, use the type MESOS");
    }
    if app.persistent_volumes().count() > PERSISTENT_VOLUMES_MAX {
        errors.add(
            "/container/volumes",
            format!("at most {PERSISTENT_VOLUMES_MAX} volumes may be persistent"),
        );
    }
    let mut paths = BTreeSet::new();
    errors.each("/container/volumes", &container.volumes, |entry, errors| {
        errors.require(paths.insert(&entry.container_path), "/containerPath", "is used twice");
        volume(app, entry, errors);
    });
}

fn volume(app: &App, volume: &Volume, errors: &mut Invalid) {
    let Volume { container_path: path, host_path, persistent, external, secret: name, mode } =
        volume;
    text(errors, "/containerPath", path);
    let sources = [host_path.is_some(), persistent.is_some(), external.is_some(), name.is_some()];
    errors.require(
        is_exactly_one(sources),
        "",
        "needs exactly one of hostPath, persistent, external and secret",
    );
    if let Some(path) = host_path {
        text(errors, "/hostPath", path);
    }
    if let Some(name) = name {
        secret(app, errors, "", name);
    }
    if let Some(persistent) = persistent {
        let is_name = !path.contains(['/', '#']) && !matches!(path.as_str(), "." | "..");
        let rule =
            "must be a plain name; to mount it elsewhere, add a volume with that name as hostPath";
        errors.require(is_name, "/containerPath", rule);
        errors.require(
            *mode == Some(VolumeMode::Rw),
            "/mode",
            "must be RW for a persistent volume",
        );
        errors.within("/persistent", |errors| persistent_volume(persistent, errors));
    }
    if let Some(external) = external {
        errors.within("/external", |errors| external_volume(app, external, errors));
    }
}

pub(super) fn persistent_volume(volume: &PersistentVolume, errors: &mut Invalid) {
    in_range(errors, "/size", volume.size as f64, 1.0..=AMOUNT_MAX);
    if let Some(max_size) = volume.max_size {
        errors.require(volume.disk == DiskType::Mount, "/maxSize", "needs the type 'mount'");
        in_range(errors, "/maxSize", max_size as f64, volume.size as f64..=AMOUNT_MAX);
    }
    errors.each("/constraints", &volume.constraints, |words, errors| {
        errors.require(volume.disk != DiskType::Root, "", "needs the type 'path' or 'mount'");
        let is_pattern = matches!(&words[..], [field, operator, _] if field == "path" && operator.ends_with("LIKE"));
        errors.require(is_pattern, "", "must compare the field 'path' with LIKE or UNLIKE");
    });
}

fn external_volume(app: &App, volume: &ExternalVolume, errors: &mut Invalid) {
    text(errors, "/name", &volume.name);
    errors.require(volume.provider == "dvdi", "/provider", "must be 'dvdi'");
    let is_local = volume.options.get("dvdi/driver").is_some_and(|driver| driver == "local");
    let rule = "must be {\"dvdi/driver\": \"local\"}; other drivers and options are not supported";
    errors.require(is_local && volume.options.len() == 1, "/options", rule);
    let rule = "must be true in an app with several instances";
    errors.require(volume.shared || app.instances <= 1, "/shared", rule);
}
