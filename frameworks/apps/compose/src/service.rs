//! Translates one service. Each module reads some keys, and writes the fields that they stand for.
//!
//! | Module | Keys |
//! |---|---|
//! | `process` | `image`, `command`, `entrypoint`, `environment`, `env_file`, `labels` |
//! | `parameters` | The keys that become Docker parameters |
//! | `lifecycle` | `restart`, `depends_on`, and the mode and replicas of `deploy` |
//! | `resources`, `placement`, `updates` | The rest of `deploy` |
//! | `names` | The keys that name a service, such as `container_name` and `links` |
//! | `network`, `ports` | Networks, `ports` and `expose` |
//! | `routes` | No key: the routes of `--route` |
//! | `health` | `healthcheck` |
//! | `volumes`, `paths`, `volumes_from` | `volumes` and `volumes_from` |
//! | `secrets` | `secrets` and `configs` |
//! | `copies` | No key: the place of the local files of `volumes` and `configs` |
//! | `extension` | `x-mezzo` |
//! | `unsupported` | The keys that have no equivalent |

mod copies;
mod extension;
mod health;
mod lifecycle;
mod names;
mod network;
mod parameters;
mod paths;
mod placement;
mod ports;
mod process;
mod resources;
mod routes;
mod secrets;
mod unsupported;
mod updates;
mod volumes;
mod volumes_from;

use std::collections::BTreeSet;

use mezzo_apps_model::{AppDefinition, ConfigFile, ContainerVolume, Network, Patch, PathId};
use serde_json::Value;

use self::copies::LocalCopy;
use crate::Translation;
use crate::data_paths::DataPaths;
use crate::local::Tree;
use crate::node::YamlNode;
use crate::origins::Origins;
use crate::project::ComposeProject;
use crate::report::EXTENSION;

/// A service, and its definition so far.
struct Service<'a> {
    project: &'a ComposeProject<'a>,
    data: &'a DataPaths,
    name: &'a str,
    node: &'a YamlNode<'a>,
    definition: AppDefinition,
    output: &'a mut Translation,
    /// True if an instance has a port or data that its replacement cannot use at the same time. The
    /// scheduler itself decides on the volumes of the project.
    is_exclusive: bool,
    /// The copies whose files are in the definition so far.
    copies: Vec<(LocalCopy, Tree)>,
}

/// Adds the definition of a service, its secrets and its local files to `output`.
pub(crate) fn translate<'a>(
    project: &'a ComposeProject<'a>,
    data: &'a DataPaths,
    name: &'a str,
    id: &PathId,
    node: &'a YamlNode<'a>,
    output: &'a mut Translation,
) {
    // The empty aliases make the JSON contain `mezzo`; otherwise the scheduler would keep the
    // stored settings. The empty lists of ports prevent a default port.
    let mut definition = AppDefinition::new(id.clone());
    definition.mezzo.aliases = Some(BTreeSet::new());
    definition.port_definitions = Patch::Set(Vec::new());
    definition.container.port_mappings = Some(Vec::new());
    let mut service = Service {
        project,
        data,
        name,
        node,
        definition,
        output,
        is_exclusive: false,
        copies: Vec::new(),
    };

    // The project has already selected the service.
    node.get("profiles");

    // Later parts read the fields of earlier parts.
    let parts = [
        unsupported::report,
        process::write,
        parameters::write,
        lifecycle::write,
        resources::write,
        placement::write,
        network::write,
        ports::write,
        health::write,
        volumes::write,
        secrets::write,
        copies::fit,
        updates::write,
    ];
    for write in parts {
        write(&mut service);
    }

    let definition = extension::merge(&service);
    service.output.definitions.push(definition);
    service.output.origins.insert(id.clone(), Origins::of(node.value));
}

impl Service<'_> {
    fn add_volume(&mut self, volume: ContainerVolume) {
        push_unique(self.definition.container.volumes.get_or_insert_default(), volume);
    }

    fn add_file(&mut self, file: ConfigFile) {
        push_unique(self.definition.mezzo.files.get_or_insert_default(), file);
    }

    fn is_job(&self) -> bool {
        self.definition.mezzo.job.is_some()
    }

    /// Returns a value of `x-mezzo`, with or without the key `mezzo`.
    fn extension(&self, key: &str) -> &Value {
        let extension = &self.node.value[EXTENSION];
        if extension[key].is_null() { &extension["mezzo"][key] } else { &extension[key] }
    }

    fn is_global(&self) -> bool {
        self.definition.mezzo.instances.is_some()
    }

    fn replicas(&self) -> u32 {
        let of_job = self.definition.mezzo.job.as_ref().and_then(|job| job.parallelism);
        of_job.or(self.definition.instances).unwrap_or(1)
    }

    fn uses_host_network(&self) -> bool {
        self.definition.networks == [Network::host()]
    }
}

/// Adds an item to a list, unless the list has it.
fn push_unique<T: PartialEq>(list: &mut Vec<T>, item: T) {
    if !list.contains(&item) {
        list.push(item);
    }
}
