//! Fetches `shared_uris` into a directory of the cache. The files belong to the agent's user, and
//! only the agent writes them.
//!
//! Tasks with the same list, principal, role and user share the directory, and mount it read-only
//! at `shared-files`. The sources are never checked for changes, so each URI should have a
//! checksum. The files do not count towards a task's disk limit, and expire like cached files.

use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use mezzo_agent_container::Tenant;
use mezzo_agent_images::{CacheError, Images};
use mezzo_agent_sys::FileAccess;
use mezzo_proto::v1::command_info::Uri;
use tokio_util::sync::CancellationToken;

use crate::page_cache::Evictor;
use crate::tree::Tree;
use crate::{FetchError, Fetcher, SharedError, fetch_one, source};

/// Minimum size that an entry counts for, so that the number of empty files is limited too.
const ENTRY_BYTES_MIN: u64 = 4096;

/// A container's request for a shared directory.
#[derive(Clone, Copy, Debug)]
pub struct SharedRequest<'a> {
    /// The name under which [`Images::release`] ends the use of the directory.
    pub holder: &'a str,
    pub uris: &'a [Uri],
    /// The user who must be able to read local sources.
    pub user: FileAccess<'a>,
    pub tenant: &'a Tenant,
}

impl SharedRequest<'_> {
    /// The key includes the tenant, who could plant outdated files, and the user, who may read
    /// private local files.
    fn key(&self) -> String {
        let FileAccess { uid, gid, groups } = self.user;
        let Tenant { principal, role } = self.tenant;
        let uris = self.uris.iter();
        let uris = uris.map(|uri| (&uri.value, &uri.output_file, uri.executable(), uri.extract()));
        format!("{:?}", (uid, gid, groups, principal, role, Vec::from_iter(uris)))
    }
}

impl Fetcher {
    /// Returns the directory of `store` that has the requested files, and fetches them if it does
    /// not exist. `report` receives the number of fetched URIs.
    ///
    /// # Errors
    /// A URI fails, the files exceed [`Limits::shared_bytes`](crate::Limits::shared_bytes), or the
    /// store fails.
    pub fn fetch_shared(
        &self,
        store: &Images,
        request: SharedRequest<'_>,
        report: impl FnMut(usize),
        cancel: &CancellationToken,
    ) -> Result<PathBuf, CacheError<SharedError>> {
        let fill = |directory: &Path| self.fill(directory, request, report, cancel);
        let held =
            store.hold_directory(request.holder, &request.key(), &|| cancel.is_cancelled(), fill);
        match &held {
            Ok(_) => self.fetches.succeeded.inc(),
            Err(_) => self.fetches.failed.inc(),
        }
        held
    }

    /// Returns the size of the filled directory.
    fn fill(
        &self,
        directory: &Path,
        request: SharedRequest<'_>,
        mut report: impl FnMut(usize),
        cancel: &CancellationToken,
    ) -> Result<u64, SharedError> {
        let limit = self.limits.shared_bytes;
        let mut context = self.context(request.tenant, cancel);
        context.limits.fetched_bytes = limit;
        context.limits.unpacked_bytes = limit;

        let mut evictor = Evictor::new(cancel);
        let mut bytes = 0;
        for (done, uri) in request.uris.iter().enumerate() {
            report(done);
            let fetched = Tree::open_shared(directory).and_then(|tree| {
                fetch_one(
                    uri,
                    &tree,
                    Some(request.user),
                    self.cache.as_ref(),
                    &mut evictor,
                    &context,
                )
            });
            fetched.map_err(|fault| FetchError { uri: source::redacted(&uri.value), fault })?;

            // The limit covers all URIs together, so measure the whole directory again.
            bytes = 0;
            walk(directory, cancel, |_, metadata| {
                bytes += metadata.len().max(ENTRY_BYTES_MIN);
                Ok(())
            })?;
            if bytes > limit {
                return Err(SharedError::TooLarge { limit });
            }
        }

        walk(directory, cancel, seal)?;
        Ok(bytes)
    }
}

/// Lets all users read an entry and only its owner write it, whatever the archive says, and syncs
/// the entry.
fn seal(path: &Path, metadata: &Metadata) -> io::Result<()> {
    if metadata.is_symlink() {
        return Ok(());
    }
    let is_executable = metadata.permissions().mode() & 0o111 != 0;
    fs::set_permissions(path, Permissions::from_mode(if is_executable { 0o755 } else { 0o644 }))?;
    File::open(path)?.sync_all()
}

/// Visits `root` and all entries below it, without following symbolic links.
fn walk(
    root: &Path,
    cancel: &CancellationToken,
    mut visit: impl FnMut(&Path, &Metadata) -> io::Result<()>,
) -> io::Result<()> {
    visit(root, &root.symlink_metadata()?)?;
    let mut ancestors = vec![fs::read_dir(root)?];
    while let Some(entries) = ancestors.last_mut() {
        if cancel.is_cancelled() {
            return Err(io::ErrorKind::Interrupted.into());
        }
        let Some(entry) = entries.next() else {
            ancestors.pop();
            continue;
        };

        let path = entry?.path();
        let metadata = path.symlink_metadata()?;
        visit(&path, &metadata)?;
        if metadata.is_dir() {
            ancestors.push(fs::read_dir(path)?);
        }
    }
    Ok(())
}
