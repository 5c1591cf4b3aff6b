//! Settings for pulling and storing images, chosen by the operator.

use std::env::consts::ARCH;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use mezzo_access::Identity;
use mezzo_conda::Location;
use mezzo_restic::Source;

use crate::store::SpaceSource;

/// Settings of [`Images`](crate::Images).
#[derive(Debug, Clone)]
pub struct ImagesConfig {
    /// Directory of the store. Its file system must be usable as a lower layer of an overlay.
    pub directory: PathBuf,
    /// Source of images whose name has no host: a host, a URL, or an absolute directory with saved
    /// archives named `NAME:TAG.tar` or `NAME.tar`.
    pub default_registry: String,
    /// Docker configuration file with `auths`, `credHelpers` and `credsStore`. The file is read
    /// again for every login to a registry.
    pub docker_config: Option<PathBuf>,
    /// Directory with one `HOST/hosts.toml` per registry, or `_default/hosts.toml`, as in
    /// containerd.
    pub hosts_dir: Option<PathBuf>,
    /// Directories that may contain `oci:`, `oci-archive:` and `docker-archive:` sources. The agent
    /// reads as root, so all other paths are refused.
    pub local_dirs: Vec<PathBuf>,
    /// Source of App Container images: an absolute directory, or the beginning of an HTTP or HTTPS
    /// URL.
    pub appc_prefix: String,
    /// The program `mezzo-backup`, for the image `builtin://backup`.
    pub backup_program: PathBuf,
    /// Source of restic for that image.
    pub restic: Source,
    /// The program `mezzo-build`, for the image `builtin://build`.
    pub build_program: PathBuf,
    /// The directory with the packages of Buildah for that image.
    pub build_packages: Location,
    /// Size above which a build shrinks the cache of its role. The default is a share of the disk.
    pub build_cache_bytes: Option<u64>,
    /// Fraction of the file system, from 0 to 1, that garbage collection keeps free. Once less is
    /// free, it frees one and a half times as much, but spares [`Recent`](crate::Recent) data.
    pub disk_headroom: f64,
    /// Free space below which the agent refuses tasks. Built images leave it free, because nothing
    /// could collect them to end that refusal.
    pub disk_reserve_bytes: u64,
    /// The owner of the other data on the disk, which gives way if an image does not fit.
    pub space_source: Option<Arc<dyn SpaceSource>>,
    /// Time after their last use at which images and cached files are removed, even if the disk has
    /// room.
    pub max_age: Duration,
    /// References of images that garbage collection never removes.
    pub excluded_images: Vec<String>,
    /// Whether to create the device nodes that a layer contains. Otherwise they are skipped.
    pub allow_devices: bool,
    /// Architecture to pull, with an optional variant, for example `amd64` or `arm/v7`.
    pub architecture: String,
    /// Time without any data from a registry after which a request is retried.
    pub stall_timeout: Duration,
    /// Delay before the first retry of a request. It doubles with each further retry.
    pub retry_delay: Duration,
    /// The certificate with which the agent downloads built images from other agents, and the CAs
    /// of their certificates. A credential or token is never sent.
    pub identity: Identity,
}

impl ImagesConfig {
    /// Returns the defaults: Docker Hub, no credentials, no local sources, a headroom of 20 % and a
    /// maximum age of 30 days.
    pub fn new(directory: impl Into<PathBuf>) -> ImagesConfig {
        let architecture = match ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        };
        ImagesConfig {
            directory: directory.into(),
            default_registry: "https://registry-1.docker.io".to_owned(),
            docker_config: None,
            hosts_dir: None,
            local_dirs: Vec::new(),
            appc_prefix: "https://".to_owned(),
            backup_program: PathBuf::from("/usr/bin/mezzo-backup"),
            restic: Source::default(),
            build_program: PathBuf::from("/usr/bin/mezzo-build"),
            build_packages: Location::channel(),
            build_cache_bytes: None,
            disk_headroom: 0.2,
            disk_reserve_bytes: 0,
            space_source: None,
            max_age: Duration::from_secs(30 * 24 * 3600),
            excluded_images: Vec::new(),
            allow_devices: false,
            architecture: architecture.to_owned(),
            stall_timeout: Duration::from_secs(60),
            retry_delay: Duration::from_millis(500),
            identity: Identity::default(),
        }
    }

    /// Returns the host of the default registry, or `None` if that registry is a directory.
    pub(crate) fn default_host(&self) -> Option<&str> {
        let registry = self.default_registry.as_str();
        let address = registry.split_once("://").map_or(registry, |(_, address)| address);
        address.split('/').next().filter(|host| !host.is_empty())
    }
}
