//! The operator's definitions of CNI networks, and the input that the plugins get for a container.

use std::path::Path;
use std::{fs, io};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::Endpoint;
use crate::bridge::burst_bytes;
use crate::{BRIDGE, Bandwidth, CLUSTER, Membership, NetworkError};

const EXTENSIONS: [&str; 3] = ["conf", "conflist", "json"];

/// The version of a definition that names no version.
const FIRST_VERSION: &str = "0.1.0";
const VERSIONS_WITHOUT_CHECK: [&str; 4] = [FIRST_VERSION, "0.2.0", "0.3.0", "0.3.1"];

/// A network configuration list.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Definition {
    name: String,
    cni_version: Option<String>,
    #[serde(default)]
    disable_check: bool,
    #[serde(default)]
    plugins: Vec<Plugin>,
}

/// The configuration of one plugin.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Plugin {
    #[serde(rename = "type")]
    pub program: String,
    #[serde(default, skip_serializing)]
    capabilities: Map<String, Value>,
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    args: Map<String, Value>,
    #[serde(flatten)]
    settings: Map<String, Value>,
}

/// Reads the definitions in the order of their file names. Logs and skips invalid files.
pub(super) fn read_all(directory: &Path) -> Vec<Definition> {
    let warn = |path: &Path, error: &io::Error| {
        tracing::warn!(path = %path.display(), %error, "could not read a CNI configuration");
    };
    let entries = directory.read_dir().inspect_err(|error| warn(directory, error));
    let mut paths =
        Vec::from_iter(entries.into_iter().flatten().flatten().map(|entry| entry.path()));
    paths.retain(|path| {
        EXTENSIONS.iter().any(|extension| path.extension() == Some(extension.as_ref()))
    });
    paths.sort();
    paths.iter().filter_map(|path| read(path).inspect_err(|error| warn(path, error)).ok()).collect()
}

fn read(path: &Path) -> io::Result<Definition> {
    let text = fs::read(path)?;
    let mut definition: Definition = serde_json::from_slice(&text)?;
    if definition.plugins.is_empty() {
        // In the older format, the whole file configures a single plugin.
        definition.plugins.push(serde_json::from_slice(&text)?);
    }
    Ok(definition)
}

pub(super) fn find<'a>(
    definitions: &'a [Definition],
    name: &str,
) -> Result<&'a Definition, NetworkError> {
    definitions.iter().find(|definition| definition.name == name).ok_or_else(|| {
        let names = definitions.iter().map(|definition| definition.name.clone());
        NetworkError::UnknownNetwork {
            name: name.to_owned(),
            known: [BRIDGE, CLUSTER].map(str::to_owned).into_iter().chain(names).collect(),
        }
    })
}

impl Definition {
    /// Completes the plugins' configurations for one container. Fails if no plugin would apply its
    /// mappings or limits.
    pub(super) fn endpoint(
        &self,
        interface: String,
        membership: &Membership,
        bandwidth: Bandwidth,
    ) -> Result<Endpoint, NetworkError> {
        let version = self.cni_version.as_deref().unwrap_or(FIRST_VERSION);
        let runtime_config = self.runtime_config(membership, bandwidth)?;

        let mut plugins = self.plugins.clone();
        for plugin in &mut plugins {
            let mut supported = runtime_config.clone();
            supported.retain(|capability, _| plugin.supports(capability));
            if !supported.is_empty() {
                plugin.settings.insert("runtimeConfig".into(), supported.into());
            }

            plugin.settings.insert("name".into(), json!(self.name));
            plugin.settings.insert("cniVersion".into(), json!(version));
            plugin.add_args(membership);
        }

        let supports_check = !self.disable_check && !VERSIONS_WITHOUT_CHECK.contains(&version);
        Ok(Endpoint {
            network: self.name.clone(),
            interface,
            supports_check,
            plugins,
            result: None,
        })
    }

    fn runtime_config(
        &self,
        membership: &Membership,
        bandwidth: Bandwidth,
    ) -> Result<Map<String, Value>, NetworkError> {
        let port_mappings = (!membership.ports.is_empty()).then(|| json!(membership.ports));

        let mut config = Map::new();
        for (capability, plugin, value) in [
            ("portMappings", "portmap", port_mappings),
            ("bandwidth", "bandwidth", bandwidth_config(bandwidth)),
        ] {
            let Some(value) = value else { continue };
            if !self.plugins.iter().any(|plugin| plugin.supports(capability)) {
                return Err(NetworkError::MissingCapability {
                    network: self.name.clone(),
                    capability,
                    plugin,
                });
            }
            config.insert(capability.into(), value);
        }
        Ok(config)
    }
}

impl Plugin {
    /// Returns the plugin's standard input.
    pub(super) fn input(&self, previous_result: Option<&Value>) -> String {
        let mut input = json!(self);
        if let Some(result) = previous_result {
            input["prevResult"] = result.clone();
        }
        input.to_string()
    }

    fn supports(&self, capability: &str) -> bool {
        self.capabilities.get(capability) == Some(&Value::Bool(true))
    }

    /// Passes labels and addresses as CNI's conventions say, and labels also as Mesos does. The
    /// operator's values win.
    fn add_args(&mut self, membership: &Membership) {
        let Membership { name, labels, addresses, .. } = membership;
        let labels =
            Value::from_iter(labels.iter().map(|(key, value)| json!({"key": key, "value": value})));
        let mesos = json!({"network_info": {"name": name, "labels": {"labels": labels}}});
        self.args.entry("org.apache.mesos").or_insert(mesos);
        if let Value::Object(conventional) = self.args.entry("cni").or_insert(json!({})) {
            conventional.entry("labels").or_insert(labels);
            conventional.entry("ips").or_insert(json!(addresses));
        }
    }
}

/// Returns the value of the capability `bandwidth`, which counts bits, or `None` without limits.
fn bandwidth_config(bandwidth: Bandwidth) -> Option<Value> {
    let mut config = Map::new();
    for (direction, rate) in [
        ("ingress", bandwidth.inbound_bytes_per_second),
        ("egress", bandwidth.outbound_bytes_per_second),
    ] {
        let Some(rate) = rate else { continue };
        config.insert(format!("{direction}Rate"), json!(rate.get().saturating_mul(8)));
        config.insert(format!("{direction}Burst"), json!(burst_bytes(rate.get()) * 8));
    }
    (!config.is_empty()).then(|| config.into())
}
