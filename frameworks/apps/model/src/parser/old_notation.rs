//! The fields of Marathon before 1.5. Requests may use them; responses never contain them.

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;

use crate::{
    App, Artifact, Container, Engine, Invalid, Labels, Network, NetworkMode, PortDefinition,
    PortMapping, Protocol,
};

/// Endings of the entries of `uris` that are unpacked.
const ARCHIVES: [&str; 7] = [".tgz", ".tar.gz", ".tbz2", ".tar.bz2", ".txz", ".tar.xz", ".zip"];

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct OldNotation {
    ports: Option<Vec<u16>>,
    uris: Vec<String>,
    ip_address: Option<OldIpAddress>,
    container: OldContainer,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct OldContainer {
    docker: OldDocker,
    appc: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct OldDocker {
    network: Option<DockerNetwork>,
    port_mappings: Option<Vec<PortMapping>>,
    credential: Option<IgnoredAny>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
enum DockerNetwork {
    Host,
    Bridge,
    User,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct OldIpAddress {
    network_name: Option<String>,
    labels: Labels,
    discovery: Discovery,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Discovery {
    ports: Vec<DiscoveryPort>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct DiscoveryPort {
    number: u16,
    name: Option<String>,
    protocol: Protocol,
    labels: Labels,
}

/// Returns the stored fields that the old fields of a partial update stand for.
pub(super) fn replaced_fields(update: &Value) -> impl Iterator<Item = &'static str> {
    let pairs = [
        ("/ports", "portDefinitions"),
        ("/uris/0", "fetch"),
        ("/ipAddress", "networks"),
        ("/ipAddress", "portDefinitions"),
        ("/container/docker/network", "networks"),
    ];
    pairs.into_iter().filter_map(|(old, new)| (!update.pointer(old)?.is_null()).then_some(new))
}

impl OldNotation {
    /// Moves the old fields into `app`, which was read from the same request.
    pub(super) fn translate(self, app: &mut App) -> Result<(), Invalid> {
        self.validate(app)?;

        app.networks.extend(self.network());
        app.fetch.extend(self.uris.into_iter().map(artifact));
        if let Some(ports) = self.ports {
            let define = |port| PortDefinition { port, ..PortDefinition::default() };
            app.port_definitions.get_or_insert_with(|| ports.into_iter().map(define).collect());
        }

        let announced = self.ip_address.unwrap_or_default().discovery.ports;
        let mappings = if announced.is_empty() {
            self.container.docker.port_mappings
        } else {
            Some(announced.into_iter().map(PortMapping::from).collect())
        };
        if mappings.is_some() && app.port_mappings().is_empty() {
            let empty = Container { engine: Engine::Mesos, ..Container::default() };
            app.container.get_or_insert(empty).port_mappings = mappings;
        }
        Ok(())
    }

    fn validate(&self, app: &App) -> Result<(), Invalid> {
        let docker = &self.container.docker;
        let ports = self.ports.as_deref().unwrap_or_default();
        let defined =
            Vec::from_iter(app.port_definitions.iter().flatten().map(|definition| definition.port));
        let ports_differ = !ports.is_empty() && app.port_definitions.is_some() && ports != defined;
        let has_ports = !ports.is_empty() || !defined.is_empty();
        let has_networks = !app.networks.is_empty();
        let has_mappings = !app.port_mappings().is_empty();
        let has_old_mappings = docker.port_mappings.as_ref().is_some_and(|list| !list.is_empty());
        let announces = self.ip_address.as_ref().is_some_and(|ip| !ip.discovery.ports.is_empty());

        let conflicts = [
            (ports_differ, "/ports", "different portDefinitions"),
            (!self.uris.is_empty() && !app.fetch.is_empty(), "/uris", "fetch"),
            (self.ip_address.is_some() && has_networks, "/ipAddress", "networks"),
            (self.ip_address.is_some() && has_ports, "/ipAddress", "ports or portDefinitions"),
            (
                announces && (has_mappings || has_old_mappings),
                "/ipAddress/discovery",
                "portMappings",
            ),
            (docker.network.is_some() && has_networks, "/container/docker/network", "networks"),
            (
                has_old_mappings && has_mappings,
                "/container/docker/portMappings",
                "container.portMappings",
            ),
        ];

        let mut errors = Invalid::default();
        for (conflicts, path, other) in conflicts {
            errors.require(!conflicts, path, format_args!("cannot be combined with {other}"));
        }

        let rule = "is not supported; use container.docker.pullConfig";
        errors.require(docker.credential.is_none(), "/container/docker/credential", rule);
        let rule = "is not supported; use container.docker.image";
        errors.require(self.container.appc.is_none(), "/container/appc", rule);
        errors.into_result()
    }

    fn network(&self) -> Option<Network> {
        let address = self.ip_address.as_ref();
        let mode = match self.container.docker.network {
            Some(DockerNetwork::Host) => NetworkMode::Host,
            Some(DockerNetwork::Bridge) => NetworkMode::Bridge,
            Some(DockerNetwork::User) => NetworkMode::Container,
            None if address?.network_name.as_deref() == Some("mesos-bridge") => NetworkMode::Bridge,
            None => NetworkMode::Container,
        };

        let name = match address {
            Some(address) if mode == NetworkMode::Container => address.network_name.clone(),
            _ => None,
        };
        let labels = address.map(|address| address.labels.clone()).unwrap_or_default();
        Some(Network { name, mode, labels })
    }
}

fn artifact(uri: String) -> Artifact {
    let path = uri.split(['?', '#']).next().unwrap_or_default();
    let extract = ARCHIVES.iter().any(|ending| path.ends_with(ending));
    Artifact { uri, extract, ..Artifact::default() }
}

impl From<DiscoveryPort> for PortMapping {
    fn from(DiscoveryPort { number, name, protocol, labels }: DiscoveryPort) -> PortMapping {
        PortMapping { container_port: number, name, protocol, labels, ..PortMapping::default() }
    }
}
