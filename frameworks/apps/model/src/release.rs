//! The two sides of a definition.
//!
//! The *release* is the part that a task sees, or that decides where a task may run. A new release
//! replaces the instances. All other fields are *settings*: they apply at once, and a rollback
//! leaves them alone.

use sha2::{Digest, Sha256};

use crate::defaults::Defaulted;
use crate::{
    App, COMPOSE_SERVICE_LABEL, Extensions, PodContainer, PreStop, VolumeAccess, VolumeMode,
};

/// Copies each setting that only some releases allow. Autoscaling can need a route, so it comes
/// after the routes.
const DEPENDENT_SETTINGS: [fn(&mut App, &App); 8] = [
    |app, from| app.instances = from.instances,
    |app, from| app.upgrade_strategy = from.upgrade_strategy,
    |app, from| app.mezzo.canary = from.mezzo.canary,
    |app, from| app.mezzo.resize_in_place = from.mezzo.resize_in_place,
    |app, from| app.mezzo.spare = from.mezzo.spare,
    |app, from| app.mezzo.aliases.clone_from(&from.mezzo.aliases),
    |app, from| app.mezzo.routes.clone_from(&from.mezzo.routes),
    |app, from| app.mezzo.autoscale = from.mezzo.autoscale,
];

impl App {
    /// Combines the release, the id and the versions of `release` with the settings of `settings`.
    /// The result is not validated.
    pub fn join(release: &App, settings: &App) -> App {
        // Without `..`, a new field does not compile until it has a side.
        App {
            id: release.id.clone(),
            version: release.version,
            version_info: release.version_info,

            cmd: release.cmd.clone(),
            args: release.args.clone(),
            env: release.env.clone(),
            user: release.user.clone(),
            tty: release.tty,
            labels: release.labels.clone(),
            fetch: release.fetch.clone(),
            executor: release.executor.clone(),
            executor_resources: release.executor_resources,
            container: release.container.clone(),
            containers: release.containers.clone(),
            pod_volumes: release.pod_volumes.clone(),
            cpus: release.cpus,
            mem: release.mem,
            disk: release.disk,
            gpus: release.gpus,
            resource_limits: release.resource_limits,
            networks: release.networks.clone(),
            port_definitions: release.port_definitions.clone(),
            require_ports: release.require_ports,
            health_checks: release.health_checks.clone(),
            readiness_checks: release.readiness_checks.clone(),
            check: release.check.clone(),
            task_kill_grace_period_seconds: release.task_kill_grace_period_seconds,
            secrets: release.secrets.clone(),
            secret_versions: release.secret_versions.clone(),
            image_digests: release.image_digests.clone(),
            role: release.role.clone(),
            constraints: release.constraints.clone(),
            accepted_resource_roles: release.accepted_resource_roles.clone(),

            instances: settings.instances,
            upgrade_strategy: settings.upgrade_strategy,
            backoff_seconds: settings.backoff_seconds,
            backoff_factor: settings.backoff_factor,
            max_launch_delay_seconds: settings.max_launch_delay_seconds,
            kill_selection: settings.kill_selection,
            unreachable_strategy: settings.unreachable_strategy,
            residency: settings.residency,
            dependencies: settings.dependencies.clone(),
            defaulted: settings.defaulted,

            mezzo: join_extensions(&release.mezzo, &settings.mezzo),
        }
    }

    /// Returns whether the definitions differ only in their settings and versions.
    pub fn same_release(&self, other: &App) -> bool {
        let App { version, version_info, .. } = *other;
        App { version, version_info, ..App::join(self, other) } == App::join(other, other)
    }

    /// Returns this definition after a rollback to the release of `earlier`.
    ///
    /// A setting that the earlier release cannot have, such as a route without a port, returns too.
    /// A Compose service loses the routes to such a port instead, because their indexes could lead
    /// to other ports. No removed remembered route returns.
    pub fn with_release_of(&self, earlier: &App) -> App {
        let mut joined = App::join(earlier, self);
        // The answer about an image is stored among the settings, but belongs to that image.
        if let (Some(own), Some(former)) =
            (&mut joined.mezzo.image_volumes, &earlier.mezzo.image_volumes)
        {
            own.declared.clone_from(&former.declared);
        } else if earlier.mounts().iter().any(|mount| mount.from_image) {
            // Without the setting, the next change would drop these mounts.
            joined.mezzo.image_volumes.clone_from(&earlier.mezzo.image_volumes);
        } else if self.mounts().iter().any(|mount| mount.from_image)
            && !self.labels.contains_key(COMPOSE_SERVICE_LABEL)
        {
            // The setting would promise volumes that the earlier release lacks.
            joined.mezzo.image_volumes = None;
        }
        joined.defaulted =
            Defaulted { update_order: self.defaulted.update_order, ..earlier.defaulted };

        let has_known_ports =
            self.labels.contains_key(COMPOSE_SERVICE_LABEL) && !self.uses_host_network();
        // The releases may order their ports differently.
        joined.mezzo.routes.retain_mut(|route| {
            let former = earlier.mezzo.routes.iter().find(|former| former.key() == route.key());
            let index = former.map(|former| former.port_index);
            let index = index.or_else(|| same_port(self, route.port_index, earlier));
            route.port_index = index.unwrap_or(route.port_index);
            index.is_some() || !(route.remembered || has_known_ports)
        });
        if joined.validate().is_ok() || earlier.validate().is_err() {
            return joined;
        }

        let mut fallback = earlier.clone();
        let remembered =
            Vec::from_iter(joined.mezzo.routes.iter().filter(|route| route.remembered));
        fallback.mezzo.routes.retain(|route| {
            !route.remembered && remembered.iter().all(|kept| kept.key() != route.key())
        });
        fallback.mezzo.routes.extend(remembered.into_iter().cloned());

        let mut app = joined.clone();
        for copy in DEPENDENT_SETTINGS {
            copy(&mut app, &fallback);
        }
        for copy in DEPENDENT_SETTINGS {
            copy(&mut app, &joined);
            if app.validate().is_err() {
                copy(&mut app, &fallback);
            }
        }
        app
    }

    /// Returns whether the releases have the same images, commands, variables and files, and thus
    /// write the same kind of data.
    pub fn same_code(&self, other: &App) -> bool {
        let mut containers = self.containers.iter().zip(&other.containers);
        self.pinned_images() == other.pinned_images()
            && self.volume_images().eq(other.volume_images())
            && (&self.cmd, &self.args, &self.executor) == (&other.cmd, &other.args, &other.executor)
            && (&self.env, &self.secrets) == (&other.env, &other.secrets)
            && self.fetch == other.fetch
            && self.mezzo.all_files().eq(other.mezzo.all_files())
            && self.containers.len() == other.containers.len()
            && containers.all(|(left, right)| same_container_code(left, right))
    }

    /// Returns a hash of the parts that [`same_code`](Self::same_code) compares, without the
    /// secrets.
    pub fn code_hash(&self) -> String {
        let mut images = self.pinned_images();
        images.extend(self.volume_images().map(str::to_owned));

        let files = Vec::from_iter(self.mezzo.all_files());
        let process = (&self.cmd, &self.args, &self.executor, &self.env, &self.fetch);
        let code = (images, process, files, &self.containers);
        hex::encode(Sha256::digest(serde_json::to_vec(&code).unwrap_or_default()))
    }

    /// Returns whether the releases differ, but only in the versions of their secrets.
    pub fn only_rotates_secrets_of(&self, other: &App) -> bool {
        let [left, right] = [self, other].map(|app| {
            let mut app = app.clone();
            app.secret_versions.clear();
            app.image_digests.retain(|image, _| other.digest(image).is_some());
            for secret in app.secrets.values_mut() {
                secret.source.truncate(secret.source.find('@').unwrap_or(usize::MAX));
            }
            app
        });
        left.same_release(&right)
            && (&self.secrets, &self.secret_versions) != (&other.secrets, &other.secret_versions)
    }

    /// Names a port, a volume or a label because of which the two apps cannot run side by side.
    pub fn conflict_with(&self, other: &App) -> Option<String> {
        let theirs = exclusive_resources(other);
        let common = exclusive_resources(self).into_iter().find(|own| theirs.contains(own));
        common.or_else(|| Some(format!("the volume {}", self.volume_written_with(other)?)))
    }

    /// Returns whether the tasks write to a volume that outlasts them.
    pub fn has_data(&self) -> bool {
        self.is_resident() || self.writes_mounts() || self.has_unmanaged_data()
    }

    /// Returns whether the tasks write to a host path, a named volume or an external volume.
    /// Backups and moves do not cover such data.
    pub fn has_unmanaged_data(&self) -> bool {
        self.writes_outside_sandbox()
            || self.plugin_volumes().iter().any(|volume| volume.access != VolumeAccess::Reader)
    }
}

/// Returns the position in `other` of the container port that `app` has at `index`.
fn same_port(app: &App, index: usize, other: &App) -> Option<usize> {
    let port = app.ports().nth(index).filter(|port| port.container_port != 0)?;
    other.ports().position(|candidate| {
        (candidate.container_port, candidate.protocol) == (port.container_port, port.protocol)
            && candidate.host_port.is_some() == port.host_port.is_some()
    })
}

fn exclusive_resources(app: &App) -> Vec<String> {
    let mut resources = Vec::new();
    for port in app.ports() {
        if port.service_port > 0 && !app.require_ports {
            resources.push(format!("the service port {}", port.service_port));
        }
        if let Some(number @ 1..) = port.host_port {
            resources.push(format!("the host port {number}"));
        }
    }

    if app.is_single_instance() {
        resources.push("the label MARATHON_SINGLE_INSTANCE_APP".to_owned());
    }

    let mut volumes = Vec::new();
    for volume in app.volumes().iter().filter(|volume| volume.mode == Some(VolumeMode::Rw)) {
        let external =
            volume.external.iter().filter(|external| !external.shared || app.is_singleton());
        volumes.extend(external.map(|external| &external.name));
        volumes.extend(volume.host_path.iter().filter(|path| path.starts_with('/')));
    }
    if app.writes_outside_sandbox() {
        volumes.extend(app.pod_volumes.iter().flat_map(|volume| &volume.host));
    }
    resources.extend(volumes.into_iter().map(|name| format!("the volume {name}")));
    resources
}

fn same_container_code(left: &PodContainer, right: &PodContainer) -> bool {
    (&left.image, &left.exec) == (&right.image, &right.exec)
        && (&left.environment, &left.artifacts) == (&right.environment, &right.artifacts)
}

fn join_extensions(release: &Extensions, settings: &Extensions) -> Extensions {
    let pre_stop = PreStop {
        command: release.pre_stop_command().map(str::to_owned),
        wait: settings.pre_stop.as_ref().and_then(|stop| stop.wait),
    };

    Extensions {
        files: release.files.clone(),
        volumes: release.volumes.clone(),
        secret_file_modes: release.secret_file_modes.clone(),
        file_owners: release.file_owners.clone(),
        allow_from: release.allow_from.clone(),
        lifecycle: release.lifecycle,
        healthcheck: release.healthcheck.clone(),
        segments: release.segments.clone(),
        segment_names: release.segment_names.clone(),
        links: release.links.clone(),
        internal: release.internal,
        pre_stop: (pre_stop != PreStop::default()).then_some(pre_stop),

        instances: settings.instances,
        autoscale: settings.autoscale,
        routes: settings.routes.clone(),
        aliases: settings.aliases.clone(),
        canary: settings.canary,
        promote: settings.promote,
        min_healthy_time: settings.min_healthy_time,
        check_responses: settings.check_responses,
        progress_deadline: settings.progress_deadline,
        max_failures: settings.max_failures,
        on_failure: settings.on_failure,
        resize_in_place: settings.resize_in_place,
        spare: settings.spare,
        restart: settings.restart,
        may_complete: settings.may_complete,
        stop_first: settings.stop_first,
        overlap_writers: settings.overlap_writers,
        await_only_start: settings.await_only_start.clone(),
        image_volumes: settings.image_volumes.clone(),
        backup: settings.backup.clone(),
        job: settings.job.clone(),
    }
}
