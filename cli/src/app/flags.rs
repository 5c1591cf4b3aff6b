//! The flags of `create` and `update`. They have the names and notations of `mezzo run`. The
//! scheduler validates the definition that they produce.

mod autoscale;
mod container;
mod files;
mod job;
mod network;
mod ports;
mod routes;
mod service;
mod task;

use std::time::Duration;

use mezzo_apps_model::App;
use serde::Serialize;
use serde_json::{Value, json};

pub(super) use self::job::JobFlags;
pub(super) use self::network::NetworkFlags;
pub(super) use self::service::ServiceFlags;
pub(crate) use self::service::persistent_volume_name;
pub(super) use self::task::TaskFlags;

/// A new definition, or a JSON merge patch for a stored definition. Paths have the form
/// `container/docker/image`.
pub(super) struct Draft {
    /// `null` for a new app.
    stored: Value,
    changes: Value,
    /// True if the app joins the cluster network, unless it asks for ports of the host.
    pub(super) defaults_to_cluster: bool,
}

impl Draft {
    fn new(changes: Value) -> Draft {
        Draft { stored: Value::Null, changes, defaults_to_cluster: false }
    }

    pub(super) fn update(app: &App) -> Draft {
        Draft { stored: app.to_json(true).into(), ..Draft::new(json!({ "id": app.id })) }
    }

    pub(super) fn into_json(mut self) -> Value {
        // Marathon's default type needs an image.
        if !self.get("container").is_null() && self.get("container/type").is_null() {
            self.set("container/type", "MESOS");
        }
        self.changes
    }

    fn is_new(&self) -> bool {
        self.stored.is_null()
    }

    /// Returns the changed value, or else the stored value, or else `null`.
    fn get(&self, path: &str) -> &Value {
        let path = format!("/{path}");
        self.changes.pointer(&path).or(self.stored.pointer(&path)).unwrap_or(&Value::Null)
    }

    /// Returns the changed value, and creates the objects that lead to it. `null` removes the
    /// stored value.
    fn field(&mut self, path: &str) -> &mut Value {
        path.split('/').fold(&mut self.changes, |value, key| &mut value[key])
    }

    /// Changes a value if its flag was given.
    fn set(&mut self, path: &str, flag: impl Serialize) {
        let value = json!(flag);
        if !value.is_null() && value != json!([]) {
            *self.field(path) = value;
        }
    }

    /// Adds objects to a list. They replace the objects that have the same `key`, in the position
    /// of the first.
    fn merge_list(&mut self, path: &str, key: &str, items: Vec<Value>) {
        if items.is_empty() {
            return;
        }
        let mut list = self.get(path).as_array().cloned().unwrap_or_default();
        let is_replaced = |old: &Value| items.iter().any(|new| new[key] == old[key]);
        let position = list.iter().position(is_replaced).unwrap_or(list.len());
        list.retain(|old| !is_replaced(old));
        list.splice(position..position, items);
        self.set(path, list);
    }
}

/// Rounds up, because Marathon's fields have whole seconds.
fn whole_seconds(duration: Duration) -> u32 {
    duration.as_secs_f64().ceil() as u32
}
