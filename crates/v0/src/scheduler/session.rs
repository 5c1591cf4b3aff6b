//! The subscription of one scheduler driver. It lasts as long as the master's link to that driver.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use mezzo_access::Principal;
use mezzo_http_server::{Charge, KeepOpen};
use mezzo_proto::v1::scheduler::{Call, Event, call, event};
use mezzo_proto::v1::{Filters, FrameworkId};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::activity::Activity;
use super::{FrameworkState, Master, calls, events};
use crate::link::{Link, Route};
use crate::{DecodedCall, Error};

/// Time after a subscription in which a resubscription is taken for a retry that crossed the
/// answer. Ignoring it is safe, because a driver retries until it gets an answer.
const RETRY_WINDOW: Duration = Duration::from_secs(2);

/// A received SUBSCRIBE.
pub(super) struct Subscribe {
    pub(super) call: DecodedCall<Call>,
    pub(super) force: bool,
    /// A driver that loses this connection opens a connection per call, so its calls can overtake
    /// each other.
    pub(super) connection: KeepOpen,
}

impl Subscribe {
    /// Returns the framework's id if this driver has been registered before.
    fn returning(&self) -> Option<&FrameworkId> {
        self.call.call.framework_id.as_ref().filter(|id| !self.force && !id.value.is_empty())
    }
}

/// A subscription that the master has confirmed.
struct Subscription {
    subscribed: Box<event::Subscribed>,
    events: BoxStream<'static, Box<Event>>,
    since: Instant,
    _connection: KeepOpen,
}

pub(super) struct Session<M> {
    master: Arc<M>,
    pub(super) route: Route,
    pub(super) principal: Option<Principal>,
    /// The ids of the event stream and the framework, once the driver is subscribed.
    ids: Mutex<Option<(u64, FrameworkId)>>,
    repetitions: mpsc::Sender<Box<Subscribe>>,
    activity: Activity,
}

type Repetitions = mpsc::Receiver<Box<Subscribe>>;

impl<M: Master> Session<M> {
    /// Creates a session, and the receiver to pass to [`Session::run`].
    pub(super) fn new(
        master: Arc<M>,
        route: Route,
        principal: Option<Principal>,
    ) -> (Arc<Self>, Repetitions) {
        let (repetitions, receiver) = mpsc::channel(1);
        let session = Session {
            master,
            route,
            principal,
            ids: Mutex::default(),
            repetitions,
            activity: Activity::default(),
        };
        (Arc::new(session), receiver)
    }

    /// Returns the framework's id while the driver is subscribed and its link is open.
    pub(super) fn framework(&self) -> Option<FrameworkId> {
        let (_, framework) = self.ids().ok()?;
        if self.repetitions.is_closed() {
            return None;
        }
        Some(framework)
    }

    fn ids(&self) -> Result<(u64, FrameworkId), Error> {
        self.ids.lock().clone().ok_or(Error::NotSubscribed)
    }

    /// Queues a further SUBSCRIBE. Drops it if the session is busy, because the driver will retry.
    pub(super) fn repeat(&self, peer: IpAddr, subscribe: Subscribe) -> Result<(), Error> {
        if peer != self.route.address.ip() {
            return Err(Error::ForeignAddress(peer));
        }
        self.repetitions.try_send(Box::new(subscribe)).ok();
        Ok(())
    }

    pub(super) async fn call(
        &self,
        call: DecodedCall<Call>,
        task_infos: Vec<Bytes>,
    ) -> Result<(), Error> {
        let _in_progress = self.activity.begin_call();
        let (stream, _) = self.ids()?;
        let fallback = call.call.accept.as_ref().map(calls::fallback);
        let Err(refusal) = self.master.call(stream, call, task_infos).await else { return Ok(()) };
        for call in fallback.into_iter().flatten() {
            // The first refusal is the error to report.
            self.call_for_driver(call).await.ok();
        }
        Err(refusal)
    }

    /// Stops the offers to the framework, and takes its outstanding offers back.
    pub(super) async fn deactivate(&self) -> Result<(), Error> {
        let (_, framework) = self.ids()?;
        self.call_for_driver(calls::call_of_type(call::Type::Suppress)).await?;
        // Set no filter, which would delay the offers to the framework's next driver.
        let filters = Filters { refuse_seconds: Some(0.0) };
        self.call_for_driver(calls::decline(self.master.offers(&framework), Some(filters))).await
    }

    async fn call_for_driver(&self, call: Call) -> Result<(), Error> {
        let (stream, framework) = self.ids()?;
        let call = Call { framework_id: Some(framework), ..call };
        self.master.call(stream, DecodedCall { call, charge: Charge::default() }, Vec::new()).await
    }

    /// Subscribes, and forwards events until the subscription or the link ends.
    pub(super) async fn run(&self, mut link: Link, first: Subscribe, repetitions: Repetitions) {
        if let Err(error) = self.serve(&mut link, first, repetitions).await {
            error.log(Some(self.route.address.ip()));
            // After other errors, the driver's next attempt may succeed.
            if matches!(error, Error::Refused(_) | Error::FailedOver) {
                link.send(&events::error(&error.reason())).await.ok();
            }
        }
        link.close().await;
    }

    async fn serve(
        &self,
        link: &mut Link,
        first: Subscribe,
        mut repetitions: Repetitions,
    ) -> Result<(), Error> {
        let state = first.returning().and_then(|id| self.master.state(id));
        if state == Some(FrameworkState::Connected) {
            return Err(Error::FailedOver);
        }

        let mut subscription = self.subscribe(first).await?;
        link.send(&events::registered(&subscription.subscribed, state.is_some())).await?;

        let master = self.route.from.to_string();
        loop {
            // Both arms are cancel-safe.
            let event = tokio::select! {
                event = link.wait_for(subscription.events.next()) => event,
                Some(repeated) = repetitions.recv() => {
                    self.resubscribe(link, &mut subscription, *repeated).await?;
                    continue;
                }
            };

            let message = match event {
                Some(Some(event)) => {
                    events::translate(*event, &subscription.subscribed.framework_id, &master)
                }
                Some(None) => return Ok(()),
                None => break,
            };
            if let Some(message) = message
                && link.send(&message).await.is_err()
            {
                break;
            }
        }

        drop(repetitions);
        self.activity.wait_until_idle().await;
        Ok(())
    }

    async fn subscribe(&self, subscribe: Subscribe) -> Result<Subscription, Error> {
        let (stream, mut events) =
            self.master.subscribe(subscribe.call, self.principal.clone()).await?;
        let subscribed = match events.next().await.map(|event| *event) {
            Some(Event { subscribed: Some(subscribed), .. }) => subscribed,
            Some(Event { error: Some(error), .. }) => {
                return Err(Error::Refused(error.message.into()));
            }
            _ => {
                return Err(Error::Unavailable(
                    "the master cannot take the subscription now".into(),
                ));
            }
        };

        *self.ids.lock() = Some((stream, subscribed.framework_id.clone()));
        Ok(Subscription {
            subscribed,
            events,
            since: Instant::now(),
            _connection: subscribe.connection,
        })
    }

    /// Answers a further SUBSCRIBE. A driver that lost sight of the leader has ignored all events
    /// since then, so it gets a new subscription.
    async fn resubscribe(
        &self,
        link: &mut Link,
        current: &mut Subscription,
        repeated: Subscribe,
    ) -> Result<(), Error> {
        let framework = &current.subscribed.framework_id;
        if repeated.returning() != Some(framework) {
            return link.send(&events::registered(&current.subscribed, false)).await;
        }
        if current.since.elapsed() < RETRY_WINDOW {
            return Ok(());
        }

        let offers = self.master.offers(framework);
        // End the old subscription last. A framework without a failover timeout is removed once it
        // has no subscription.
        *current = match self.subscribe(repeated).await {
            Err(Error::Unavailable(_)) => return Ok(()),
            result => result?,
        };

        link.send(&events::registered(&current.subscribed, true)).await?;
        for offer in &offers {
            link.send(&events::rescind(offer)).await?;
        }
        Ok(())
    }
}
