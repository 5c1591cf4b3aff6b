//! Tests of the order and concurrency of calls, with a plugin that lets the test answer each call.

use futures::future::join_all;
use mezzo_proto::plugin::v1::agent_plugin_server::{AgentPlugin, AgentPluginServer};
use mezzo_proto::plugin::v1::{self as wire, ContainerRequest};
use tempfile::TempDir;
use tokio::net::UnixListener;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::{Request, Response, Status};

use super::plugin::CALLS_MAX;
use super::*;
use crate::Monitor;

type Reply<T> = Result<Response<T>, Status>;
/// Sending lets a call succeed; dropping the sender fails the call.
type Answer = oneshot::Sender<()>;

struct Puppet(mpsc::UnboundedSender<(String, Answer)>);

impl Puppet {
    async fn ask<T: Default>(&self, call: &str, containers: &[Container]) -> Reply<T> {
        let ids = String::from_iter(containers.iter().map(|container| container.id.as_str()));
        let (answer, answered) = oneshot::channel();
        self.0.send((format!("{call} {ids}"), answer)).unwrap();
        answered.await.map(|()| Response::new(T::default())).map_err(|_| Status::internal("no"))
    }
}

#[tonic::async_trait]
impl AgentPlugin for Puppet {
    type WatchStream = futures::stream::Pending<Result<wire::Limitation, Status>>;

    async fn describe(&self, _: Request<wire::DescribeRequest>) -> Reply<wire::DescribeResponse> {
        let calls = [Call::Synchronize, Call::Prepare, Call::Cleanup].map(i32::from).into();
        let resources = amounts(&"fpgas:1".parse().unwrap());
        Ok(Response::new(wire::DescribeResponse { calls, resources, ..Default::default() }))
    }

    async fn synchronize(
        &self,
        request: Request<wire::SynchronizeRequest>,
    ) -> Reply<wire::SynchronizeResponse> {
        self.ask("Synchronize", &request.get_ref().containers).await
    }

    async fn prepare(&self, request: Request<ContainerRequest>) -> Reply<PrepareResponse> {
        self.ask("Prepare", request.get_ref().container.as_slice()).await
    }

    async fn cleanup(&self, request: Request<ContainerRequest>) -> Reply<CleanupResponse> {
        self.ask("Cleanup", request.get_ref().container.as_slice()).await
    }

    async fn isolate(&self, _: Request<ContainerRequest>) -> Reply<wire::IsolateResponse> {
        Err(Status::unimplemented(""))
    }

    async fn attach(&self, _: Request<ContainerRequest>) -> Reply<AttachResponse> {
        Err(Status::unimplemented(""))
    }

    async fn update(&self, _: Request<ContainerRequest>) -> Reply<UpdateResponse> {
        Err(Status::unimplemented(""))
    }

    async fn watch(&self, _: Request<wire::WatchLimitationsRequest>) -> Reply<Self::WatchStream> {
        Err(Status::unimplemented(""))
    }
}

struct Fixture {
    plugins: Arc<AgentPlugins>,
    calls: mpsc::UnboundedReceiver<(String, Answer)>,
    _directory: TempDir,
}

impl Fixture {
    /// Starts with the recovered container `a`, which has the plugin's resource.
    async fn start() -> Self {
        let directory = TempDir::new().unwrap();
        let socket = directory.path().join("socket");
        let incoming = UnixListenerStream::new(UnixListener::bind(&socket).unwrap());
        let (sender, calls) = mpsc::unbounded_channel();
        let service = AgentPluginServer::new(Puppet(sender));
        tokio::spawn(tonic::transport::Server::builder().serve_with_incoming(service, incoming));

        let flag = format!("p=unix://{},timeout=60s", socket.display()).parse().unwrap();
        let mut plugins =
            AgentPlugins::new(&[flag], directory.path(), &Monitor::default()).unwrap();
        plugins.describe(true).await;
        plugins.recover(vec![container("a", "fpgas:1")]);

        let mut fixture = Fixture { plugins: Arc::new(plugins), calls, _directory: directory };
        tokio::spawn(Arc::clone(&fixture.plugins).run());
        fixture.answer("Synchronize a").await;
        fixture
    }

    async fn receive(&mut self, expected: &str) -> Answer {
        let (call, answer) = self.calls.recv().await.unwrap();
        assert_eq!(call, expected);
        answer
    }

    async fn answer(&mut self, expected: &str) {
        self.receive(expected).await.send(()).unwrap();
    }

    fn prepare(&self, id: &str, resources: &str) -> JoinHandle<Hooks> {
        let plugins = Arc::clone(&self.plugins);
        let container = container(id, resources);
        tokio::spawn(async move { plugins.prepare(container).await.unwrap() })
    }

    fn cleanup(&self, id: &'static str) {
        let plugins = Arc::clone(&self.plugins);
        tokio::spawn(async move { plugins.cleanup(id).await });
    }
}

fn container(id: &str, resources: &str) -> Container {
    let resources = amounts(&resources.parse().unwrap());
    Container { id: id.to_owned(), resources, ..Container::default() }
}

#[tokio::test]
async fn launch_waits_until_synchronize_succeeds_after_failed_cleanup() {
    let mut fixture = Fixture::start().await;
    fixture.cleanup("a");
    drop(fixture.receive("Cleanup a").await);
    let failing = fixture.receive("Synchronize ").await;
    fixture.prepare("b", "");
    drop(failing);
    fixture.answer("Synchronize b").await;
    fixture.answer("Prepare b").await;
}

#[tokio::test]
async fn cleanup_cannot_overtake_cancelled_call() {
    let mut fixture = Fixture::start().await;
    let launch = fixture.prepare("b", "");
    let _hanging = fixture.receive("Prepare b").await;
    launch.abort();
    let synchronize = fixture.receive("Synchronize ab").await;
    fixture.cleanup("b");
    drop(synchronize);
    fixture.answer("Synchronize a").await;
    fixture.answer("Cleanup b").await;
}

#[tokio::test]
async fn only_launch_with_plugin_resources_waits_for_earlier_cleanup() {
    let mut fixture = Fixture::start().await;
    fixture.plugins.mark_ended("a");
    fixture.prepare("b", "fpgas:1");
    fixture.prepare("c", "cpus:1");
    fixture.answer("Prepare c").await;
    fixture.cleanup("a");
    fixture.answer("Cleanup a").await;
    fixture.answer("Prepare b").await;
}

#[tokio::test]
async fn call_beyond_the_limit_waits_for_a_slot() {
    let mut fixture = Fixture::start().await;
    let launches = Vec::from_iter((0..=CALLS_MAX).map(|_| fixture.prepare("b", "")));
    let mut answers = Vec::new();
    for _ in 0..CALLS_MAX {
        answers.push(fixture.receive("Prepare b").await);
    }

    // `Synchronize` needs no slot, so it overtakes the last call.
    fixture.plugins.plugins[0].link.send_modify(|link| link.failures += 1);
    fixture.answer("Synchronize ab").await;

    for answer in answers {
        answer.send(()).unwrap();
    }
    fixture.answer("Prepare b").await;
    assert!(join_all(launches).await.iter().all(Result::is_ok));
}

#[tokio::test]
async fn refuses_duplicate_names_and_a_ninth_plugin() {
    let flag: PluginFlag = "twin=unix:///run/p/s".parse().unwrap();
    for (count, expected) in [(2, "the name 'twin'"), (9, "given 9 times")] {
        let plugins =
            AgentPlugins::new(&vec![flag.clone(); count], "".as_ref(), &Monitor::default());
        assert!(plugins.unwrap_err().to_string().contains(expected));
    }
    let fixture = Fixture::start().await;
    let mut info = Default::default();
    fixture.plugins.extend(&mut info, "*").unwrap();
    let error = fixture.plugins.extend(&mut info, "*").unwrap_err().to_string();
    assert!(error.starts_with("plugin 'p' adds the resource 'fpgas'"), "{error}");
}

#[tokio::test]
async fn running_container_cannot_gain_resources_without_a_call() {
    let directory = TempDir::new().unwrap();
    let flag = "p=unix:///run/p/s".parse().unwrap();
    let mut plugins = AgentPlugins::new(&[flag], directory.path(), &Monitor::default()).unwrap();

    let fpga: Resources = "fpgas:1".parse().unwrap();
    let description = wire::DescribeResponse {
        calls: vec![Call::Prepare.into()],
        resources: amounts(&fpga),
        only_with_resources: true,
        ..Default::default()
    };
    plugins.plugins[0].set_calls(&description);
    plugins.plugins[0].description = Some(description);
    plugins.recover(vec![container("a", "fpgas:1"), container("b", "cpus:1")]);

    plugins.update("a", &fpga).await.unwrap();
    for _ in 0..2 {
        assert!(matches!(plugins.update("b", &fpga).await, Err(PluginError::LateResources(_))));
    }
}
