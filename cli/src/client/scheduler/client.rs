//! Requests to a scheduler.

use std::cell::RefCell;
use std::error::Error;
use std::future::pending;
use std::io::ErrorKind;
use std::time::Duration;

use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::{Method, Request, Response, StatusCode, Uri, header};
use mezzo_access::{SchedulerKind, dial};
use mezzo_apps_model::project::ReleaseId;
use mezzo_apps_model::{Detail, PathId};
use mezzo_discovery::DIAL_DELAY;
use mezzo_harms::Harm;
use mezzo_sdk::Identity;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::sync::OnceCell;
use tokio::time::{sleep, timeout};

use super::location::Location;
use crate::arguments::Global;
use crate::output::Format;
use crate::output::failure::Failure;
use crate::output::machines::Machines;

/// Time to wait for the head of a response, for its body, and for the next event or heartbeat of a
/// stream.
const TIMEOUT: Duration = Duration::from_secs(75);
/// Time to wait for a connection to the scheduler or its successor. It covers an election and the
/// expiry of a lease.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Silence after which the client checks that the scheduler's machine is still running.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum size of a response or event. It fits the status of 100,000 apps.
const BYTES_MAX: usize = 256 << 20;
const LISTS_HINT: &str = "`mezzo app ls`, `mezzo job ls` and `mezzo service ls` list the names";

type Cause = Box<dyn Error + Send + Sync>;

/// A client that opens a connection for each request.
pub(crate) struct Client {
    pub(crate) global: Global,
    kind: &'static SchedulerKind,
    /// The value of `--scheduler`.
    url: Option<Uri>,
    identity: Identity,
    location: RefCell<Location>,
    machines: OnceCell<Machines>,
}

/// The failure of a request.
#[derive(Debug)]
pub(crate) enum RequestError {
    Lost {
        kind: &'static SchedulerKind,
        address: String,
        cause: Cause,
    },
    Refused(StatusCode, Refusal),
    /// The user has not accepted the harms of the request.
    Unconfirmed(Box<Failure>),
}

/// The reason why the client gives up an exchange although the connection reports no error.
#[derive(Debug, thiserror::Error)]
enum ExchangeError {
    #[error("no answer within {} s", .0.as_secs())]
    NoAnswer(Duration),
    #[error("another copy has become the leader")]
    Replaced,
    #[error("the event stream ended")]
    StreamEnded,
    #[error("an event is too large")]
    EventTooLarge,
}

/// The body of an error response.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Refusal {
    pub(crate) message: String,
    pub(crate) details: Vec<Detail>,
    /// The deployments that are in the way, and their numbered release.
    pub(crate) deployments: Vec<DeploymentRef>,
    pub(crate) release: Option<Box<ReleaseId>>,
    harms: Vec<Harm>,
    /// The app that the request has named. The client adds it to a 404.
    #[serde(skip)]
    pub(crate) unknown_app: Option<PathId>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct DeploymentRef {
    pub(crate) id: String,
}

impl Client {
    pub(crate) async fn new(
        global: &Global,
        kind: &'static SchedulerKind,
        url: Option<Uri>,
    ) -> Result<Client, Failure> {
        let identity = global.identity()?;
        let url = if global.ignores_scheduler_address { None } else { url };
        let location = RefCell::new(Location::find(kind, url.as_ref(), global, &identity).await?);
        Ok(Client {
            global: global.clone(),
            kind,
            url,
            identity,
            location,
            machines: OnceCell::new(),
        })
    }

    /// Returns the names for the hosts in the scheduler's answers. JSON keeps the hosts.
    pub(crate) async fn machines(&self) -> &Machines {
        let fetch = || async {
            match self.global.output {
                Format::Table => Machines::fetch(&self.global).await,
                Format::Json => Machines::default(),
            }
        };
        self.machines.get_or_init(fetch).await
    }

    /// Looks for a new leader. Keeps the address if the masters do not know one.
    pub(crate) async fn relocate(&self) {
        if let Ok(location) =
            Location::find(self.kind, self.url.as_ref(), &self.global, &self.identity).await
        {
            self.location.replace(location);
        }
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, RequestError> {
        self.call(Method::GET, path, None).await
    }

    /// Sends a request, and has the user confirm its harms. An empty response is read as `null`.
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> Result<T, RequestError> {
        let (address, response) = self.send_with_consent(method, path, body.as_ref()).await?;
        let text = self.in_time(&address, read_text(response)).await?;
        serde_json::from_str(if text.is_empty() { "null" } else { &text })
            .map_err(|error| self.lost(&address, error.into()))
    }

    /// Repeats a request with the user's answer, as long as the scheduler finds further harms.
    async fn send_with_consent(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<(String, Incoming), RequestError> {
        let consent = &self.global.consent;
        loop {
            let sent = consent.confirmation();
            let path = match sent.to_string() {
                words if words.is_empty() || method == Method::GET => path.to_owned(),
                words if path.contains('?') => format!("{path}&confirm={words}"),
                words => format!("{path}?confirm={words}"),
            };

            let outcome = self.send(method.clone(), &path, "application/json", body).await;
            if let Err(RequestError::Refused(_, Refusal { harms, .. })) = &outcome
                && !harms.is_empty()
            {
                // The scheduler has already applied the request's `force`.
                let answer = consent.obtain(harms, false).await;
                answer.map_err(|failure| RequestError::Unconfirmed(failure.into()))?;
                if consent.confirmation() != sent {
                    continue;
                }
            }
            return outcome;
        }
    }

    /// Subscribes to server-sent events.
    pub(crate) async fn events(&self, path: &str) -> Result<Events<'_>, RequestError> {
        let (address, body) = self.send(Method::GET, path, "text/event-stream", None).await?;
        Ok(Events { client: self, address, body, rest: Vec::new() })
    }

    /// Returns the address of the scheduler that has answered, and the body of its response.
    async fn send(
        &self,
        method: Method,
        path: &str,
        accept: &str,
        body: Option<&Value>,
    ) -> Result<(String, Incoming), RequestError> {
        let connected = self.connect().await;
        let (Location { address, tls_name }, stream) =
            connected.map_err(|cause| self.lost(&self.location.borrow().address, cause))?;

        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::HOST, &address)
            .header(header::ACCEPT, accept)
            .header(header::CONTENT_TYPE, "application/json");
        if let Some(authorization) = self.identity.auth_header().header() {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        let body = body.map(Value::to_string).unwrap_or_default();

        let exchange = async { self.exchange(stream, &tls_name, request.body(body)?).await };
        let response = self.in_time(&address, exchange).await?;
        let status = response.status();
        if status.is_success() {
            return Ok((address, response.into_body()));
        }

        let text = self.in_time(&address, read_text(response.into_body())).await?;
        let plain =
            |_| Refusal { message: format!("{status}: {}", text.trim()), ..Refusal::default() };
        Err(RequestError::Refused(status, serde_json::from_str(&text).unwrap_or_else(plain)))
    }

    /// Connects to the scheduler. If its machine does not answer, connects to the next leader that
    /// the masters announce.
    async fn connect(&self) -> Result<(Location, TcpStream), Cause> {
        let mut failure = Cause::from(ExchangeError::NoAnswer(CONNECT_TIMEOUT));
        let connecting = async {
            loop {
                let location = self.location.borrow().clone();
                let outcome = tokio::select! {
                    outcome = dial(&location.address) => outcome,
                    () = self.wait_for_move(&location.address) => continue,
                };
                match outcome {
                    Err(error)
                        if error.kind() == ErrorKind::HostUnreachable && self.url.is_none() =>
                    {
                        failure = error.into();
                        self.wait_for_move(&location.address).await;
                    }
                    outcome => return Ok((location, outcome?)),
                }
            }
        };
        timeout(CONNECT_TIMEOUT, connecting).await.unwrap_or(Err(failure))
    }

    /// Asks the masters until they announce a scheduler at another address.
    async fn wait_for_move(&self, address: &str) {
        while self.location.borrow().address == address {
            sleep(DIAL_DELAY).await;
            // Boxed, so that the futures of all requests do not have the size of a call to the
            // masters.
            Box::pin(self.relocate()).await;
        }
    }

    /// Waits until the scheduler at `address` has a successor. A machine without power closes no
    /// connection.
    async fn replaced(&self, address: &str) {
        if self.url.is_some() {
            return pending().await;
        }
        loop {
            sleep(CHECK_INTERVAL).await;
            if self.connect().await.is_ok_and(|(location, _)| location.address != address) {
                return;
            }
        }
    }

    async fn exchange(
        &self,
        stream: TcpStream,
        tls_name: &str,
        request: Request<String>,
    ) -> Result<Response<Incoming>, Cause> {
        let mut sender = self.identity.http1(self.kind.server, tls_name, stream).await?;
        Ok(sender.send_request(request).await?)
    }

    /// Runs one step of an exchange with the scheduler at `address`.
    async fn in_time<T>(
        &self,
        address: &str,
        step: impl Future<Output = Result<T, Cause>>,
    ) -> Result<T, RequestError> {
        let outcome = tokio::select! {
            outcome = timeout(TIMEOUT, step) => {
                outcome.unwrap_or_else(|_| Err(ExchangeError::NoAnswer(TIMEOUT).into()))
            }
            () = self.replaced(address) => Err(ExchangeError::Replaced.into()),
        };
        outcome.map_err(|cause| self.lost(address, cause))
    }

    fn lost(&self, address: &str, cause: Cause) -> RequestError {
        RequestError::Lost { kind: self.kind, address: address.to_owned(), cause }
    }
}

async fn read_text(body: Incoming) -> Result<String, Cause> {
    Ok(String::from_utf8(Limited::new(body, BYTES_MAX).collect().await?.to_bytes().into())?)
}

/// A stream of server-sent events.
pub(crate) struct Events<'a> {
    client: &'a Client,
    address: String,
    body: Incoming,
    /// The beginning of an incomplete line.
    rest: Vec<u8>,
}

impl Events<'_> {
    /// Waits for more of the stream, and returns the data of the events in that part. A heartbeat
    /// has no data.
    pub(crate) async fn next(&mut self) -> Result<Vec<String>, RequestError> {
        let Events { client, address, body, rest } = self;
        let receive = async {
            let frame = body.frame().await.ok_or(ExchangeError::StreamEnded)??;
            rest.extend(frame.into_data().unwrap_or_default());
            if rest.len() > BYTES_MAX {
                return Err(ExchangeError::EventTooLarge.into());
            }
            let complete = rest.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
            Ok(String::from_utf8(rest.drain(..complete).collect())?)
        };

        let text = client.in_time(address, receive).await?;
        Ok(text
            .lines()
            .filter_map(|line| Some(line.strip_prefix("data:")?.trim().to_owned()))
            .collect())
    }
}

impl RequestError {
    /// Returns whether the request may succeed after a failover.
    pub(crate) fn is_temporary(&self) -> bool {
        match self {
            RequestError::Lost { .. } => true,
            RequestError::Refused(status, _) => !status.is_client_error(),
            RequestError::Unconfirmed(_) => false,
        }
    }
}

/// Returns whether an answer was valid JSON, but had other fields or values than this release
/// knows.
fn is_unknown_schema(cause: &Cause) -> bool {
    cause.downcast_ref().is_some_and(serde_json::Error::is_data)
}

impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Failure {
        match error {
            RequestError::Lost { kind, address, cause } if is_unknown_schema(&cause) => {
                let message = format!("could not read the answer of the {kind} at {address}");
                Failure::from_error(message, &*cause)
                    .hint("install the release of `mezzo` that `mezzo masters` shows")
            }
            RequestError::Lost { kind, address, cause } => {
                Failure::from_error(format!("could not talk to the {kind} at {address}"), &*cause)
                    .hint(format!(
                        "check that `mezzo {}` runs; --scheduler selects another address",
                        kind.command
                    ))
            }
            RequestError::Unconfirmed(failure) => *failure,
            RequestError::Refused(_, Refusal { message, release: Some(_), .. }) => {
                Failure::new(message).hint("with --wait, an apply waits for its turn")
            }
            RequestError::Refused(_, refusal) if !refusal.details.is_empty() => {
                let details =
                    Vec::from_iter(refusal.details.iter().map(Detail::to_string)).join("\n  ");
                Failure::new(format!(
                    "the definition is invalid, so nothing was changed\n  {details}"
                ))
            }
            RequestError::Refused(_, refusal) if !refusal.deployments.is_empty() => {
                Failure::new("an earlier deployment of this app has not ended")
                    .hint("--force replaces that deployment; --dry-run names the app")
            }
            RequestError::Refused(_, Refusal { message, unknown_app: Some(id), .. }) => {
                Failure::new(message).hint(LISTS_HINT).with_unknown_name(id.as_str())
            }
            RequestError::Refused(status, Refusal { message, .. }) => match status {
                StatusCode::UNAUTHORIZED => {
                    Failure::new(message).hint("pass --credential FILE or --token FILE")
                }
                StatusCode::NOT_FOUND => Failure::new(message).hint(LISTS_HINT),
                _ => Failure::new(message),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_answer_does_not_suggest_another_release() {
        let cause = |text| Cause::from(serde_json::from_str::<Vec<u32>>(text).unwrap_err());
        assert!(is_unknown_schema(&cause("[{}]")));
        assert!(!is_unknown_schema(&cause("[1,")));
    }
}
