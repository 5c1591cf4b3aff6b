//! Volumes of a container.

use std::collections::BTreeMap;

use mezzo_proto::v1;
use mezzo_proto::v1::volume::source::{Type, sandbox_path};

use super::external_volume::is_local_driver;
use super::{ContainerError, ContainerRequest, ExternalVolumeRequest, ImageRequest, ViewRequest};
use crate::validate_container_path;

/// Maximum number of volumes of a container. Each volume takes a file descriptor while the
/// container starts.
const VOLUMES_MAX: usize = 128;
/// Maximum number of image volumes per container. The limit is low, because each image must be
/// pulled and mounted.
const IMAGE_VOLUMES_MAX: usize = 16;
/// Maximum length of a path, as in the kernel.
const PATH_BYTES_MAX: usize = 4095;

/// A file or directory to mount in a container.
#[derive(Clone, Debug, PartialEq)]
pub struct VolumeRequest {
    /// Path in the container, without `.`, `..` and repeated slashes. A relative path is in the
    /// sandbox.
    pub target: String,
    pub source: VolumeSource,
    pub read_only: bool,
}

/// The content of a volume.
#[derive(Clone, Debug, PartialEq)]
pub enum VolumeSource {
    /// An absolute path of the host.
    HostPath(String),
    /// A relative path in the sandbox. It may refer to a persistent volume. A missing directory is
    /// created.
    SandboxPath(String),
    /// Like `SandboxPath`, but in the sandbox of the pod or parent container.
    ParentSandboxPath(String),
    /// A directory that the agent keeps under this name for the task's role, like a volume of
    /// Docker's `local` driver. With `copy`, an empty volume first receives the image's files at
    /// the target.
    Named { name: String, copy: bool },
    /// A persistent volume that the task does not hold.
    View(ViewRequest),
    /// A volume of a Docker volume plugin.
    External(ExternalVolumeRequest),
    /// A writable directory that starts with the image's files at the target, and ends with the
    /// container.
    Anonymous,
    /// The absolute path of a device node of the host.
    Device(String),
    /// The file system of an image. Writes to it are visible only in this container, and are lost
    /// when the container ends.
    Image(ImageRequest),
    /// A regular file in the root directory of an image's top layer. It is always read-only.
    ImageFile { image: ImageRequest, name: String },
    /// An empty file system in memory. Without a size, only the container's memory limit applies.
    Tmpfs(TmpfsRequest),
    /// An in-memory file that contains the secret's value.
    Secret(FileRequest),
}

/// The content and the options of an in-memory file.
#[derive(Clone, Debug, PartialEq)]
pub struct FileRequest {
    pub secret: v1::Secret,
    /// Permission bits; `None` for the agent's default.
    pub mode: Option<u32>,
    /// User and group id in the container; `None` for the task's user.
    pub owner: Option<(u32, u32)>,
    /// The secret's value is a [template](crate::render_template).
    pub is_template: bool,
}

impl FileRequest {
    /// Highest mode of a file. It excludes the set-user-ID, set-group-ID and sticky bits.
    pub const MODE_MAX: u32 = 0o777;
}

/// Options of a tmpfs volume.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TmpfsRequest {
    pub bytes: Option<u64>,
    pub no_exec: bool,
    /// Owner of the top directory, as the container sees it.
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    /// Further options of tmpfs(5), with validated values.
    pub options: BTreeMap<&'static str, String>,
}

impl VolumeRequest {
    pub(super) fn new(
        target: &str,
        source: VolumeSource,
        read_only: bool,
    ) -> Result<Self, ContainerError> {
        let target = normalized("the container path", target)?;
        if target == "/proc" || target.starts_with("/proc/") {
            let rule = "volumes cannot be mounted in /proc";
            return Err(ContainerError::with_value("the container path", &target, rule));
        }
        Ok(VolumeRequest { target, source, read_only })
    }

    /// `driver` is `DockerInfo.volume_driver`. As in Mesos, it turns a relative `host_path` into
    /// the name of a volume.
    pub(super) fn parse(volume: &v1::Volume, driver: &str) -> Result<Self, ContainerError> {
        let target = &volume.container_path;
        let invalid = |rule: &str| ContainerError::with_value("the volume at", target, rule);
        let read_only = volume.mode == v1::volume::Mode::Ro as i32;
        if let Some(name) = &volume.image_file {
            if volume.image.is_none() || !read_only {
                return Err(invalid("image_file needs an image, and the mode RO"));
            }
            if name.contains(['/', '\0']) || matches!(name.as_str(), "" | "." | "..") {
                return Err(invalid("image_file must be a plain name, without a directory"));
            }
        }

        let source = match (&volume.host_path, &volume.image, &volume.source) {
            (Some(name), None, None) if !is_local_driver(driver) && !name.starts_with('/') => {
                VolumeSource::of_driver(driver, name, BTreeMap::new(), false)?
            }
            (Some(path), None, None) if path.starts_with('.') && has_no_names(path) => {
                VolumeSource::SandboxPath(".".to_owned())
            }
            (Some(path), None, None) => VolumeSource::path(path)?,
            (None, Some(image), None) => {
                let image = ImageRequest::parse(image)?;
                match volume.image_file.clone() {
                    Some(name) => VolumeSource::ImageFile { image, name },
                    None => VolumeSource::Image(image),
                }
            }
            (None, None, Some(source)) => VolumeSource::parse(source, driver, invalid)?,
            // For a volume without a source, Mesos' Docker containerizer creates an anonymous
            // volume.
            (None, None, None) => VolumeSource::anonymous(target)?,
            _ => return Err(invalid("set only one of host_path, image and source")),
        };
        VolumeRequest::new(target, source, read_only)
    }
}

impl VolumeSource {
    /// Returns the image that the volume needs.
    pub(super) fn image(&self) -> Option<&ImageRequest> {
        match self {
            VolumeSource::Image(image) | VolumeSource::ImageFile { image, .. } => Some(image),
            _ => None,
        }
    }

    /// Returns a path of the host if `path` is absolute, and a path in the sandbox otherwise.
    pub(super) fn path(path: &str) -> Result<Self, ContainerError> {
        if path.starts_with('/') && has_no_names(path) {
            return Ok(Self::HostPath("/".to_owned()));
        }
        let path = normalized("the source path", path)?;
        Ok(if path.starts_with('/') { Self::HostPath(path) } else { Self::SandboxPath(path) })
    }

    /// Returns the source of a volume that names only its target. A target in the sandbox gets a
    /// directory there.
    pub(super) fn anonymous(target: &str) -> Result<Self, ContainerError> {
        if target.starts_with('/') {
            Ok(Self::Anonymous)
        } else {
            Self::path(&format!(".volumes/{target}"))
        }
    }

    fn parse(
        source: &v1::volume::Source,
        driver: &str,
        invalid: impl Fn(&str) -> ContainerError,
    ) -> Result<Self, ContainerError> {
        let missing = |field| {
            invalid(&format!("source.{field} is missing, but this source.type requires it"))
        };

        match source.r#type() {
            Type::Secret | Type::Template => {
                if source.file_mode() > FileRequest::MODE_MAX {
                    return Err(invalid("source.file_mode must be at most 0777 (decimal 511)"));
                }
                if source.file_uid.is_some() != source.file_gid.is_some() {
                    return Err(invalid(
                        "set both source.file_uid and source.file_gid, or neither",
                    ));
                }
                Ok(Self::Secret(FileRequest {
                    secret: source.secret.clone().ok_or_else(|| missing("secret"))?,
                    mode: source.file_mode,
                    owner: source.file_uid.zip(source.file_gid),
                    is_template: source.r#type() == Type::Template,
                }))
            }
            Type::HostPath => {
                let host = source.host_path.as_ref().ok_or_else(|| missing("host_path"))?;
                let propagation =
                    host.mount_propagation.as_ref().map(|propagation| propagation.mode());
                if propagation == Some(v1::mount_propagation::Mode::Bidirectional) {
                    return Err(invalid(
                        "mount propagation BIDIRECTIONAL is not supported; use HOST_TO_CONTAINER",
                    ));
                }

                match Self::path(&host.path)? {
                    Self::SandboxPath(_) => Err(invalid("source.host_path.path must be absolute")),
                    path => Ok(path),
                }
            }
            Type::SandboxPath => {
                let sandbox =
                    source.sandbox_path.as_ref().ok_or_else(|| missing("sandbox_path"))?;
                let is_in_parent = sandbox.r#type() == sandbox_path::Type::Parent;
                match Self::path(&sandbox.path)? {
                    Self::HostPath(_) => Err(invalid("source.sandbox_path.path must be relative")),
                    Self::SandboxPath(path) if is_in_parent => Ok(Self::ParentSandboxPath(path)),
                    path => Ok(path),
                }
            }
            Type::DockerVolume => {
                let docker =
                    source.docker_volume.as_ref().ok_or_else(|| missing("docker_volume"))?;
                let mut options = BTreeMap::new();
                for option in docker.driver_options.iter().flat_map(|options| &options.parameter) {
                    options.insert(option.key.clone(), option.value.clone());
                }
                let copy = options.remove("nocopy").is_none_or(|value| value == "false");
                Self::of_driver(
                    docker.driver.as_deref().unwrap_or(driver),
                    &docker.name,
                    options,
                    copy,
                )
            }
            Type::View => {
                let view = source.view.as_ref().ok_or_else(|| missing("view"))?;
                Ok(Self::View(ViewRequest::parse(view)?))
            }
            Type::CsiVolume | Type::Unknown => Err(invalid(
                "source.type must be HOST_PATH, SANDBOX_PATH, SECRET, TEMPLATE, VIEW or DOCKER_VOLUME",
            )),
        }
    }
}

/// Returns whether `path` stays in the directory where it begins, as `/` and `./` do.
fn has_no_names(path: &str) -> bool {
    path.split('/').all(|part| matches!(part, "" | "."))
}

impl ContainerRequest {
    pub(super) fn add_volume(&mut self, volume: VolumeRequest) -> Result<(), ContainerError> {
        let is_image = |volume: &VolumeRequest| volume.source.image().is_some();
        let images = self.volumes.iter().chain([&volume]).filter(|volume| is_image(volume)).count();
        let rule = if self.volumes.len() >= VOLUMES_MAX {
            format!("a container may have at most {VOLUMES_MAX} volumes")
        } else if images > IMAGE_VOLUMES_MAX {
            format!("at most {IMAGE_VOLUMES_MAX} volumes may be images")
        } else if self.volumes.iter().any(|other| other.target == volume.target) {
            "another volume has the same container path".to_owned()
        } else {
            self.volumes.push(volume);
            return Ok(());
        };
        Err(ContainerError::with_value("the volume at", &volume.target, rule))
    }

    /// Refuses a volume with an absolute mount path in a container without an image. Such a
    /// container sees the host's file system, so the volume could replace files that privileged
    /// programs trust, such as `/etc/passwd`.
    pub(super) fn check_volume_paths(&self) -> Result<(), ContainerError> {
        if self.image.is_none()
            && let Some(volume) = self.volumes.iter().find(|volume| volume.target.starts_with('/'))
        {
            let rule = "an absolute container path needs an image; set an image for the container, \
                        or use a path relative to the sandbox";
            return Err(ContainerError::with_value("the volume at", &volume.target, rule));
        }
        Ok(())
    }

    /// Refuses the owner of a file in a container without an image, whose ids are the host's.
    pub(super) fn check_file_owners(&self) -> Result<(), ContainerError> {
        for VolumeRequest { target, source, .. } in &self.volumes {
            if self.image.is_none()
                && matches!(source, VolumeSource::Secret(FileRequest { owner: Some(_), .. }))
            {
                let rule = "a file can have another owner only in an image; remove the owner";
                return Err(ContainerError::with_value("the volume at", target, rule));
            }
        }
        Ok(())
    }
}

/// Removes `.` and needless slashes from a path. Refuses `..`, the root and the sandbox itself.
pub(super) fn normalized(field: &str, path: &str) -> Result<String, ContainerError> {
    let invalid = |rule: &str| ContainerError::with_value(field, path, format!("it {rule}"));
    if path.len() > PATH_BYTES_MAX {
        return Err(invalid(&format!("has more than {PATH_BYTES_MAX} bytes")));
    }

    let parts = Vec::from_iter(path.split('/').filter(|part| !matches!(*part, "" | ".")));
    if parts.is_empty() {
        return Err(invalid(
            "must not be empty, the root directory or the sandbox directory itself",
        ));
    }

    let relative = parts.join("/");
    validate_container_path(&relative).map_err(|error| invalid(&error.to_string()))?;
    Ok(if path.starts_with('/') { format!("/{relative}") } else { relative })
}
