//! `--allowed-devices`: devices for every container.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use mezzo_agent_accounting::{Access, Device};
use serde_json::Value;

use crate::host::device_node::{NodeError, device_at};

/// An invalid `--allowed-devices` value.
#[derive(Debug, thiserror::Error)]
pub enum AllowedDevicesError {
    #[error(
        "--allowed-devices: '{text}' is not a device path; use PATH or PATH:ACCESS, for example /dev/fuse:rw"
    )]
    Entry { text: String },
    #[error(
        "--allowed-devices: invalid access '{access}'; combine r (read), w (write) and m (mknod)"
    )]
    Access { access: String },
    #[error(r#"--allowed-devices: {json} is not a device list in Mesos' format, for example {{"allowed_devices":[{{"device":{{"path":"/dev/fuse"}},"access":{{"read":true,"write":true,"mknod":false}}}}]}}"#)]
    Json { json: String },
    #[error("--allowed-devices: there is no device {path}")]
    Missing {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("--allowed-devices: {path} is not a device")]
    NoDevice { path: PathBuf },
    #[error("--allowed-devices lists a device with unsupported device numbers")]
    Node(#[source] NodeError),
}

/// Parses `PATH[:ACCESS],…` or Mesos' JSON format, and resolves the paths to device numbers.
///
/// # Errors
/// Fails if the syntax is invalid or a path is not an existing device.
pub fn allowed_devices(text: &str) -> Result<Vec<Device>, AllowedDevicesError> {
    parse(text)?.iter().map(|(path, access)| device(path, *access)).collect()
}

/// Returns the paths in a value of `--allowed-devices`, and the targets of its symbolic links.
///
/// # Errors
/// Fails if the syntax is invalid.
pub fn allowed_device_paths(text: &str) -> Result<BTreeSet<PathBuf>, AllowedDevicesError> {
    let mut paths = BTreeSet::new();
    for (path, _) in parse(text)? {
        paths.extend(path.canonicalize().ok());
        paths.insert(path);
    }
    Ok(paths)
}

fn parse(text: &str) -> Result<Vec<(PathBuf, Access)>, AllowedDevicesError> {
    let text = text.trim();
    if text.starts_with('{') {
        return parse_json(text);
    }
    let entries = text.split(',').map(str::trim).filter(|entry| !entry.is_empty());
    entries.map(parse_list_entry).collect()
}

fn parse_list_entry(text: &str) -> Result<(PathBuf, Access), AllowedDevicesError> {
    let (path, access) = text.rsplit_once(':').unwrap_or((text, "rw"));
    if !path.starts_with('/') {
        return Err(AllowedDevicesError::Entry { text: text.to_owned() });
    }
    if access.is_empty() || !access.chars().all(|c| "rwm".contains(c)) {
        return Err(AllowedDevicesError::Access { access: access.to_owned() });
    }
    let has = |letter| access.contains(letter);
    Ok((path.into(), Access { read: has('r'), write: has('w'), mknod: has('m') }))
}

/// Parses the JSON form of Mesos' `DeviceWhitelist`.
fn parse_json(text: &str) -> Result<Vec<(PathBuf, Access)>, AllowedDevicesError> {
    let invalid_json = || AllowedDevicesError::Json { json: text.to_owned() };
    let value: Value = serde_json::from_str(text).map_err(|_| invalid_json())?;
    let list = value["allowed_devices"].as_array().ok_or_else(invalid_json)?;
    let parse_entry = |entry: &Value| {
        let path = entry["device"]["path"].as_str().ok_or_else(invalid_json)?;
        let allows = |name: &str| entry["access"][name].as_bool().unwrap_or(false);
        let access =
            Access { read: allows("read"), write: allows("write"), mknod: allows("mknod") };
        Ok((PathBuf::from(path), access))
    };
    list.iter().map(parse_entry).collect()
}

fn device(path: &Path, access: Access) -> Result<Device, AllowedDevicesError> {
    device_at(path, access).map_err(|error| match error {
        NodeError::Stat { path, source } => AllowedDevicesError::Missing { path, source },
        NodeError::NotADevice { path } => AllowedDevicesError::NoDevice { path },
        error @ NodeError::OutOfRange { .. } => AllowedDevicesError::Node(error),
    })
}

#[cfg(test)]
mod tests {
    use mezzo_agent_accounting::SAFE_DEVICES;
    use mezzo_types::{ContainerRequest, VolumeRequest, VolumeSource};

    use super::*;

    #[test]
    fn parses_list_and_json() {
        let null = |access| Device::character(1, 3, access);
        assert_eq!(allowed_devices("").unwrap(), []);
        let list = allowed_devices("/dev/null, /dev/zero:rwm").unwrap();
        assert_eq!(list, [null(Access::READ_WRITE), Device::character(1, 5, Access::ALL)]);
        let json =
            r#"{"allowed_devices":[{"device":{"path":"/dev/null"},"access":{"read":true}}]}"#;
        assert_eq!(allowed_devices(json).unwrap(), [null(Access::READ)]);
    }

    #[test]
    fn schedulers_know_the_devices_that_need_no_permission() {
        for entry in std::fs::read_dir("/dev").unwrap().flatten() {
            // A container's console is a pseudo-terminal, and the standard streams are links.
            let path = entry.path().display().to_string();
            let Ok(node) = device(&entry.path(), Access::ALL) else { continue };
            if path == "/dev/console" || path.starts_with("/dev/std") {
                continue;
            }

            let source = VolumeSource::Device(path.clone());
            let volume = VolumeRequest { target: path.clone(), source, read_only: false };
            let request = ContainerRequest { volumes: vec![volume], ..Default::default() };
            assert_eq!(request.needs().is_empty(), SAFE_DEVICES.contains(&node), "{path}");
        }
    }

    #[test]
    fn rejects_invalid_devices() {
        for (text, expected) in [
            ("null", "'null' is not a device path; use PATH"),
            ("/dev/null:x", "invalid access 'x'"),
            ("/dev/null:", "invalid access ''"),
            ("/dev/there-is-none", "there is no device /dev/there-is-none"),
            ("/tmp", "/tmp is not a device"),
            ("{", "is not a device list"),
            (r#"{"allowed_devices":[{}]}"#, "is not a device list"),
        ] {
            let error = allowed_devices(text).expect_err(text).to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
