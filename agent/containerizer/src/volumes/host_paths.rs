//! `--allowed-host-paths`: the files of the host that tasks may mount.

use std::ffi::OsStr;
use std::fmt;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Component, Path, PathBuf};
use std::str::FromStr;

use mezzo_agent_container::{MountSource, id_in_container, path_bytes};
use mezzo_agent_sys::{FileAccess, with_file_access};
use mezzo_proto::v1;
use mezzo_types::ALLOWED_HOST_PATHS_MAX;
use nix::errno::Errno;
use nix::fcntl::{AtFlags, OFlag, open};
use nix::sys::stat::{Mode, fstat, mkdirat};
use nix::unistd::{AccessFlags, faccessat};

use crate::host::path_lookup::{Links, open_path};
use crate::host::real_path::real_path;

/// Files and directories that tasks may mount, with everything below them. The default allows
/// nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AllowedHostPaths(Vec<Entry>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Entry {
    path: PathBuf,
    read_only: bool,
    maps_ids: bool,
}

/// A path of the host that has passed the checks for being mounted into a task's container.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct HostPath {
    /// The path without symbolic links.
    pub(crate) path: PathBuf,
    /// Mount with an id mapping, so that files have the same owners in the container as on the
    /// host. Root in the container then has root's access to these files.
    pub(crate) maps_ids: bool,
    /// Inode number that `path` had when the agent checked it. The mount requires the same inode,
    /// so a task cannot swap the path after the check.
    pub(crate) inode: u64,
}

/// The treatment of a missing directory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Creation {
    Real,
    /// Only checks that the user could create the directory.
    Trial,
}

impl HostPath {
    fn create_below<'a>(
        &self,
        mut names: impl Iterator<Item = &'a OsStr> + Send,
        user: FileAccess<'_>,
        creation: Creation,
    ) -> io::Result<()> {
        let relative = self.path.strip_prefix("/").map_err(io::Error::other)?;
        let top = open_path(File::open("/")?.as_fd(), relative, Links::Never)?;
        if fstat(&top)?.st_ino != self.inode {
            return Err(Errno::ESTALE.into());
        }

        if creation == Creation::Trial {
            let check =
                || faccessat(&top, ".", AccessFlags::W_OK, AtFlags::AT_EACCESS).map(|()| top);
            return as_user(user, self.maps_ids, check).map(drop);
        }

        let create = |parent: OwnedFd, name: &OsStr| match mkdirat(
            &parent,
            name,
            Mode::from_bits_truncate(0o755),
        ) {
            Ok(()) | Err(Errno::EEXIST) => open_path(parent.as_fd(), Path::new(name), Links::Never),
            Err(errno) => Err(errno),
        };
        as_user(user, self.maps_ids, || names.try_fold(top, create))?;
        Ok(())
    }

    pub(crate) fn into_source(self) -> MountSource {
        let source = if self.maps_ids { MountSource::IdMappedPath } else { MountSource::Path };
        source(path_bytes(self.path))
    }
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
    #[error(
        "the host path {0} shows the machine's processes through procfs; mount a more specific \
         path, or use a privileged container"
    )]
    ShowsProcesses(PathBuf),
    #[error("the host path {path} does not exist, and the task's user cannot create it")]
    Create {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("could not open the host path {path}")]
    Open {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
}

impl HostPathError {
    pub(crate) fn is_missing(&self) -> bool {
        matches!(self, Self::Open { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }
}

impl AllowedHostPaths {
    /// Returns the entries for the agent's `AgentInfo`.
    pub fn to_proto(&self) -> Vec<v1::AllowedHostPath> {
        let to_proto = |entry: &Entry| v1::AllowedHostPath {
            path: entry.path.to_string_lossy().into_owned(),
            read_only: entry.read_only.then_some(true),
        };
        self.0.iter().map(to_proto).collect()
    }

    /// Creates the missing directory `path` and its parents with the permissions of `user`. Returns
    /// false unless the task may write below the closest existing directory. The arguments are
    /// those of [`resolve`](Self::resolve).
    pub(crate) fn create(
        &self,
        path: &Path,
        private_paths: &[PathBuf],
        user: FileAccess<'_>,
        creation: Creation,
    ) -> Result<bool, HostPathError> {
        let mut ancestors =
            path.ancestors().map(|ancestor| (ancestor, self.resolve(ancestor, true, &[], user)));
        let existing =
            ancestors.find(|(_, found)| !found.as_ref().is_err_and(HostPathError::is_missing));
        let Some((ancestor, Ok(parent))) = existing else { return Ok(false) };

        // Only the closest entry counts: a read-only entry elsewhere below `parent` does not
        // contain the new directory.
        let containing =
            self.real_entries().filter(|(allowed, _)| parent.path.starts_with(allowed));
        let closest = containing.max_by_key(|(allowed, _)| allowed.as_os_str().len());
        if closest.is_none_or(|(_, entry)| entry.read_only) {
            return Ok(false);
        }
        let mut private = private_paths.iter().filter_map(|private| private.canonicalize().ok());
        if private.any(|private| parent.path.starts_with(private)) {
            return Err(HostPathError::Private(path.to_owned()));
        }

        let names = path.iter().skip(ancestor.iter().count());
        parent
            .create_below(names, user, creation)
            .map_err(|source| HostPathError::Create { path: path.to_owned(), source })?;
        Ok(true)
    }

    /// Checks that a task may mount the absolute host path `path`, and resolves its symbolic links.
    ///
    /// `private_paths` lists paths that tasks must not see. `path` must be neither above nor below
    /// any of them. `user` needs search permission for each directory between the
    /// `--allowed-host-paths` entry and `path`.
    pub(crate) fn resolve(
        &self,
        path: &Path,
        read_only: bool,
        private_paths: &[PathBuf],
        user: FileAccess<'_>,
    ) -> Result<HostPath, HostPathError> {
        // Compare the path with `--allowed-host-paths` before resolving symbolic links. Otherwise
        // the error would reveal whether a file outside the allowed paths exists.
        let matching = self.0.iter().filter(|entry| path.starts_with(&entry.path));
        let Some(matching) = matching.max_by_key(|entry| entry.path.as_os_str().len()) else {
            return Err(HostPathError::NotAllowed(path.to_owned()));
        };

        let open_error = |source| HostPathError::Open { path: path.to_owned(), source };
        // Look the path up with the task user's permissions before resolving it as root, so that
        // errors do not reveal files that the user cannot see.
        matching.look_up(&matching.path, path, user, Links::Anywhere).map_err(open_error)?;
        let resolved_path = real_path(path).map_err(open_error)?;

        let (entries, other_entries): (Vec<_>, Vec<_>) =
            self.real_entries().partition(|(allowed, _)| resolved_path.starts_with(allowed));
        let Some((allowed_path, closest)) =
            entries.iter().max_by_key(|(allowed, _)| allowed.as_os_str().len())
        else {
            return Err(HostPathError::NotAllowed(path.to_owned()));
        };

        let contains_read_only = other_entries
            .iter()
            .any(|(allowed, entry)| entry.read_only && allowed.starts_with(&resolved_path));
        if !read_only && (closest.read_only || contains_read_only) {
            return Err(HostPathError::ReadOnly(path.to_owned()));
        }
        let mut private = private_paths.iter().filter_map(|private| private.canonicalize().ok());
        if private.any(|private| {
            resolved_path.starts_with(&private) || private.starts_with(&resolved_path)
        }) {
            return Err(HostPathError::Private(path.to_owned()));
        }

        let inode = closest
            .look_up(allowed_path, &resolved_path, user, Links::Never)
            .map_err(open_error)?;
        Ok(HostPath { path: resolved_path, maps_ids: closest.maps_ids, inode })
    }

    /// Returns the entries that exist, each with its path without symbolic links.
    fn real_entries(&self) -> impl Iterator<Item = (PathBuf, &Entry)> {
        self.0.iter().filter_map(|entry| Some((entry.path.canonicalize().ok()?, entry)))
    }
}

impl Entry {
    /// Returns the inode number of `path`, which is at or below `allowed_path`. Opens
    /// `allowed_path` with root's permissions. Resolves the rest of the path with the permissions
    /// that `user` would have if `allowed_path` were mounted into the container.
    fn look_up(
        &self,
        allowed_path: &Path,
        path: &Path,
        user: FileAccess<'_>,
        links: Links,
    ) -> io::Result<u64> {
        let flags = OFlag::O_PATH | OFlag::O_CLOEXEC;
        let rest = path.strip_prefix(allowed_path).map_err(io::Error::other)?;
        let allowed_fd = open(allowed_path, flags, Mode::empty())?;
        if rest.as_os_str().is_empty() {
            return Ok(fstat(&allowed_fd)?.st_ino);
        }
        let opened = as_user(user, self.maps_ids, || open_path(allowed_fd.as_fd(), rest, links))?;
        Ok(fstat(&opened)?.st_ino)
    }
}

/// Runs `open` with the permissions that `user` has on a mount with or without an id mapping.
fn as_user(
    user: FileAccess<'_>,
    maps_ids: bool,
    open: impl FnOnce() -> Result<OwnedFd, Errno> + Send,
) -> io::Result<OwnedFd> {
    let id_on_mount = |id: u32| if maps_ids { id_in_container(id).unwrap_or(id) } else { id };
    let groups = Vec::from_iter(user.groups.iter().copied().map(id_on_mount));
    let user =
        FileAccess { uid: id_on_mount(user.uid), gid: id_on_mount(user.gid), groups: &groups };
    Ok(with_file_access(user, open)??)
}

/// An invalid entry of `--allowed-host-paths`.
#[derive(Debug, thiserror::Error)]
pub enum AllowedHostPathsError {
    #[error("unknown option '{option}' in '{entry}'; use ro or idmap")]
    UnknownOption { option: String, entry: String },
    #[error("'{0}' must be an absolute path without '..', such as /srv/data:ro")]
    Path(String),
    #[error("at most {ALLOWED_HOST_PATHS_MAX} paths are allowed; list a common parent directory")]
    TooMany,
}

/// Parses `PATH[:ro][:idmap],…`.
impl FromStr for AllowedHostPaths {
    type Err = AllowedHostPathsError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let entry = |text: &str| {
            let mut parts = text.split(':');
            let path = Path::new(parts.next().unwrap_or_default());
            let options = Vec::from_iter(parts);
            if let Some(unknown) = options.iter().find(|option| !matches!(**option, "ro" | "idmap"))
            {
                return Err(AllowedHostPathsError::UnknownOption {
                    option: (*unknown).to_owned(),
                    entry: text.to_owned(),
                });
            }
            if path.is_relative() || path.components().any(|part| part == Component::ParentDir) {
                return Err(AllowedHostPathsError::Path(text.to_owned()));
            }

            Ok(Entry {
                path: path.to_owned(),
                read_only: options.contains(&"ro"),
                maps_ids: options.contains(&"idmap"),
            })
        };

        let entries = text.split(',').map(str::trim).filter(|text| !text.is_empty());
        if entries.clone().count() > ALLOWED_HOST_PATHS_MAX {
            return Err(AllowedHostPathsError::TooMany);
        }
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
    use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};

    use mezzo_agent_container::HOST_ID_OF_ROOT;

    use super::*;

    fn user(id: u32) -> FileAccess<'static> {
        FileAccess { uid: id, gid: id, groups: &[] }
    }

    /// Regression test: a task mounted a subdirectory of another user's private directory.
    #[test]
    fn needs_permission_to_search_the_directories_below_the_allowed_path() {
        let directory = tempfile::tempdir().unwrap();
        let path_of = |name: &str| directory.path().join(name);
        fs::create_dir_all(path_of("data/private/open")).unwrap();
        fs::set_permissions(path_of("data/private"), fs::Permissions::from_mode(0o700)).unwrap();
        symlink("private/open", path_of("data/link")).unwrap();
        let resolve = |options: &str, name, id| {
            let allowed: AllowedHostPaths =
                format!("{}{options}", path_of("data").display()).parse().unwrap();
            allowed.resolve(&path_of(name), true, &[], user(id))
        };

        for name in ["data/private/open", "data/private/missing", "data/link"] {
            let Err(HostPathError::Open { source, .. }) = resolve("", name, HOST_ID_OF_ROOT) else {
                panic!("{name} should be refused");
            };
            assert_eq!(source.kind(), io::ErrorKind::PermissionDenied, "{name}");
        }

        resolve("", "data/private", 4001)
            .expect("the mode of the source itself applies on the mount");
        resolve(":idmap", "data/link", HOST_ID_OF_ROOT)
            .expect("root of an image has root's access");
        resolve(":idmap", "data/link", HOST_ID_OF_ROOT + 1)
            .expect_err("other users of the image should be refused");
    }

    /// Regression test: `canonicalize` looks up the whole prefix again for each component, which
    /// took seconds for links in a deep directory. Here the prefix exceeds `PATH_MAX`, so such a
    /// lookup fails instead of being slow.
    #[test]
    fn resolves_links_without_looking_up_each_prefix() {
        let directory = tempfile::tempdir().unwrap();
        let path_of = |name: &str| directory.path().join(name);
        let deep = format!("{}/", "d".repeat(200)).repeat(12);
        fs::create_dir_all(path_of(&deep)).unwrap();
        symlink(&deep, path_of("down")).unwrap();
        let twice_as_deep = path_of("down").join(&deep);
        fs::create_dir_all(&twice_as_deep).unwrap();
        fs::create_dir(path_of("data")).unwrap();
        let link = twice_as_deep.join("up");
        symlink(path_of("data"), &link).unwrap();
        link.canonicalize().expect_err("the prefix is too long");

        let allowed: AllowedHostPaths = directory.path().to_str().unwrap().parse().unwrap();
        let resolved = allowed.resolve(&link, true, &[], user(0)).unwrap();
        assert_eq!(resolved.path, path_of("data").canonicalize().unwrap());
    }

    #[test]
    fn checks_the_path_that_links_lead_to() {
        let directory = tempfile::tempdir().unwrap();
        let path_of = |name: &str| directory.path().join(name);
        for name in ["data/a", "data/b/config", "data/c/agent/keys", "data-2"] {
            fs::create_dir_all(path_of(name)).unwrap();
        }
        symlink("/etc", path_of("data/a/out")).unwrap();
        symlink("../b/config", path_of("data/a/config")).unwrap();

        let text = format!(
            "{}:idmap,{}:ro",
            path_of("data").display(),
            path_of("data/b/config").display()
        );
        let allowed: AllowedHostPaths = text.parse().unwrap();
        assert_eq!(allowed.to_string(), text);
        let resolve = |name, read_only| {
            allowed.resolve(&path_of(name), read_only, &[path_of("data/c/agent")], user(0))
        };
        let inode = |name| fs::metadata(path_of(name)).unwrap().ino();

        assert_eq!(
            resolve("data/a", false).unwrap(),
            HostPath { path: path_of("data/a"), maps_ids: true, inode: inode("data/a") }
        );
        assert_eq!(
            resolve("data/a/config", true).unwrap(),
            HostPath {
                path: path_of("data/b/config"),
                maps_ids: false,
                inode: inode("data/b/config")
            }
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

    #[test]
    fn rejects_link_with_too_many_components() {
        let directory = tempfile::tempdir().unwrap();
        let link = directory.path().join("link");
        fs::create_dir(directory.path().join("a")).unwrap();
        symlink(format!("{}a", "a/../".repeat(800)), &link).unwrap();

        let allowed: AllowedHostPaths = directory.path().to_str().unwrap().parse().unwrap();
        let resolved = allowed.resolve(&link, true, &[], user(0));
        assert!(matches!(resolved, Err(HostPathError::Open { .. })), "{resolved:?}");
        real_path(&link).expect_err("the path of a device has the same limit");
    }
}
