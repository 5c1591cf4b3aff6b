//! Lets concurrent requests for the same image share one pull, which is called a *flight*. Also
//! limits the number of running pulls of each tenant.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use mezzo_permits::{NestedPermit, NestedPermits};
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::{Progress, Pull, PullError, Reporter};
use crate::image::Image;
use crate::reference::Reference;
use crate::store::Access;
use crate::sync::{WeakMap, with_permit};

/// Maximum number of running pulls per tenant. There is no global limit, so a slow registry delays
/// only the tenants that pull from it.
///
/// A cancelled pull counts until it has stopped and its host name lookups have ended.
const PULLS_PER_OWNER: usize = 4;
/// Maximum number of an owner's running pulls for one top-level role. The rest is left for the
/// other roles.
const PULLS_PER_ROLE: usize = 3;

/// Minimum interval between two progress reports to a request. Reports are throttled because a
/// thousand requests may wait for one pull.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);

/// The shared future result of the tokio task that runs a pull. Dropping the last clone aborts that
/// task.
type Outcome = Shared<BoxFuture<'static, Result<Image, PullError>>>;

/// The image pulls that are running or waiting to start. Concurrent requests for the same image
/// share one pull.
pub(crate) struct Flights {
    /// Requests share a pull if they have the same reference, the same credentials ([`Access`]) and
    /// the same `always_pull`.
    flights: WeakMap<(Arc<Reference>, Access, bool), Flight>,
    /// Permits by owner and top-level role.
    permits: NestedPermits<String, String>,
}

#[derive(Default)]
struct Flight {
    /// The future result of the pull, or `None` until the pull starts. Several tenants may be
    /// waiting for the pull. It starts as soon as one of them is below its limit of concurrent
    /// pulls.
    outcome: watch::Sender<Option<Outcome>>,
    reporter: Reporter,
}

impl Flights {
    pub(crate) fn new() -> Flights {
        Flights {
            flights: WeakMap::default(),
            permits: NestedPermits::new(PULLS_PER_OWNER, PULLS_PER_ROLE),
        }
    }

    /// Waits for the result of `pull`, or of an equal pull that is already waiting or running.
    pub(crate) async fn join(
        &self,
        pull: Pull,
        owner: &str,
        top_level_role: &str,
        progress: Option<watch::Sender<Progress>>,
    ) -> Result<Image, PullError> {
        let key = (pull.reference.clone(), pull.access, pull.always_pull);
        let flight = self.flights.share(key, |flight| !flight.is_finished(), Flight::default);
        let permit = self.permits.acquire(owner.to_owned(), top_level_role.to_owned());
        let Some(progress) = progress else { return flight.result(pull, permit).await };
        let mut updates = flight.reporter.subscribe();
        let result = tokio::select! {
            result = flight.result(pull, permit) => result,
            never = forward_progress(&mut updates, &progress) => match never {},
        };
        report_progress(&mut updates, &progress);
        result
    }
}

impl Flight {
    fn is_finished(&self) -> bool {
        self.outcome.borrow().as_ref().is_some_and(|outcome| outcome.peek().is_some())
    }

    /// Waits for the result of the shared pull. If no other request has started the pull yet,
    /// starts it once this tenant gets its `permit`.
    async fn result(
        &self,
        pull: Pull,
        permit: impl Future<Output = NestedPermit>,
    ) -> Result<Image, PullError> {
        let mut outcome = self.outcome.subscribe();
        let started = async { outcome.wait_for(Option::is_some).await.is_ok() };
        tokio::select! {
            biased;
            true = started => {}
            permit = permit => self.start(pull, permit),
        }
        let outcome = self.outcome.borrow().clone();
        outcome.ok_or(PullError::Interrupted)?.await
    }

    fn start(&self, pull: Pull, permit: NestedPermit) {
        self.outcome.send_modify(|outcome| {
            outcome.get_or_insert_with(|| {
                let reporter = self.reporter.clone();
                let run = with_permit(permit, pull.run(reporter));
                let task = AbortOnDropHandle::new(tokio::spawn(run));
                task.map(|result| result.unwrap_or(Err(PullError::Interrupted))).boxed().shared()
            });
        });
    }
}

async fn forward_progress(
    updates: &mut watch::Receiver<Progress>,
    progress: &watch::Sender<Progress>,
) -> Infallible {
    loop {
        report_progress(updates, progress);
        sleep(REPORT_INTERVAL).await;
        if updates.changed().await.is_err() {
            pending::<()>().await;
        }
    }
}

fn report_progress(updates: &mut watch::Receiver<Progress>, progress: &watch::Sender<Progress>) {
    let update = updates.borrow_and_update().clone();
    progress.send_if_modified(|current| std::mem::replace(current, update) != *current);
}
