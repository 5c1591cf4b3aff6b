//! The entries of the top-level key `volumes`.

use mezzo_apps_model::ExternalVolume;
use mezzo_types::parse_size;

use crate::content::external_and_name;
use crate::node::Node;
use crate::report::EXTENSION;

/// Size of a persistent volume without `x-mezzo.size`. A volume can grow but not shrink, so the
/// default is modest.
const DEFAULT_SIZE_MB: u64 = 2048;

pub(crate) struct NamedVolume<'a> {
    pub node: Node<'a>,
    /// `None` for a persistent volume.
    driver: Option<String>,
    options: Vec<(String, String)>,
    is_external: bool,
    name: Option<String>,
    size_mb: Option<u64>,
}

impl<'a> NamedVolume<'a> {
    pub fn read(node: Node<'a>) -> NamedVolume<'a> {
        node.ignore(&["labels"], "volumes have no labels");
        let extension = node.get(EXTENSION);

        // Docker does not allow the key `driver` in an external volume.
        let driver =
            extension.get("driver").or(node.get("driver")).text().filter(|name| name != "local");
        if driver.is_some() {
            extension.ignore(&["size"], "the driver decides the size");
        } else {
            node.refuse(
                &["driver_opts"],
                "name a volume plugin as the driver, or mount an absolute path of the agents",
            );
            node.refuse(
                &["external"],
                "name the volume's plugin in x-mezzo.driver, or remove the key to get a \
                 new, empty volume",
            );
        }

        let size = extension
            .get("size")
            .parse("a size with a unit, such as 10G", |text| parse_size(text).ok());
        let options = node.get("driver_opts").pairs().into_iter();
        let options = options.map(|(key, value)| (key, value.unwrap_or_default())).collect();
        let (is_external, name) = external_and_name(&node);

        NamedVolume {
            node,
            driver,
            options,
            is_external,
            name,
            size_mb: size.map(|bytes| bytes.div_ceil(1 << 20)),
        }
    }

    /// Returns the volume under Docker's name, or `None` if it has no driver.
    pub fn of_plugin(&self, key: &str, project: &str) -> Option<ExternalVolume> {
        let default = if self.is_external { key.to_owned() } else { format!("{project}_{key}") };
        let name = self.name.as_ref().unwrap_or(&default);
        let Some(driver) = &self.driver else {
            if *name != default {
                self.node.ignore(&["name"], "a persistent volume belongs to its service");
            }
            return None;
        };

        let text = format!(
            "has the data of Docker's volume '{name}' only if an administrator lists that name in \
             the driver's existingVolumes"
        );
        if self.is_external {
            self.node.warn(text);
        } else {
            self.node.note(text);
        }

        Some(ExternalVolume::new(name, driver.trim_end_matches(":latest"), self.options.clone()))
    }

    pub fn size_mb(&self) -> u64 {
        self.size_mb.unwrap_or_else(|| {
            self.node.note(format!(
                "starts without the image's files, and holds at most {DEFAULT_SIZE_MB} \
                 MiB; `x-mezzo: {{size: 10G}}` enlarges it"
            ));
            DEFAULT_SIZE_MB
        })
    }
}
