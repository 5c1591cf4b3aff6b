//! The state that the parts of the daemon share.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use mezzo_router::{Limits, Router};
use mezzo_router_protocol::{RouteProblem, RouterInfo};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::certificates::Certificates;
use crate::comparisons::Comparisons;
use crate::leader::Leader;
use crate::listeners::Listeners;
use crate::reports::Reports;
use crate::routes::Routes;
use crate::store::Store;

const NO_CERTIFICATES: &str =
    "gets no certificates; the app scheduler sends keys only over TLS or on loopback";

pub(crate) struct Node {
    pub(crate) info: RouterInfo,
    pub(crate) limits: Limits,
    pub(crate) router: Router,
    pub(crate) routes: Mutex<Routes>,
    pub(crate) certificates: Arc<Certificates>,
    pub(crate) listeners: Mutex<Listeners>,
    pub(crate) store: Store,
    pub(crate) reports: Reports,
    pub(crate) comparisons: Comparisons,
    /// The leader whose stream is open and has delivered all routes.
    pub(crate) leader: watch::Sender<Option<Leader>>,
    /// True if the last leader has sent its routes without certificates.
    pub(crate) gets_no_certificates: AtomicBool,
}

impl Node {
    /// Returns whether a leader keeps confirming the routes.
    pub(crate) fn is_current(&self) -> bool {
        self.leader.borrow().is_some()
            && self.limits.table_age.is_none_or(|limit| self.router.table_age() < limit)
    }

    /// Makes the open TCP ports match the routes.
    pub(crate) fn update_tcp_ports(&self) {
        let ports = self.routes.lock().table.tcp_ports();
        self.listeners.lock().set_tcp_ports(&ports);
    }

    /// Returns the faults that an operator should know.
    pub(crate) fn problems(&self) -> Vec<RouteProblem> {
        let mut general = Vec::from_iter(self.store.problem());
        general.extend(self.certificates.problems());
        if self.gets_no_certificates.load(Ordering::Relaxed)
            && self.info.https_port.is_some()
            && self.routes.lock().table.needs_certificates()
        {
            general.push(NO_CERTIFICATES.to_owned());
        }

        let general = general.into_iter().map(|message| RouteProblem { route: None, message });
        let mut problems = Vec::from_iter(general);
        problems.extend(self.listeners.lock().problems());
        problems.extend(self.routes.lock().table.problems());
        problems
    }
}
