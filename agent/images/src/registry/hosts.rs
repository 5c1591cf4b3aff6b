//! The settings of registry hosts, in containerd's `hosts.toml` format.
//!
//! The key `token_services` is an addition: it lists hosts in other domains that may receive the
//! credentials.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use mezzo_types::{DOCKER_HUB, normalize_registry_host};
use reqwest::header::{HeaderMap, HeaderName};
use reqwest::{Identity, Url};
use serde::Deserialize;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;

use super::error::{HostsError, HostsFault};
use crate::config::ImagesConfig;

const DOCKER_HUB_SERVER: &str = "https://registry-1.docker.io";

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Capability {
    /// The host may be asked which manifest a tag points to. Give this capability only to trusted
    /// hosts, because the answer cannot be verified against a known digest.
    Resolve,
    Pull,
    Push,
}

/// The settings of a registry or of one of its mirrors.
pub(super) struct HostSettings {
    /// The root of the API, normally `/v2`.
    pub(super) url: Url,
    /// The normalized host and port, under which credentials are looked up.
    pub(super) host: String,
    /// The host of the original registry, if this host is a mirror.
    pub(super) namespace: Option<String>,
    /// True if plain HTTP may be used when the server turns out not to use TLS.
    pub(super) may_use_http: bool,
    pub(super) capabilities: Vec<Capability>,
    pub(super) certificates: Vec<CertificateDer<'static>>,
    /// The client certificate and its private key.
    pub(super) identity_pem: Option<Vec<u8>>,
    pub(super) skip_verify: bool,
    pub(super) headers: HeaderMap,
    pub(super) token_services: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct HostsFile {
    server: Option<String>,
    /// The mirrors, in the order of the file.
    host: toml::Table,
    #[serde(flatten)]
    settings: Section,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Section {
    capabilities: Option<Vec<Capability>>,
    ca: Option<List<PathBuf>>,
    /// The TLS client certificates. Each entry is either one file that holds both the certificate
    /// and its key, or a certificate file and a key file.
    client: Option<List<List<PathBuf>>>,
    skip_verify: bool,
    override_path: bool,
    header: BTreeMap<String, List<String>>,
    token_services: Vec<String>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum List<T> {
    Many(Vec<T>),
    One(T),
}

impl<T> List<T> {
    fn items(&self) -> &[T] {
        match self {
            List::Many(items) => items,
            List::One(item) => std::slice::from_ref(item),
        }
    }
}

/// Returns the mirrors of `host` in order, and then the registry itself.
pub(super) fn load(config: &ImagesConfig, host: &str) -> Result<Vec<HostSettings>, HostsError> {
    let load_settings = || {
        let (directory, file) = read_file(config.hosts_dir.as_deref(), host)?;
        let mut hosts = Vec::new();
        for (address, section) in file.host {
            let section: Section = section.try_into().map_err(|error| HostsFault::Mirror {
                address: address.clone(),
                error: Box::new(error),
            })?;
            hosts.push(section.resolve(&address, host, &directory)?);
        }

        let server = file.server.unwrap_or_else(|| default_server(config, host));
        hosts.push(file.settings.resolve(&server, host, &directory)?);
        Ok(hosts)
    };

    load_settings()
        .map_err(|fault: HostsFault| HostsError { host: host.to_owned(), fault: fault.into() })
}

fn default_server(config: &ImagesConfig, host: &str) -> String {
    if host == DOCKER_HUB {
        DOCKER_HUB_SERVER.to_owned()
    } else if config.default_host().is_some_and(|default| normalize_registry_host(default) == host)
    {
        config.default_registry.clone()
    } else {
        host.to_owned()
    }
}

/// Returns the file for `host` and its directory, or the defaults if there is no file.
fn read_file(hosts_dir: Option<&Path>, host: &str) -> Result<(PathBuf, HostsFile), HostsFault> {
    // Like containerd, also accept a directory named `HOST_PORT_` instead of `HOST:PORT`, for file
    // systems that do not allow colons in names.
    let portable_name = host.rsplit_once(':').map(|(name, port)| format!("{name}_{port}_"));
    let names = portable_name.as_deref().into_iter().chain([host, "_default"]);

    for directory in names.filter_map(|name| Some(hosts_dir?.join(name))) {
        let path = directory.join("hosts.toml");
        match fs::read_to_string(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(HostsFault::Read { path, error }),
            Ok(text) => match toml::from_str(&text) {
                Ok(file) => return Ok((directory, file)),
                Err(error) => {
                    return Err(HostsFault::Syntax { path, message: error.message().to_owned() });
                }
            },
        }
    }
    Ok(Default::default())
}

impl Section {
    fn resolve(
        self,
        address: &str,
        registry: &str,
        directory: &Path,
    ) -> Result<HostSettings, HostsFault> {
        let has_scheme = address.contains("://");
        let url = if has_scheme {
            Url::parse(address)
        } else {
            Url::parse(&format!("https://{address}"))
        };
        let url = url.ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let mut url = url.ok_or_else(|| HostsFault::Address(address.to_owned()))?;

        let path = url.path().trim_end_matches('/');
        let suffix = if self.override_path || path.ends_with("/v2") { "" } else { "/v2" };
        url.set_path(&format!("{path}{suffix}"));

        let port = url.port().map(|port| format!(":{port}")).unwrap_or_default();
        let host =
            normalize_registry_host(&format!("{}{port}", url.host_str().unwrap_or_default()));
        // Decide whether this host is the registry itself or a mirror. Comparing only `host` is not
        // enough: URL parsing removed a default port such as `:443` from it, but `registry` may
        // include that port.
        let is_registry = address == registry || host == registry;

        Ok(HostSettings {
            may_use_http: !has_scheme && is_loopback(&url),
            url,
            namespace: (!is_registry).then(|| registry.to_owned()),
            host: if is_registry { registry.to_owned() } else { host },
            certificates: self.certificates(directory)?,
            identity_pem: self.identity_pem(directory)?,
            headers: self.headers()?,
            capabilities: self.capabilities.unwrap_or(vec![Capability::Resolve, Capability::Pull]),
            skip_verify: self.skip_verify,
            token_services: self.token_services,
        })
    }

    fn certificates(&self, directory: &Path) -> Result<Vec<CertificateDer<'static>>, HostsFault> {
        let mut certificates = Vec::new();
        for file in self.ca.iter().flat_map(List::items) {
            let pem = read(directory, file)?;
            let bundle = CertificateDer::pem_slice_iter(&pem).collect::<Result<Vec<_>, _>>().ok();
            let bundle = bundle.filter(|bundle| !bundle.is_empty());
            certificates.extend(bundle.ok_or_else(|| HostsFault::NoCertificate(file.clone()))?);
        }
        Ok(certificates)
    }

    fn identity_pem(&self, directory: &Path) -> Result<Option<Vec<u8>>, HostsFault> {
        let Some(files) = self.client.iter().flat_map(List::items).next() else { return Ok(None) };
        let files = files.items().iter().filter(|file| !file.as_os_str().is_empty());
        let pems = files.map(|file| read(directory, file)).collect::<Result<Vec<_>, _>>()?;
        let pem = pems.join(&b'\n');
        match Identity::from_pem(&pem) {
            Ok(_) => Ok(Some(pem)),
            Err(_) => Err(HostsFault::Identity),
        }
    }

    fn headers(&self) -> Result<HeaderMap, HostsFault> {
        let mut headers = HeaderMap::new();
        for (name, values) in &self.header {
            for value in values.items() {
                let (Ok(header_name), Ok(value)) = (name.parse::<HeaderName>(), value.parse())
                else {
                    return Err(HostsFault::Header(name.clone()));
                };
                headers.append(header_name, value);
            }
        }
        Ok(headers)
    }
}

fn read(directory: &Path, file: &Path) -> Result<Vec<u8>, HostsFault> {
    let path = directory.join(file);
    fs::read(&path).map_err(|error| HostsFault::Read { path, error })
}

pub(super) fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default();
    host == "localhost"
        || host.trim_matches(['[', ']']).parse().is_ok_and(|address: IpAddr| address.is_loopback())
}
