//! Parses `/proc/self/mountinfo`, the table of the agent's mounts (proc_pid_mountinfo(5)).

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use nix::sys::stat::makedev;

pub(crate) const MOUNT_TABLE: &str = "/proc/self/mountinfo";

/// One line of the mount table.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Mount<'a> {
    pub(crate) id: u64,
    pub(crate) device: u64,
    /// Path of the mounted directory within its file system.
    pub(crate) root: PathBuf,
    pub(crate) mount_point: PathBuf,
    pub(crate) is_read_only: bool,
    /// Type of the file system, such as `proc`.
    pub(crate) kind: &'a str,
    /// Options of the file system, separated by commas.
    pub(crate) super_options: &'a str,
}

/// Returns the mounts of a table. The table is not text: any user can give a FUSE mount a path that
/// is not UTF-8.
pub(crate) fn mounts(table: &[u8]) -> impl Iterator<Item = Mount<'_>> {
    table.split(|&byte| byte == b'\n').filter_map(parse_line)
}

/// Parses `31 23 0:28 / /mount/point rw,options [tags…] - type source super,options`.
fn parse_line(line: &[u8]) -> Option<Mount<'_>> {
    let mut fields = line.split(|&byte| byte == b' ');
    let id = str::from_utf8(fields.next()?).ok()?.parse().ok()?;
    let (major, minor) = str::from_utf8(fields.nth(1)?).ok()?.split_once(':')?;
    let device = makedev(major.parse().ok()?, minor.parse().ok()?);
    let root = unescape(fields.next()?);
    let mount_point = unescape(fields.next()?);
    let is_read_only = fields.next()?.starts_with(b"ro");
    fields.find(|field| *field == b"-")?;
    let kind = str::from_utf8(fields.next()?).ok()?;
    let super_options = str::from_utf8(fields.nth(1)?).unwrap_or_default();
    Some(Mount { id, device, root, mount_point, is_read_only, kind, super_options })
}

/// Decodes a path in which the kernel has escaped space, tab, newline and backslash as three octal
/// digits.
fn unescape(mut field: &[u8]) -> PathBuf {
    let octal = |digits| u8::from_str_radix(str::from_utf8(digits).ok()?, 8).ok();
    let mut path = Vec::with_capacity(field.len());
    while let [first, rest @ ..] = field {
        if *first == b'\\'
            && let Some(byte) = rest.get(..3).and_then(octal)
        {
            path.push(byte);
            field = &rest[3..];
        } else {
            path.push(*first);
            field = rest;
        }
    }
    OsString::from_vec(path).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_escaped_and_binary_paths() {
        let table =
            b"31 23 0:28 / /a\\040b/\\134/\xff/123 rw shared:1 master:2 - proc none rw,hidepid=2\n\
              incomplete line\n";
        let mount_point = OsString::from_vec(b"/a b/\\/\xff/123".to_vec()).into();
        let expected = Mount {
            id: 31,
            device: 28,
            root: "/".into(),
            mount_point,
            is_read_only: false,
            kind: "proc",
            super_options: "rw,hidepid=2",
        };
        assert_eq!(Vec::from_iter(mounts(table)), [expected]);
    }
}
