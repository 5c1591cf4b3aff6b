//! The directories whose usage counts, and their file systems.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mezzo_agent_disk::{FileSystem, Project, Usage, walk};

use crate::provisioner::WRITABLE_LAYERS;
use crate::sandbox::SANDBOXES;
use crate::volumes::VolumeRoot;

/// The file systems of the work directory, and of the top directories of sandboxes, writable layers
/// and volumes.
#[derive(Debug)]
pub struct FileSystems {
    work_dir: Arc<FileSystem>,
    top_directories: Vec<Arc<FileSystem>>,
}

impl FileSystems {
    /// Inspects the directories. Fails if `work_dir` cannot be opened.
    pub fn probe(work_dir: &Path, volume_roots: &[VolumeRoot]) -> io::Result<Self> {
        let volumes = volume_roots.iter().map(VolumeRoot::volumes_directory);
        let paths = [SANDBOXES, WRITABLE_LAYERS].map(|name| work_dir.join(name));
        // A directory that is still missing is not a mount point.
        let probed =
            paths.into_iter().chain(volumes).filter_map(|path| FileSystem::probe(&path).ok());
        Ok(FileSystems {
            work_dir: FileSystem::probe(work_dir)?,
            top_directories: probed.collect(),
        })
    }

    pub(super) fn of(&self, path: &Path) -> &Arc<FileSystem> {
        self.top_directories
            .iter()
            .find(|top| path.starts_with(&top.path))
            .unwrap_or(&self.work_dir)
    }

    /// Returns each file system once, beginning with that of the work directory.
    pub fn distinct(&self) -> Vec<&Arc<FileSystem>> {
        let mut distinct = vec![&self.work_dir];
        for top in &self.top_directories {
            if distinct.iter().all(|earlier| earlier.device != top.device) {
                distinct.push(top);
            }
        }
        distinct
    }

    /// Returns the file systems that a launch writes to. A disk that holds only volumes may fill
    /// up.
    pub fn needed_by_agent(&self) -> Vec<&Arc<FileSystem>> {
        let needed = ["", SANDBOXES, WRITABLE_LAYERS]
            .map(|name| self.of(&self.work_dir.path.join(name)).device);
        self.distinct()
            .into_iter()
            .filter(|file_system| needed.contains(&file_system.device))
            .collect()
    }
}

/// A directory with all files below it.
#[derive(Clone, Debug)]
pub(super) struct Tree {
    pub(super) path: PathBuf,
    pub(super) device: u64,
    /// `None` if the tree must be walked.
    pub(super) project: Option<Arc<Project>>,
}

impl Tree {
    pub(super) fn walked(file_system: &FileSystem, path: &Path) -> Tree {
        Tree { path: path.to_owned(), device: file_system.device, project: None }
    }

    /// Returns a tree with the project that it has on the disk, if any.
    pub(super) fn recover(file_system: &Arc<FileSystem>, path: &Path) -> Tree {
        Tree { project: Project::recover(file_system, path), ..Tree::walked(file_system, path) }
    }

    /// Puts a new directory into the project of `sibling` if that is on the same file system, or
    /// else into a new project. Falls back to walking.
    pub(super) fn with_quota(
        file_system: &Arc<FileSystem>,
        path: &Path,
        sibling: Option<&Tree>,
    ) -> Tree {
        let tree = Tree::walked(file_system, path);
        let sibling = sibling.filter(|sibling| sibling.device == tree.device);
        let project = match sibling.and_then(|sibling| sibling.project.clone()) {
            Some(project) => project.add(path).map(|()| project),
            None => Project::create(file_system, path),
        };
        if let Err(error) = &project {
            tracing::warn!(?path, %error, "could not create a project quota; measuring the directory instead");
        }
        Tree { project: project.ok(), ..tree }
    }

    pub(super) fn shares_project_with(&self, other: &Tree) -> bool {
        self.project
            .as_ref()
            .zip(other.project.as_ref())
            .is_some_and(|(own, other)| Arc::ptr_eq(own, other))
    }

    /// Sets the quota, if the tree has a project. A failure is only logged, because measurements
    /// enforce the limit too.
    pub(super) fn set_limit(&self, limit: Option<Usage>) {
        if let Some(Err(error)) = self.project.as_ref().map(|project| project.set_limit(limit)) {
            tracing::warn!(path = ?self.path, %error, "could not set a project quota");
        }
    }

    /// Returns the usage above which a measurement counts as a breach of `limit`. ext4 exceeds a
    /// quota by the blocks that describe a file's extents, which must not end a task.
    pub(super) fn tolerated(&self, limit: Usage) -> Usage {
        match self.project {
            Some(_) => limit + Usage { bytes: (1 << 20) + limit.bytes / 64, inodes: 16 },
            None => limit,
        }
    }

    /// Returns the usage. The arguments apply only to a [`walk`].
    pub(super) fn usage(
        &self,
        is_excluded: impl Fn(&str) -> bool,
        proceed: impl FnMut(Usage) -> bool,
    ) -> io::Result<Usage> {
        match &self.project {
            Some(project) => project.usage(),
            None => walk(&self.path, is_excluded, proceed),
        }
    }
}
