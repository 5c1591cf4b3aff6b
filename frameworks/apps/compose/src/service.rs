//! Translates one service. Each module reads some keys, and writes the fields that they stand for.
//!
//! | Module | Keys |
//! |---|---|
//! | `process` | `image`, `command`, `entrypoint`, `environment`, `env_file`, `labels` |
//! | `parameters` | The keys that become Docker parameters |
//! | `lifecycle` | `restart`, `depends_on`, and the mode and replicas of `deploy` |
//! | `resources`, `placement`, `updates` | The rest of `deploy` |
//! | `network`, `ports` | Networks, names, `ports` and `expose` |
//! | `health` | `healthcheck` |
//! | `mount`, `volumes` | `volumes` |
//! | `secrets` | `secrets` and `configs` |
//! | `extension` | `x-mezzo` |
//! | `unsupported` | The keys that have no equivalent |

mod extension;
mod health;
mod lifecycle;
mod mount;
mod network;
mod parameters;
mod placement;
mod ports;
mod process;
mod resources;
mod secrets;
mod unsupported;
mod updates;
mod volumes;

use mezzo_apps_model::PathId;
use serde::Serialize;
use serde_json::{Value, json};

use crate::Translation;
use crate::node::Node;
use crate::project::Project;

/// A service, and its definition so far.
struct Service<'a> {
    project: &'a Project<'a>,
    name: &'a str,
    node: &'a Node<'a>,
    definition: Value,
    output: &'a mut Translation,
    /// True if an instance has a port or data that its replacement cannot use at the same time.
    is_exclusive: bool,
}

/// Adds the definition of a service, its secrets and its local files to `output`.
pub(crate) fn translate<'a>(
    project: &'a Project<'a>,
    name: &'a str,
    id: &PathId,
    node: &'a Node<'a>,
    output: &'a mut Translation,
) {
    // Without these empty fields, the scheduler would keep the stored `mezzo`, and add a default
    // port.
    let definition = json!({
        "id": id, "mezzo": {}, "portDefinitions": [], "container": { "portMappings": [] },
    });
    let mut service = Service { project, name, node, definition, output, is_exclusive: false };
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
        updates::write,
        extension::write,
    ];
    for write in parts {
        write(&mut service);
    }
    service.output.definitions.push(service.definition);
}

impl Service<'_> {
    /// Returns the field at a path such as `container/docker`, and creates it if necessary.
    fn field(&mut self, path: &str) -> &mut Value {
        path.split('/').fold(&mut self.definition, |value, key| &mut value[key])
    }

    /// Sets a field, unless `value` is `None`.
    fn set(&mut self, path: &str, value: impl Serialize) {
        let value = json!(value);
        if !value.is_null() {
            *self.field(path) = value;
        }
    }

    /// Adds an item to a list, unless the list has it. Returns the item's index.
    fn push(&mut self, path: &str, item: impl Serialize) -> usize {
        let item = json!(item);
        let field = self.field(path);
        let Some(items) = field.as_array_mut() else {
            *field = json!([item]);
            return 0;
        };
        items.iter().position(|other| *other == item).unwrap_or_else(|| {
            items.push(item);
            items.len() - 1
        })
    }

    fn is_job(&self) -> bool {
        self.definition["mezzo"]["job"].is_object()
    }

    fn is_global(&self) -> bool {
        self.definition["mezzo"]["instances"].is_string()
    }

    fn replicas(&self) -> u64 {
        let of_job = self.definition["mezzo"]["job"]["parallelism"].as_u64();
        of_job.or(self.definition["instances"].as_u64()).unwrap_or(1)
    }

    fn uses_host_network(&self) -> bool {
        self.definition["networks"][0]["mode"] == "host"
    }
}
