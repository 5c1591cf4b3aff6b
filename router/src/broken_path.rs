//! The backends that should be ready, but to which the router cannot connect.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::health::{Contact, Rank};
use crate::table::{Entry, Table};
use crate::{Owner, RouteKey};

/// The ports of one route on one machine, to which connects keep failing in the same way.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokenPath {
    /// The app of the route.
    pub owner: Owner,
    /// The address or name of the machine.
    pub host: String,
    /// The ports of the backends.
    pub ports: BTreeSet<u16>,
    /// True if the connects are refused, and false if they get no answer.
    pub is_refused: bool,
    /// True if no other backend of the route accepts connections.
    pub fails_clients: bool,
}

/// The routes with a failed probe, so that a report need not visit all routes.
#[derive(Debug, Default)]
pub(crate) struct FailingRoutes(Mutex<BTreeSet<Arc<RouteKey>>>);

impl FailingRoutes {
    pub(crate) fn insert(&self, route: &Arc<RouteKey>) {
        self.0.lock().insert(Arc::clone(route));
    }

    /// Returns the broken paths, gravest first. Forgets the other routes until a probe fails again.
    pub(crate) fn broken_paths(&self, table: &Table, now: Instant) -> Vec<BrokenPath> {
        let mut all = Vec::new();
        self.0.lock().retain(|key| {
            let paths = table.get(key).map(|route| paths_of(&route, now)).unwrap_or_default();
            let is_failing = !paths.is_empty();
            all.extend(paths);
            is_failing
        });

        all.sort_by_key(|path| !path.fails_clients);
        all
    }
}

fn paths_of(route: &Entry, now: Instant) -> Vec<BrokenPath> {
    let backends = route.balancer.backends();
    let fails_clients =
        backends.iter().all(|backend| backend.rank(now).is_none_or(|rank| rank == Rank::Down));

    let mut by_path = BTreeMap::<_, BTreeSet<u16>>::new();
    for backend in &backends {
        if let Some(contact) = backend.path_failure(now) {
            let path = (backend.address().host().to_owned(), contact == Contact::Refused);
            by_path.entry(path).or_default().extend(backend.address().port_u16());
        }
    }

    let owner = route.account.read().owner.clone();
    let paths = by_path.into_iter().map(|((host, is_refused), ports)| BrokenPath {
        owner: owner.clone(),
        host,
        ports,
        is_refused,
        fails_clients,
    });
    paths.collect()
}
