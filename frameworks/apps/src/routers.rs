//! The leader's knowledge of the routers. Reports bypass the leader's loop, so a slow round makes
//! no router look dead.

mod fleet;
mod history;
mod traffic;

use std::collections::BTreeSet;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use mezzo_apps_model::PathId;
use mezzo_router_protocol::Sample;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

pub(crate) use self::fleet::{Fleet, LISTED_MAX, https_obstacle, passthrough_obstacle};
pub(crate) use self::traffic::Totals;

/// Maximum time for which the state of a deployment waits for the routers.
const CATCH_UP_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct Routers(watch::Sender<Fleet>);

impl Routers {
    pub(crate) fn read<T>(&self, read: impl FnOnce(&Fleet) -> T) -> T {
        read(&self.0.borrow())
    }

    pub(crate) fn change(&self, change: impl FnOnce(&mut Fleet)) {
        self.0.send_modify(change);
    }

    /// Returns the sleeping apps for which routers have reported requests since the previous call.
    pub(crate) fn take_woken(&self) -> BTreeSet<PathId> {
        let mut woken = BTreeSet::new();
        if self.read(Fleet::has_woken) {
            self.change(|fleet| woken = fleet.take_woken());
        }
        woken
    }

    /// Returns the samples that routers have reported since the previous call.
    pub(crate) fn take_samples(&self) -> Vec<Sample> {
        let mut samples = Vec::new();
        if self.read(Fleet::has_samples) {
            self.change(|fleet| samples = fleet.take_samples());
        }
        samples
    }

    /// Returns a future that ends when the live routers have applied the last checkpoint and have
    /// no requests to `backends`, or `None` if that is already true. The caller must limit the
    /// wait.
    pub(crate) fn released(&self, backends: Vec<String>) -> Option<BoxFuture<'static, ()>> {
        let mut fleet = self.0.subscribe();
        let wanted = fleet.borrow().checkpoint();
        let blocked_until = move |fleet: &mut watch::Receiver<Fleet>| {
            fleet.borrow_and_update().blocked_until(Instant::now(), wanted, &backends)
        };
        blocked_until(&mut fleet)?;

        let waiting = async move {
            while let Some(deadline) = blocked_until(&mut fleet) {
                if let Ok(Err(_closed)) = timeout_at(deadline, fleet.changed()).await {
                    return;
                }
            }
        };
        Some(waiting.boxed())
    }

    /// Waits until the live routers serve the routes of the last checkpoint.
    pub(crate) async fn catch_up(&self) {
        if let Some(applied) = self.released(Vec::new())
            && timeout(CATCH_UP_MAX, applied).await.is_err()
        {
            tracing::warn!("a router reports, but has not applied the current routes");
        }
    }
}
