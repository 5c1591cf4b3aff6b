//! The definition of an app or job as a client writes it.
//!
//! The scheduler merges objects field by field, so an object with mandatory fields has a
//! counterpart with optional fields here. It replaces lists as a whole, so their items have the
//! same types as in an [`App`](crate::App).

mod extensions;
mod patch;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Serialize, Serializer};
use serde_json::Value;

pub use self::extensions::{
    AutoscaleFields, BackupFields, ExtensionFields, GangFields, JobFields, ScheduleFields,
    TargetFields,
};
pub use self::patch::{Patch, apply_merge_patch};
use crate::{
    Artifact, ContainerVolume, Engine, EnvValue, HealthCheck, Labels, Limit, Network, Parameter,
    PathId, PortDefinition, PortMapping, Secret, SecretRef, UnreachableStrategy,
};

/// The fields of an [`App`](crate::App) that a request sets. The scheduler validates them.
///
/// The JSON omits each field that equals its `Default`, such as `None` or [`Patch::Keep`]. Such a
/// field gets the scheduler's default in a new app, and keeps its stored value in an update.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct AppDefinition {
    pub id: PathId,
    #[serde(skip_serializing_if = "is_default")]
    pub role: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub user: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub cmd: Patch<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub args: Option<Vec<String>>,
    #[serde(skip_serializing_if = "is_default")]
    pub env: BTreeMap<String, EnvValue>,
    #[serde(skip_serializing_if = "is_default")]
    pub labels: Labels,
    /// The entries in the user's order, which messages about them follow. The last entry with a key
    /// counts.
    #[serde(serialize_with = "as_object", skip_serializing_if = "is_default")]
    pub secrets: Vec<(String, Secret)>,
    #[serde(skip_serializing_if = "is_default")]
    pub fetch: Vec<Artifact>,
    #[serde(skip_serializing_if = "is_default")]
    pub container: ContainerFields,
    #[serde(skip_serializing_if = "is_default")]
    pub instances: Option<u32>,
    #[serde(skip_serializing_if = "is_default")]
    pub cpus: Option<f64>,
    #[serde(skip_serializing_if = "is_default")]
    pub mem: Option<f64>,
    #[serde(skip_serializing_if = "is_default")]
    pub disk: Option<f64>,
    #[serde(skip_serializing_if = "is_default")]
    pub gpus: Option<u32>,
    #[serde(skip_serializing_if = "is_default")]
    pub resource_limits: LimitFields,
    /// The words that a user has typed, or those from [`mezzo_toolkit::Operator::to_words`].
    #[serde(skip_serializing_if = "is_default")]
    pub constraints: Vec<Vec<String>>,
    #[serde(skip_serializing_if = "is_default")]
    pub dependencies: BTreeSet<PathId>,
    #[serde(skip_serializing_if = "is_default")]
    pub networks: Vec<Network>,
    /// An empty list prevents Marathon's default port.
    #[serde(skip_serializing_if = "is_default")]
    pub port_definitions: Patch<Vec<PortDefinition>>,
    #[serde(skip_serializing_if = "is_default")]
    pub health_checks: Patch<Vec<HealthCheck>>,
    #[serde(skip_serializing_if = "is_default")]
    pub backoff_seconds: Option<u32>,
    #[serde(skip_serializing_if = "is_default")]
    pub task_kill_grace_period_seconds: Option<u32>,
    #[serde(skip_serializing_if = "is_default")]
    pub upgrade_strategy: UpgradeFields,
    #[serde(skip_serializing_if = "is_default")]
    pub unreachable_strategy: Option<UnreachableStrategy>,
    #[serde(skip_serializing_if = "is_default")]
    pub mezzo: ExtensionFields,
}

impl AppDefinition {
    /// Returns a definition that sets only the id.
    pub fn new(id: PathId) -> AppDefinition {
        AppDefinition { id, ..AppDefinition::default() }
    }

    /// Declares the secret `source` under `key`, by which variables and volumes refer to it.
    pub fn add_secret(&mut self, key: &str, source: &str) {
        self.secrets.push((key.to_owned(), Secret { source: source.to_owned() }));
    }

    /// Returns the JSON for an [`Apply`](crate::api::Apply) request.
    pub fn to_json(&self) -> Value {
        let Ok(json) = serde_json::to_value(self) else {
            unreachable!("all maps of a definition have texts as keys");
        };
        json
    }
}

/// The fields of a [`Container`](crate::Container) that a request sets.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ContainerFields {
    #[serde(rename = "type", skip_serializing_if = "is_default")]
    pub engine: Option<Engine>,
    #[serde(skip_serializing_if = "is_default")]
    pub docker: DockerFields,
    #[serde(skip_serializing_if = "is_default")]
    pub volumes: Option<Vec<ContainerVolume>>,
    /// An empty list prevents Marathon's default port.
    #[serde(skip_serializing_if = "is_default")]
    pub port_mappings: Option<Vec<PortMapping>>,
}

/// The fields of [`Docker`](crate::Docker) that a request sets.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct DockerFields {
    #[serde(skip_serializing_if = "is_default")]
    pub image: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub force_pull_image: Option<bool>,
    #[serde(skip_serializing_if = "is_default")]
    pub pull_config: Option<SecretRef>,
    #[serde(skip_serializing_if = "is_default")]
    pub parameters: Vec<Parameter>,
}

/// The fields of the [`ResourceLimits`](crate::ResourceLimits) that a request sets.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct LimitFields {
    #[serde(skip_serializing_if = "is_default")]
    pub cpus: Patch<Limit>,
    #[serde(skip_serializing_if = "is_default")]
    pub mem: Option<Limit>,
}

/// The fields of an [`UpgradeStrategy`](crate::UpgradeStrategy) that a request sets.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct UpgradeFields {
    #[serde(skip_serializing_if = "is_default")]
    pub minimum_health_capacity: Option<f64>,
    #[serde(skip_serializing_if = "is_default")]
    pub maximum_over_capacity: Option<f64>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

fn as_object<S: Serializer>(
    entries: &[(String, Secret)],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_map(entries.iter().map(|(key, secret)| (key, secret)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn distinguishes_omitted_removed_and_empty_fields() {
        let mut definition = AppDefinition::new("/a".parse().unwrap());
        assert_eq!(definition.to_json(), json!({ "id": "/a" }));

        definition.resource_limits.cpus = Patch::Remove;
        definition.port_definitions = Patch::Set(Vec::new());
        definition.mezzo.job = Some(JobFields::default());

        let expected = json!({
            "id": "/a",
            "resourceLimits": { "cpus": null },
            "portDefinitions": [],
            "mezzo": { "job": {} },
        });
        assert_eq!(definition.to_json(), expected);
    }
}
