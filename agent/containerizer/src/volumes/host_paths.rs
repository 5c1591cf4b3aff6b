//! `--allowed-host-paths`: the files of the host that tasks may mount.

use std::fmt;
use std::io;
use std::path::{Component, Path, PathBuf};
use std::str::FromStr;

/// Files and directories that tasks may mount, with everything below them. The default allows nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AllowedHostPaths(Vec<Entry>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Entry {
    path: PathBuf,
    read_only: bool,
    maps_ids: bool,
}

/// A path of the host that a task may mount.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct HostPath {
    /// The path without symbolic links.
    pub(crate) path: PathBuf,
    /// Mount with an id mapping, so that files have the same owners in the container as on the host. Root in the
    /// container then has root's access to these files.
    pub(crate) maps_ids: bool,
}

/// A path of the host that a task cannot mount.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HostPathError {
    #[error("the host path {0} is not in the agent's --allowed-host-paths")]
    NotAllowed(PathBuf),
    #[error("the agent's --allowed-host-paths allows {0} only for reading; mount it read-only")]
    ReadOnly(PathBuf),
    #[error("the host path {0} overlaps the agent's own files; mount a more specific path")]
    Private(PathBuf),
    #[error("could not open the host path {path}")]
    Open {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

impl AllowedHostPaths {
    /// Checks that tasks may mount the absolute `path`. The path must neither contain a `private` path nor be inside a
    /// `private` path.
    pub(crate) fn resolve(
        &self,
        path: &Path,
        read_only: bool,
        private: &[PathBuf],
    ) -> Result<HostPath, HostPathError> {
        // Check the allowed paths before resolving links, so that errors do not reveal which other files exist on the
        // host.
        if !self.0.iter().any(|entry| path.starts_with(&entry.path)) {
            return Err(HostPathError::NotAllowed(path.to_owned()));
        }
        let real = path.canonicalize();
        let real = real.map_err(|source| HostPathError::Open { path: path.to_owned(), source })?;
        let entries =
            self.0.iter().filter_map(|entry| Some((entry.path.canonicalize().ok()?, entry)));
        let (entries, contained): (Vec<_>, Vec<_>) =
            entries.partition(|(allowed, _)| real.starts_with(allowed));
        let Some((_, closest)) =
            entries.iter().max_by_key(|(allowed, _)| allowed.as_os_str().len())
        else {
            return Err(HostPathError::NotAllowed(path.to_owned()));
        };
        let contains_read_only =
            contained.iter().any(|(allowed, entry)| entry.read_only && allowed.starts_with(&real));
        if !read_only && (closest.read_only || contains_read_only) {
            return Err(HostPathError::ReadOnly(path.to_owned()));
        }
        let mut private = private.iter().filter_map(|private| private.canonicalize().ok());
        if private.any(|private| real.starts_with(&private) || private.starts_with(&real)) {
            return Err(HostPathError::Private(path.to_owned()));
        }
        Ok(HostPath { path: real, maps_ids: closest.maps_ids })
    }
}

/// Parses `PATH[:ro][:idmap],…`.
impl FromStr for AllowedHostPaths {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let entry = |text: &str| {
            let mut parts = text.split(':');
            let path = Path::new(parts.next().unwrap_or_default());
            let options = Vec::from_iter(parts);
            if let Some(unknown) = options.iter().find(|option| !matches!(**option, "ro" | "idmap"))
            {
                return Err(format!("unknown option '{unknown}' in '{text}'; use ro or idmap"));
            }
            if path.is_relative() || path.components().any(|part| part == Component::ParentDir) {
                return Err(format!(
                    "'{text}' must be an absolute path without '..', such as /srv/data:ro"
                ));
            }
            Ok(Entry {
                path: path.to_owned(),
                read_only: options.contains(&"ro"),
                maps_ids: options.contains(&"idmap"),
            })
        };
        let entries = text.split(',').map(str::trim).filter(|text| !text.is_empty());
        entries.map(entry).collect::<Result<_, _>>().map(AllowedHostPaths)
    }
}

impl fmt::Display for AllowedHostPaths {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let option = |is_set: &bool, name| if *is_set { name } else { "" };
        let text = |Entry { path, read_only, maps_ids }: &Entry| {
            format!("{}{}{}", path.display(), option(read_only, ":ro"), option(maps_ids, ":idmap"))
        };
        f.write_str(&Vec::from_iter(self.0.iter().map(text)).join(","))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn checks_the_path_that_links_lead_to() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        for name in ["data/a", "data/b/config", "data/c/agent/keys", "data-2"] {
            fs::create_dir_all(at(name)).unwrap();
        }
        symlink("/etc", at("data/a/out")).unwrap();
        symlink("../b/config", at("data/a/config")).unwrap();
        let text = format!("{}:idmap,{}:ro", at("data").display(), at("data/b/config").display());
        let allowed: AllowedHostPaths = text.parse().unwrap();
        assert_eq!(allowed.to_string(), text);
        let resolve =
            |name, read_only| allowed.resolve(&at(name), read_only, &[at("data/c/agent")]);

        assert_eq!(
            resolve("data/a", false).unwrap(),
            HostPath { path: at("data/a"), maps_ids: true }
        );
        assert_eq!(
            resolve("data/a/config", true).unwrap(),
            HostPath { path: at("data/b/config"), maps_ids: false }
        );
        for name in ["data/a/config", "data/b"] {
            assert!(matches!(resolve(name, false), Err(HostPathError::ReadOnly(_))), "{name}");
        }
        for name in ["data/a/out", "data-2", "missing"] {
            assert!(matches!(resolve(name, true), Err(HostPathError::NotAllowed(_))), "{name}");
        }
        for name in ["data/c", "data/c/agent/keys"] {
            assert!(matches!(resolve(name, true), Err(HostPathError::Private(_))), "{name}");
        }
    }
}
