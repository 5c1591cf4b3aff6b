//! Limits the threads that look up host names for image pulls and file downloads.
//!
//! `getaddrinfo` cannot be interrupted, so its thread outlives a cancelled request. Without a
//! limit, a framework could use up the agent's threads by launching and killing tasks that name a
//! host whose name server does not answer.

use std::net::ToSocketAddrs;

use mezzo_permits::NestedPermits;
use mezzo_types::top_level_role;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};

use crate::sync::{blocking, with_permit};

/// Maximum number of concurrent requests per principal. A request counts while it waits for a
/// response, and a cancelled request counts until its lookup ends. The limit is twice the number of
/// fetches that a principal may run, so only cancelled requests can cause a principal to reach it.
const REQUESTS_PER_PRINCIPAL: usize = 64;
/// Maximum number of a principal's concurrent requests for one top-level role. The rest is left for
/// the other roles.
const REQUESTS_PER_ROLE: usize = 48;

/// The system's resolver for host names. The image pull or [`LookupLimits::run`] call that starts a
/// lookup counts against its concurrency limit until the lookup ends, even if the pull or call is
/// cancelled.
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
pub struct LookupLimits(NestedPermits<String, String>);

impl Default for LookupLimits {
    fn default() -> Self {
        LookupLimits(NestedPermits::new(REQUESTS_PER_PRINCIPAL, REQUESTS_PER_ROLE))
    }
}

impl LookupLimits {
    /// Waits until `principal` and its `role` are below their limits, and then runs `request`,
    /// whose client must use [`NameResolver`].
    pub async fn run<F: Future>(&self, principal: &str, role: &str, request: F) -> F::Output {
        let permit = self.0.acquire(principal.to_owned(), top_level_role(role).to_owned()).await;
        with_permit(permit, request).await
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
    fn lookups_of_cancelled_requests_delay_only_their_role() {
        let runtime = Builder::new_current_thread().max_blocking_threads(1).build().unwrap();
        let _context = runtime.enter();
        // Occupy the only blocking thread, so that no lookup can end.
        let (release, released) = mpsc::channel::<()>();
        runtime.spawn_blocking(move || released.recv().is_ok());

        let limits = LookupLimits::default();
        for _ in 0..REQUESTS_PER_ROLE {
            assert_eq!(limits.run("a", "shop", resolves_localhost()).now_or_never(), None);
        }
        assert_eq!(limits.run("a", "shop/more", ready(())).now_or_never(), None);
        assert_eq!(limits.run("a", "bank", ready(())).now_or_never(), Some(()));
        assert_eq!(limits.run("b", "shop", ready(())).now_or_never(), Some(()));

        drop(release);
        assert!(runtime.block_on(limits.run("a", "shop", resolves_localhost())));
    }
}
