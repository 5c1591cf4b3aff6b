//! The refusals and evictions for lack of room, as operators learn of them.

use std::collections::BTreeMap;
use std::fmt;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::limits::{OVERLOAD_MEMORY, OVERLOADS_MAX};
use crate::{Owner, Totals};

/// A way in which a router has lacked room. Its text continues "The router …". The gravest come
/// first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Overload {
    /// A request was refused, because its app has used up its share.
    AppRequests(Owner),
    /// A request was refused, because the apps of its role together have used up their share.
    RoleRequests(Owner),
    /// New clients had to wait, because no connection was free or idle.
    Full,
    /// A request was refused, because its client has used up its share.
    ClientRequests(Owner),
    /// A connection was refused, because its client has used up its share.
    ClientConnections,
    /// A request for this owner has replaced a request of a larger client, app or role.
    SurplusRequests(Owner),
    /// A request for this owner has replaced a stalled request.
    StalledRequests(Owner),
    /// A new connection has replaced an idle connection.
    IdleConnections,
}

#[derive(Debug, Default)]
pub(crate) struct Overloads(Mutex<History>);

#[derive(Debug, Default)]
struct History {
    latest: BTreeMap<Overload, Instant>,
    totals: Totals,
}

impl Overload {
    /// Returns the owner whose requests lacked room, or `None` if connections did.
    pub fn owner(&self) -> Option<&Owner> {
        match self {
            Self::AppRequests(owner)
            | Self::RoleRequests(owner)
            | Self::ClientRequests(owner)
            | Self::SurplusRequests(owner)
            | Self::StalledRequests(owner) => Some(owner),
            Self::Full | Self::ClientConnections | Self::IdleConnections => None,
        }
    }
}

impl fmt::Display for Overload {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AppRequests(owner) => {
                write!(formatter, "refuses requests for {owner}: the app has used up its share")
            }
            Self::RoleRequests(owner) => {
                write!(formatter, "refuses requests for {owner}: the role has used up its share")
            }
            Self::Full => formatter.write_str("makes new clients wait: all connections are in use"),
            Self::ClientRequests(owner) => {
                write!(formatter, "refuses requests for {owner}: a client has used up its share")
            }
            Self::ClientConnections => {
                formatter.write_str("refuses connections: a client has used up its share")
            }
            Self::SurplusRequests(owner) => {
                write!(formatter, "ends requests of heavy users to make room for {owner}")
            }
            Self::StalledRequests(owner) => {
                write!(formatter, "ends stalled requests to make room for {owner}")
            }
            Self::IdleConnections => formatter.write_str("closes idle connections to make room"),
        }
    }
}

impl Overloads {
    pub(crate) fn record(&self, overload: Overload) {
        let History { latest, totals } = &mut *self.0.lock();
        match overload {
            Overload::AppRequests(_) | Overload::RoleRequests(_) | Overload::ClientRequests(_) => {
                totals.refused_requests += 1;
            }
            Overload::ClientConnections => totals.refused_connections += 1,
            Overload::SurplusRequests(_) | Overload::StalledRequests(_) => {
                totals.evicted_requests += 1;
            }
            Overload::IdleConnections => totals.evicted_connections += 1,
            Overload::Full => {}
        }

        latest.insert(overload, Instant::now());
        if latest.len() > OVERLOADS_MAX {
            latest.pop_last();
        }
    }

    pub(crate) fn recent(&self, now: Instant) -> Vec<Overload> {
        let latest = &mut self.0.lock().latest;
        latest.retain(|_, seen_at| now < *seen_at + OVERLOAD_MEMORY);
        latest.keys().cloned().collect()
    }

    /// Returns the numbers of refusals and evictions. The other fields are 0.
    pub(crate) fn totals(&self) -> Totals {
        self.0.lock().totals
    }
}
