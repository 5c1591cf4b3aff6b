//! A worker's unused connections to backends.
//!
//! hyper's pooling client cannot open a connection without committing a request to it, which a race
//! of connects needs.

use std::cell::RefCell;
use std::rc::Rc;

use foldhash::HashMap;
use http::Version;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep_until};

use crate::endpoint::Endpoint;
use crate::limits::{POOL_CONNECTIONS_MAX, POOL_SWEEP_PAUSE, POOL_TIMEOUT};
use crate::link::Link;

/// The links by endpoint and protocol, oldest first. A task closes expired links for as long as the
/// map has a key.
#[derive(Clone, Default)]
pub(crate) struct Pool(Rc<RefCell<HashMap<Key, Vec<Unused>>>>);

type Key = (u64, Version);

struct Unused {
    link: Box<Link>,
    expiry: Instant,
}

impl Pool {
    /// Takes the newest link that is still open.
    pub(crate) fn take(
        &self,
        endpoint: &Endpoint,
        version: Version,
        now: Instant,
    ) -> Option<Box<Link>> {
        let mut pool = self.0.borrow_mut();
        let unused = pool.get_mut(&(endpoint.id, version))?;
        loop {
            let Unused { mut link, expiry } = unused.pop()?;
            link.drive();
            if link.is_ready() && now < expiry {
                return Some(link);
            }
        }
    }

    pub(crate) fn put(&self, endpoint: &Endpoint, link: Box<Link>, now: Instant) {
        let mut pool = self.0.borrow_mut();
        if pool.is_empty() {
            spawn_local(self.clone().sweep());
        }
        let unused = pool.entry((endpoint.id, link.version())).or_default();
        if unused.len() < POOL_CONNECTIONS_MAX {
            unused.push(Unused { link, expiry: now + POOL_TIMEOUT });
        }
    }

    async fn sweep(self) {
        while let Some(expiry) = self.close_expired() {
            sleep_until(expiry + POOL_SWEEP_PAUSE).await;
        }
    }

    /// Returns the next expiry, or `None` if the pool is now empty.
    fn close_expired(&self) -> Option<Instant> {
        let now = Instant::now();
        let mut pool = self.0.borrow_mut();
        pool.retain(|_, links| {
            links.retain(|unused| now < unused.expiry);
            !links.is_empty()
        });
        pool.values().flatten().map(|unused| unused.expiry).min()
    }
}
