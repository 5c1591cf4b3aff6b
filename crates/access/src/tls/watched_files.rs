//! Files with certificates and keys, which are loaded again when they change and on SIGHUP.

use std::fmt;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::SystemTime;

use parking_lot::Mutex;

use crate::TlsError;
use crate::reload::{self, Reload, ReloadError};

/// Files that are valid only together, such as a certificate and its key.
pub(crate) trait TlsFiles: fmt::Debug + Send + Sync + 'static {
    type Content: Send + Sync;

    fn paths(&self) -> Vec<&Path>;
    fn load(&self) -> Result<Self::Content, TlsError>;
}

/// Modification times of the files, used to detect changes.
type ModificationTimes = Vec<Option<SystemTime>>;

/// A set of files, and their latest valid content.
pub(crate) struct Watched<F: TlsFiles> {
    pub(crate) files: F,
    current: Mutex<(ModificationTimes, Arc<F::Content>)>,
}

impl<F: TlsFiles> fmt::Debug for Watched<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.files.fmt(f)
    }
}

impl<F: TlsFiles> Watched<F> {
    pub(crate) fn read(files: F) -> Result<Arc<Self>, TlsError> {
        let current = Mutex::new(load(&files)?);
        let watched = Arc::new(Self { files, current });
        reload::register(Arc::downgrade(&watched));
        Ok(watched)
    }

    /// Returns the current content. Keeps the previous content while the files are invalid.
    pub(crate) fn current(&self) -> Arc<F::Content> {
        let times = modification_times(&self.files);
        let mut current = self.current.lock();
        if current.0 != times {
            match self.files.load() {
                Ok(content) => {
                    tracing::info!(files = ?self.files, "reloaded the TLS certificates");
                    *current = (times, Arc::new(content));
                }
                Err(error) => {
                    let source = std::error::Error::source(&error).map(ToString::to_string);
                    tracing::error!(
                        %error, source,
                        "could not reload the TLS certificates; the previous certificates stay in \
                         use"
                    );
                    // Remember the modification times of the invalid files, so that the error is
                    // logged only once.
                    current.0 = times;
                }
            }
        }
        Arc::clone(&current.1)
    }
}

/// Reloads the files even if their modification times are unchanged, as they are after `chmod`.
impl<F: TlsFiles> Reload for Weak<Watched<F>> {
    fn reload(&self) -> Result<(), ReloadError> {
        if let Some(watched) = self.upgrade() {
            let loaded = load(&watched.files)?;
            *watched.current.lock() = loaded;
        }
        Ok(())
    }

    fn is_in_use(&self) -> bool {
        self.strong_count() > 0
    }
}

fn load<F: TlsFiles>(files: &F) -> Result<(ModificationTimes, Arc<F::Content>), TlsError> {
    // Read the modification times before the contents, so that a concurrent change of the files
    // triggers a reload.
    let times = modification_times(files);
    Ok((times, Arc::new(files.load()?)))
}

fn modification_times(files: &impl TlsFiles) -> ModificationTimes {
    let modified = |path| std::fs::metadata(path).and_then(|metadata| metadata.modified()).ok();
    files.paths().into_iter().map(modified).collect()
}
