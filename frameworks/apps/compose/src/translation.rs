//! The result of a translation.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use mezzo_apps_model::{Detail, PathId, unbuilt_image};

use crate::origins::Origins;
use crate::planned_image::ImageUse;
use crate::{
    ImageSource, Import, KeyMessage, Messages, PlannedImage, Publication, RegistryImage,
    ServiceDefinition,
};

/// The apps and jobs of a Compose file. If it has errors, they lack the invalid settings, and serve
/// only to find more errors.
#[derive(Default)]
pub struct Translation {
    pub group: PathId,
    /// True if only the directory gives the project its name.
    pub is_unnamed: bool,
    /// A definition for each service of the active profiles.
    pub definitions: Vec<ServiceDefinition>,
    /// The images to build before the deployment.
    pub images: Vec<PlannedImage>,
    /// The images that services could build, but take from a registry.
    pub registry_images: Vec<RegistryImage>,
    /// The values to store before the deployment, by the names that the definitions use.
    pub secrets: BTreeMap<String, Vec<u8>>,
    /// The local files whose content leaves the machine, apart from those of `images`.
    pub uploads: BTreeSet<PathBuf>,
    /// The Compose files that `include` and `extends` name, once for each reference.
    pub referenced_files: Vec<PathBuf>,
    /// The local paths to import before the services start.
    pub imports: Vec<Import>,
    /// The volumes that get changed files, unless their agent finds a task's data in the way.
    pub updated_volumes: BTreeSet<String>,
    /// True if the result depends on [`Options::allowed_host_paths`](crate::Options).
    pub has_host_paths: bool,
    pub publication: Publication,
    pub messages: Messages,
    /// The ids of the services of all profiles.
    pub ids: BTreeSet<PathId>,
    pub(crate) origins: BTreeMap<PathId, Origins>,
    /// The file's text of each constraint, by the scheduler's notation.
    pub(crate) constraints: BTreeMap<String, String>,
}

impl Translation {
    /// Returns the names in [`secrets`](Self::secrets) that the app `id` uses.
    pub fn secrets_of(&self, id: &PathId) -> Vec<String> {
        let definition = self.definitions.iter().find(|definition| definition.id == *id);
        let sources = definition.into_iter().flat_map(ServiceDefinition::secret_sources);
        sources.filter(|name| self.secrets.contains_key(*name)).map(str::to_owned).collect()
    }

    /// Writes the version of a secret into the app `id`, so that a new value changes the
    /// definition.
    pub fn pin_secret(&mut self, id: &PathId, name: &str, version: u64) {
        if let Some(definition) = self.definitions.iter_mut().find(|other| other.id == *id) {
            definition.pin_secret(name, version);
        }
    }

    /// Writes `name`, which is the result of building `image`, into the definition of `service`.
    pub fn use_image(&mut self, image: &PlannedImage, service: &PathId, name: &str) {
        for definition in self.definitions.iter_mut().filter(|other| other.id == *service) {
            for place in image.uses.iter().filter(|place| place.service == *service) {
                definition.set_image(place.volume.as_deref(), name);
            }
        }
    }

    /// Records that `place` needs an image of `source`. Equal sources share one image.
    pub(crate) fn add_image(&mut self, source: ImageSource, place: ImageUse) {
        match self.images.iter_mut().find(|image| image.source.has_content_of(&source)) {
            Some(image) => image.uses.push(place),
            None => self.images.push(PlannedImage { source, uses: vec![place] }),
        }
    }

    /// Names the unbuilt images in all definitions that use them.
    pub(crate) fn mark_unbuilt_images(&mut self) {
        for image in self.images.clone() {
            for service in image.services() {
                self.use_image(&image, service, &unbuilt_image(image.name()));
            }
        }
    }

    /// Adds an error that the scheduler has found in the list of
    /// [`definitions`](Self::definitions).
    pub fn add_error(&mut self, detail: &Detail) {
        let path = match self.path_in_file(&detail.path) {
            Some(path) => path,
            // The text names the route, which may come from a flag.
            None if detail.path.starts_with("/mezzo/routes") => "route".to_owned(),
            None => format!("services ({})", detail.path),
        };

        let mut text = detail.errors.join(", and ");
        for (translated, written) in &self.constraints {
            let written = format!("constraint '{written}' ");
            text = text.replace(&format!("constraint {translated} "), &written);
        }
        self.messages.errors.insert(KeyMessage { path, text });
    }

    /// Translates a path such as `/(2)/mem` or `/(/shop/web)/mem`.
    fn path_in_file(&self, path: &str) -> Option<String> {
        let (app, field) = path.strip_prefix("/(")?.split_once(')')?;
        let definition = match app.parse::<usize>() {
            Ok(index) => self.definitions.get(index)?,
            Err(_) => self.definitions.iter().find(|definition| definition.id.as_str() == app)?,
        };
        Some(self.origins.get(&definition.id)?.path(definition.service_name()?, field))
    }
}
