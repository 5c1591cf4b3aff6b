//! Flags for container images and volumes.

use std::path::{Path, PathBuf};
use std::time::Duration;

use mezzo_access::Identity;
use mezzo_agent_containerizer::IMAGES;
use mezzo_agent_containerizer::volumes::{AllowedHostPaths, VolumeDrivers, VolumeDriversError};
use mezzo_agent_images::{ImagesConfig, PackageLocation, Reference, ResticSource};
use mezzo_types::{format_duration, format_size, parse_size};

use super::DISK_WATCH_MIN;
use super::parsers::{duration_at_least, parse_fraction};

/// The part of [`Flags`](super::Flags) that concerns images and volumes.
#[derive(Clone, Debug, clap::Args)]
pub struct ImageFlags {
    /// Registry for images whose name has no registry: a URL, or the absolute path of a directory
    /// with archives from `docker save` [default: Docker Hub]
    #[arg(
        long,
        alias = "docker_registry",
        env = "MEZZO_DOCKER_REGISTRY",
        value_name = "URL|DIRECTORY"
    )]
    #[arg(help_heading = "Images and volumes")]
    pub docker_registry: Option<String>,

    /// Docker configuration file with credentials for registries. Every task can use the images
    /// that they give access to.
    #[arg(long, alias = "docker_config", env = "MEZZO_DOCKER_CONFIG", value_name = "FILE", value_parser = file_path)]
    #[arg(help_heading = "Images and volumes")]
    pub docker_config: Option<PathBuf>,

    /// Directory with mirrors and certificates of registries: a file REGISTRY/hosts.toml for each,
    /// as in containerd.
    #[arg(
        long,
        env = "MEZZO_REGISTRY_HOSTS_DIR",
        value_name = "DIRECTORY",
        default_value = "/etc/mezzo/registries"
    )]
    #[arg(help_heading = "Images and volumes")]
    pub registry_hosts_dir: PathBuf,

    /// Comma-separated directories in which tasks may name images with oci:, oci-archive: or
    /// docker-archive:.
    #[arg(long, env = "MEZZO_IMAGE_LOCAL_DIRS", value_name = "DIRECTORY,…", value_delimiter = ',')]
    #[arg(help_heading = "Images and volumes")]
    pub image_local_dirs: Vec<PathBuf>,

    /// Source of images of type APPC: the beginning of an HTTP or HTTPS URL, or the absolute path
    /// of a directory.
    #[arg(
        long,
        alias = "appc_simple_discovery_uri_prefix",
        env = "MEZZO_APPC_SIMPLE_DISCOVERY_URI_PREFIX"
    )]
    #[arg(value_name = "URL|DIRECTORY", default_value = "https://", value_parser = appc_prefix)]
    #[arg(help_heading = "Images and volumes")]
    pub appc_simple_discovery_uri_prefix: String,

    /// Source of restic, which makes backups: the URL or the absolute path of conda-forge's
    /// package, or the absolute path of restic 0.18 or later.
    ///
    /// The agent downloads the package for its first backup, and verifies its checksum.
    #[arg(long, env = "MEZZO_RESTIC", value_name = "URL|FILE", default_value_t)]
    #[arg(hide_env_values = true, help_heading = "Images and volumes")]
    pub restic: ResticSource,

    /// Source of Buildah, which builds images: the URL or the absolute path of a directory with
    /// conda-forge's packages.
    ///
    /// The agent downloads the packages for its first build, and verifies their checksums.
    #[arg(long, env = "MEZZO_BUILD_PACKAGES", value_name = "URL|DIRECTORY")]
    #[arg(default_value_t = PackageLocation::channel())]
    #[arg(hide_env_values = true, help_heading = "Images and volumes")]
    pub build_packages: PackageLocation,

    /// Size of each role's build cache above which the next build removes old results
    /// [default: a fifth of the disk]
    #[arg(long, env = "MEZZO_BUILD_CACHE_SIZE", value_parser = parse_size)]
    #[arg(value_name = "SIZE", help_heading = "Images and volumes")]
    pub build_cache_size: Option<u64>,

    /// Fraction of the work directory's disk, from 0 to 1, to keep free by removing unused images
    /// and cached files.
    ///
    /// Once less is free, the agent frees one and a half times this fraction. Recently used images
    /// stay until --disk-reserve is at risk.
    #[arg(long, env = "MEZZO_IMAGE_DISK_HEADROOM", default_value_t = 0.2, value_parser = parse_fraction)]
    #[arg(help_heading = "Images and volumes")]
    pub image_disk_headroom: f64,

    /// Time after their last use at which images and cached files are removed, even if the disk has
    /// room.
    #[arg(long, env = "MEZZO_IMAGE_MAX_AGE", default_value = "30days", value_parser = duration_at_least(DISK_WATCH_MIN))]
    #[arg(value_name = "TIME", help_heading = "Images and volumes")]
    pub image_max_age: Duration,

    /// Comma-separated images that are never removed automatically.
    #[arg(long, env = "MEZZO_EXCLUDED_IMAGES", value_name = "IMAGE,…", value_delimiter = ',', value_parser = image_name)]
    #[arg(help_heading = "Images and volumes")]
    pub excluded_images: Vec<String>,

    /// Comma-separated paths of this machine that tasks may mount as volumes; PATH:ro allows only
    /// reading.
    ///
    /// With PATH:idmap, the files in PATH have the same owners inside the container as on this
    /// machine. Root in the container can then access these files as this machine's root can.
    #[arg(long, env = "MEZZO_ALLOWED_HOST_PATHS", value_name = "PATH[:ro][:idmap],…")]
    #[arg(help_heading = "Images and volumes")]
    pub allowed_host_paths: Option<AllowedHostPaths>,

    /// YAML file with the Docker volume plugins and options that each role may use [default: no
    /// external volumes]
    #[arg(long, env = "MEZZO_VOLUME_DRIVERS", value_name = "FILE", value_parser = drivers_file)]
    #[arg(help_heading = "Images and volumes")]
    pub volume_drivers: Option<DriversFile>,

    /// Allow privileged containers, the host's PID and IPC namespaces, and raised resource limits.
    ///
    /// A privileged container can take over this machine.
    #[arg(long, env = "MEZZO_ALLOW_PRIVILEGED", num_args = 0..=1, require_equals = true, default_value_t = false, default_missing_value = "true", action = clap::ArgAction::Set)]
    #[arg(help_heading = "Isolation")]
    pub allow_privileged: bool,

    /// Let API callers launch standalone containers, which belong to no task
    ///
    /// The master neither authorizes these containers nor counts their resources.
    #[arg(long, env = "MEZZO_ALLOW_STANDALONE_CONTAINERS", num_args = 0..=1, require_equals = true, default_value_t = false, default_missing_value = "true", action = clap::ArgAction::Set)]
    #[arg(help_heading = "Isolation")]
    pub allow_standalone_containers: bool,
}

/// The path and the content of `--volume-drivers`.
#[derive(Clone, Debug)]
pub struct DriversFile {
    path: PathBuf,
    drivers: VolumeDrivers,
}

impl ImageFlags {
    pub(crate) fn drivers(&self) -> VolumeDrivers {
        self.volume_drivers.as_ref().map(|file| file.drivers.clone()).unwrap_or_default()
    }

    /// Returns the paths to hide from tasks: the volumes of all roles, and the options, which may
    /// contain passwords.
    pub(crate) fn driver_paths(&self) -> Vec<PathBuf> {
        let Some(file) = &self.volume_drivers else { return Vec::new() };
        file.drivers.mount_directories().chain([file.path.clone()]).collect()
    }

    pub(crate) fn config(
        &self,
        work_dir: &Path,
        launcher: &Path,
        identity: &Identity,
    ) -> ImagesConfig {
        let default = ImagesConfig::new(work_dir.join(IMAGES));
        ImagesConfig {
            default_registry: self
                .docker_registry
                .as_ref()
                .unwrap_or(&default.default_registry)
                .clone(),
            docker_config: self.docker_config.clone(),
            hosts_dir: Some(self.registry_hosts_dir.clone()),
            local_dirs: self.image_local_dirs.clone(),
            appc_prefix: self.appc_simple_discovery_uri_prefix.clone(),
            backup_program: launcher.with_file_name("mezzo-backup"),
            restic: self.restic.clone(),
            build_program: launcher.with_file_name("mezzo-build"),
            build_packages: self.build_packages.clone(),
            build_cache_bytes: self.build_cache_size,
            disk_headroom: self.image_disk_headroom,
            max_age: self.image_max_age,
            excluded_images: self.excluded_images.clone(),
            identity: identity.clone(),
            ..default
        }
    }

    /// Returns the name and the value of each flag, for `/flags`.
    pub(super) fn flag_values(&self) -> [(&'static str, Option<String>); 15] {
        let text = |path: &PathBuf| path.display().to_string();
        let list = |items: &[String]| (!items.is_empty()).then(|| items.join(","));
        [
            ("docker_registry", self.docker_registry.clone()),
            ("docker_config", self.docker_config.as_ref().map(text)),
            ("registry_hosts_dir", Some(text(&self.registry_hosts_dir))),
            ("image_local_dirs", list(&Vec::from_iter(self.image_local_dirs.iter().map(text)))),
            (
                "appc_simple_discovery_uri_prefix",
                Some(self.appc_simple_discovery_uri_prefix.clone()),
            ),
            ("restic", Some(self.restic.redacted())),
            ("build_packages", Some(self.build_packages.redacted())),
            ("build_cache_size", self.build_cache_size.map(format_size)),
            ("image_disk_headroom", Some(self.image_disk_headroom.to_string())),
            ("image_max_age", Some(format_duration(self.image_max_age))),
            ("excluded_images", list(&self.excluded_images)),
            ("allowed_host_paths", self.allowed_host_paths.as_ref().map(ToString::to_string)),
            ("volume_drivers", self.volume_drivers.as_ref().map(|file| text(&file.path))),
            ("allow_privileged", Some(self.allow_privileged.to_string())),
            ("allow_standalone_containers", Some(self.allow_standalone_containers.to_string())),
        ]
    }
}

/// Parses the path of a credentials file. Accepts a `file://` prefix, as Mesos does, but rejects
/// inline JSON.
fn file_path(text: &str) -> Result<PathBuf, String> {
    if text.trim_start().starts_with('{') {
        return Err(
            "inline JSON is not accepted, because other users could read these credentials on the \
             command line; put the JSON into a file and pass its path"
                .to_owned(),
        );
    }
    Ok(text.strip_prefix("file://").unwrap_or(text).into())
}

fn drivers_file(text: &str) -> Result<DriversFile, VolumeDriversError> {
    let path = Path::new(text).canonicalize()?;
    Ok(DriversFile { drivers: VolumeDrivers::load(&path)?, path })
}

fn appc_prefix(text: &str) -> Result<String, &'static str> {
    let is_valid = ["http://", "https://", "/"].iter().any(|start| text.starts_with(start));
    if is_valid { Ok(text.to_owned()) } else { Err("must begin with http://, https:// or /") }
}

fn image_name(text: &str) -> Result<String, String> {
    text.parse::<Reference>().map(|_| text.to_owned()).map_err(|error| error.to_string())
}
