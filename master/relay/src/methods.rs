//! The methods of the page's WebSocket that agents and the app scheduler answer.
//! `web/src/api/protocol.ts` lists the types of their parameters and replies.

mod agent;
mod files;
mod logs;
mod scheduler;
mod terminal;
#[cfg(test)]
mod typescript;

use std::sync::Arc;

use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt, TryFutureExt};
use http::Extensions;
use mezzo_access::Caller;
use mezzo_http_server::HeavyWork;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub(crate) use self::terminal::Terminals;
use crate::{Relay, RelayError, TaskRoute};

type Reply<T> = Result<T, RelayError>;
type JsonTexts = BoxStream<'static, Reply<String>>;

/// Keeps large responses away from the threads that also send the Raft heartbeats.
static PARSING: HeavyWork = HeavyWork::new();

/// The relay, acting for one caller.
#[derive(Clone)]
struct Client {
    relay: Relay,
    caller: Caller,
    /// The extensions of the request that opened the socket.
    connection: Arc<Extensions>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
struct TaskRef {
    framework_id: String,
    task_id: String,
}

impl Relay {
    /// Returns the replies to a method as JSON texts, or `None` for an unknown method. The next
    /// reply is fetched only when it is polled. Responses count against the memory of the
    /// connection whose request has the extensions `connection`.
    pub fn open(
        &self,
        caller: &Caller,
        connection: Arc<Extensions>,
        method: &str,
        params: Value,
    ) -> Option<JsonTexts> {
        let client = Client { relay: self.clone(), caller: caller.clone(), connection };
        Some(match method {
            "readFile" => flatten(client.call(params, files::read)),
            "listFiles" => once(client.call(params, files::list)),
            "readLog" => once(client.call(params, logs::read)),
            "followLog" => flatten(client.call(params, logs::follow)),
            "usage" => flatten(client.call(params, agent::usage)),
            "usageHistory" => flatten(client.call(params, agent::usage_history)),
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

fn once<T: Serialize>(reply: impl Future<Output = Reply<T>> + Send + 'static) -> JsonTexts {
    reply.into_stream().map(|reply| encode(&reply?)).boxed()
}

fn flatten<T: Serialize, S: Stream<Item = Reply<T>> + Send + 'static>(
    replies: impl Future<Output = Result<S, RelayError>> + Send + 'static,
) -> JsonTexts {
    replies.try_flatten_stream().map(|reply| encode(&reply?)).boxed()
}

fn encode(reply: &impl Serialize) -> Reply<String> {
    serde_json::to_string(reply).map_err(RelayError::unreadable)
}
