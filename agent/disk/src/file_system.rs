//! A file system and its support for project quotas.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mezzo_agent_sys::{enforces_project_quotas, project_id};
use rustix::fs::{FsWord, fstatfs};

const EXT4_SUPER_MAGIC: FsWord = 0xef53;
pub(crate) const XFS_SUPER_MAGIC: FsWord = 0x5846_5342;

/// The reason why project quotas cannot be used. The message says how to get them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoQuotas {
    #[error(
        "run `tune2fs -O project,quota DEVICE` on the unmounted file system, and mount it with the option prjquota"
    )]
    DisabledOnExt4,
    #[error("mount the file system with the option prjquota")]
    DisabledOnXfs,
    #[error("move the directory to ext4 or XFS, mounted with the option prjquota")]
    Unsupported,
    /// Projects cannot be nested: a new project would escape the limit of the directory's project.
    #[error("take the directory out of project {0}")]
    InProject(u32),
}

/// The file system of a directory.
#[derive(Debug)]
pub struct FileSystem {
    /// The directory that was probed. It is not kept open, so that the file system can be
    /// unmounted.
    pub path: PathBuf,
    /// The `st_dev` of the directory.
    pub device: u64,
    /// `Ok` if subdirectories can get a [`Project`](crate::Project).
    pub quotas: Result<(), NoQuotas>,
}

impl FileSystem {
    /// Inspects the file system of a trusted directory.
    ///
    /// # Errors
    /// Fails if the directory cannot be opened.
    pub fn probe(path: &Path) -> io::Result<Arc<FileSystem>> {
        let directory = File::open(path)?;
        let quotas = match (fstatfs(&directory)?.f_type, enforces_project_quotas(&directory)) {
            (EXT4_SUPER_MAGIC | XFS_SUPER_MAGIC, true) => match project_id(&directory)? {
                0 => Ok(()),
                id => Err(NoQuotas::InProject(id)),
            },
            (EXT4_SUPER_MAGIC, false) => Err(NoQuotas::DisabledOnExt4),
            (XFS_SUPER_MAGIC, false) => Err(NoQuotas::DisabledOnXfs),
            _ => Err(NoQuotas::Unsupported),
        };
        Ok(Arc::new(FileSystem {
            path: path.to_owned(),
            device: directory.metadata()?.dev(),
            quotas,
        }))
    }

    pub(crate) fn open(&self) -> io::Result<File> {
        File::open(&self.path)
    }
}
