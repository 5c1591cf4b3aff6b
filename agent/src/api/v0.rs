//! Connects v0 executor drivers (`mezzo-v0`) to the event loop.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use futures::stream::{self, BoxStream, StreamExt};
use mezzo_access::ExecutorClaims;
use mezzo_agent_core::{ExecutorEvent, ExecutorRefusal, ExecutorView, validate_call};
use mezzo_agent_network::Namespace;
use mezzo_proto::v1::AgentId;
use mezzo_proto::v1::executor::Call;
use mezzo_types::ContainerId;
use mezzo_v0::executor::{Agent, Config, Driver, Event, Executors};
use mezzo_v0::{Error, is_message};

use super::{Context, MAX_EXECUTOR_BYTES, executor};
use crate::event_loop::executors::{DispatchError, ExecutorHandle};
use crate::view::View;

/// The v0 executors of one listening socket. Empty if v0 is off.
#[derive(Clone)]
pub(crate) struct Drivers(Option<Arc<Executors<Api>>>);

impl Drivers {
    /// Prepares to serve at `address`, on the host or in a container's `own_network`. Asks the
    /// recovered executors whose containers are `in_network` to register again.
    pub(crate) fn start(
        context: &Context,
        address: SocketAddr,
        own_network: Option<(ContainerId, Namespace)>,
        in_network: impl Fn(&ContainerId) -> bool,
    ) -> Self {
        if !context.serves_v0 {
            return Drivers(None);
        }

        // A container's own network already identifies the caller.
        let tokens = if own_network.is_none() { context.tokens.clone() } else { None };
        let (container, namespace) = own_network.unzip();
        let api = Api {
            executors: context.executors.clone(),
            view: context.view.clone(),
            container,
            namespace,
        };
        let config = Config {
            limits: context.limits,
            budget: context.budget.clone(),
            message_bytes_max: MAX_EXECUTOR_BYTES,
            address,
            tokens,
        };
        let executors = Executors::new(api, config);

        let recovered = context.view.v0_executors().into_iter();
        for driver in
            recovered.filter(|executor| in_network(&executor.container)).filter_map(driver_of)
        {
            tokio::spawn(Arc::clone(&executors).reconnect(driver));
        }
        Drivers(Some(executors))
    }

    /// Adds the middleware that takes all v0 messages. It must run before the authentication, which
    /// v0 does differently.
    pub(crate) fn wrap(self, router: Router) -> Router {
        router.layer(from_fn(move |request: Request, next: Next| {
            let drivers = is_message(request.method(), request.headers()).then(|| self.clone());
            async move {
                match drivers {
                    None => next.run(request).await,
                    // Boxed, so that other requests do not pay for the size of this future.
                    Some(Drivers(Some(executors))) => Box::pin(executors.receive(request)).await,
                    Some(Drivers(None)) => Error::Disabled.respond(request.extensions()),
                }
            }
        }))
    }
}

struct Api {
    executors: ExecutorHandle,
    view: View,
    /// The only container that can reach the socket, and its namespace. `None` on the host's
    /// network.
    container: Option<ContainerId>,
    namespace: Option<Namespace>,
}

impl Api {
    /// Returns the only container for which `driver` may act, or `None` if it may act for any
    /// container.
    fn container_of(&self, driver: &Driver) -> Option<ContainerId> {
        self.container.clone().or_else(|| Some(driver.claims.as_ref()?.cid.as_str().into()))
    }
}

impl Agent for Api {
    async fn subscribe(
        &self,
        call: Call,
        from: &Driver,
    ) -> Result<BoxStream<'static, Event>, Error> {
        validate(&call)?;
        let handle = self.executors.for_upid(from.upid.to_string());
        let subscription = outcome(handle.subscribe(call, self.container_of(from)).await)?;

        let events = executor::events(subscription).flat_map(|event| {
            stream::iter(match event {
                ExecutorEvent::Launch(task) => vec![Event::Launch(task.raw)],
                // v0 has no task groups.
                ExecutorEvent::LaunchGroup(tasks) => {
                    tasks.into_iter().map(|task| Event::Launch(task.raw)).collect()
                }
                ExecutorEvent::Other(event) => vec![Event::Other(event)],
            })
        });
        Ok(events.boxed())
    }

    async fn call(&self, call: Call, from: &Driver) -> Result<(), Error> {
        validate(&call)?;
        let handle = self.executors.for_upid(from.upid.to_string());
        outcome(handle.call(call, self.container_of(from)).await).map(drop)
    }

    fn id(&self) -> Option<AgentId> {
        self.view.agent()?.id
    }

    fn runs(&self, framework: &str, executor: &str) -> bool {
        let container = self.view.executor_container(&(framework.into(), executor.into()));
        container.is_some() && (self.container.is_none() || self.container == container)
    }

    fn in_network<T: Send>(&self, work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
        match &self.namespace {
            Some(namespace) => namespace.enter(work),
            None => work(),
        }
    }
}

fn driver_of(executor: ExecutorView) -> Option<Driver> {
    let claims = ExecutorClaims {
        fid: executor.framework_id.to_string(),
        eid: executor.executor_id.to_string(),
        cid: executor.container.to_string(),
    };
    Some(Driver { upid: executor.upid?.parse().ok()?, claims: Some(claims) })
}

fn validate(call: &Call) -> Result<(), Error> {
    validate_call(call).map_err(|error| Error::Refused(error.to_string().into()))
}

fn outcome<T>(result: Result<Result<T, ExecutorRefusal>, DispatchError>) -> Result<T, Error> {
    let answer = result.map_err(|error| Error::Unavailable(error.into()))?;
    answer.map_err(|refusal| Error::Refused(refusal.into()))
}
