//! Networks of CNI plugins, following the [specification](https://www.cni.dev/docs/spec/) up to
//! version 1.0.
//!
//! DEL follows every ADD, even a failed ADD. A failed CHECK after a restart is only logged. Port
//! mappings need a plugin with the capability `portMappings`, and limits need `bandwidth`.
//!
//! If the result names no DNS server, the agent listens on 127.0.0.11:53 inside the namespace, so a
//! container that needs port 53 must publish that port. Isolation is up to the plugins: `bridge`,
//! for example, lets a container with `CAP_NET_RAW` forge addresses.
//!
//! - `definition`: the operator's configuration files, and the input for the plugins.
//! - `process`: one run of a plugin.
//! - `result`: the output of ADD.

mod definition;
mod process;
mod result;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::process::Command;
use tokio::sync::Semaphore;

use self::definition::{Definition, Plugin};
use self::result::AddResult;
use crate::blocking::unblock;
use crate::config::search_path;
use crate::error::{failed_to, log_failure};
use crate::namespace::is_pinned;
use crate::services::{DNS_PORT, LOCAL_ADDRESS};
use crate::{Attachment, Config, Dns, Interface, NetworkError, PluginError, Request};

/// Maximum number of plugins that run at once. A restart would otherwise start a process for every
/// container.
const MAX_PROCESSES: usize = 32;

/// One interface of a container. It has a copy of the network's definition, which the operator may
/// change or delete.
#[derive(Serialize, Deserialize)]
pub(crate) struct Endpoint {
    network: String,
    interface: String,
    supports_check: bool,
    plugins: Vec<Plugin>,
    /// The output of the last successful ADD.
    result: Option<Value>,
}

impl Endpoint {
    fn error(&self, plugin: &Plugin, command: &'static str, source: PluginError) -> NetworkError {
        NetworkError::Plugin {
            network: self.network.clone(),
            plugin: plugin.program.clone(),
            command,
            source,
        }
    }
}

#[derive(Clone)]
pub(crate) struct Cni {
    config: Config,
    /// Has a pinned namespace for each container id.
    namespace_dir: PathBuf,
    processes: Arc<Semaphore>,
}

impl Cni {
    pub(crate) fn new(config: Config, namespace_dir: PathBuf) -> Self {
        Self { config, namespace_dir, processes: Arc::new(Semaphore::new(MAX_PROCESSES)) }
    }

    /// Returns whether the operator has defined a network with this name.
    pub(crate) async fn defines(&self, name: &str) -> bool {
        self.check_defined(name).await.is_ok()
    }

    pub(crate) async fn check_defined(&self, name: &str) -> Result<(), NetworkError> {
        definition::find(&self.definitions().await, name).map(drop)
    }

    async fn definitions(&self) -> Vec<Definition> {
        let Some(directory) = self.config.cni_config_dir.clone() else { return Vec::new() };
        unblock(move || definition::read_all(&directory)).await
    }

    /// Reads the current definitions, and returns an endpoint for each network of `request`. Runs
    /// no plugin.
    pub(crate) async fn plan(&self, request: &Request) -> Result<Vec<Endpoint>, NetworkError> {
        let definitions = self.definitions().await;
        let mut endpoints = Vec::new();
        for (position, membership) in request.networks.iter().enumerate() {
            let definition = definition::find(&definitions, &membership.name)?;
            let endpoint =
                definition.endpoint(format!("eth{position}"), membership, request.bandwidth)?;
            for plugin in &endpoint.plugins {
                self.locate(plugin)?;
            }
            endpoints.push(endpoint);
        }
        Ok(endpoints)
    }

    /// Runs ADD, and stores the results in `endpoints`. The first network with DNS settings
    /// provides them.
    pub(crate) async fn add(
        &self,
        id: &str,
        request: &Request,
        endpoints: &mut [Endpoint],
    ) -> Result<Attachment, NetworkError> {
        let mut attachment = Attachment::default();
        for (endpoint, membership) in endpoints.iter_mut().zip(&request.networks) {
            let result = self.add_endpoint(id, endpoint).await?;
            attachment.interfaces.push(Interface {
                network: membership.name.clone(),
                addresses: result.addresses(),
                gateway: result.gateway(),
                ports: membership.ports.clone(),
                is_cluster: false,
                segments: Vec::new(),
                is_internal: false,
            });
            if attachment.dns == Dns::default() {
                attachment.dns = result.dns;
            }
        }

        let needs_dns_port = request.ports().any(|mapping| mapping.container_port == DNS_PORT);
        if attachment.dns.nameservers.is_empty() && !needs_dns_port {
            attachment.dns.nameservers.push(LOCAL_ADDRESS);
        }
        Ok(attachment)
    }

    /// Runs CHECK for the networks that support it.
    pub(crate) async fn check(&self, id: &str, endpoints: &[Endpoint]) -> Result<(), NetworkError> {
        for endpoint in endpoints.iter().filter(|endpoint| endpoint.supports_check) {
            for plugin in &endpoint.plugins {
                self.run("CHECK", id, endpoint, plugin).await?;
            }
        }
        Ok(())
    }

    /// Runs DEL in reverse order, and keeps only the endpoints that need another attempt. Continues
    /// after a failure, so that a broken plugin does not keep the other plugins from freeing
    /// addresses and ports.
    pub(crate) async fn delete(&self, id: &str, endpoints: &mut Vec<Endpoint>) {
        for mut endpoint in std::mem::take(endpoints).into_iter().rev() {
            // A retry skips the plugins that have succeeded, because their resources may have a new
            // owner by then.
            for plugin in std::mem::take(&mut endpoint.plugins).into_iter().rev() {
                if log_failure(self.run("DEL", id, &endpoint, &plugin).await).is_none() {
                    endpoint.plugins.insert(0, plugin);
                }
            }

            if !endpoint.plugins.is_empty() {
                endpoints.insert(0, endpoint);
            }
        }
    }

    /// Kills the plugins of the agent's previous run. They may hang, or complete an ADD after the
    /// DEL of this run.
    pub(crate) fn kill_orphaned_plugins(&self) {
        process::kill_all(&self.namespace_dir);
    }

    async fn add_endpoint(
        &self,
        id: &str,
        endpoint: &mut Endpoint,
    ) -> Result<AddResult, NetworkError> {
        let mut result = AddResult::default();
        for plugin in &endpoint.plugins {
            let output = self.run("ADD", id, endpoint, plugin).await?;
            let invalid = |error| endpoint.error(plugin, "ADD", PluginError::Result(error));
            result = serde_json::from_slice(&output).map_err(invalid)?;
            endpoint.result = serde_json::from_slice(&output).map_err(invalid)?;
        }
        Ok(result)
    }

    async fn run(
        &self,
        verb: &'static str,
        id: &str,
        endpoint: &Endpoint,
        plugin: &Plugin,
    ) -> Result<Vec<u8>, NetworkError> {
        let _permit = self.processes.acquire().await;
        let pin = self.namespace_dir.join(id);
        let plugin_path =
            std::env::join_paths(&self.config.cni_plugin_dirs).map_err(std::io::Error::other);

        let mut command = Command::new(self.locate(plugin)?);
        command
            .env("PATH", search_path())
            .env("CNI_COMMAND", verb)
            .env("CNI_CONTAINERID", id)
            .env("CNI_NETNS", if is_pinned(&pin) { &pin } else { Path::new("") })
            .env("CNI_IFNAME", &endpoint.interface)
            .env(
                "CNI_PATH",
                plugin_path.map_err(failed_to("list the directories of the CNI plugins"))?,
            );

        let input = plugin.input(endpoint.result.as_ref());
        let output =
            process::run(command, &self.namespace_dir, &input, self.config.cni_timeout).await;
        output.map_err(|source| endpoint.error(plugin, verb, source))
    }

    fn locate(&self, plugin: &Plugin) -> Result<PathBuf, NetworkError> {
        let name = &plugin.program;
        let directories = &self.config.cni_plugin_dirs;
        let path = directories
            .iter()
            .map(|directory| directory.join(name))
            .find(|path| !name.contains('/') && path.is_file());
        path.ok_or_else(|| NetworkError::MissingPlugin {
            plugin: name.clone(),
            directories: directories.clone(),
        })
    }
}

/// Checks CNI's rule for container ids, which also makes an id safe as a file name.
pub(crate) fn validate_id(id: &str) -> Result<(), NetworkError> {
    let is_valid = id.starts_with(|first: char| first.is_ascii_alphanumeric())
        && id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte));
    if is_valid { Ok(()) } else { Err(NetworkError::InvalidId(id.to_owned())) }
}
