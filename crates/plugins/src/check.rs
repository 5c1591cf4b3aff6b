//! Tests a plugin without a daemon: `mezzo plugins check`.
//!
//! The sample container has one unit of each of the plugin's resources, and no cgroup.

mod sample;

use std::fmt::Display;
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use futures::{StreamExt, stream};
use mezzo_authorization::Acls;
use mezzo_proto::grpc::FromWire;
use mezzo_proto::plugin::v1::authorizer_client::AuthorizerClient;
use mezzo_proto::plugin::v1::policy_plugin_client::PolicyPluginClient;
use mezzo_proto::plugin::v1::secret_resolver_client::SecretResolverClient;
use mezzo_proto::plugin::v1::{
    AllocationPolicy, AttachResponse, Call, CleanupResponse, Container, ContainerRequest,
    DescribeRequest, SynchronizeRequest, SynchronizeResponse, UpdateResponse, WatchRequest,
};
use tokio::time::timeout;
use tonic::{Code, Status};

use crate::agent::plugin::{limitations, method, unary};
use crate::agent::{description, response};
use crate::socket::{Connection, ORIGIN, status_text};
use crate::{InvalidResponse, Isolation, Limitation};

/// Time for which the stream of limitations must stay free of errors.
const WATCH_TIME: Duration = Duration::from_millis(200);

/// Settings of [`check`].
#[derive(Clone, Copy, Debug)]
pub struct CheckOptions<'a> {
    /// Time limit of each call.
    pub timeout: Duration,
    /// An empty directory that serves as the sandbox of the sample container.
    pub sandbox: &'a Path,
    /// Allows `Synchronize`, which makes the plugin remove the state of all real containers.
    pub synchronize: bool,
}

/// The result of testing one call.
#[derive(Clone, Debug)]
pub struct CheckResult {
    pub call: &'static str,
    pub verdict: Verdict,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Holds the duration of the slower attempt.
    Passed(Duration),
    Failed(String),
    Skipped(&'static str),
}

/// Makes each call of each service on `socket` twice, and validates the responses as a daemon
/// would. The result is empty if the socket has no plugin service.
///
/// # Errors
/// The socket is not reachable.
pub async fn check<E: Display>(
    socket: &Path,
    options: CheckOptions<'_>,
    validate_policy: impl Fn(AllocationPolicy) -> Result<(), E>,
) -> io::Result<Vec<CheckResult>> {
    let (connection, _) = Connection::open(socket).await?;
    let mut checker = Checker { connection: &connection, options, results: Vec::new() };
    checker.agent_plugin().await;

    let policy = async || {
        let mut client = PolicyPluginClient::with_origin(connection.clone(), ORIGIN.clone());
        let usage = stream::iter([sample::usage()]).chain(stream::pending());
        let policy = client.watch(usage).await?.into_inner().message().await?;
        validate_policy(policy.ok_or_else(ended_early)?).map_err(invalid)
    };
    checker.probe("PolicyPlugin.Watch", policy).await;

    let acls = async || {
        let mut client = AuthorizerClient::with_origin(connection.clone(), ORIGIN.clone());
        let policy = client.watch(WatchRequest {}).await?.into_inner().message().await?;
        policy.ok_or_else(ended_early)?.acls.parse::<Acls>().map(drop).map_err(invalid)
    };
    checker.probe("Authorizer.Watch", acls).await;

    let secret = async || {
        let mut client = SecretResolverClient::with_origin(connection.clone(), ORIGIN.clone());
        match client.resolve(sample::secret()).await {
            // A correct resolver may not know the sample secret, or may refuse it.
            Err(status) if matches!(status.code(), Code::NotFound | Code::PermissionDenied) => {
                Ok(())
            }
            result => result.map(drop),
        }
    };
    checker.probe("SecretResolver.Resolve", secret).await;

    Ok(checker.results)
}

struct Checker<'a> {
    connection: &'a Connection,
    options: CheckOptions<'a>,
    results: Vec<CheckResult>,
}

impl Checker<'_> {
    /// Takes a sample container through its life.
    async fn agent_plugin(&mut self) {
        use Call::{Attach, Cleanup, Isolate, Prepare, Synchronize, Update, Watch};

        let connection = self.connection;
        let describe = async || {
            let response = unary(connection.clone(), "Describe", DescribeRequest {}).await?;
            description::validate(response).map_err(invalid)
        };
        let Some(description) = self.probe("Describe", describe).await else { return };

        let new = sample::container(&description);
        let sandbox = self.options.sandbox.display().to_string();
        let isolated = Container { sandbox, ..new.clone() };
        let process = sample::process().await;
        let pid = process.as_ref().and_then(|process| i32::try_from(process.id()?).ok());
        let running = Container { pid: pid.unwrap_or(0), ..isolated.clone() };

        let mut is_rejected = false;
        for call in [Synchronize, Prepare, Isolate, Attach, Update, Watch, Cleanup] {
            match call {
                _ if !description.calls.contains(&call.into()) => {}
                Isolate | Attach | Update if is_rejected => {
                    self.skip(call, "Prepare rejected the sample container");
                }
                Attach if pid.is_none() => self.skip(call, "unshare(1) could not start a process"),
                Synchronize => self.synchronize().await,
                Prepare => {
                    let hooks = self.call(call, &new, response::hooks).await;
                    is_rejected = hooks.is_some_and(|hooks| !hooks.rejection.is_empty());
                }
                Isolate => {
                    _ = self
                        .call(call, &isolated, |sent| Isolation::resolve(sent, &isolated))
                        .await;
                }
                Attach => _ = self.call(call, &running, Ok::<AttachResponse, _>).await,
                Update => _ = self.call(call, &running, Ok::<UpdateResponse, _>).await,
                Cleanup => _ = self.call(call, &isolated, Ok::<CleanupResponse, _>).await,
                Watch => self.watch().await,
                Call::Unspecified => {}
            }
        }
    }

    async fn synchronize(&mut self) {
        if !self.options.synchronize {
            return self.skip(Call::Synchronize, "pass --synchronize if no agent uses the plugin");
        }
        let send = async || -> Result<SynchronizeResponse, _> {
            unary(self.connection.clone(), "Synchronize", SynchronizeRequest::default()).await
        };
        let outcome = self.repeat(send).await;
        self.record("Synchronize", outcome);
    }

    async fn watch(&mut self) {
        let receive = async || {
            let first = limitations(self.connection.clone()).await?.message().await?;
            Limitation::new("", &first.ok_or_else(ended_early)?).map(drop).map_err(invalid)
        };
        let time = WATCH_TIME.min(self.options.timeout);
        let outcome = self.repeat(async || timeout(time, receive()).await.unwrap_or(Ok(()))).await;
        self.record("Watch", outcome);
    }

    async fn call<R: FromWire + Send + Sync + 'static, T: PartialEq>(
        &mut self,
        call: Call,
        container: &Container,
        validate: impl Fn(R) -> Result<T, InvalidResponse>,
    ) -> Option<T> {
        let send = async || {
            let request = ContainerRequest { container: Some(container.clone()) };
            validate(unary(self.connection.clone(), method(call), request).await?).map_err(invalid)
        };
        let outcome = self.repeat(send).await;
        self.record(method(call), outcome)
    }

    /// Tests the first call of a service that the plugin may lack.
    async fn probe<T: PartialEq>(
        &mut self,
        call: &'static str,
        send: impl AsyncFn() -> Result<T, Status>,
    ) -> Option<T> {
        match self.repeat(send).await {
            Err(status) if status.code() == Code::Unimplemented => None,
            outcome => self.record(call, outcome),
        }
    }

    async fn repeat<T: PartialEq>(
        &self,
        send: impl AsyncFn() -> Result<T, Status>,
    ) -> Result<(T, Duration), Status> {
        let limit = self.options.timeout;
        let attempt = async || {
            let started = Instant::now();
            let response = timeout(limit, send()).await;
            let late = |_| Status::deadline_exceeded(format!("no response within {limit:?}"));
            response.map_err(late)?.map(|response| (response, started.elapsed()))
        };

        let (first, first_time) = attempt().await?;
        let problem = match attempt().await {
            Ok((second, time)) if second == first => return Ok((first, first_time.max(time))),
            Ok(_) => "got a different response".to_owned(),
            Err(status) => format!("failed: {}", status_text(&status)),
        };
        Err(Status::unknown(format!("not idempotent: the repeated call {problem}")))
    }

    fn record<T>(
        &mut self,
        call: &'static str,
        outcome: Result<(T, Duration), Status>,
    ) -> Option<T> {
        let verdict = match &outcome {
            Ok((_, duration)) => Verdict::Passed(*duration),
            Err(status) => Verdict::Failed(status_text(status)),
        };
        self.results.push(CheckResult { call, verdict });
        Some(outcome.ok()?.0)
    }

    fn skip(&mut self, call: Call, reason: &'static str) {
        self.results.push(CheckResult { call: method(call), verdict: Verdict::Skipped(reason) });
    }
}

fn invalid(problem: impl Display) -> Status {
    Status::unknown(format!("invalid response: {problem}"))
}

fn ended_early() -> Status {
    Status::unknown("the stream ended without a message; keep it open")
}
