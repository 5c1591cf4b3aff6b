//! Saves the DNS cache, so that a restarted agent answers known names before it reaches a master.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use mezzo_agent_dns::Dns;
use mezzo_atomic_file::Draft;
use mezzo_proto::internal::v1::LookupRequest;
use prost::Message;
use tokio::task::{self, JoinHandle};
use tokio::time::sleep;
use tokio_util::sync::{CancellationToken, DropGuard};

/// File in the runtime directory with one length-delimited [`LookupRequest`] for each name.
pub(crate) const FILE: &str = "dns-cache";

/// Minimum time between two writes, because each write covers the whole cache.
const SAVE_PAUSE: Duration = Duration::from_secs(5);

/// Keeps the file up to date until it is closed or dropped.
#[derive(Debug)]
pub(super) struct CacheFile {
    stop: DropGuard,
    saver: JoinHandle<()>,
}

impl CacheFile {
    /// Loads the file, and starts to save changes.
    pub(super) fn open(runtime_dir: &Path, dns: Dns) -> Self {
        let path = runtime_dir.join(FILE);
        load(runtime_dir, &dns);
        let stop = CancellationToken::new();
        let saver = tokio::spawn(save_changes(dns, path, stop.clone()));
        Self { stop: stop.drop_guard(), saver }
    }

    /// Saves the latest changes.
    pub(super) async fn close(self) {
        drop(self.stop);
        self.saver.await.ok();
    }
}

/// Fills the cache with the readable part of the file.
pub(super) fn load(runtime_dir: &Path, dns: &Dns) {
    let bytes = fs::read(runtime_dir.join(FILE)).unwrap_or_default();
    let mut rest = bytes.as_slice();
    while let Ok(name) = LookupRequest::decode_length_delimited(&mut rest) {
        dns.import_name(name);
    }
}

async fn save_changes(dns: Dns, path: PathBuf, stop: CancellationToken) {
    loop {
        tokio::select! {
            biased;
            () = dns.cache_changed() => {}
            () = stop.cancelled() => return,
        }

        let dns = dns.clone();
        let path = path.clone();
        if let Ok(Err(error)) = task::spawn_blocking(move || save(&dns, &path)).await {
            tracing::warn!(%error, "could not save the DNS cache");
        }

        stop.run_until_cancelled(sleep(SAVE_PAUSE)).await;
    }
}

/// Does not sync, because only tasks that outlive the agent need the file.
fn save(dns: &Dns, path: &Path) -> io::Result<()> {
    let mut bytes = Vec::new();
    for name in dns.export_cache() {
        name.encode_length_delimited(&mut bytes)?;
    }
    let mut draft = Draft::at(&path.with_extension("new"), 0o666)?;
    draft.write_all(&bytes)?;
    draft.commit_without_sync(path)
}
