//! The services of Compose files as Mezzo 0.2 has stored them, with volumes that belong to their
//! instances.
//!
//! They are migrated by the next plan that concerns them, and not when the records are loaded. Only
//! the new file names their anonymous volumes, and says whether each replica has its own volume.
//!
//! Such a service has no backups, restores, moves, imports or exports until its volumes have passed
//! to the project. Backups, restores and moves also wait until its last task of 0.2 is replaced. An
//! export does not stop such a task if it has anonymous volumes, because their files would be lost.
//!
//! 0.2 has reserved a service's whole limit of memory, and has pinned no image. The next release
//! pins the image.

use crate::{
    App, ContainerVolume, ImageVolumes, Parameter, ProjectMount, UnreachableStrategy, VolumeMode,
};

/// Key of the label with the name of a Compose service.
pub const COMPOSE_SERVICE_LABEL: &str = "com.docker.compose.service";

/// The way to move the files of a task from 0.2 into its anonymous volumes. A pipe would not work,
/// because an import first stops the task.
pub const SAVE_ANONYMOUS_VOLUMES: &str = "save every SERVICE:PATH with `mezzo exec SERVICE.INDEX -- \
    tar -cC PATH . > FILE`, and then load each with `mezzo app volumes import PROJECT SERVICE:PATH \
    --index INDEX --stop < FILE`";

/// Size of a volume to which the file gave no size.
const OLD_DEFAULT_SIZE_MB: u64 = 2048;

impl App {
    /// Returns whether Mezzo 0.2 has translated the definition from a Compose file.
    pub fn predates_mounts(&self) -> bool {
        self.labels.contains_key(COMPOSE_SERVICE_LABEL)
            && self.mezzo.image_volumes.is_none()
            && !self.has_mounts()
            && self.persistent_volumes().all(|(name, _)| {
                self.volumes().iter().any(|volume| data_directory_of(volume) == Some(name))
            })
    }

    /// Returns a definition that [predates mounts](Self::predates_mounts), with volumes of the
    /// project instead of its own volumes. Returns any other definition unchanged.
    ///
    /// `successors` are the mounts of the new definitions. They decide the order, the options that
    /// 0.2 lacks, and the anonymous volumes.
    pub fn carried_over(&self, successors: &[ProjectMount]) -> App {
        let mut app = self.clone();
        if !self.predates_mounts() {
            return app;
        }
        let Some(container) = &mut app.container else { return app };

        let mounts = &mut app.mezzo.volumes;
        for volume in std::mem::take(&mut container.volumes) {
            match self.mount_for(&volume, successors) {
                Some(mount) => mounts.push(mount),
                None if volume.persistent.is_some() => {}
                None => container.volumes.push(volume),
            }
        }
        if app.residency.take().is_some() {
            app.unreachable_strategy = UnreachableStrategy::default();
        }

        for successor in successors.iter().filter(|mount| mount.is_anonymous_in(&self.id)) {
            let ProjectMount { path, read_only, .. } = successor;
            let value = format!("target={path},readonly={read_only}");
            let was_anonymous = app.remove_parameter(&Parameter { key: "mount".into(), value });
            if was_anonymous || (successor.from_image && !app.mounts_anything_at(path)) {
                app.mezzo.volumes.push(successor.clone());
            }
        }

        // Without this key, the next update would drop the mounts for the image.
        if app.mounts().iter().any(|mount| mount.from_image) {
            app.mezzo.image_volumes = Some(ImageVolumes::default());
        }

        let position = |path: &str| successors.iter().position(|mount| mount.path == path);
        app.mezzo.volumes.sort_by_key(|mount| position(&mount.path));
        app
    }

    /// Returns whether the tasks of `old` may keep running: the releases are the same, or differ
    /// only because `old` [predates mounts](Self::predates_mounts).
    pub fn keeps_tasks_of(&self, old: &App) -> bool {
        self.same_release(old)
            || (old.predates_mounts() && self.same_release(&old.carried_over(self.mounts())))
    }

    /// Returns the definition without the differences from `new` that only the migration causes.
    pub(crate) fn migrated_for(&self, new: &App) -> App {
        if new.predates_mounts() { self.clone() } else { self.carried_over(new.mounts()) }
    }

    /// Returns whether replacing this definition with `new` passes its volumes to the project.
    pub(crate) fn is_migrated_by(&self, new: &App) -> bool {
        self.predates_mounts() && !new.predates_mounts() && !new.is_resident()
    }

    /// Converts an entry that mounts the directory `_data` of a persistent volume.
    fn mount_for(
        &self,
        volume: &ContainerVolume,
        successors: &[ProjectMount],
    ) -> Option<ProjectMount> {
        let name = data_directory_of(volume)?;
        let (_, persistent) = self.persistent_volumes().find(|(own, _)| *own == name)?;
        let mut mount = ProjectMount {
            read_only: volume.mode == Some(VolumeMode::Ro),
            size: Some(persistent.size).filter(|size| *size != OLD_DEFAULT_SIZE_MB),
            ..ProjectMount::new(name, &volume.container_path)
        };

        if let Some(successor) = successors.iter().find(|successor| successor.name == name) {
            mount.per_replica = successor.per_replica;
            mount.no_copy = successor.no_copy;
            // A new size needs a new task, because a volume cannot grow while a task holds it.
            if successor.size == Some(persistent.size) {
                mount.size = successor.size;
            }
        }
        Some(mount)
    }

    /// Returns true if the app had the parameter.
    fn remove_parameter(&mut self, parameter: &Parameter) -> bool {
        let docker = self.container.as_mut().and_then(|container| container.docker.as_mut());
        docker.is_some_and(|docker| {
            docker.parameters.extract_if(.., |own| own == parameter).count() > 0
        })
    }

    fn mounts_anything_at(&self, path: &str) -> bool {
        self.container_request()
            .is_ok_and(|request| request.volumes.iter().any(|volume| volume.target == path))
    }
}

/// Returns the name of the persistent volume whose `_data` the entry mounts.
fn data_directory_of(volume: &ContainerVolume) -> Option<&str> {
    volume.host_path.as_ref()?.strip_suffix("/_data")
}
