//! The responses of a route by backend, path and status. They are counted only on request.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use http::StatusCode;
use http::uri::Authority;
use parking_lot::Mutex;

use crate::RouteKey;
use crate::limits::PATH_HASHES;

/// The properties by which responses are counted.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ResponseKind {
    /// The backend that the request has reached.
    pub backend: Authority,
    /// 0 for the route's own path, and otherwise a hash that is the same in all routers.
    pub path: u8,
    /// 502 if the backend has not answered.
    pub status: StatusCode,
}

#[derive(Debug, Default)]
pub(crate) struct Tally {
    is_on: AtomicBool,
    counts: Mutex<HashMap<ResponseKind, u64>>,
}

impl Tally {
    pub(crate) fn count(
        &self,
        route: &RouteKey,
        backend: &Authority,
        path: &str,
        status: StatusCode,
    ) {
        if self.is_on.load(Relaxed) {
            let kind = ResponseKind { backend: backend.clone(), path: hash(route, path), status };
            *self.counts.lock().entry(kind).or_default() += 1;
        }
    }

    /// Returns the counts since the previous call, and starts or stops counting.
    pub(crate) fn take(&self, keeps_counting: bool) -> Vec<(ResponseKind, u64)> {
        self.is_on.store(keeps_counting, Relaxed);
        Vec::from_iter(std::mem::take(&mut *self.counts.lock()))
    }
}

fn hash(route: &RouteKey, path: &str) -> u8 {
    if matches!(route, RouteKey::Http { path: own, .. } if own == path) {
        return 0;
    }
    let hash = path.bytes().fold(0, |hash, byte| (hash * 31 + u32::from(byte)) % PATH_HASHES);
    1 + hash as u8
}
