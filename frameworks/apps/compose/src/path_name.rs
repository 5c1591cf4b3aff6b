//! A mounted path in the form that names its volume.

use std::fmt;
use std::path::Path;

/// Directories whose contents describe or control a machine.
const SYSTEM_TREES: [&str; 9] = [
    "/boot",
    "/dev",
    "/lib/modules",
    "/proc",
    "/run",
    "/sys",
    "/var/lib/docker",
    "/var/log/journal",
    "/var/run",
];
/// Directories of the system below which apps may have their own directories.
const SYSTEM_DIRECTORIES: [&str; 9] =
    ["/", "/bin", "/etc", "/lib", "/sbin", "/usr", "/var", "/var/lib", "/var/log"];

/// A path such as `./data`, `../files/db`, `~/db` or `/srv/db`. It does not depend on the place
/// of the project, so all checkouts find the same volume. A parent sorts before its children.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PathName(String);

impl PathName {
    /// Removes redundant segments, without looking at the file system.
    pub fn new(text: &str) -> PathName {
        let mut segments = Vec::new();
        for segment in text.split(std::path::is_separator) {
            match segment {
                "" | "." => {}
                ".." if !matches!(segments.last(), None | Some(&(".." | "~"))) => {
                    segments.pop();
                }
                _ => segments.push(segment),
            }
        }

        let joined = segments.join("/");
        PathName(match segments.first() {
            _ if text.starts_with('/') => format!("/{joined}"),
            // A drive or a share of Windows.
            _ if Path::new(text).is_absolute() => text.replace('\\', "/"),
            None => ".".to_owned(),
            Some(&(".." | "~")) => joined,
            Some(_) => format!("./{joined}"),
        })
    }

    /// Returns the path that a volume is named after, or `None` for other volumes.
    pub fn of_volume(name: &str) -> Option<PathName> {
        Some(PathName::new(name)).filter(|path| path.0 == name)
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub fn is_absolute(&self) -> bool {
        self.0.starts_with('/')
    }

    /// Returns the rest of this path below `parent`, which is empty for `parent` itself.
    pub fn below(&self, parent: &PathName) -> Option<&str> {
        let rest = Path::new(&self.0).strip_prefix(&parent.0).ok()?;
        if rest.starts_with("..") { None } else { rest.to_str() }
    }

    pub fn contains(&self, other: &PathName) -> bool {
        other.below(self).is_some()
    }

    /// Returns whether this absolute path is `local` for a checkout in some directory.
    pub fn may_be(&self, local: &PathName) -> bool {
        let end = local.0.strip_prefix("./");
        self.is_absolute() && end.is_some_and(|end| Path::new(&self.0).ends_with(end))
    }

    pub fn join(&self, rest: &str) -> PathName {
        PathName::new(&format!("{self}/{rest}"))
    }

    /// Returns whether an empty volume cannot stand in for this path of a machine.
    pub fn is_of_system(&self) -> bool {
        SYSTEM_DIRECTORIES.contains(&self.as_str())
            || SYSTEM_TREES.iter().any(|tree| Path::new(&self.0).starts_with(tree))
    }

    /// Returns true for `key.pem` and `Caddyfile`, but not for `conf.d`, `.cache` or `pg-9.6`.
    pub fn looks_like_file(&self) -> bool {
        let name = self.0.rsplit('/').next().unwrap_or_default();
        match name.rsplit_once('.') {
            Some(("", hidden)) => matches!(hidden, "env" | "htaccess" | "htpasswd"),
            Some((_, ending)) => ending != "d" && ending.starts_with(char::is_alphabetic),
            None => name.starts_with(char::is_uppercase) && name.ends_with("file"),
        }
    }
}

impl fmt::Display for PathName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parent_contains_only_its_own_paths() {
        for (path, parent, rest) in [
            ("data//db/", "./data", Some("db")),
            ("./a/../data", ".", Some("data")),
            ("./data", "./data/", Some("")),
            ("./database", "./data", None),
            ("../data", ".", None),
            ("../../data", "..", None),
            ("/data", ".", None),
            ("~/data", ".", None),
        ] {
            assert_eq!(PathName::new(path).below(&PathName::new(parent)), rest, "{path}");
        }
    }
}
