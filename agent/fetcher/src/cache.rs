//! The fetcher cache. As in Mesos, a cached file is never checked for changes: a new version needs
//! a new URI.

use std::fs::File;

use mezzo_agent_container::Tenant;
use mezzo_agent_images::{CacheError, Images};
use mezzo_agent_sys::FileAccess;
use sha2::{Digest, Sha256};

use crate::Context;
use crate::download::{self, Destination, WEB_MODE};
use crate::error::FetchFault;
use crate::source::Source;

/// Copies the content of `uri` from the fetcher cache to `to`. If the cache lacks the URI, first
/// fills the cache with [`download::download`].
pub(crate) fn download(
    store: &Images,
    uri: &str,
    source: &Source,
    to: Destination<'_>,
    user: Option<FileAccess<'_>>,
    context: &Context<'_>,
) -> Result<u32, FetchFault> {
    // The key includes the user and the whole tenant, so that one tenant cannot plant an outdated
    // file for another tenant. The key is hashed because the URI may contain a password.
    let Tenant { principal, role } = context.tenant;
    let key = Sha256::digest(format!("{:?}", (user.map(|user| user.uid), principal, role, uri)));

    let is_cancelled = || context.check_cancelled().is_err();
    let fill = |entry: &File| {
        download::download(source, Destination::Cache(entry), user, context).map(drop)
    };
    let cached =
        store.cached_file(&hex::encode(key), &is_cancelled, fill).map_err(|error| match error {
            CacheError::Fill(fault) => fault,
            CacheError::Cancelled => FetchFault::Cancelled,
            CacheError::Store(error) => FetchFault::Cache(error),
        })?;

    download::copy_file(&mut cached.open().map_err(FetchFault::ReadSource)?, to, context)?;
    Ok(WEB_MODE)
}
