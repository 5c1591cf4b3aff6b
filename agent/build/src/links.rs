//! A directory of links, each from one digest to a file that another digest names.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use crate::digest::Digest;

pub struct Links(PathBuf);

impl Links {
    pub fn new(directory: PathBuf) -> Links {
        Links(directory)
    }

    /// Returns the name of the link's target, which may be gone.
    pub fn get(&self, name: Digest) -> Option<Digest> {
        fs::read_link(self.0.join(name.hex())).ok()?.file_name()?.to_str()?.parse().ok()
    }

    /// If several builds set the same name at once, the link keeps one of their targets.
    pub fn set(&self, name: Digest, target: &Path) -> io::Result<()> {
        let link = self.0.join(name.hex());
        fs::create_dir_all(&self.0)?;
        let _ = fs::remove_file(&link);

        match symlink(target, link) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
            linked => linked,
        }
    }

    pub fn remove_dangling(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.0).into_iter().flatten() {
            let link = entry?.path();
            if !link.exists() {
                let _ = fs::remove_file(link);
            }
        }
        Ok(())
    }
}
