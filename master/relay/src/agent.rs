//! Requests and streams to an agent. The relay does not decode gRPC messages, so it carries every
//! method of the agent's public services, with streams in both directions. The HTTP server accepts
//! a stream of requests only for methods that are named `Connect`.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::response::Response;
use futures::{StreamExt, stream};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use http_body_util::{BodyStream, StreamBody};
use hyper::body::Frame;
use mezzo_access::{AuthChannel, Caller, Identity, ServerKind, mark_if_restricted};
use mezzo_authorization::Action;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tower::ServiceExt;
use tower::util::BoxCloneSyncService;

use crate::error::Cause;
use crate::upstream::{self, BUFFER_BYTES};
use crate::{AgentRoute, Relay, RelayError};

/// Interval and timeout of the pings that detect a vanished agent during a silent stream.
const PING_INTERVAL: Duration = Duration::from_secs(15);

/// The permissions that an agent checks for relayed requests.
const ACTIONS: [Action; 26] = [
    Action::AccessSandboxes,
    Action::AttachContainersInput,
    Action::AttachContainersOutput,
    Action::DestroyVolumes,
    Action::GetEndpoints,
    Action::KillNestedContainers,
    Action::KillStandaloneContainers,
    Action::LaunchNestedContainerSessionsAsUser,
    Action::LaunchNestedContainerSessionsUnderParentWithUser,
    Action::LaunchNestedContainersAsUser,
    Action::LaunchNestedContainersUnderParentWithUser,
    Action::LaunchStandaloneContainers,
    Action::PruneImages,
    Action::RemoveNestedContainers,
    Action::RemoveStandaloneContainers,
    Action::SetLogLevel,
    Action::ViewContainers,
    Action::ViewExecutors,
    Action::ViewFlags,
    Action::ViewFrameworks,
    Action::ViewResourceProviders,
    Action::ViewRoles,
    Action::ViewStandaloneContainers,
    Action::ViewTasks,
    Action::WaitNestedContainers,
    Action::WaitStandaloneContainers,
];

/// The only metadata of an agent that reaches the caller. Other keys, such as `mezzo-leader`, speak
/// for the master.
const STATUS_HEADERS: [&str; 2] = ["grpc-status", "grpc-message"];

/// A transport for the generated gRPC clients. It connects for each call, and reports an absent
/// agent as `UNAVAILABLE`.
pub(crate) type AgentChannel =
    BoxCloneSyncService<Request<tonic::body::Body>, Response, Infallible>;

impl Relay {
    /// Returns a channel on which calls have the permissions of `caller`.
    pub(crate) fn agent(&self, caller: &Caller, id: &str) -> AgentChannel {
        let call = (self.clone(), caller.clone(), id.to_owned());
        BoxCloneSyncService::new(tower::service_fn(move |request: Request<tonic::body::Body>| {
            let (relay, caller, id) = call.clone();
            async move { Ok(relay.call_agent(&caller, &id, request.map(Body::new)).await) }
        }))
    }

    /// Relays a gRPC call.
    pub(crate) async fn call_agent(&self, caller: &Caller, id: &str, request: Request) -> Response {
        let mut response = match self.send_to_agent(caller, id, request).await {
            Ok(response) if response.status() == StatusCode::NOT_FOUND => {
                return Status::unimplemented(
                    "the agent does not have this call; it may need an upgrade",
                )
                .into_http();
            }
            Ok(response) => response.map(with_status),
            Err(error) => return error.into_grpc().into_http(),
        };

        *response.headers_mut() = upstream::only(response.headers(), &STATUS_HEADERS);
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        response
    }

    /// Returns the agent's unfiltered response.
    async fn send_to_agent(
        &self,
        caller: &Caller,
        id: &str,
        request: Request,
    ) -> Result<Response, RelayError> {
        if !is_grpc_call(&request) {
            return Err(RelayError::UnknownEndpoint);
        }
        let slot = self.slots.take(caller.principal())?;
        let route = self.cluster.agent(id);
        let AgentRoute { address, key } =
            route.ok_or_else(|| RelayError::AgentDisconnected(id.to_owned()))?;

        let token = caller
            .name()
            .map(|name| HeaderValue::try_from(format!("Bearer {}", key.issue_for_relay(name))));
        let identity =
            self.anonymous.with_auth_header(token.transpose().map_err(http::Error::from)?.into());
        let mut request = upstream::stripped(request, &["content-type", "te"]);
        mark_if_restricted(request.headers_mut(), caller, &ACTIONS);

        let unreachable =
            |cause: Cause| RelayError::unreachable(ServerKind::Agent, &address, cause);
        let tasks = ConnectionTasks(CancellationToken::new());
        let connection = tasks.0.clone().drop_guard();
        let channel = upstream::connect(&identity, |identity| connect(identity, &address, &tasks))
            .await
            .map_err(unreachable)?;

        let response = channel.oneshot(request.map(tonic::body::Body::new)).await;
        let response = response.map_err(|error| unreachable(error.into()))?;
        Ok(response.map(|body| upstream::holding(Body::new(body), (slot, connection))))
    }
}

/// Accepts only `POST /SERVICE/METHOD`. An agent can announce the address of a web server, which
/// would resolve `..`.
fn is_grpc_call(request: &Request) -> bool {
    let is_name =
        |name: &str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric());
    let target = request.uri().path_and_query().map_or("", |target| target.as_str());
    let names = target.strip_prefix('/').and_then(|names| names.split_once('/'));
    request.method() == Method::POST
        && names.is_some_and(|(service, method)| service.split('.').all(is_name) && is_name(method))
}

/// Runs the tasks of one connection until the token is cancelled. Dropping a response does not end
/// its call while the agent leaves the request unread, as it does for a command that ignores its
/// input.
#[derive(Clone)]
struct ConnectionTasks(CancellationToken);

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for ConnectionTasks {
    fn execute(&self, task: F) {
        tokio::spawn(self.0.clone().run_until_cancelled_owned(task));
    }
}

async fn connect(
    identity: Identity,
    address: &str,
    tasks: &ConnectionTasks,
) -> Result<AuthChannel, Cause> {
    let endpoint = identity
        .endpoint(ServerKind::Agent, address)?
        .executor(tasks.clone())
        .initial_stream_window_size(BUFFER_BYTES)
        .initial_connection_window_size(BUFFER_BYTES)
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_INTERVAL)
        .keep_alive_while_idle(true);
    Ok(identity.wrap(identity.connect(endpoint).await?))
}

/// Filters the trailers of a gRPC response. A broken connection becomes `UNAVAILABLE`, after which
/// clients resume.
fn with_status(body: Body) -> Body {
    if body.is_end_stream() {
        return body;
    }

    let frames = stream::unfold(Some(BodyStream::new(body)), |frames| async move {
        let mut frames = frames?;
        let trailers = match frames.next().await?.map(Frame::into_trailers) {
            Ok(Err(data)) => return Some((Ok::<_, Infallible>(data), Some(frames))),
            Ok(Ok(trailers)) => upstream::only(&trailers, &STATUS_HEADERS),
            Err(_) => {
                let mut trailers = HeaderMap::new();
                Status::unavailable("the master lost its connection to the agent")
                    .add_header(&mut trailers)
                    .ok()?;
                trailers
            }
        };
        Some((Ok(Frame::trailers(trailers)), None))
    });
    Body::new(StreamBody::new(frames))
}

#[cfg(test)]
mod tests;
