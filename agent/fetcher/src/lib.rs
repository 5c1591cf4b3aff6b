//! Fetches a task's files into its sandbox before the task starts.
//!
//! | module | what it does |
//! |---|---|
//! | `source` | reads a URI: where from, which checksum, which file name |
//! | `download` | copies a local file or a web resource, hashing as it goes |
//! | `cache` | downloads a URI with `cache: true` once for all tasks of a tenant and user |
//! | `shared` | fetches a list of URIs once, into a directory that tasks mount read-only |
//! | `local` | opens local files, as the task's user |
//! | `web`, `pace` | makes HTTP requests, and aborts downloads that are too slow |
//! | `archive`, `decoder` | unpacks what was fetched |
//! | `login` | finds a registry login among the URIs, without a sandbox |
//! | `tree`, `sparse` | the only code that writes: it never writes outside of the sandbox |
//! | `page_cache` | evicts the written files from the page cache |
//!
//! A URI is an absolute path, `file://`, `http://` or `https://`. If the URI ends in `#sha256=HEX`
//! or `#sha512=HEX`, the content is verified against that checksum. This fragment is never sent to
//! the server.
//!
//! Archives (`.tar`, `.tar.gz`, `.tgz`, `.tar.bz2`, `.tbz2`, `.tar.xz`, `.txz`, `.tar.zst`, `.gz`,
//! `.zip`) are unpacked in the sandbox, and the archive file is kept, as in Mesos. A file is not
//! unpacked if its URI has `executable` set or `extract: false`. The compression of a tar archive
//! is detected from its content.
//!
//! All fetched files belong to the task's user. Local files are opened with that user's
//! permissions, and their copies keep the permission bits. Files that are hidden from the task are
//! refused.

mod archive;
mod cache;
mod decoder;
mod download;
mod error;
mod input;
mod local;
mod login;
mod pace;
mod page_cache;
mod shared;
mod source;
mod sparse;
mod tree;
mod web;
mod zip_list;

#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use mezzo_agent_container::Tenant;
use mezzo_agent_images::Images;
use mezzo_agent_sys::FileAccess;
use mezzo_proto::v1::command_info::Uri;
use mezzo_telemetry::Counter;
use tokio_util::sync::CancellationToken;

pub use error::{FetchError, FetchFault, PathFault, SharedError};
pub use shared::SharedRequest;

use archive::Kind;
use decoder::LargeArchives;
use download::Destination;
use page_cache::Evictor;
use source::Source;
use tree::Tree;

/// Limits for fetching one URI.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum number of bytes that are downloaded or copied.
    pub fetched_bytes: u64,
    /// Maximum number of bytes that an archive may unpack to.
    pub unpacked_bytes: u64,
    /// Maximum number of bytes of all shared URIs of a task, whose disk limit does not cover them.
    pub shared_bytes: u64,
    /// Maximum number of files, directories and links in an archive.
    pub entries: u64,
    /// Maximum time that a server may send nothing.
    pub stall_timeout: Duration,
    /// Minimum speed of a download in bytes per second, on average over each period of
    /// `stall_timeout`.
    pub minimum_speed: u64,
}

/// Minimum download speed in bytes per second. Without it, a trickling server could occupy the
/// fetcher forever.
const MINIMUM_SPEED: u64 = 1024;
/// Default of [`Limits::shared_bytes`]: the total size of a task's shared files, with at least 4
/// KiB for each entry. Beyond it, the task fails.
const SHARED_BYTES_MAX: u64 = 4 << 30;

impl Default for Limits {
    fn default() -> Self {
        // The defaults are large enough for a JDK or a machine learning model, but small enough to
        // stop a decompression bomb.
        Limits {
            fetched_bytes: 64 << 30,
            unpacked_bytes: 64 << 30,
            shared_bytes: SHARED_BYTES_MAX,
            entries: 1_000_000,
            stall_timeout: Duration::from_secs(60),
            minimum_speed: MINIMUM_SPEED,
        }
    }
}

/// The fetcher. Calls block the calling thread and may run concurrently.
#[derive(Clone, Debug, Default)]
pub struct Fetcher {
    limits: Limits,
    hidden: Arc<[PathBuf]>,
    fetches: Fetches,
    large_archives: LargeArchives,
    /// The image store, which also holds the fetcher cache. With `None`, every task downloads its
    /// own files.
    cache: Option<Images>,
}

/// Counts the outcomes of fetches with at least one URI. Clones share the counters.
#[derive(Clone, Debug, Default)]
pub struct Fetches {
    pub succeeded: Counter,
    /// Number of failed fetches. As in Mesos, this includes cancelled fetches.
    pub failed: Counter,
}

/// State shared by all steps of one fetch.
struct Context<'a> {
    limits: Limits,
    hidden: &'a [PathBuf],
    cancel: &'a CancellationToken,
    tenant: &'a Tenant,
    large_archives: &'a LargeArchives,
}

impl Context<'_> {
    fn check_cancelled(&self) -> Result<(), FetchFault> {
        if self.cancel.is_cancelled() {
            return Err(FetchFault::Cancelled);
        }
        Ok(())
    }
}

impl Fetcher {
    /// Creates a fetcher that refuses to fetch the paths in `hidden` and everything below them.
    pub fn new(limits: Limits, hidden: Vec<PathBuf>) -> Fetcher {
        Fetcher { limits, hidden: hidden.into(), ..Fetcher::default() }
    }

    /// Enables the fetcher cache: URIs with `cache: true` are kept in the image store.
    #[must_use]
    pub fn with_cache(self, store: Images) -> Fetcher {
        Fetcher { cache: Some(store), ..self }
    }

    pub fn fetches(&self) -> &Fetches {
        &self.fetches
    }

    /// Fetches each URI into `sandbox`, in order, and returns the paths relative to the sandbox.
    ///
    /// `user` (`None`: the agent's user) becomes the owner of the files and must be able to read
    /// local sources. `tenant` selects the cache and the limits. Cancelling the token `cancel`
    /// aborts the call within about 250 ms.
    ///
    /// # Errors
    /// Returns the error of the first URI that fails. Files fetched earlier stay in the sandbox.
    pub fn fetch<'a>(
        &self,
        uris: impl IntoIterator<Item = &'a Uri>,
        sandbox: &Path,
        user: Option<FileAccess<'_>>,
        tenant: &Tenant,
        cancel: &CancellationToken,
    ) -> Result<Vec<PathBuf>, FetchError> {
        let context = self.context(tenant, cancel);
        let mut evictor = Evictor::new(cancel);
        let fetch = |uri: &Uri| {
            let fetched = Tree::open(sandbox, user).and_then(|tree| {
                fetch_one(uri, &tree, user, self.cache.as_ref(), &mut evictor, &context)
            });
            fetched.map_err(|fault| FetchError { uri: source::redacted(&uri.value), fault })
        };
        let fetched: Result<Vec<PathBuf>, FetchError> = uris.into_iter().map(fetch).collect();

        match &fetched {
            Ok(files) if files.is_empty() => {}
            Ok(_) => self.fetches.succeeded.inc(),
            Err(_) => self.fetches.failed.inc(),
        }
        fetched
    }

    fn context<'a>(&'a self, tenant: &'a Tenant, cancel: &'a CancellationToken) -> Context<'a> {
        Context {
            limits: self.limits,
            hidden: &self.hidden,
            cancel,
            tenant,
            large_archives: &self.large_archives,
        }
    }
}

/// Returns the path of the fetched file, relative to the sandbox.
fn output_path(uri: &Uri, source: &Source) -> Result<PathBuf, FetchFault> {
    let name = match uri.output_file.as_deref() {
        Some(name) => tree::confined_path(name.as_bytes())
            .map_err(|rule| FetchFault::OutputFile { name: name.to_owned(), rule })?,
        None => PathBuf::from(source.file_name()?),
    };
    if name.as_os_str().is_empty() {
        return Err(FetchFault::OutputFile {
            name: uri.output_file.clone().unwrap_or_default(),
            rule: PathFault::NoFile,
        });
    }
    Ok(name)
}

/// Returns the format of the file at `path`, if `uri` asks to unpack it.
fn archive_kind(uri: &Uri, path: &Path) -> Option<Kind> {
    if uri.extract() && !uri.executable() { Kind::from_path(path) } else { None }
}

fn fetch_one(
    uri: &Uri,
    tree: &Tree,
    user: Option<FileAccess<'_>>,
    cache: Option<&Images>,
    evictor: &mut Evictor<'_>,
    context: &Context<'_>,
) -> Result<PathBuf, FetchFault> {
    let source = Source::parse(&uri.value)?;
    let name = output_path(uri, &source)?;
    let file = tree.create_file(&name)?;

    let to = Destination::Sandbox { file: &file, path: &name };
    let mode = match cache {
        Some(store) if uri.cache() && source.is_remote() => {
            cache::download(store, &uri.value, &source, to, user, context)?
        }
        _ => download::download(&source, to, user, context)?,
    };

    let executable = uri.executable();
    tree.finish_file(&file, &name, if executable { 0o755 } else { mode }, None)?;
    // Mesos leaves a Debian package alone, so only `shared_uris`, which Mesos lacks, unpack it.
    if let Some(kind) = archive_kind(uri, &name)
        && (kind != Kind::Deb || tree.is_shared())
    {
        let input = file.try_clone().map_err(FetchFault::ReadSource)?;
        archive::unpack(kind, input, &name, tree, evictor, context)?;
    }

    // Evict an archive only after unpacking it, because reading would cache it again.
    evictor.add(file, &name)?;
    evictor.flush()?;
    Ok(name)
}
