//! Files that a daemon reads again on SIGHUP.
//!
//! A signal addresses the whole process, so the list of files is global. Reading a file adds it to
//! the list, and a daemon therefore cannot forget a file.
//!
//! The password that masters use among each other changes only with a restart. `mezzo dev` ends on
//! SIGHUP, like other commands in a terminal.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

/// The reason why a file could not be reloaded. The message names the file.
pub type ReloadError = Box<dyn Error + Send + Sync>;

/// The latest valid content of a file.
pub(crate) type Current<T> = watch::Receiver<Arc<T>>;

static FILES: Mutex<Vec<Arc<dyn Reload>>> = Mutex::new(Vec::new());

pub(crate) trait Reload: Send + Sync {
    /// Keeps the previous content on failure.
    fn reload(&self) -> Result<(), ReloadError>;
    fn is_in_use(&self) -> bool;
}

struct File<T, E> {
    path: PathBuf,
    read: fn(&Path) -> Result<T, E>,
    sender: watch::Sender<Arc<T>>,
}

impl<T: PartialEq + Send + Sync, E: Into<ReloadError>> Reload for File<T, E> {
    fn reload(&self) -> Result<(), ReloadError> {
        let content = (self.read)(&self.path).map_err(Into::into)?;
        // New ACLs end event streams, and new credentials start with an empty cache.
        if content != **self.sender.borrow() {
            self.sender.send_replace(Arc::new(content));
            tracing::info!(path = %self.path.display(), "the changed file is now in effect");
        }
        Ok(())
    }

    fn is_in_use(&self) -> bool {
        !self.sender.is_closed()
    }
}

/// Reads a file now, and in every [`reload_files`] until all clones of the result are dropped.
pub(crate) fn read<T, E>(path: &Path, read: fn(&Path) -> Result<T, E>) -> Result<Current<T>, E>
where
    T: PartialEq + Send + Sync + 'static,
    E: Into<ReloadError> + 'static,
{
    let (sender, current) = watch::channel(Arc::new(read(path)?));
    register(File { path: path.to_owned(), read, sender });
    Ok(current)
}

pub(crate) fn register(file: impl Reload + 'static) {
    let mut files = FILES.lock();
    files.retain(|file| file.is_in_use());
    files.push(Arc::new(file));
}

/// Reads the ACLs, credentials, token keys and certificates of this process again. Returns an error
/// for each file whose previous content stays in effect. Blocks on the disk.
pub fn reload_files() -> Vec<ReloadError> {
    let files = FILES.lock().clone();
    files.iter().filter(|file| file.is_in_use()).filter_map(|file| file.reload().err()).collect()
}
