//! An external authorizer and secret resolver plugin for masters and agents.

use std::io::Write;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use mezzo_proto::plugin::v1::secret_resolver_server::{SecretResolver, SecretResolverServer};
use mezzo_proto::plugin::v1::{ResolveRequest, ResolveResponse};
use mezzo_sdk::v1::task_status::Reason;
use mezzo_sdk::v1::{TaskId, TaskState};
use mezzo_sdk::{Image, Secret, Task};
use mezzo_tests_harness::{Cluster, Options, binary};
use tokio::net::UnixListener;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::transport::Server;
use tonic::{Request, Response, Status};

use crate::framework::{Probe, task};

#[tokio::test]
async fn plugin_authorizes_calls_and_resolves_secrets() {
    let directory = tempfile::tempdir().expect("a temporary directory should be created");
    let socket = directory.path().join("plugin");
    let program = binary("examples/plugin").expect("the example plugin should be built");
    let mut plugin = Command::new(program)
        .arg(&socket)
        .stdin(Stdio::piped())
        .spawn()
        .expect("the process should start");

    let address = format!("unix://{}", socket.display());
    let acls = format!("--acls={address}");
    let options = Options {
        master_flags: vec![acls.clone()],
        agent_flags: vec![acls, format!("--secrets={address}")],
        environment: vec![("RUST_LOG".to_owned(), "info,mezzo::audit=debug".to_owned())],
        ..Options::default()
    };
    let cluster = Cluster::start(options).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;

    let with_secret = task("knows").shell("[ \"$GREETING\" = hello ]");
    let status = probe.run(with_secret.secret("GREETING", Secret::named("greeting"))).await;
    assert_eq!(status.state(), TaskState::TaskFinished, "{status:?}");

    let status = probe.run(task("asks").shell("true").secret("A", Secret::named("other"))).await;
    assert_eq!(status.state(), TaskState::TaskFailed, "{status:?}");
    assert!(status.message().contains("role '*' has no secret 'other'"), "{}", status.message());

    let rule = r#"{"run_tasks": [{"principals": {"type": "ANY"}, "users": {"type": "NONE"}}]}"#;
    writeln!(plugin.stdin.as_mut().expect("stdin should be piped"), "{rule}")
        .expect("the rule should be sent to the plugin");
    let can_i = || cluster.mezzo(&["can-i", "ann", "run_tasks", "root"]).expect("mezzo should run");
    probe.until_seen("the new policy to take effect", || can_i().status.code() == Some(1)).await;
    let status = probe.run(task("refused").shell("true")).await;
    assert_eq!(status.reason(), Reason::TaskUnauthorized, "{status:?}");

    let log = cluster.logs();
    for (action, outcome) in [
        ("SUBSCRIBE framework 'probe'", "carried out"),
        ("LAUNCH task 'knows'", "carried out"),
        ("LAUNCH task 'refused'", "refused"),
    ] {
        let is_audit_line = |line: &str| {
            ["mezzo::audit", "principal=", action, outcome].iter().all(|part| line.contains(part))
        };
        assert!(log.lines().any(is_audit_line), "{action}: {log}");
    }

    plugin.kill().expect("the process should be killed");
    plugin.wait().expect("the process should exit");
}

/// A secret resolver that never answers.
#[derive(Default)]
struct SilentResolver {
    requests: AtomicUsize,
    /// Counts the pending requests by its reference count: each request holds a clone until the
    /// agent cancels it.
    pending: Arc<()>,
}

#[tonic::async_trait]
impl SecretResolver for SilentResolver {
    async fn resolve(
        &self,
        _request: Request<ResolveRequest>,
    ) -> Result<Response<ResolveResponse>, Status> {
        let _pending = Arc::clone(&self.pending);
        self.requests.fetch_add(1, Ordering::SeqCst);
        std::future::pending().await
    }
}

/// Launches `task`, and kills it while its first secret is being resolved.
async fn assert_kill_cancels_lookups(task: Task) {
    /// Less than the 10 s after which the agent gives up on a resolver even without a kill.
    const KILL_TIME_MAX: Duration = Duration::from_secs(8);

    let directory = tempfile::tempdir().expect("a temporary directory should be created");
    let socket = directory.path().join("plugin");
    let listener = UnixListener::bind(&socket).expect("the socket should be bound");
    let resolver = Arc::new(SilentResolver::default());
    let server =
        Server::builder().add_service(SecretResolverServer::from_arc(Arc::clone(&resolver)));
    tokio::spawn(server.serve_with_incoming(UnixListenerStream::new(listener)));

    let agent_flags = vec![format!("--secrets=unix://{}", socket.display())];
    let cluster = Cluster::start(Options { agent_flags, ..Options::default() })
        .expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;

    let requests = || resolver.requests.load(Ordering::SeqCst);
    let id = task.id().to_owned();
    probe.launch(task);
    probe.until_seen("the first lookup", || requests() > 0).await;

    let kill_time = Instant::now();
    let task_id = TaskId { value: id.clone() };
    probe.calls.kill(task_id, None, None).await.expect("the kill should succeed");
    let status = probe.until_ended(&id).await;
    probe.until_seen("the lookup to end", || Arc::strong_count(&resolver.pending) == 1).await;
    assert!(kill_time.elapsed() < KILL_TIME_MAX, "the agent kept waiting for the resolver");
    assert_eq!(status.state(), TaskState::TaskKilled, "{status:?}");
    assert_eq!(requests(), 1);
}

#[tokio::test]
async fn kill_cancels_lookups_of_secret_variables() {
    let add = |task: Task, number| task.secret(format!("S{number}"), Secret::named("s"));
    assert_kill_cancels_lookups((0..1900).fold(task("t").shell("true"), add)).await;
}

#[tokio::test]
async fn kill_cancels_lookups_of_secret_files() {
    let add = |task: Task, number| task.secret_file(format!("s{number}"), Secret::named("s"));
    assert_kill_cancels_lookups((0..100).fold(task("t").shell("true"), add)).await;
}

#[tokio::test]
async fn kill_cancels_lookup_of_registry_credentials() {
    let image = Image::named("registry.invalid/app").credentials(Secret::named("s"));
    assert_kill_cancels_lookups(task("t").shell("true").image(image)).await;
}
