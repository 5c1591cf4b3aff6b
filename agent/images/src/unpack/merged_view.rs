//! Looks up paths as an overlay of several layers would, without mounting one.

use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;

use super::path::{self, PathResolver};
use super::whiteouts::{is_opaque, is_whiteout};

/// A stack of layer directories, bottom first.
pub(crate) struct MergedView {
    layers: Vec<PathBuf>,
}

/// A file or directory that is visible in the view.
pub(super) struct Node<'a> {
    /// The path relative to the root, without links and `..`.
    pub(super) path: PathBuf,
    pub(super) metadata: Metadata,
    /// The directory of the topmost layer that contains this file or directory.
    pub(super) layer: &'a Path,
    /// The lower layers that are merged into this directory, topmost first.
    merged: Vec<&'a Path>,
}

impl MergedView {
    pub(crate) fn new(layers: Vec<PathBuf>) -> MergedView {
        MergedView { layers }
    }

    /// Opens a regular file for reading. Returns `None` if `path` leads to anything else.
    pub(crate) fn open_file(&self, path: &Path) -> io::Result<Option<File>> {
        let file = self.resolve(path)?.filter(|node| node.metadata.is_file());
        file.map(|node| node.open()).transpose()
    }

    /// Looks up a path and follows all its links inside the view.
    pub(super) fn resolve(&self, path: &Path) -> io::Result<Option<Node<'_>>> {
        let mut resolver = PathResolver::new(path);
        let mut node = self.lookup(Path::new(""))?;
        while resolver.advance()? {
            let path = resolver.current();
            node = match (node, path.file_name()) {
                (Some(parent), Some(name)) if path.parent() == Some(&parent.path) => {
                    parent.child(name)?
                }
                // After a link or `..`, the path is not a child of the previous node, so look it up
                // from the root.
                _ => self.lookup(path)?,
            };

            match &node {
                Some(link) if link.metadata.is_symlink() => {
                    resolver.follow(&link.link_target()?)?;
                }
                Some(_) => {}
                None => return Ok(None),
            }
        }

        match node {
            Some(node) if node.path == resolver.current() => Ok(Some(node)),
            _ => self.lookup(resolver.current()),
        }
    }

    /// Looks up a path that is relative and has no `.` or `..` components. Does not follow symbolic
    /// links.
    pub(super) fn lookup(&self, path: &Path) -> io::Result<Option<Node<'_>>> {
        let mut layers = self.layers.iter().rev().map(PathBuf::as_path);
        let Some(layer) = layers.next() else { return Ok(None) };
        let metadata = fs::metadata(layer)?;
        let mut node = Node { path: PathBuf::new(), metadata, layer, merged: layers.collect() };
        for name in path {
            let Some(child) = node.child(name)? else { return Ok(None) };
            node = child;
        }
        Ok(Some(node))
    }
}

impl<'a> Node<'a> {
    /// Looks up `name` in this directory. Skips layers that have a symbolic link or another file in
    /// place of this directory, so that the kernel never follows a link of the image.
    pub(super) fn child(&self, name: &OsStr) -> io::Result<Option<Node<'a>>> {
        self.search(name, [self.layer].into_iter().chain(self.merged.iter().copied()))
    }

    /// Calls `visit` for each entry of this directory.
    pub(super) fn for_each_child(
        &self,
        mut visit: impl FnMut(&OsStr, Node<'a>) -> io::Result<()>,
    ) -> io::Result<()> {
        for layer in [&self.layer].into_iter().chain(&self.merged) {
            for entry in fs::read_dir(layer.join(&self.path))? {
                let name = entry?.file_name();
                if let Some(child) = self.child(&name)?.filter(|child| child.layer == *layer) {
                    visit(&name, child)?;
                }
            }
        }
        Ok(())
    }

    /// Like [`Node::child`], but ignores the layer `top`.
    pub(super) fn child_below(&self, name: &OsStr, top: &Path) -> io::Result<Option<Node<'a>>> {
        if self.layer == top {
            self.search(name, self.merged.iter().copied())
        } else {
            self.child(name)
        }
    }

    fn search(
        &self,
        name: &OsStr,
        layers: impl Iterator<Item = &'a Path>,
    ) -> io::Result<Option<Node<'a>>> {
        if !self.metadata.is_dir() {
            return Ok(None);
        }

        let path = self.path.join(name);
        let mut found: Option<Node<'a>> = None;
        for layer in layers {
            let location = layer.join(&path);
            let metadata = match fs::symlink_metadata(&location) {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                metadata => metadata?,
            };

            let is_directory = metadata.is_dir();
            match &mut found {
                Some(directory) if is_directory => directory.merged.push(layer),
                None if !is_whiteout(&metadata) => {
                    found = Some(Node { path: path.clone(), metadata, layer, merged: Vec::new() });
                }
                _ => {}
            }
            if !is_directory || is_opaque(&location)? {
                break;
            }
        }
        Ok(found)
    }

    /// Opens a regular file or a directory for reading.
    pub(super) fn open(&self) -> io::Result<File> {
        Ok(path::open(File::open(self.layer)?, &self.path, OFlags::RDONLY)?.into())
    }

    pub(super) fn link_target(&self) -> io::Result<PathBuf> {
        fs::read_link(self.location())
    }

    /// Returns the node's path on the host.
    pub(super) fn location(&self) -> PathBuf {
        self.layer.join(&self.path)
    }
}
