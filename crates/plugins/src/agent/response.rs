//! Validation of the responses to `Prepare`, `Isolate` and `Watch`.

use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Component, Path, PathBuf};

use mezzo_proto::plugin::v1::{self as wire, Container, IsolateResponse, Mount, PrepareResponse};
use mezzo_proto::v1::Label;
use mezzo_types::{Resources, UNRESERVED_ROLE};

use super::{InvalidResponse, description};
use crate::health::shortened;

/// Maximum memory of the labels of one response. Every status update of a task repeats the labels.
pub(super) const LABEL_BYTES_MAX: usize = 4096;

pub(crate) fn hooks(response: PrepareResponse) -> Result<PrepareResponse, InvalidResponse> {
    // A mistake elsewhere in the response must not turn a rejection into a failure, which may be
    // ignored.
    if !response.rejection.is_empty() {
        return Ok(response);
    }

    for (name, value) in &response.environment {
        let require = |is_valid, rule| InvalidResponse::unless(is_valid, "variable", name, rule);
        let is_name = name.starts_with(|c: char| !c.is_ascii_digit())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        require(is_name, "must consist of letters, digits and '_', and not begin with a digit")?;
        require(!name.starts_with("MESOS_"), "must not begin with MESOS_")?;
        require(!value.contains('\0'), "must not hold a zero byte")?;
    }

    let mut bytes = 0;
    for (key, value) in &response.labels {
        let is_key = !key.is_empty() && !key.contains(char::is_control);
        InvalidResponse::unless(is_key, "label", key, "must have a printable key")?;
        bytes += size_of::<Label>() + key.len() + value.len();
    }
    if bytes > LABEL_BYTES_MAX { Err(InvalidResponse::LargeLabels(bytes)) } else { Ok(response) }
}

/// The mounts and devices of a container. Paths on the host have no symbolic links.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Isolation {
    #[prost(message, repeated, tag = "1")]
    pub mounts: Vec<Mount>,
    #[prost(message, repeated, tag = "2")]
    pub devices: Vec<DeviceNode>,
}

/// A device with the numbers that it had at the launch.
#[derive(Clone, PartialEq, prost::Message)]
pub struct DeviceNode {
    #[prost(string, tag = "1")]
    pub host_path: String,
    /// The path that the plugin named, which may be a symbolic link on the host.
    #[prost(string, tag = "2")]
    pub container_path: String,
    #[prost(bool, tag = "3")]
    pub is_block: bool,
    #[prost(uint32, tag = "4")]
    pub major: u32,
    #[prost(uint32, tag = "5")]
    pub minor: u32,
    #[prost(bool, tag = "6")]
    pub read_only: bool,
}

impl Isolation {
    /// Looks up the paths of a response. Blocks.
    pub(crate) fn resolve(
        response: IsolateResponse,
        container: &Container,
    ) -> Result<Self, InvalidResponse> {
        let mounts = response.mounts.into_iter().map(|mount| resolve_mount(mount, container));
        let devices = response.devices.into_iter().map(|device| resolve_device(device, container));
        Ok(Isolation {
            mounts: mounts.collect::<Result<_, _>>()?,
            devices: devices.collect::<Result<_, _>>()?,
        })
    }
}

fn resolve_mount(mount: Mount, container: &Container) -> Result<Mount, InvalidResponse> {
    let target = normalize(&mount.container_path)?;
    let host_path = resolve_on_host(&mount.host_path, container)?;
    let require =
        |is_valid, rule| InvalidResponse::unless(is_valid, "path", &mount.container_path, rule);

    let has_image = !container.image.is_empty();
    let covers_sandbox = if has_image {
        target.parent().is_none()
    } else {
        Path::new(&container.sandbox).starts_with(&target)
    };
    require(!covers_sandbox, "must not cover the sandbox")?;

    if !has_image && !target.starts_with(&container.sandbox) {
        let is_directory = target.symlink_metadata().ok().map(|found| found.is_dir());
        let rule = "must exist on the host with the type of its source, or be in the sandbox, \
                    because the container has no image";
        require(is_directory == Some(Path::new(&host_path).is_dir()), rule)?;
    }

    Ok(Mount { host_path, container_path: target.display().to_string(), ..mount })
}

fn resolve_device(
    wire::Device { path, read_only }: wire::Device,
    container: &Container,
) -> Result<DeviceNode, InvalidResponse> {
    let host_path = resolve_on_host(&path, container)?;
    let node = fs::metadata(&host_path)
        .map_err(|error| InvalidResponse::unusable("path", &path, error))?;
    let is_block = node.file_type().is_block_device();
    let is_device = is_block || node.file_type().is_char_device();
    InvalidResponse::unless(is_device, "path", &path, "must be a device node")?;
    let major = nix::libc::major(node.rdev());
    let minor = nix::libc::minor(node.rdev());
    Ok(DeviceNode { host_path, container_path: path, is_block, major, minor, read_only })
}

fn resolve_on_host(text: &str, container: &Container) -> Result<String, InvalidResponse> {
    let path = normalize(text)?;
    let real =
        path.canonicalize().map_err(|error| InvalidResponse::unusable("path", text, error))?;
    // A fetched archive can put a link to any file of the host into the sandbox.
    let is_trusted = real == path || !path.starts_with(&container.sandbox);
    InvalidResponse::unless(is_trusted, "path", text, "must not use a link in the sandbox")?;
    Ok(real.display().to_string())
}

fn normalize(text: &str) -> Result<PathBuf, InvalidResponse> {
    let components = Path::new(text).components();
    let is_valid = text.starts_with('/')
        && !text.contains('\0')
        && components.clone().all(|component| component != Component::ParentDir);
    InvalidResponse::unless(is_valid, "path", text, "must be absolute and without '..'")?;
    Ok(components.collect())
}

/// A limit that a container has exceeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limitation {
    /// The plugin's name and message.
    pub message: String,
    /// The amounts used.
    pub resources: Resources,
}

impl Limitation {
    pub(crate) fn new(plugin: &str, sent: &wire::Limitation) -> Result<Self, InvalidResponse> {
        Ok(Limitation {
            message: format!("Limit of plugin '{plugin}' exceeded: {}", shortened(&sent.message)),
            resources: description::resources(&sent.resources, UNRESERVED_ROLE)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_invalid_variables_and_labels() {
        let pair = |key: &str, value: &str| [(key.to_owned(), value.to_owned())].into();
        for (name, value) in [("", ""), ("1A", ""), ("A=B", ""), ("MESOS_X", ""), ("A", "\0")] {
            let response = PrepareResponse { environment: pair(name, value), ..Default::default() };
            hooks(response.clone()).expect_err(name);
            hooks(PrepareResponse { rejection: "no".to_owned(), ..response }).expect(name);
        }
        for (key, value) in [("", ""), ("a\n", ""), ("a", &*"x".repeat(LABEL_BYTES_MAX))] {
            hooks(PrepareResponse { labels: pair(key, value), ..Default::default() })
                .expect_err(key);
        }
    }

    #[test]
    fn rejects_unusable_paths() {
        let directory = tempfile::tempdir().unwrap();
        let sandbox = directory.path().display().to_string();
        let link = format!("{sandbox}/link");
        std::os::unix::fs::symlink("/etc", &link).unwrap();
        let container = Container { sandbox, ..Container::default() };

        for (source, target, expected) in [
            ("etc", "/usr", "must be absolute"),
            ("/etc", "/usr/../usr", "without '..'"),
            ("/missing", "/usr", "No such file"),
            ("/etc", "/missing", "must exist on the host"),
            ("/etc", "/", "must not cover the sandbox"),
            (&link, "/usr", "must not use a link"),
        ] {
            let mount =
                Mount { host_path: source.into(), container_path: target.into(), read_only: true };
            let error = resolve_mount(mount, &container).expect_err(expected).to_string();
            assert!(error.contains(expected), "{error}");
        }

        let directory = wire::Device { path: "/etc".to_owned(), read_only: false };
        resolve_device(directory, &container).unwrap_err();
    }
}
