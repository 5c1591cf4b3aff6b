//! The volumes of Docker's volume plugins, which follow an instance to any agent.
//!
//! `external.size` becomes the driver's option `size`. Mezzo changes no owners in such a volume,
//! and copies no files of the image into it. Pods cannot have external volumes.

use std::collections::BTreeMap;

use crate::{App, ExternalVolume, Labels};

/// Prefix of the keys in `external.options`.
pub(crate) const OPTION_PREFIX: &str = "dvdi/";
pub(crate) const DRIVER_OPTION: &str = "dvdi/driver";

/// An app's use of a plugin's volume, from `external` or from Docker's parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PluginVolume {
    pub driver: String,
    /// The name within the app's role.
    pub name: String,
    pub access: VolumeAccess,
}

/// The other users of a volume that an instance tolerates, from the fewest to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum VolumeAccess {
    /// The instance tolerates only readers.
    SoleWriter,
    /// The instance also tolerates other shared writers.
    SharedWriter,
    Reader,
}

impl ExternalVolume {
    /// Returns an unshared volume. `options` has the plugin's keys, without `dvdi/`.
    pub fn new(
        name: &str,
        driver: &str,
        options: impl IntoIterator<Item = (String, String)>,
    ) -> Self {
        let prefixed =
            options.into_iter().map(|(key, value)| (format!("{OPTION_PREFIX}{key}"), value));
        let mut options = Labels::from_iter(prefixed);
        options.insert(DRIVER_OPTION.to_owned(), driver.to_owned());
        ExternalVolume {
            name: name.to_owned(),
            provider: "dvdi".to_owned(),
            options,
            ..Self::default()
        }
    }

    /// Returns the name of the plugin, or `None` for the built-in driver `local`.
    pub fn driver(&self) -> Option<&str> {
        self.options.get(DRIVER_OPTION).map(String::as_str).filter(|driver| *driver != "local")
    }

    /// Returns the options in the plugin's terms. As in Marathon, they include `size`.
    pub(crate) fn driver_options(&self) -> BTreeMap<String, String> {
        let mut options =
            BTreeMap::from_iter(self.size.map(|size| ("size".to_owned(), size.to_string())));
        for (key, value) in &self.options {
            if let Some(name) = key.strip_prefix(OPTION_PREFIX)
                && key != DRIVER_OPTION
            {
                options.insert(name.to_owned(), value.clone());
            }
        }
        options
    }
}

impl App {
    /// Returns the volumes of plugins as the agent will read them. Costs little for an app without
    /// such volumes.
    pub fn plugin_volumes(&self) -> Vec<PluginVolume> {
        let declared = || self.volumes().iter().flat_map(|volume| &volume.external);
        let docker = self.container.iter().flat_map(|container| &container.docker);
        let has_parameter = docker
            .flat_map(|docker| &docker.parameters)
            .any(|parameter| matches!(parameter.key.as_str(), "volume-driver" | "mount"));
        if !has_parameter && declared().all(|external| external.driver().is_none()) {
            return Vec::new();
        }

        let request = self.container_request().unwrap_or_default();
        let volumes = request.external_volumes().map(|(mount, volume)| {
            let is_shared = declared().any(|external| {
                external.shared
                    && external.name == volume.name
                    && external.driver() == Some(volume.driver.as_str())
            });

            let access = match (mount.read_only, is_shared) {
                (true, _) => VolumeAccess::Reader,
                (false, true) => VolumeAccess::SharedWriter,
                (false, false) => VolumeAccess::SoleWriter,
            };
            PluginVolume { driver: volume.driver.clone(), name: volume.name.clone(), access }
        });
        volumes.collect()
    }

    /// Returns whether an instance must be the only writer of an external volume.
    pub fn is_sole_writer(&self) -> bool {
        self.plugin_volumes().iter().any(|volume| volume.access == VolumeAccess::SoleWriter)
    }
}
