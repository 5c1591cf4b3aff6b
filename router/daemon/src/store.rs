//! The private file with the last routes and certificates. It is a cache: no fault of the file
//! stops the router.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs;
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mezzo_atomic_file::Draft;
use mezzo_format::Format;
use mezzo_router_protocol::{AppId, CertificateSet};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::node::Node;
use crate::routes::AppRoutes;

const FILE_NAME: &str = "routes.json";
const DRAFT_NAME: &str = "routes.new";
const FORMAT: Format = Format::new(&[]);

/// Minimum time between two writes, because each write contains all routes.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);

/// The content of the file.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Stored {
    pub(crate) apps: BTreeMap<AppId, AppRoutes>,
    #[serde(default)]
    pub(crate) certificates: CertificateSet,
}

#[derive(Default)]
pub(crate) struct Store {
    path: Option<PathBuf>,
    is_outdated: AtomicBool,
    changed: Notify,
    /// Orders the last write after a write that is still running.
    writing: Mutex<()>,
    problem: Mutex<Option<String>>,
}

impl Store {
    pub(crate) fn new(directory: Option<&Path>) -> Self {
        Self { path: directory.map(|directory| directory.join(FILE_NAME)), ..Self::default() }
    }

    /// Returns `None` if the file is missing, damaged, or from a newer release.
    pub(crate) fn load(&self) -> Option<Stored> {
        let path = self.path.as_ref()?;
        // The parser's error could quote a key.
        let parse = |bytes: Vec<u8>| {
            FORMAT.read_if_intact(&bytes)?.ok_or_else(|| io::Error::from(ErrorKind::InvalidData))
        };
        match fs::read(path).and_then(parse) {
            Ok(stored) => Some(stored),
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => {
                tracing::warn!(?path, %error, "could not read the stored routes; waiting for the app scheduler");
                None
            }
        }
    }

    /// Asks for a write.
    pub(crate) fn mark_outdated(&self) {
        self.is_outdated.store(true, Ordering::SeqCst);
        self.changed.notify_one();
    }

    pub(crate) fn problem(&self) -> Option<String> {
        self.problem.lock().clone()
    }

    fn write_if_outdated(&self, content: impl FnOnce() -> Stored) {
        let Some(path) = &self.path else { return };
        let _writing = self.writing.lock();
        if !self.is_outdated.swap(false, Ordering::SeqCst) {
            return;
        }

        let Err(error) = write(path, &content()) else {
            *self.problem.lock() = None;
            return;
        };

        self.mark_outdated();
        let problem = format!(
            "could not write {}: {error}; a restart would begin with outdated routes",
            path.display()
        );
        if self.problem.lock().replace(problem.clone()).is_none() {
            tracing::warn!("{problem}");
        }
    }
}

fn write(path: &Path, content: &Stored) -> io::Result<()> {
    let mut draft = Draft::at(&path.with_file_name(DRAFT_NAME), 0o600)?;
    draft.write_all(&serde_json::to_vec(&FORMAT.numbered(content))?)?;
    draft.commit(path)
}

/// Deletes the routes and certificates that a stopped router has stored in `work_dir`, if there are
/// any.
///
/// # Errors
/// A file cannot be deleted.
pub fn erase(work_dir: &Path) -> io::Result<()> {
    for name in [FILE_NAME, DRAFT_NAME] {
        if let Err(error) = fs::remove_file(work_dir.join(name))
            && error.kind() != ErrorKind::NotFound
        {
            return Err(error);
        }
    }
    Ok(())
}

/// Writes the file after changes, and repeats a write that has failed.
pub(crate) async fn keep_saved(node: &Arc<Node>) -> Infallible {
    loop {
        node.store.changed.notified().await;
        save(node).await;
        sleep(WRITE_INTERVAL).await;
    }
}

/// Writes the file, unless it is up to date.
pub(crate) async fn save(node: &Arc<Node>) {
    let node = Arc::clone(node);
    let writing = spawn_blocking(move || {
        node.store.write_if_outdated(|| {
            let apps = node.routes.lock().table.apps().clone();
            Stored { apps, certificates: CertificateSet::clone(&node.certificates.served()) }
        });
    });
    // The panic hook has logged a panic.
    let _ = writing.await;
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    /// A file of the first format, in which `role` is optional.
    const SAMPLE: &str = r#"{
        "apps": { "/shop/db": { "role": "shop", "rules": [] }, "/web": { "suspects": ["a:1"], "rules": [
            { "host": "web", "path": "/api", "protocol": "https", "timeout": 5, "backends": ["a:1"] },
            { "port": 5432, "protocol": "tcp", "backends": [] } ] } },
        "certificates": { "certificates": { "1": "key" }, "hosts": { "web": "1" } } }"#;

    #[test]
    fn reads_sample_and_ignores_damaged_file() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::new(Some(directory.path()));
        fs::write(directory.path().join(FILE_NAME), SAMPLE).unwrap();
        assert_eq!(store.load().unwrap().certificates.pem("web").unwrap().expose(), "key");
        fs::write(directory.path().join(FILE_NAME), &SAMPLE[..100]).unwrap();
        assert!(store.load().is_none());
    }

    #[test]
    fn repeats_failed_write_and_keeps_the_file_private() {
        let parent = tempfile::tempdir().unwrap();
        let directory = parent.path().join("missing");
        let store = Store::new(Some(&directory));
        store.mark_outdated();
        store.write_if_outdated(Stored::default);
        assert!(store.problem().is_some());

        fs::create_dir(&directory).unwrap();
        store.write_if_outdated(Stored::default);
        assert_eq!(store.problem(), None);
        assert_eq!(fs::metadata(directory.join(FILE_NAME)).unwrap().mode() & 0o777, 0o600);
        store.write_if_outdated(|| panic!("the file is up to date"));
    }
}
