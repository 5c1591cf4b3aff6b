//! `x-mezzo`, which is merged into the definition.

use mezzo_apps_model::{Route, ignored_settings, similar_key};
use serde::Deserialize;
use serde_json::{Value, json};

use super::Service;
use crate::report::EXTENSION;

/// The settings that belong below the definition's key `mezzo`. Users need not repeat that key.
const SETTINGS: [&str; 17] = [
    "aliases",
    "allowFrom",
    "autoscale",
    "canary",
    "files",
    "job",
    "maxFailures",
    "minHealthyTime",
    "onFailure",
    "preStop",
    "progressDeadline",
    "promote",
    "resizeInPlace",
    "restart",
    "routes",
    "secretFileModes",
    "spare",
];

pub(super) fn write(service: &mut Service<'_>) {
    let extension = service.node.get(EXTENSION);
    for (key, entry) in extension.entries() {
        let field = json!({ &key: entry.value });
        if SETTINGS.contains(&key.as_str()) {
            merge(&mut service.definition, json!({ "mezzo": field }));
        } else if key == "id" {
            entry.error("cannot be set; rename the service, or pass --group");
        } else if let Some(similar) = similar_key(&key, SETTINGS)
            && !ignored_settings(&field).is_empty()
        {
            entry.error(format!("is unknown; did you mean '{similar}'?"));
        } else {
            for detail in ignored_settings(&field) {
                entry.report.error(&extension.path, detail);
            }
            merge(&mut service.definition, field);
        }
    }
    // A variable cannot remove a key, so an empty value stands for the default.
    if let Some(Value::Array(routes)) = service.definition.pointer_mut("/mezzo/routes") {
        for route in routes.iter_mut().filter_map(Value::as_object_mut) {
            route.retain(|_, value| *value != "");
        }
    }
    // Routers reach only host ports.
    for index in routed_ports(&service.definition["mezzo"]) {
        let path = format!("/container/portMappings/{index}");
        if let Some(Value::Object(mapping)) = service.definition.pointer_mut(&path) {
            mapping.entry("hostPort").or_insert(json!(0));
        } else if !service.uses_host_network() {
            extension.error(
                "a route lacks its port; list the port in the service, as in `expose: [80]`",
            );
        }
    }
}

/// Returns the indexes of the ports that the `routes` of `settings` lead to. The scheduler reports
/// invalid routes.
pub(super) fn routed_ports(settings: &Value) -> Vec<usize> {
    let routes = settings["routes"].as_array().into_iter().flatten();
    let parse = |route: &Value| match route {
        Value::String(url) => url.parse().ok(),
        _ => Route::deserialize(route).ok(),
    };
    routes.filter_map(parse).map(|route: Route| route.port_index).collect()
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
