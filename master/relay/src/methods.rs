//! The methods of the page's WebSocket that agents and the app scheduler answer. `web/src/api/protocol.ts` defines their
//! parameters and replies.

mod agent;
mod files;
mod scheduler;
mod terminal;

use std::sync::Arc;

use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt, TryFutureExt};
use http::Extensions;
use mezzo_access::Caller;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

pub(crate) use self::terminal::Terminals;
use crate::{Relay, RelayError, TaskRoute};

type Reply = Result<Value, RelayError>;

/// The relay, acting for one caller.
#[derive(Clone)]
struct Client {
    relay: Relay,
    caller: Caller,
    /// The extensions of the request that opened the socket.
    connection: Arc<Extensions>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct TaskRef {
    framework_id: String,
    task_id: String,
}

impl Relay {
    /// Returns the replies to a method, or `None` for an unknown method. The next reply is fetched only when it is polled.
    /// Responses count against the memory of the connection whose request has the extensions `connection`.
    pub fn open(
        &self,
        caller: &Caller,
        connection: Arc<Extensions>,
        method: &str,
        params: Value,
    ) -> Option<BoxStream<'static, Result<Value, RelayError>>> {
        let client = Client { relay: self.clone(), caller: caller.clone(), connection };
        Some(match method {
            "readFile" => flatten(client.call(params, files::read)),
            "listFiles" => once(client.call(params, files::list)),
            "usage" => flatten(client.call(params, agent::usage)),
            "terminal" => flatten(client.call(params, terminal::open)),
            "terminalInput" => once(client.call(params, terminal::input)),
            "agentFeatures" => once(client.call(params, agent::features)),
            "agentImages" => once(client.call(params, agent::images)),
            "agentVolumes" => once(client.call(params, agent::volumes)),
            "removeVolume" => once(client.call(params, agent::remove_volume)),
            "scheduler" => once(client.call(params, scheduler::request)),
            "schedulerWatch" => flatten(client.call(params, scheduler::watch)),
            _ => return None,
        })
    }
}

impl Client {
    async fn call<P: DeserializeOwned, T, F: Future<Output = Result<T, RelayError>>>(
        self,
        params: Value,
        method: impl FnOnce(Client, P) -> F,
    ) -> Result<T, RelayError> {
        let params = serde_json::from_value(params).map_err(RelayError::Parameters)?;
        method(self, params).await
    }

    fn locate(&self, task: &TaskRef) -> Result<TaskRoute, RelayError> {
        self.relay
            .cluster
            .task(&self.caller, &task.framework_id, &task.task_id)
            .ok_or(RelayError::UnknownTask)
    }

    fn agent(&self, id: &str) -> crate::agent::AgentChannel {
        self.relay.agent(&self.caller, id)
    }
}

fn once(reply: impl Future<Output = Reply> + Send + 'static) -> BoxStream<'static, Reply> {
    reply.into_stream().boxed()
}

fn flatten<S: Stream<Item = Reply> + Send + 'static>(
    replies: impl Future<Output = Result<S, RelayError>> + Send + 'static,
) -> BoxStream<'static, Reply> {
    replies.try_flatten_stream().boxed()
}
