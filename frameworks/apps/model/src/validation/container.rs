//! Rules for containers and volumes.

use std::collections::BTreeSet;

use mezzo_types::ContainerRequest;

use super::{AMOUNT_MAX, can_translate, in_range, is_exactly_one, secret, text};
use crate::external_volume::{DRIVER_OPTION, OPTION_PREFIX};
use crate::{
    App, Container, ContainerVolume, DiskType, Engine, ExternalVolume, Invalid, PersistentVolume,
    VolumeMode,
};

/// Maximum number of persistent volumes. Each offer is searched for a disk for each volume.
const PERSISTENT_VOLUMES_MAX: usize = 32;

/// Must follow the rules for single fields, because it translates the container, which only works
/// for an otherwise valid app.
pub(super) fn validate(app: &App, errors: &mut Invalid) {
    if let Some(container) = &app.container {
        fields(app, container, errors);
    }

    if can_translate(errors)
        && let Err(error) = app.container_request()
    {
        errors.add("/container", error);
    }
    if can_translate(errors) && app.is_sole_writer() {
        sole_writer(app, errors);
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
        errors.each("/container/docker/parameters", &docker.parameters, |parameter, errors| {
            if let Err(error) =
                ContainerRequest::check_docker_parameter(&parameter.key, &parameter.value)
            {
                errors.add("", error);
            }
        });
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

fn volume(app: &App, volume: &ContainerVolume, errors: &mut Invalid) {
    let ContainerVolume {
        container_path: path,
        host_path,
        persistent,
        external,
        secret: name,
        image,
        image_file,
        mode,
    } = volume;
    text(errors, "/containerPath", path);

    let sources = [
        host_path.is_some(),
        persistent.is_some(),
        external.is_some(),
        name.is_some(),
        image.is_some(),
    ];
    errors.require(
        is_exactly_one(sources),
        "",
        "needs exactly one of hostPath, persistent, external, secret and image",
    );

    if let Some(path) = host_path {
        text(errors, "/hostPath", path);
    }
    if let Some(name) = name {
        secret(app, errors, "", name);
    }

    // Releases do not pin the tags of volumes, so a rollback could get other files.
    if let Some(image) = image {
        errors.require(image.contains('@'), "/image", "needs a digest, as in NAME@sha256:HEX");
    }
    errors.require(image.is_some() || image_file.is_none(), "/imageFile", "needs an image");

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

    let has_driver = volume.options.get(DRIVER_OPTION).is_some_and(|driver| !driver.is_empty());
    errors.require(has_driver, "/options", "must name the volume plugin in 'dvdi/driver'");
    for key in volume.options.keys().filter(|key| !key.starts_with(OPTION_PREFIX)) {
        errors.add("/options", format!("the key '{key}' must begin with '{OPTION_PREFIX}'"));
    }

    if volume.driver().is_some() || !has_driver {
        return;
    }
    errors.require(volume.options.len() == 1, "/options", "the driver 'local' has no options");
    let rule = "must be true in an app with several instances";
    errors.require(volume.shared || app.instances <= 1, "/shared", rule);
}

/// Refuses the settings that need two writers at once. A custom executor reports a task's end
/// before the unmount.
fn sole_writer(app: &App, errors: &mut Invalid) {
    let mezzo = &app.mezzo;
    let parallelism = mezzo.job.as_ref().map_or(1, |job| job.parallelism);
    let reason = "because an external volume has one writer at a time; if the volume tolerates \
                  several writers, declare it as `external` and `shared`";

    for (holds, path, rule) in [
        (app.instances <= 1, "/instances", "must be 0 or 1"),
        (mezzo.canary.unwrap_or(0) == 0, "/mezzo/canary", "must be 0"),
        (mezzo.instances.is_none(), "/mezzo/instances", "cannot be set"),
        (parallelism <= 1, "/mezzo/job/parallelism", "must be 1"),
        (app.custom_executor().is_none(), "/executor", "cannot be set"),
    ] {
        errors.require(holds, path, format_args!("{rule}, {reason}"));
    }
}
