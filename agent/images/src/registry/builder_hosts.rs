//! The agent's settings for registries, in the form that a build task gets. Client certificates and
//! headers are left out, because they are the agent's credentials.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use mezzo_builds::{BuilderSettings, RegistryServer, RegistrySettings};
use mezzo_types::{DOCKER_HUB, normalize_registry_host};

use super::error::HostsError;
use super::hosts::{self, Capability, HostSettings};
use crate::config::ImagesConfig;

/// Reads the settings of all registries. Blocks.
pub(crate) fn builder_settings(config: &ImagesConfig) -> Result<BuilderSettings, HostsError> {
    let mut default_registry = normalize_registry_host(config.default_host().unwrap_or(DOCKER_HUB));
    let mut names = config.hosts_dir.as_deref().map(configured_hosts).unwrap_or_default();
    names.extend([default_registry.clone(), DOCKER_HUB.to_owned()]);

    let mut registries = Vec::new();
    for name in names {
        let mut hosts = hosts::load(config, &name)?;
        let Some(server) = hosts.pop().as_ref().and_then(server_of) else { continue };
        hosts.retain(|mirror| mirror.capabilities.contains(&Capability::Pull));
        let mirrors = hosts.iter().filter_map(server_of).collect();

        let host = if looks_like_host(&name) { name.clone() } else { server.host.clone() };
        if name == default_registry {
            default_registry.clone_from(&host);
        }
        registries.push(RegistrySettings { host, mirrors, server });
    }

    Ok(BuilderSettings {
        architecture: config.architecture.clone(),
        cache_bytes_max: config.build_cache_bytes,
        disk_reserve_bytes: config.disk_reserve_bytes,
        default_registry,
        registries,
    })
}

/// Returns the registries that have their own `hosts.toml`.
fn configured_hosts(hosts_dir: &Path) -> BTreeSet<String> {
    let mut hosts = BTreeSet::new();
    for entry in fs::read_dir(hosts_dir).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if name == "_default" || !entry.path().join("hosts.toml").exists() {
            continue;
        }

        let host = match name.strip_suffix('_').and_then(|name| name.rsplit_once('_')) {
            Some((host, port)) => format!("{host}:{port}"),
            None => name.clone(),
        };
        hosts.insert(normalize_registry_host(&host));
    }
    hosts
}

/// Returns `None` if the API does not begin at `/v2`, which Buildah cannot express.
fn server_of(settings: &HostSettings) -> Option<RegistryServer> {
    let path = settings.url.path().strip_prefix("/v2")?.to_owned();
    let mut host = settings.host.clone();
    if !looks_like_host(&host) {
        host = format!("{host}:{}", settings.url.port_or_known_default()?);
    }

    let mut certificates = String::new();
    for certificate in &settings.certificates {
        certificates.push_str("-----BEGIN CERTIFICATE-----\n");
        BASE64_STANDARD.encode_string(certificate, &mut certificates);
        certificates.push_str("\n-----END CERTIFICATE-----\n");
    }

    let may_use_http = settings.may_use_http || settings.url.scheme() == "http";
    Some(RegistryServer {
        host,
        path,
        is_insecure: may_use_http || settings.skip_verify,
        resolves_tags: settings.capabilities.contains(&Capability::Resolve),
        certificates,
    })
}

/// Returns whether the first part of an image's name is a host, and not a user of Docker Hub.
fn looks_like_host(text: &str) -> bool {
    text.contains(['.', ':']) || text == "localhost"
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOSTS: &str = r#"
        [host."http://cache/v2/team"]
        override_path = true
        capabilities = ["pull"]
        header = { Authorization = "Basic c2VjcmV0" }
    "#;

    #[test]
    fn build_gets_the_mirrors_but_not_their_credentials() {
        let directory = tempfile::tempdir().unwrap();
        let host_dir = directory.path().join("example.org_5000_");
        fs::create_dir(&host_dir).unwrap();
        fs::write(host_dir.join("hosts.toml"), HOSTS).unwrap();
        let mut config = ImagesConfig::new("/images");
        config.hosts_dir = Some(directory.path().to_owned());

        let settings = builder_settings(&config).unwrap();

        let [hub, registry] = settings.registries.as_slice() else { panic!("{settings:?}") };
        assert_eq!([&settings.default_registry, &hub.server.host], [DOCKER_HUB; 2]);
        assert_eq!([&registry.host, &registry.server.host], ["example.org:5000"; 2]);
        assert!(!registry.server.is_insecure);
        let mirror = RegistryServer {
            host: "cache:80".to_owned(),
            path: "/team".to_owned(),
            is_insecure: true,
            resolves_tags: false,
            certificates: String::new(),
        };
        assert_eq!(registry.mirrors, [mirror]);
        assert!(!format!("{settings:?}").contains("c2VjcmV0"));
    }
}
