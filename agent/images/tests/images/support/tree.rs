//! Snapshots of directory trees.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{lgetxattr, llistxattr};

use super::image::digest;

/// Descriptions of all files, by relative path.
pub type Tree = BTreeMap<PathBuf, String>;

/// Describes the type, mode, owner, extended attributes and content of each file below `root`.
/// Includes the modification time, except for directories.
pub fn snapshot(root: &Path) -> Tree {
    let mut tree = Tree::new();
    let mut directories = vec![root.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            let metadata = fs::symlink_metadata(&path);
            let metadata = metadata.unwrap_or_else(|error| panic!("{}: {error}", path.display()));

            let content = match metadata.file_type() {
                kind if kind.is_file() => digest(fs::read(&path).unwrap()),
                kind if kind.is_symlink() => format!("{:?}", fs::read_link(&path).unwrap()),
                _ => metadata.rdev().to_string(),
            };
            let time = (!metadata.is_dir()).then(|| (metadata.mtime(), metadata.mtime_nsec()));
            let mode = metadata.mode();
            let uid = metadata.uid();
            let gid = metadata.gid();
            let description =
                format!("{mode:o} {uid}:{gid} {time:?} {content} {:?}", xattrs(&path));
            tree.insert(path.strip_prefix(root).unwrap().to_owned(), description);

            if metadata.is_dir() {
                directories.push(path);
            }
        }
    }
    tree
}

pub fn xattrs(path: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut list = [0; 1024];
    let length = llistxattr(path, &mut list).unwrap();
    let names = list[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty());
    let read = |name: &[u8]| {
        let mut value = [0; 1024];
        let length = lgetxattr(path, name, &mut value).unwrap();
        (name.escape_ascii().to_string(), value[..length].to_vec())
    };
    names.map(read).collect()
}

#[track_caller]
pub fn assert_same(actual: &Tree, expected: &Tree, context: &str) {
    for path in BTreeSet::from_iter(actual.keys().chain(expected.keys())) {
        assert_eq!(actual.get(path), expected.get(path), "{context}: {}", path.display());
    }
}
