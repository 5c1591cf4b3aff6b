//! Resolves the names of the cluster network.
//!
//! Tasks have a search domain below `mezzo.internal`, so resolvers also ask for names such as
//! `example.org.shop.mezzo.internal`. Such a query must get a prompt NXDOMAIN even without a
//! master, because musl and Go can end their search after any other error.

use std::sync::Arc;
use std::time::Duration;

use mezzo_proto::internal::v1::Instance;
use tokio::time::timeout;

use crate::answer;
use crate::cache::{Cache, Key};
use crate::stable_names::StableNames;

/// Time for which an unknown name waits for the master's table of stable addresses.
const SYNC_TIMEOUT: Duration = Duration::from_secs(2);
/// Time after which a name that is unrelated to every stable address counts as missing, if the
/// master is silent.
const UNRELATED_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the stable address of a name, or else its instances, or `None` if they are unknown.
pub(crate) async fn resolve(
    name: &str,
    stable_names: &StableNames,
    cache: &Arc<Cache>,
    may_look_up: impl FnOnce() -> bool,
) -> Option<Arc<[Instance]>> {
    let key = Key::Cluster(name.to_owned());
    if !stable_names.covers(name) && !cache.contains(&key) {
        // A client that resolves a name only once must not get instances just before the stable
        // address arrives.
        timeout(SYNC_TIMEOUT, stable_names.synced()).await.ok();
    }

    if let Some(address) = stable_names.address_of(name) {
        return Some(Arc::new([answer::instance_at(address.into())]));
    }
    if stable_names.covers(name) {
        return cache.get(&key, may_look_up).await;
    }

    let lookup = cache.get(&key, || cache.has_master() && may_look_up());
    Some(timeout(UNRELATED_TIMEOUT, lookup).await.ok().flatten().unwrap_or_default())
}
