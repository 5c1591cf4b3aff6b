//! `x-mezzo`, which is merged into the definition.
//!
//! Its lists are appended to the translated lists. A route leads to the first port of `ports` or
//! `expose`, unless it has a `portIndex`.

use mezzo_apps_model::{ignored_settings, similar_key};
use serde_json::Value;

use super::Service;
use super::volumes::TEMPORARY;
use crate::ServiceDefinition;
use crate::definition::is_blank;
use crate::report::EXTENSION;

/// The settings that belong below the definition's key `mezzo`. Users need not repeat that key.
const SETTINGS: [&str; 21] = [
    "aliases",
    "allowFrom",
    "autoscale",
    "backup",
    "canary",
    "checkResponses",
    "files",
    "job",
    "maxFailures",
    "mayComplete",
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
    "stopFirst",
];

/// Returns the service's definition with the settings of `x-mezzo`.
pub(super) fn merge(service: &Service<'_>) -> ServiceDefinition {
    let mut definition = ServiceDefinition::new(&service.definition);
    let extension = service.node.get(EXTENSION);

    for (key, entry) in extension.entries().into_iter().filter(|(key, _)| key != TEMPORARY) {
        let field = Value::from_iter([(key.as_str(), entry.value.clone())]);
        if SETTINGS.contains(&key.as_str()) {
            definition.merge_settings(field);
        } else if key == "id" {
            entry.error("cannot be set; rename the service, or pass --group");
        } else if let Some(similar) = similar_key(&key, SETTINGS.into_iter().chain([TEMPORARY]))
            && !ignored_settings(&field).is_empty()
        {
            entry.error(format!("is unknown; did you mean '{similar}'?"));
        } else {
            for detail in ignored_settings(&field) {
                entry.report.error(&extension.path, detail);
            }
            if key == "labels" {
                entry.report.warn_of_variables_in_labels(&entry.path);
            }
            definition.merge(field);
        }
    }

    // A service's own schedule replaces that of the file as a whole.
    let mut mounts = service.definition.mezzo.volumes.iter().flatten();
    let has_own_backup = !is_blank(service.extension("backup"));
    if !has_own_backup && mounts.any(|mount| !mount.read_only) {
        definition.merge_settings(Value::from_iter([("backup", service.project.backup.clone())]));
    }

    // A variable cannot remove a key, so an empty value stands for the default.
    definition.remove_blank_backup();
    definition.remove_empty_route_settings();

    // Routers reach only host ports.
    let has_all_ports = definition.publish_routed_ports();
    if !has_all_ports {
        extension
            .error("a route lacks its port; list the port in the service, as in `expose: [80]`");
    }
    definition
}
