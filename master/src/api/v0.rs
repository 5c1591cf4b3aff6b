//! Connects v0 scheduler drivers (`mezzo-v0`) to the leader loop.

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use bytes::Bytes;
use futures::stream::{BoxStream, StreamExt, unfold};
use mezzo_master_core::{Refusal, StreamId, validation};
use mezzo_proto::v1::scheduler::{Call, Event};
use mezzo_proto::v1::{FrameworkId, OfferId};
use mezzo_store::Store;
use mezzo_types::Principal;
use mezzo_v0::scheduler::{Config, FrameworkState, Master, Schedulers};
use mezzo_v0::{DecodedCall, Error, is_message};
use tokio::sync::watch;

use super::{MAX_MESSAGE_BYTES, may_subscribe};
use crate::leader::handle::{Handle, LeaderGone};
use crate::leader::leadership::SharedState;
use crate::server::{Role, elected};
use crate::view::View;

/// The v0 schedulers of one term.
pub(crate) type Drivers = Arc<Schedulers<Api>>;

#[derive(Debug)]
pub(crate) struct Api {
    handle: Handle,
    view: View,
    store: Store,
}

pub(crate) fn drivers(shared: &SharedState, handle: Handle, view: View, store: Store) -> Drivers {
    let flags = &shared.flags;
    let config = Config {
        limits: shared.limits,
        budget: shared.budget.clone(),
        message_bytes_max: MAX_MESSAGE_BYTES,
        credentials: shared.credentials.clone(),
        requires_authentication: flags.access.authenticates_frameworks(&flags.identity),
        advertised: flags.advertise_ip.map(|_| shared.node.advertised),
        has_zookeeper: flags.zk.is_some(),
    };
    Schedulers::new(Api { handle, view, store }, config)
}

/// Adds the middleware that takes all v0 messages. It must run before the authentication, which v0
/// does differently.
pub(crate) fn add_middleware(
    router: Router,
    role: watch::Receiver<Role>,
    is_enabled: bool,
) -> Router {
    router.layer(from_fn(move |request: Request, next: Next| {
        let role = is_message(request.method(), request.headers()).then(|| role.clone());
        async move {
            let Some(mut role) = role else { return next.run(request).await };
            if !is_enabled {
                return Error::Disabled.respond(request.extensions());
            }
            match elected(&mut role).await {
                // Boxed, so that other requests do not pay for the size of this future.
                Role::Leading(.., drivers) => Box::pin(drivers.receive(request)).await,
                Role::Following { .. } => Error::NotLeader.respond(request.extensions()),
            }
        }
    }))
}

impl From<LeaderGone> for Error {
    fn from(_: LeaderGone) -> Self {
        Error::NotLeader
    }
}

impl Master for Api {
    async fn subscribe(
        &self,
        DecodedCall { call, charge }: DecodedCall<Call>,
        principal: Option<Principal>,
    ) -> Result<(u64, BoxStream<'static, Box<Event>>), Error> {
        validation::scheduler_call(&call).map_err(refused)?;
        may_subscribe(&self.store, &call)
            .map_err(|shortage| Error::Unavailable(shortage.into()))?;
        let principal = principal.as_ref().map(Principal::to_string);
        let subscription = self.handle.charged(charge).subscribe(call, principal).await?;
        let StreamId(stream) = subscription.stream;
        let events = unfold(subscription, |mut subscription| async move {
            Some((subscription.events.recv().await?, subscription))
        });
        Ok((stream, events.boxed()))
    }

    async fn call(
        &self,
        stream: u64,
        DecodedCall { call, charge }: DecodedCall<Call>,
        task_infos: Vec<Bytes>,
    ) -> Result<(), Error> {
        validation::scheduler_call(&call).map_err(refused)?;
        let answer =
            self.handle.charged(charge).call(Some(StreamId(stream)), call, task_infos).await?;
        answer.map(drop).map_err(refused)
    }

    fn state(&self, framework: &FrameworkId) -> Option<FrameworkState> {
        self.view.framework_state(&framework.value)
    }

    fn offers(&self, framework: &FrameworkId) -> Vec<OfferId> {
        self.view.offer_ids(&framework.value)
    }
}

fn refused(refusal: Refusal) -> Error {
    Error::Refused(refusal.into())
}
