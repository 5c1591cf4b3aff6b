//! Limits the threads that look up host names for image pulls and file downloads.
//!
//! `getaddrinfo` cannot be interrupted, so its thread outlives a cancelled request. Without a limit, a framework could
//! use up the agent's threads by launching and killing tasks that name a host whose name server does not answer.

use std::net::ToSocketAddrs;

use mezzo_permits::Permits;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};

use crate::sync::{blocking, with_permit};

/// Maximum number of concurrent requests per principal. A request counts while it waits for a response, and a cancelled
/// request counts until its lookup ends. The limit is twice the number of fetches that a principal may run, so only
/// cancelled requests can cause a principal to reach it.
const REQUESTS_PER_PRINCIPAL: usize = 64;

/// The system's resolver for host names. The image pull or [`LookupLimits::run`] call that starts a lookup counts
/// against its concurrency limit until the lookup ends, even if the pull or call is cancelled.
pub struct NameResolver;

impl Resolve for NameResolver {
    fn resolve(&self, name: Name) -> Resolving {
        // The HTTP client replaces port 0 with the port of the URL.
        let lookup = blocking(move || (name.as_str(), 0_u16).to_socket_addrs());
        Box::pin(async move {
            let addresses: Addrs = Box::new(lookup.await?);
            Ok(addresses)
        })
    }
}

/// Limits the lookups of each principal's file downloads. Image pulls have their own limit.
pub struct LookupLimits<P>(Permits<P>);

impl<P: Ord> Default for LookupLimits<P> {
    fn default() -> Self {
        LookupLimits(Permits::new(REQUESTS_PER_PRINCIPAL))
    }
}

impl<P: Ord> LookupLimits<P> {
    /// Waits until `principal` is below its limit, and then runs `request`, whose client must use [`NameResolver`].
    pub async fn run<F: Future>(&self, principal: P, request: F) -> F::Output {
        with_permit(self.0.acquire(principal, 1).await, request).await
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;
    use std::sync::mpsc;

    use futures::FutureExt;
    use tokio::runtime::Builder;

    use super::*;

    async fn resolves_localhost() -> bool {
        NameResolver.resolve("localhost".parse().unwrap()).await.is_ok()
    }

    #[test]
    fn lookups_of_cancelled_requests_delay_only_their_principal() {
        let runtime = Builder::new_current_thread().max_blocking_threads(1).build().unwrap();
        let _context = runtime.enter();
        // Occupy the only blocking thread, so that no lookup can end.
        let (release, released) = mpsc::channel::<()>();
        runtime.spawn_blocking(move || released.recv().is_ok());
        let limits = LookupLimits::default();
        for _ in 0..REQUESTS_PER_PRINCIPAL {
            assert_eq!(limits.run(Some("a"), resolves_localhost()).now_or_never(), None);
        }
        assert_eq!(limits.run(Some("a"), ready(())).now_or_never(), None);
        assert_eq!(limits.run(Some("b"), ready(())).now_or_never(), Some(()));
        drop(release);
        assert!(runtime.block_on(limits.run(Some("a"), resolves_localhost())));
    }
}
