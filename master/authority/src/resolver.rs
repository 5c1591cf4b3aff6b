//! Looks up the host names of joining machines.

use std::collections::BTreeMap;
use std::net::{IpAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

/// Maximum number of lookups at once. Each blocks a thread for as long as the name's server likes.
const LOOKUPS_MAX: usize = 32;
/// Time after which a name counts as unknown; enough for the system to try a second name server.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(8);

#[derive(Debug)]
pub(crate) struct Resolver {
    permits: Arc<Semaphore>,
}

impl Resolver {
    pub(crate) fn new() -> Self {
        Self { permits: Arc::new(Semaphore::new(LOOKUPS_MAX)) }
    }

    /// Returns the addresses of the names among `hosts`. Omits the names that do not resolve.
    pub(crate) async fn resolve(&self, hosts: &[String]) -> BTreeMap<String, Vec<IpAddr>> {
        let mut lookups = Vec::new();
        for name in hosts.iter().filter(|host| host.parse::<IpAddr>().is_err()) {
            lookups.push(timeout(LOOKUP_TIMEOUT, self.look_up(name.clone())));
        }
        join_all(lookups).await.into_iter().filter_map(|lookup| lookup.ok()?).collect()
    }

    async fn look_up(&self, name: String) -> Option<(String, Vec<IpAddr>)> {
        let permit = Arc::clone(&self.permits).acquire_owned().await.ok()?;
        let lookup = spawn_blocking(move || {
            // The timeout does not end this thread.
            let _permit = permit;
            let addresses = (name.as_str(), 0_u16).to_socket_addrs().ok()?;
            Some((name, addresses.map(|address| address.ip().to_canonical()).collect()))
        });
        lookup.await.ok()?
    }
}
