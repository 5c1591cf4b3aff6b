//! A connection that was let in, and whether it has requests.

use std::sync::{Arc, Mutex, MutexGuard};

use mezzo_access::Authenticated;
use tokio::sync::Notify;

use crate::gate::{ConnectionLimiter, lock};

/// A connection that was let in; leaves when dropped.
#[derive(Debug)]
pub(crate) struct Admitted {
    gate: ConnectionLimiter,
    leave: Arc<Notify>,
    authenticated: Authenticated,
    place: Mutex<Place>,
}

#[derive(Debug)]
struct Place {
    /// Requests that have not been answered in full.
    busy: usize,
    /// The key in the gate's departures, while this connection may be told to go.
    departure: Option<u64>,
    /// Requests so far.
    requests: u64,
}

impl Admitted {
    pub(crate) fn new(gate: ConnectionLimiter) -> Arc<Admitted> {
        let (leave, authenticated) = (Arc::new(Notify::new()), Authenticated::default());
        let departure = gate.departures(|departures| match gate.needs_authentication() {
            true => departures.add_unauthenticated(&authenticated, &leave),
            false => departures.add_idle(&leave),
        });
        let place = Mutex::new(Place { busy: 0, departure: Some(departure), requests: 0 });
        Arc::new(Admitted { gate, leave, authenticated, place })
    }

    /// Resolves when this connection must make room.
    pub(crate) async fn told_to_leave(&self) {
        self.leave.notified().await;
    }

    /// A request has come; it is over when the guard is dropped.
    pub(crate) fn request(self: &Arc<Self>) -> Busy {
        let mut place = self.place();
        place.busy += 1;
        place.requests += 1;
        if !self.is_unauthenticated() {
            self.stay(&mut place);
        }
        Busy { admitted: Arc::clone(self) }
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.place().busy > 0
    }

    /// Whether this connection has nothing to finish when it is told to go.
    pub(crate) fn may_leave(&self) -> bool {
        self.is_unauthenticated() || !self.is_busy()
    }

    /// Whether callers have to authenticate and nobody has on this connection.
    pub(crate) fn is_unauthenticated(&self) -> bool {
        self.gate.needs_authentication() && !self.authenticated.is_recorded()
    }

    /// For the extensions of each request: whoever checks the caller records there that it has authenticated.
    pub(crate) fn authenticated(&self) -> Authenticated {
        self.authenticated.clone()
    }

    /// Requests so far.
    pub(crate) fn requests(&self) -> u64 {
        self.place().requests
    }

    pub(crate) fn gate(&self) -> &ConnectionLimiter {
        &self.gate
    }

    /// Takes this connection out of those that may be told to go.
    fn stay(&self, place: &mut Place) {
        if let Some(key) = place.departure.take() {
            self.gate.departures(|departures| departures.remove(key));
        }
    }

    /// Notes that this connection has no request any more.
    fn settle(&self, place: &mut Place) {
        self.stay(place);
        let departure = self.gate.departures(|departures| departures.add_idle(&self.leave));
        place.departure = Some(departure);
    }

    fn place(&self) -> MutexGuard<'_, Place> {
        lock(&self.place)
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        self.stay(&mut self.place());
        self.gate.left();
    }
}

/// A request under way.
#[derive(Debug)]
pub(crate) struct Busy {
    admitted: Arc<Admitted>,
}

impl Drop for Busy {
    fn drop(&mut self) {
        let mut place = self.admitted.place();
        place.busy -= 1;
        if place.busy == 0 && !self.admitted.is_unauthenticated() {
            self.admitted.settle(&mut place);
        }
    }
}
