//! [`Index`], which finds the route of a request.

use std::sync::Arc;

use foldhash::{HashMap, HashSet};

use super::Entry;
use crate::error::ProxyError;
use crate::route::normalize_host;
use crate::{RouteKey, path};

#[derive(Debug, Default)]
pub(super) struct Index {
    /// The routes by the text of their keys.
    routes: HashMap<Vec<u8>, Arc<Entry>>,
    /// Number of routes with a path, for each host that has such a route.
    path_counts: HashMap<String, usize>,
    /// The hosts of the TLS routes.
    tls_hosts: HashSet<String>,
    /// Length of the longest key so far. It bounds the work for a path with thousands of segments.
    key_bytes_max: usize,
}

impl Index {
    /// Adds a route whose key is new.
    pub(super) fn insert(&mut self, entry: Arc<Entry>) {
        if let Some(host) = host_of_path_route(&entry.key) {
            *self.path_counts.entry(host.to_owned()).or_default() += 1;
        }
        if let RouteKey::Tls { host } = &entry.key {
            self.tls_hosts.insert(host.clone());
        }

        let text = entry.key.to_string().into_bytes();
        self.key_bytes_max = self.key_bytes_max.max(text.len());
        self.routes.insert(text, entry);
    }

    pub(super) fn remove(&mut self, key: &RouteKey) -> Option<Arc<Entry>> {
        let entry = self.routes.remove(key.to_string().as_bytes())?;

        if let Some(host) = host_of_path_route(&entry.key)
            && let Some(count) = self.path_counts.get_mut(host)
        {
            *count -= 1;
            if *count == 0 {
                self.path_counts.remove(host);
            }
        }
        if let RouteKey::Tls { host } = key {
            self.tls_hosts.remove(host);
        }
        Some(entry)
    }

    pub(super) fn get(&self, key: &RouteKey) -> Option<&Arc<Entry>> {
        self.routes.get(key.to_string().as_bytes())
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = &Arc<Entry>> {
        self.routes.values()
    }

    pub(super) fn has_tls_routes(&self) -> bool {
        !self.tls_hosts.is_empty()
    }

    /// Returns the route of a request.
    pub(super) fn find(
        &self,
        host: &str,
        path: &str,
        is_tls: bool,
    ) -> Result<&Arc<Entry>, ProxyError> {
        // A browser reuses the connection of another host if its certificate covers both hosts.
        let host = normalize_host(host);
        if is_tls && self.tls_hosts.contains(&host) {
            return Err(ProxyError::Misdirected);
        }

        // If one route serves the whole host, no path can leave that route. The path then belongs
        // to the app, which may allow `..` in the key of an object.
        if !self.path_counts.contains_key(&host) {
            return self.routes.get(host.as_bytes()).ok_or(ProxyError::NoRoute);
        }

        let key = path::lookup_key(host, path)?;
        let mut prefixes = path::prefixes(&key).filter(|prefix| prefix.len() <= self.key_bytes_max);
        let route =
            prefixes.find_map(|prefix| self.routes.get(prefix)).ok_or(ProxyError::NoRoute)?;

        // URL parsers read `//api/admin` as the path `/admin` of a host `api`, which is outside of
        // the route `/api`.
        if matches!(path.as_bytes(), [b'/', b'/' | b'\\', ..])
            && host_of_path_route(&route.key).is_some()
        {
            return Err(ProxyError::DoubleSlash);
        }
        Ok(route)
    }
}

/// Returns the host of a route that serves only a part of that host.
fn host_of_path_route(key: &RouteKey) -> Option<&str> {
    match key {
        RouteKey::Http { host, path } if path != "/" => Some(host),
        _ => None,
    }
}
