//! Deletes destroyed volumes one at a time, on a background thread.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;

use crate::sandbox::remove_tree;

/// Handle to the thread that deletes the data of destroyed volumes. Dropping the handle stops the
/// thread. The agent deletes any remaining data at its next start.
#[derive(Debug)]
pub(super) struct Remover {
    /// Queue of the directories whose contents the thread deletes.
    queue: mpsc::Sender<PathBuf>,
    stop: Arc<AtomicBool>,
}

impl Remover {
    pub(super) fn start() -> Self {
        let (queue, receiver) = mpsc::channel::<PathBuf>();
        let stop = Arc::new(AtomicBool::new(false));
        let stop_flag = Arc::clone(&stop);

        // A single thread leaves disk bandwidth to tasks. The queue stays short: one entry per
        // destroyed volume.
        let work = move || {
            for directory in receiver {
                if stop_flag.load(Ordering::Relaxed) {
                    return;
                }
                remove_contents(&directory, &stop_flag);
            }
        };

        if let Err(error) = std::thread::Builder::new().name("volumes".to_owned()).spawn(work) {
            tracing::error!(
                %error,
                "could not start the thread that deletes destroyed volumes; their data stays until \
                 the agent's next start"
            );
        }
        Remover { queue, stop }
    }

    /// Schedules the deletion of the directory's contents.
    pub(super) fn remove(&self, directory: PathBuf) {
        // The send fails if the deletion thread could not be started. The agent then deletes the
        // data at its next start.
        let _ = self.queue.send(directory);
    }
}

impl Drop for Remover {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

fn remove_contents(directory: &Path, stop: &AtomicBool) {
    let Ok(entries) = directory.read_dir() else { return };
    for entry in entries.flatten() {
        let name = entry.file_name();
        let is_directory = entry.file_type().is_ok_and(|kind| kind.is_dir());
        let path = entry.path();
        let result = if is_directory {
            remove_tree(directory, &name.to_string_lossy(), stop).map_err(std::io::Error::other)
        } else {
            std::fs::remove_file(&path)
        };

        if stop.load(Ordering::Relaxed) {
            return;
        }
        if let Err(error) = result {
            tracing::warn!(path = %path.display(), %error, "could not remove the data of a destroyed volume");
        }
    }
}
