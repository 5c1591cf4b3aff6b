//! A directory that paths and links cannot leave.

use std::ffi::OsString;
use std::path::{Component, Path, PathBuf};
use std::{fs, io};

use nix::errno::Errno;

use super::account::{GROUPS, USERS, number};

/// Maximum number of links in one path, as in Linux.
const LINKS_MAX: usize = 40;

/// A context, or the root file system of a container. No command may run in it meanwhile.
#[derive(Clone, Debug)]
pub struct Root(PathBuf);

impl Root {
    pub fn new(directory: PathBuf) -> Root {
        Root(directory)
    }

    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Follows all links in `path` as a process in this root would. The result need not exist.
    pub fn resolve(&self, path: impl AsRef<Path>) -> io::Result<PathBuf> {
        let mut resolved = self.0.clone();
        let mut pending = reversed_names(path.as_ref());
        let mut links = 0;

        while let Some(name) = pending.pop() {
            if name == ".." {
                if resolved != self.0 {
                    resolved.pop();
                }
                continue;
            }

            resolved.push(name);
            let Ok(target) = fs::read_link(&resolved) else { continue };
            links += 1;
            if links > LINKS_MAX {
                return Err(Errno::ELOOP.into());
            }

            resolved.pop();
            if target.is_absolute() {
                resolved.clone_from(&self.0);
            }
            pending.extend(reversed_names(&target));
        }
        Ok(resolved)
    }

    /// Like [`resolve`](Self::resolve), but does not follow a link in the last name.
    pub fn resolve_parent(&self, path: &Path) -> io::Result<PathBuf> {
        match path.parent().zip(path.file_name()) {
            Some((parent, name)) => Ok(self.resolve(parent)?.join(name)),
            None => self.resolve(path),
        }
    }

    /// Returns the ids for `USER[:GROUP]`. As in BuildKit, a number alone is also the id of the
    /// group, and an unknown name stands for root.
    pub fn owner(&self, text: &str) -> (u32, u32) {
        let (user, group) = text.split_once(':').unwrap_or((text, ""));
        let uid = self.id(USERS, user, 2);
        let gid = match group {
            "" => self.id(USERS, user, 3),
            _ => self.id(GROUPS, group, 2),
        };
        (uid.unwrap_or(0), gid.unwrap_or(0))
    }

    fn id(&self, database: &str, name: &str, column: usize) -> Option<u32> {
        if let Ok(id) = name.parse() {
            return Some(id);
        }

        number(self.table(database).iter().find(|line| line[0] == name)?, column)
    }

    /// Returns the fields in each line of a file such as `/etc/passwd`.
    pub(super) fn table(&self, path: &str) -> Vec<Vec<String>> {
        // Reading a pipe would never end.
        let path = self.resolve(path).ok().filter(|path| path.is_file());
        let content = path.and_then(|path| fs::read(path).ok()).unwrap_or_default();
        let text = String::from_utf8_lossy(&content);
        text.lines().map(|line| line.split(':').map(str::to_owned).collect()).collect()
    }
}

fn reversed_names(path: &Path) -> Vec<OsString> {
    let parts = path.components().rev();
    let names = parts.filter(|part| matches!(part, Component::Normal(_) | Component::ParentDir));
    names.map(|name| name.as_os_str().to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn no_path_leaves_the_root() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let root = Root::new(directory.path().to_owned());
        for (name, target) in [("absolute", "/logins"), ("up", "../../logins"), ("loop", "loop")] {
            symlink(target, path(name)).unwrap();
        }

        for name in ["absolute/a", "up/a", "/../missing/../../logins/a", "missing/../up/a"] {
            assert_eq!(root.resolve(name).unwrap(), path("logins/a"), "{name}");
        }
        assert_eq!(root.resolve_parent(Path::new("/up/../..")).unwrap(), directory.path());
        root.resolve("loop").unwrap_err();
    }
}
