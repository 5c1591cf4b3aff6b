//! The host paths that an agent announces.

use std::path::Path;

use mezzo_proto::v1::AllowedHostPath;

/// Maximum number of entries of an agent's `--allowed-host-paths`. Its offers name them.
pub const ALLOWED_HOST_PATHS_MAX: usize = 256;

/// Returns whether `path` is a file with the machine's time zone. Every agent lets tasks read these
/// files, and skips the mount of a missing file.
pub fn is_time_zone_file(path: &str) -> bool {
    matches!(path, "/etc/localtime" | "/etc/timezone")
}

/// Returns whether the entries in `allowed` let a task mount `path`. The closest entry decides, and
/// a writable mount must contain no read-only entry. The agent also resolves symbolic links, and
/// checks the permissions of the task's user.
pub fn allows_host_path(allowed: &[AllowedHostPath], path: &str, read_only: bool) -> bool {
    if read_only && is_time_zone_file(path) {
        return true;
    }

    let path = Path::new(path);
    let containing = allowed.iter().filter(|entry| path.starts_with(&entry.path));
    let Some(closest) = containing.max_by_key(|entry| entry.path.len()) else { return false };

    let mut contained = allowed.iter().filter(|entry| Path::new(&entry.path).starts_with(path));
    read_only || !(closest.read_only() || contained.any(AllowedHostPath::read_only))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closest_entry_decides() {
        let allowed = [("/srv", false), ("/srv/certs", true)].map(|(path, read_only)| {
            AllowedHostPath { path: path.to_owned(), read_only: Some(read_only) }
        });
        for (path, reads, writes) in [
            ("/srv/db", true, true),
            ("/srv/certs/a", true, false),
            ("/srv", true, false),
            ("/srv2", false, false),
            ("/etc/localtime", true, false),
        ] {
            assert_eq!(allows_host_path(&allowed, path, true), reads, "{path}");
            assert_eq!(allows_host_path(&allowed, path, false), writes, "{path}");
        }
    }
}
