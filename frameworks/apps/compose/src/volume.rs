//! The entries of the top-level key `volumes`.
//!
//! A `name` applies only within the project, without Docker's prefix `PROJECT_`. With `external:
//! true`, the project must have the volume already, unless `x-mezzo.driver` names a driver. A
//! volume with a driver has no `subpath`, and has the data of Docker's volume only if the driver's
//! `existingVolumes` lists it.

use mezzo_apps_model::{App, ExternalVolume, ProjectMount};
use mezzo_types::parse_size;

use crate::content::external_and_name;
use crate::mount::Mount;
use crate::node::YamlNode;
use crate::project::ComposeProject;
use crate::report::EXTENSION;

pub(crate) struct NamedVolume<'a> {
    pub node: YamlNode<'a>,
    /// `None` for a volume of the project.
    driver: Option<String>,
    options: Vec<(String, String)>,
    is_external: bool,
    name: Option<String>,
    size_mb: Option<u64>,
    is_per_replica: bool,
}

impl<'a> NamedVolume<'a> {
    pub fn read(node: YamlNode<'a>) -> NamedVolume<'a> {
        node.accept(&["labels"]);
        let extension = node.get(EXTENSION);

        let options = node.get("driver_opts").pairs().into_iter();
        let options = Vec::from_iter(options.map(|(key, value)| (key, value.unwrap_or_default())));

        // Docker does not allow the key `driver` in an external volume.
        let driver =
            extension.get("driver").or(node.get("driver")).text().filter(|name| name != "local");
        if driver.is_some() {
            extension.ignore(&["size"], "the driver decides the size");
            extension.refuse(&["perReplica"], "remove it or the driver");
        } else if options.iter().any(|(_, value)| !value.is_empty()) {
            node.refuse(
                &["driver_opts"],
                "name a volume plugin as the driver, or mount an absolute path of the agents",
            );
        }

        // A variable cannot remove a key, so an empty value stands for the default.
        let size = Some(extension.get("size")).filter(|size| size.value != "").and_then(|size| {
            size.parse("a size with a unit, such as 10G", |text| parse_size(text).ok())
        });
        let (is_external, name) = external_and_name(&node);

        NamedVolume {
            node,
            driver,
            options,
            is_external,
            name,
            size_mb: size.map(|bytes| bytes.div_ceil(1 << 20)),
            is_per_replica: extension.get("perReplica").is_true(),
        }
    }

    /// Returns the volume under Docker's name, or `None` if it has no driver.
    pub fn of_plugin(&self, key: &str, project: &ComposeProject<'_>) -> Option<ExternalVolume> {
        let name = self.name_in_docker(key, &project.name);
        let driver = self.driver.as_ref()?.trim_end_matches(":latest");

        if self.is_external {
            self.node.warn(
            "has the data of Docker's volume of the same name only if an administrator lists that \
             name in the driver's existingVolumes",
        );
        } else if project.options.group.is_some() && self.name.is_some() {
            self.refuse_volume_of_original(&name, driver, project);
        }
        Some(ExternalVolume::new(&name, driver, self.options.clone()))
    }

    /// Keeps a copy of the project, such as staging, from the original's data. The copy would take
    /// the volume at the original's next restart.
    fn refuse_volume_of_original(&self, name: &str, driver: &str, project: &ComposeProject<'_>) {
        let mounts = |app: &&App| {
            app.plugin_volumes().iter().any(|volume| volume.name == name && volume.driver == driver)
        };
        let users = Vec::from_iter(project.options.apps.iter().filter(mounts));

        if let Some(other) = users.first()
            && users.iter().all(|app| app.volume_project() != project.group)
        {
            self.node.error(format!(
                "'{name}' has the data of {}; with --group, remove `name` for a separate volume, \
                 or share the data with `external: true`",
                other.id
            ));
        }
    }

    /// Returns the entry for a mount of a volume without a driver.
    pub fn of_project(
        &self,
        key: &str,
        project: &ComposeProject<'_>,
        mount: &Mount<'_>,
    ) -> ProjectMount {
        self.check_namesakes(key, project);

        ProjectMount {
            size: self.size_mb,
            per_replica: self.is_per_replica,
            external: self.is_external,
            ..mount.of_volume(self.name_in(project, key))
        }
    }

    /// Refuses a file in which two of Docker's volumes get the same name within the project. A
    /// service that expects a new volume would write to the data of the other key.
    fn check_namesakes(&self, key: &str, project: &ComposeProject<'_>) {
        let name = self.name_in(project, key);
        let in_docker = self.name_in_docker(key, &project.name);

        for (other_key, other) in &project.volumes {
            if other.driver.is_none()
                && other.name_in(project, other_key) == name
                && other.name_in_docker(other_key, &project.name) != in_docker
            {
                self.node.error(format!(
                    "would share the volume '{name}' with '{other_key}'; give the new volume a \
                     key that the project has never used, and no `name`"
                ));
            }
        }
    }

    fn name_in_docker(&self, key: &str, project: &str) -> String {
        match &self.name {
            Some(name) => name.clone(),
            None if self.is_external => key.to_owned(),
            None => format!("{project}_{key}"),
        }
    }

    /// Returns the volume's name within the project. An existing volume wins, whether it was
    /// created under Docker's name or under the key.
    fn name_in<'b>(&'b self, project: &ComposeProject<'_>, key: &'b str) -> &'b str {
        // In Docker, the volume of another key has a prefix, and is thus a different volume.
        let name = self.name.as_deref().filter(|name| !project.volumes.contains_key(*name));
        let Some(name) = name else { return key };

        // `docker compose config` writes Docker's default name, which is PROJECT_KEY.
        let short = match name.strip_prefix(&format!("{}_", project.name)) {
            Some(rest) => rest,
            None if name.ends_with(&format!("_{key}")) => key,
            None => name,
        };
        let mut candidates = [name, short, key].into_iter();
        candidates.find(|name| project.deployed.has_volume(name)).unwrap_or(short)
    }
}
