//! The image that a build has left in its sandbox and in its role's cache.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::UNIX_EPOCH;

use mezzo_agent_containerizer::sandbox::beneath::{SandboxPathError, is_beneath, open_beneath};
use mezzo_agent_containerizer::volumes::named_path;
use mezzo_agent_images::Layout;
use mezzo_builds::BuildTask;

use super::files::{FileError, Files, open_run};
use crate::view::TaskLocation;

/// An OCI layout in a task's sandbox. A layer that the layout lacks is taken from the build cache
/// of the task's role, so that a build need not copy unchanged layers.
///
/// A hostile Dockerfile controls both directories. They are read like the sandbox files of the
/// API: no link leads outside, and only regular files are opened.
pub(super) struct SandboxLayout {
    files: Files,
    task: TaskLocation,
    /// The layout's directory, relative to the sandbox.
    path: String,
}

impl SandboxLayout {
    pub(super) fn new(files: Files, task: TaskLocation, path: String) -> Result<Self, FileError> {
        if path.is_empty() {
            return Err(FileError::Incomplete("path"));
        }
        if !is_beneath(&path) {
            return Err(FileError::Path { path });
        }
        Ok(SandboxLayout { files, task, path })
    }

    fn open_in_layout(&self, name: &str) -> io::Result<File> {
        let sandbox = self.files.sandbox(&self.task);
        let sandbox = sandbox.map_err(|error| io::Error::new(ErrorKind::NotFound, error))?;
        open_regular_file(&sandbox, &format!("{}/{name}", self.path))
    }
}

impl Layout for SandboxLayout {
    fn open_index(&self) -> io::Result<File> {
        self.open_in_layout("index.json")
    }

    fn open_blob(&self, hex: &str) -> io::Result<File> {
        match self.open_in_layout(&format!("blobs/sha256/{hex}")) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let work_dir = &self.files.work_dir;
                let cache = named_path(work_dir, &self.task.role, BuildTask::CACHE_VOLUME);
                let layer = open_regular_file(&cache, &format!("{}/{hex}", BuildTask::LAYERS_DIR))?;
                // The next build may remove the file now. After a failure, it just stays longer.
                let _ = layer.set_modified(UNIX_EPOCH);
                Ok(layer)
            }
            opened => opened,
        }
    }
}

fn open_regular_file(directory: &Path, path: &str) -> io::Result<File> {
    let opened = open_run(directory).and_then(|directory| open_beneath(directory, path));
    opened.map_err(|error| match error {
        SandboxPathError::Missing => io::Error::new(ErrorKind::NotFound, error),
        _ => io::Error::other(error),
    })
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use mezzo_agent_core::TaskStage;
    use nix::sys::stat::Mode;
    use nix::unistd::mkfifo;
    use tokio::sync::watch;

    use super::*;
    use crate::api::OpenFiles;
    use crate::view::View;

    #[tokio::test]
    async fn opens_only_regular_files_of_the_sandbox_and_of_the_own_cache() {
        let work = tempfile::tempdir().unwrap();
        let create = |path: &Path| {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "").unwrap();
        };
        let blobs =
            work.path().join("slaves/S0/frameworks/f/executors/t/runs/c/image/blobs/sha256");
        let cache = |role| named_path(work.path(), role, BuildTask::CACHE_VOLUME).join("layers");

        create(&blobs.join("own"));
        create(&cache("shop").join("cached"));
        create(&cache("bank").join("foreign"));
        symlink(cache("bank").join("foreign"), blobs.join("link")).unwrap();
        symlink("../../../bank/mezzo-build-cache/layers/foreign", cache("shop").join("up"))
            .unwrap();
        mkfifo(&blobs.join("pipe"), Mode::S_IRWXU).unwrap();

        let files = Files::new(View::default(), work.path(), Default::default(), OpenFiles::new(8));
        let task = TaskLocation {
            framework: "f".into(),
            task: "t".into(),
            executor: "t".into(),
            container: Some("c".into()),
            role: "shop".to_owned(),
            stage: watch::channel(TaskStage::Ended).1,
        };
        let layout = SandboxLayout::new(files.unwrap(), task, "image".to_owned()).unwrap();
        let error = |name| layout.open_blob(name).err().map(|error| error.kind());

        assert_eq!([error("own"), error("cached")], [None, None]);
        assert_eq!(error("foreign"), Some(ErrorKind::NotFound));
        for name in ["link", "up", "pipe"] {
            assert_eq!(error(name), Some(ErrorKind::Other), "{name}");
        }
    }
}
