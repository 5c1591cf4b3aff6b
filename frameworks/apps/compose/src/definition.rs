//! The finished definition of a service.

use mezzo_apps_model::{AppDefinition, COMPOSE_SERVICE_LABEL, PathId, Route};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The label of the services of `--no-start`. Its removal makes their start a new release, which
/// waits for its dependencies as mere scaling would not.
pub const UNSTARTED_LABEL: &str = "MEZZO_NOT_STARTED";

/// The definition of a service, merged with its `x-mezzo`.
///
/// That key may hold any field, in any notation, with valid or invalid values. Only the scheduler's
/// parser can judge them, so the result is JSON. The methods skip values that they cannot read.
#[derive(Debug, PartialEq, Serialize)]
#[serde(transparent)]
pub struct ServiceDefinition {
    #[serde(skip)]
    pub(crate) id: PathId,
    json: Value,
}

impl ServiceDefinition {
    pub(crate) fn new(definition: &AppDefinition) -> ServiceDefinition {
        ServiceDefinition { id: definition.id.clone(), json: definition.to_json() }
    }

    /// Returns the definition in Marathon's notation.
    pub fn json(&self) -> &Value {
        &self.json
    }

    /// Merges the user's fields into the definition.
    pub(crate) fn merge(&mut self, fields: Value) {
        merge(&mut self.json, fields);
    }

    /// Merges the user's settings into the key `mezzo`.
    pub(crate) fn merge_settings(&mut self, settings: Value) {
        merge(&mut self.json["mezzo"], settings);
    }

    /// Removes a schedule of backups that is null or an empty string.
    pub(crate) fn remove_blank_backup(&mut self) {
        if let Some(Value::Object(settings)) = self.json.get_mut("mezzo") {
            settings.retain(|key, value| key != "backup" || !is_blank(value));
        }
    }

    /// Removes the settings of routes whose value is an empty string.
    pub(crate) fn remove_empty_route_settings(&mut self) {
        let Some(Value::Array(routes)) = self.json.pointer_mut("/mezzo/routes") else { return };
        for route in routes.iter_mut().filter_map(Value::as_object_mut) {
            route.retain(|_, value| *value != "");
        }
    }

    /// Gives each routed port a host port. Returns false if a route leads to a missing port.
    pub(crate) fn publish_routed_ports(&mut self) -> bool {
        let uses_host_network = self.json["networks"][0]["mode"] == "host";

        let mut has_all_ports = true;
        for Route { port_index, .. } in routes_in(&self.json["mezzo"]) {
            let path = format!("/container/portMappings/{port_index}");
            if let Some(Value::Object(mapping)) = self.json.pointer_mut(&path) {
                mapping.entry("hostPort").or_insert(0.into());
            } else if !uses_host_network {
                has_all_ports = false;
            }
        }
        has_all_ports
    }

    pub(crate) fn service_name(&self) -> Option<&str> {
        self.json["labels"][COMPOSE_SERVICE_LABEL].as_str()
    }

    pub(crate) fn dependencies(&self) -> impl Iterator<Item = &str> {
        self.json["dependencies"].as_array().into_iter().flatten().filter_map(Value::as_str)
    }

    pub(crate) fn secret_sources(&self) -> impl Iterator<Item = &str> {
        let entries = self.json["secrets"].as_object().into_iter().flatten();
        entries.filter_map(|(_, entry)| entry["source"].as_str())
    }

    /// Appends `version` to each reference to the secret `name`.
    pub(crate) fn pin_secret(&mut self, name: &str, version: u64) {
        for (_, entry) in self.json["secrets"].as_object_mut().into_iter().flatten() {
            if entry["source"] == name {
                entry["source"] = format!("{name}@{version}").into();
            }
        }
    }

    /// Replaces the image of the volume at `target`, or else that of the container.
    pub(crate) fn set_image(&mut self, target: Option<&str>, image: &str) {
        if let Some(target) = target {
            let volumes = self.json.pointer_mut("/container/volumes").and_then(Value::as_array_mut);
            for volume in volumes.into_iter().flatten() {
                if volume["containerPath"] == target && volume["image"].is_string() {
                    volume["image"] = image.into();
                }
            }
        } else if let Some(Value::Object(docker)) = self.json.pointer_mut("/container/docker") {
            docker.insert("image".to_owned(), image.into());
            // A built image has no tag that could move.
            docker.shift_remove("forcePullImage");
        }
    }

    /// Returns the definition without instances, or `None` for a job, which would run.
    pub(crate) fn unstarted(&self) -> Option<ServiceDefinition> {
        if !self.json["mezzo"]["job"].is_null() {
            return None;
        }

        let mut definition = ServiceDefinition { id: self.id.clone(), json: self.json.clone() };
        let labels = Value::from_iter([(UNSTARTED_LABEL, "true")]);
        definition.merge(Value::from_iter([("instances", 0.into()), ("labels", labels)]));
        Some(definition)
    }

    /// Returns whether the service writes to the external volume `name`.
    pub(crate) fn writes_to(&self, name: &str) -> bool {
        self.volumes().any(|volume| volume["mode"] == "RW" && volume["external"]["name"] == name)
    }

    fn volumes(&self) -> impl Iterator<Item = &Value> {
        self.json["container"]["volumes"].as_array().into_iter().flatten()
    }
}

pub(crate) fn is_blank(value: &Value) -> bool {
    value.is_null() || value == ""
}

/// Returns the `routes` of `settings`. The scheduler reports invalid routes.
pub(crate) fn routes_in(settings: &Value) -> Vec<Route> {
    let routes = settings["routes"].as_array().into_iter().flatten();
    let parse = |route: &Value| match route {
        Value::String(url) => url.parse().ok(),
        _ => Route::deserialize(route).ok(),
    };
    routes.filter_map(parse).collect()
}

/// Merges mappings, appends to lists, and replaces other values.
fn merge(target: &mut Value, addition: Value) {
    match (target, addition) {
        (Value::Object(fields), Value::Object(additions)) => {
            for (key, value) in additions {
                merge(fields.entry(key).or_insert(Value::Null), value);
            }
        }
        (Value::Array(items), Value::Array(additions)) => items.extend(additions),
        (target, addition) => *target = addition,
    }
}
