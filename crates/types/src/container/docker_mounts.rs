//! The Docker parameters `volume`, `tmpfs`, `mount` and `device`.
//!
//! The volume options `z`, `Z`, `rprivate` and `rslave` have no effect, and `rshared` is refused.
//! The default mode of a tmpfs is that of the covered directory, or else 1777.

use std::collections::BTreeMap;

use super::docker_values::{parse_boolean, parse_size};
use super::external_volume::is_local_driver;
use super::volumes::normalized;
use super::{ContainerError, TmpfsRequest, VolumeRequest, VolumeSource};

/// Parses `TARGET` or `SOURCE:TARGET[:OPTION,…]`. The source is an absolute path or the name of a
/// volume.
pub(super) fn parse_volume(
    text: &str,
    driver: &str,
    invalid: impl Fn(&str) -> ContainerError,
) -> Result<VolumeRequest, ContainerError> {
    let (source, target, options) = match Vec::from_iter(text.splitn(4, ':'))[..] {
        [target] => return VolumeRequest::new(target, VolumeSource::anonymous(target)?, false),
        [source, target] if !matches!(target, "ro" | "rw") => (source, target, "rw"),
        [source, target, options] => (source, target, options),
        _ => return Err(invalid("use TARGET, SOURCE:TARGET or SOURCE:TARGET:OPTIONS")),
    };

    let mut read_only = false;
    let mut copy = true;
    for option in options.split(',') {
        match option {
            "ro" => read_only = true,
            "nocopy" => copy = false,
            // Mezzo sets no SELinux labels, and the consistency options concern only macOS.
            "rw" | "z" | "Z" | "cached" | "delegated" | "consistent" => {}
            _ if is_one_way_propagation(option) => {}
            _ => return Err(invalid("use the options ro, rw, nocopy, z, Z, rprivate or rslave")),
        }
    }

    let source = if source.starts_with('/') {
        VolumeSource::path(source)
    } else {
        VolumeSource::of_driver(driver, source, BTreeMap::new(), copy)
    };
    VolumeRequest::new(target, source?, read_only)
}

/// Returns whether `mode` is a mount propagation by which no mount of the container reaches the
/// host.
fn is_one_way_propagation(mode: &str) -> bool {
    matches!(mode, "private" | "rprivate" | "slave" | "rslave")
}

/// Parses `TARGET[:OPTION,…]`.
pub(super) fn parse_tmpfs(
    text: &str,
    invalid: impl Fn(&str) -> ContainerError,
) -> Result<VolumeRequest, ContainerError> {
    let (target, options) = text.split_once(':').unwrap_or((text, ""));
    let mut tmpfs = TmpfsRequest::default();
    let mut read_only = false;
    let rule = "use options of tmpfs(5), for example /run:noexec,size=64m,mode=755";
    for option in options.split(',') {
        match option {
            "ro" | "rw" => read_only = option == "ro",
            "exec" | "noexec" => tmpfs.no_exec = option == "noexec",
            // Every volume is mounted with `nosuid` and `nodev`.
            "" | "defaults" | "suid" | "nosuid" | "dev" | "nodev" => {}
            // These options tune the writes to a disk, or are obsolete.
            "sync" | "async" | "dirsync" | "mand" | "nomand" | "atime" | "noatime" | "diratime"
            | "nodiratime" | "relatime" | "norelatime" | "strictatime" | "nostrictatime" => {}
            _ if is_one_way_propagation(option) => {}
            _ => read_tmpfs_value(&mut tmpfs, option).ok_or_else(|| invalid(rule))?,
        }
    }

    VolumeRequest::new(target, VolumeSource::Tmpfs(tmpfs), read_only)
}

/// Reads a `NAME=VALUE` of tmpfs(5). Returns `None` if it is invalid.
fn read_tmpfs_value(tmpfs: &mut TmpfsRequest, option: &str) -> Option<()> {
    match option.split_once('=')? {
        ("size" | "nr_blocks" | "nr_inodes", "0") => {}
        ("size", size) => match size.strip_suffix('%') {
            Some(percent) => {
                tmpfs.options.insert("size", format!("{}%", percent.parse::<u8>().ok()?));
            }
            None => tmpfs.bytes = Some(parse_size(size)?),
        },
        ("nr_blocks", count) => {
            tmpfs.options.insert("nr_blocks", parse_size(count)?.to_string());
        }
        ("nr_inodes", count) => {
            tmpfs.options.insert("nr_inodes", parse_size(count)?.to_string());
        }
        ("mode", mode) => {
            let mode = u16::from_str_radix(mode, 8).ok().filter(|mode| *mode <= 0o7777)?;
            tmpfs.options.insert("mode", format!("{mode:o}"));
        }
        ("uid", id) => tmpfs.uid = Some(id.parse().ok()?),
        ("gid", id) => tmpfs.gid = Some(id.parse().ok()?),
        _ => return None,
    }
    Some(())
}

/// Parses `type=TYPE,source=SOURCE,target=TARGET,…`.
pub(super) fn parse_mount(
    text: &str,
    invalid: impl Fn(&str) -> ContainerError,
) -> Result<VolumeRequest, ContainerError> {
    let mut kind = "volume";
    let mut source = "";
    let mut target = "";
    let mut tmpfs = TmpfsRequest::default();
    let mut read_only = false;
    let mut copy = true;
    let mut driver = "";
    let mut options = BTreeMap::new();

    let bad_field = || invalid("a field is invalid; docs/apps/containers.md lists the fields");
    for field in text.split(',') {
        let (name, value) = field.split_once('=').unwrap_or((field, ""));
        match name {
            "type" => kind = value,
            "source" | "src" => source = value,
            "target" | "destination" | "dst" => target = value,
            "readonly" | "ro" => read_only = parse_boolean(value).ok_or_else(bad_field)?,
            "volume-nocopy" => copy = !parse_boolean(value).ok_or_else(bad_field)?,
            "volume-driver" => driver = value,
            "volume-opt" => {
                let (key, value) = value.split_once('=').unwrap_or((value, ""));
                options.insert(key.to_owned(), value.to_owned());
            }
            "tmpfs-size" | "tmpfs-mode" => {
                read_tmpfs_value(&mut tmpfs, field.trim_start_matches("tmpfs-"))
                    .ok_or_else(bad_field)?;
            }
            "bind-propagation" if is_one_way_propagation(value) => {}
            "consistency" | "volume-label" => {}
            _ => return Err(bad_field()),
        }
    }

    if (!is_local_driver(driver) || !options.is_empty()) && (kind != "volume" || source.is_empty())
    {
        return Err(invalid("volume-driver and volume-opt need type=volume and a source"));
    }
    let source = match (kind, source) {
        ("bind", path) if path.starts_with('/') => VolumeSource::path(path)?,
        ("volume", "") if !copy => return Err(invalid("volume-nocopy needs a source")),
        ("volume", "") => VolumeSource::anonymous(target)?,
        ("volume", name) => VolumeSource::of_driver(driver, name, options, copy)?,
        ("tmpfs", "") => VolumeSource::Tmpfs(tmpfs),
        _ => return Err(invalid("use type=volume, type=tmpfs, or type=bind with source=/PATH")),
    };
    VolumeRequest::new(target, source, read_only)
}

/// Parses `SOURCE[:TARGET][:rwm]`. The agent's `--allowed-devices` decides which access is
/// possible.
pub(super) fn parse_device(
    text: &str,
    invalid: impl Fn(&str) -> ContainerError,
) -> Result<VolumeRequest, ContainerError> {
    let paths = text.strip_suffix(":rwm").or_else(|| text.strip_suffix(":rw")).unwrap_or(text);
    let (source, target) = paths.split_once(':').unwrap_or((paths, paths));
    if !source.starts_with("/dev/") || !target.starts_with('/') || target.contains(':') {
        return Err(invalid("use /dev/NAME or /dev/NAME:TARGET"));
    }
    VolumeRequest::new(target, VolumeSource::Device(normalized("the device", source)?), false)
}
