//! The envelopes of requests and replies.

use std::fmt::Display;
use std::sync::Arc;

use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use http::{Extensions, StatusCode};
use mezzo_http_server::{ResponseMemory, for_same_connection};
use mezzo_proto::json::JsonMessage;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio_util::task::AbortOnDropHandle;
use tonic::Code;

use crate::content::encode;

/// A request of the page. It replaces the open request with the same id.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(crate) struct ClientMessage {
    pub(crate) id: u64,
    pub(crate) method: String,
    #[serde(default)]
    #[cfg_attr(test, ts(type = "unknown"))]
    pub(crate) params: Value,
}

/// A message without a reply. [`envelopes`] builds the `data` messages around replies that are
/// already encoded.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(tag = "type", rename_all = "camelCase")]
pub(crate) enum ControlMessage {
    End { id: u64 },
    Error { id: u64, error: Failure },
    Heartbeat,
}

/// The replies to a request, as JSON texts. The first error ends the request. A slow tab does not
/// poll the stream.
pub type Replies = BoxStream<'static, Result<String, Failure>>;

/// The reason why a request failed, with an HTTP status code. After 502 or 503, a retry may
/// succeed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, thiserror::Error)]
#[cfg_attr(test, derive(ts_rs::TS), ts(optional_fields))]
#[error("{message}")]
pub struct Failure {
    pub status: u16,
    pub message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<FailureCode>,
}

/// The cause of a failure that the page handles differently from other failures with the same
/// status.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub enum FailureCode {
    /// The cluster does not have the requested scheduler.
    NoScheduler,
}

impl Failure {
    /// Creates a failure. The page shows `message` to the user.
    pub fn new(status: StatusCode, message: impl Display) -> Self {
        Self { status: status.as_u16(), message: message.to_string(), code: None }
    }

    /// Returns the failure for a method that this master does not have.
    pub fn unknown_method(method: &str) -> Self {
        Self::new(
            StatusCode::NOT_IMPLEMENTED,
            format!("unknown method '{method}'; reload the page"),
        )
    }

    /// Returns the failure for parameters that break a rule.
    pub fn invalid(reason: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, format!("invalid request: {reason}"))
    }

    pub(crate) fn internal() -> Self {
        let message = "could not build the response; see the master's log";
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, message)
    }
}

impl From<tonic::Status> for Failure {
    fn from(error: tonic::Status) -> Self {
        let status = match error.code() {
            Code::InvalidArgument | Code::OutOfRange => StatusCode::BAD_REQUEST,
            Code::Unauthenticated | Code::PermissionDenied => StatusCode::FORBIDDEN,
            Code::NotFound => StatusCode::NOT_FOUND,
            Code::FailedPrecondition | Code::AlreadyExists => StatusCode::CONFLICT,
            Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(status, error.message())
    }
}

/// Parses the parameters of a request.
///
/// # Errors
/// The parameters do not have the shape of `T`.
pub fn parse<T: DeserializeOwned>(params: Value) -> Result<T, Failure> {
    serde_json::from_value(params).map_err(Failure::invalid)
}

/// Converts a message to Mesos' JSON.
pub fn to_json(message: &impl JsonMessage) -> Value {
    serde_json::from_slice(&mezzo_proto::json::to_vec(message)).unwrap_or_default()
}

/// Returns the result of `call` as the only reply.
pub fn reply<T: Serialize>(
    call: impl Future<Output = Result<T, Failure>> + Send + 'static,
) -> Replies {
    stream::once(call).map_ok(|data| encode(&data)).boxed()
}

/// Produces each reply in its own task, so that a slow tab cannot suspend work that holds a lock or
/// a permit. A reply that waits for the tab counts against the memory of `connection`.
pub(crate) fn spawned(replies: Replies, connection: Arc<Extensions>) -> Replies {
    let next = move |mut replies: Replies| {
        let connection = Arc::clone(&connection);
        let task = AbortOnDropHandle::new(tokio::spawn(for_same_connection(async move {
            let text = replies.try_next().await?;
            let memory = ResponseMemory::count(&connection, text.as_ref().map_or(0, String::len));
            Ok::<_, Failure>((text, replies, memory))
        })));
        async {
            let (text, replies, _memory) = task.await.map_err(|_| Failure::internal())??;
            Ok(text.map(|text| (text, replies)))
        }
    };
    stream::try_unfold(replies, next).boxed()
}

/// Wraps JSON texts in the messages for request `id`. The last message is `end` or `error`.
pub(crate) fn envelopes(id: u64, replies: Replies) -> BoxStream<'static, String> {
    let next = move |replies: Option<Replies>| async move {
        let mut replies = replies?;
        Some(match replies.next().await {
            Some(Ok(data)) => {
                (format!(r#"{{"type":"data","id":{id},"data":{data}}}"#), Some(replies))
            }
            Some(Err(error)) => (encode(&ControlMessage::Error { id, error }), None),
            None => (encode(&ControlMessage::End { id }), None),
        })
    };
    stream::unfold(Some(replies), next).boxed()
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::sync::Mutex;

    use super::*;

    #[tokio::test]
    async fn stalled_tab_keeps_no_lock() {
        static LOCK: Mutex<()> = Mutex::const_new(());
        let held = LOCK.lock().await;
        let mut replies = spawned(reply(LOCK.lock().map(|_| Ok(Value::Null))), Arc::default());
        assert_eq!(replies.next().now_or_never(), None);
        tokio::task::yield_now().await;
        drop(held);
        assert!(
            tokio::time::timeout(std::time::Duration::from_secs(10), LOCK.lock()).await.is_ok()
        );
        assert_eq!(replies.next().await, Some(Ok("null".to_owned())));
    }
}
