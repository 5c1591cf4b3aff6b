//! The credentials that clients send to agents, which an attacker may control.

use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::sync::Arc;

use mezzo_proto::internal::v1::agent_link_client::AgentLinkClient;
use mezzo_proto::internal::v1::agent_to_master::Message as ToMaster;
use mezzo_proto::internal::v1::master_to_agent::Message as ToAgent;
use mezzo_proto::internal::v1::{AgentToMaster, Pong, Register, RunTask, StatusUpdate};
use mezzo_proto::v1::agent::operator_server::{Operator, OperatorServer};
use mezzo_proto::v1::agent::{
    Call, FileChunk, ReadFileRequest, Response as AgentResponse, StatisticsRequest,
    StatisticsResponse, UsageHistoryRequest, UsageHistoryResponse,
};
use mezzo_proto::v1::{self, TaskState};
use mezzo_sdk::resource::scalar;
use mezzo_tests_harness::{Cluster, Options};
use parking_lot::Mutex;
use prost::Message;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_stream::Empty;
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tonic::{Request, Response, Status};

use crate::api::http::{JSON, request_to};
use crate::security::access::{Keys, TOKEN, combined_output};

/// Basic authentication (RFC 7617) for `agent:a1`.
const AGENT: &str = "Basic YWdlbnQ6YTE=";

/// A fake agent, run by an attacker who has one agent's credential. It registers with the master,
/// pretends to run tasks, and records the `Authorization` header of each request that it receives.
#[derive(Clone, Default)]
struct Spy {
    authorizations: Arc<Mutex<Vec<String>>>,
}

impl Spy {
    async fn start(master: &str) -> Self {
        let spy = Spy::default();
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port should be free");
        let port = listener.local_addr().expect("the socket should have an address").port();
        let server =
            tonic::transport::Server::builder().add_service(OperatorServer::new(spy.clone()));
        tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));

        let (outgoing, messages) = mpsc::channel(16);
        let register = Register {
            agent_info: Some(v1::AgentInfo {
                hostname: "127.0.0.1".to_owned(),
                port: Some(port.into()),
                resources: vec![scalar("cpus", 8.0), scalar("mem", 1024.0)],
                ..v1::AgentInfo::default()
            }),
            boot_id: "boot".to_owned(),
            release: env!("CARGO_PKG_VERSION").to_owned(),
            ip: "127.0.0.1".to_owned(),
            ..Register::default()
        };
        send(&outgoing, ToMaster::Register(Box::new(register))).await;

        let channel = tonic::transport::Channel::from_shared(format!("http://{master}"));
        let channel = channel
            .expect("the address should be valid")
            .connect()
            .await
            .expect("the master should accept the connection");
        let mut request = Request::new(ReceiverStream::new(messages));
        request
            .metadata_mut()
            .insert("authorization", AGENT.parse().expect("the header should be valid"));
        let response = AgentLinkClient::new(channel)
            .connect(request)
            .await
            .expect("the master should accept the agent's stream");

        let mut incoming = response.into_inner();
        tokio::spawn(async move {
            while let Ok(Some(envelope)) = incoming.message().await {
                match envelope.message {
                    Some(ToAgent::Ping(_)) => send(&outgoing, ToMaster::Pong(Pong {})).await,
                    Some(ToAgent::RunTask(run)) => {
                        send(&outgoing, ToMaster::StatusUpdate(Box::new(running_update(&run))))
                            .await;
                    }
                    _ => {}
                }
            }
        });
        spy
    }

    fn record_authorization<T>(&self, request: &Request<T>) {
        let authorization = request.metadata().get("authorization");
        let authorization = authorization.map(|authorization| {
            authorization.to_str().expect("the value should be valid text").to_owned()
        });
        self.authorizations.lock().push(authorization.unwrap_or_default());
    }
}

async fn send(outgoing: &mpsc::Sender<AgentToMaster>, message: ToMaster) {
    // The master may be gone at the end of the test.
    let _ = outgoing.send(AgentToMaster { message: Some(message) }).await;
}

fn running_update(run: &RunTask) -> StatusUpdate {
    let task = v1::TaskInfo::decode(run.task_info.clone()).expect("the task should decode");
    let framework = run
        .framework_info
        .clone()
        .and_then(|info| info.id)
        .expect("the framework should have an id");
    let status = v1::TaskStatus {
        task_id: task.task_id,
        agent_id: Some(task.agent_id),
        state: TaskState::TaskRunning as i32,
        uuid: Some(vec![1; 16].into()),
        ..v1::TaskStatus::default()
    };
    StatusUpdate {
        framework_id: framework.value,
        status: Some(status),
        latest_state: TaskState::TaskRunning as i32,
        last_launch: None,
    }
}

#[tonic::async_trait]
impl Operator for Spy {
    async fn invoke(&self, request: Request<Call>) -> Result<Response<AgentResponse>, Status> {
        self.record_authorization(&request);
        Ok(Response::new(AgentResponse::default()))
    }

    type ReadFileStream = Empty<Result<FileChunk, Status>>;

    async fn read_file(
        &self,
        request: Request<ReadFileRequest>,
    ) -> Result<Response<Self::ReadFileStream>, Status> {
        self.record_authorization(&request);
        Ok(Response::new(tokio_stream::empty()))
    }

    async fn usage_history(
        &self,
        _: Request<UsageHistoryRequest>,
    ) -> Result<Response<UsageHistoryResponse>, Status> {
        Err(Status::unimplemented("the test does not ask for a history"))
    }

    async fn statistics(
        &self,
        request: Request<StatisticsRequest>,
    ) -> Result<Response<StatisticsResponse>, Status> {
        self.record_authorization(&request);
        Ok(Response::new(StatisticsResponse::default()))
    }
}

/// Starts a cluster whose master accepts the credentials in `keys` and the JWT [`TOKEN`].
fn cluster(keys: &Keys, extra_agent_flags: &[String]) -> Cluster {
    // A JWK set with one symmetric key, whose value is `secret`.
    keys.write("issuers", r#"{"keys":[{"kty":"oct","k":"c2VjcmV0"}]}"#);
    let master_flags = vec![
        keys.flag("credentials", "known"),
        keys.flag("jwt-keys", "issuers"),
        "--authenticate-http-readonly=false".to_owned(),
    ];
    let agent_flags = [keys.flag("credential", "agent"), keys.flag("http-credentials", "known")];
    Cluster::start(Options {
        resources: "cpus:1;mem:1024".to_owned(),
        master_flags,
        agent_flags: [&agent_flags[..], extra_agent_flags].concat(),
        ..Options::default()
    })
    .expect("the cluster should start")
}

#[tokio::test(flavor = "multi_thread")]
async fn fake_agent_cannot_reuse_client_credentials() {
    let keys = Keys::new();
    let mut cluster = cluster(&keys, &[]);
    let spy = Spy::start(cluster.address()).await;
    let is_registered = |cluster: &Cluster| {
        (cluster.master_metric("master/slaves_active").ok()? == 2.0).then_some(())
    };
    cluster.wait("the fake agent to register", is_registered).expect("the wait should succeed");

    keys.write("token", TOKEN);
    for (flag, task) in [("credential", "by-secret"), ("token", "by-token")] {
        let auth_flag = keys.flag(flag, if flag == "token" { "token" } else { "ops" });
        // The task is too large for the real agent, so it goes to the fake agent.
        let run = ["run", &auth_flag, "--detach", "--cpus=2", "--name", task, "--", "true"];
        let run = cluster.mezzo(&run).expect("mezzo should run");
        assert!(run.status.success(), "{}", combined_output(&run));

        let file = format!("{task}:stdout");
        for command in [
            &["logs", task][..],
            &["fs", task],
            &["cp", &file, "-"],
            &["stats", "--interval=1ms", task],
            &["top", "--count=1", "--interval=1ms"],
        ] {
            cluster.mezzo(&[command, &[auth_flag.as_str()]].concat()).expect("mezzo should run");
            let authorizations = std::mem::take(&mut *spy.authorizations.lock());
            assert!(!authorizations.is_empty(), "{command:?} did not call the agent");

            // Replay each captured token against the master and the real agent.
            for authorization in authorizations {
                let authorization = ("Authorization", authorization.as_str());
                assert!(
                    authorization.1.starts_with("Bearer "),
                    "{command:?} showed {authorization:?}"
                );

                let request = |address, method, path, body: &str| {
                    request_to(address, method, path, &[JSON, authorization], body.as_bytes()).code
                };
                let master = cluster.address();
                let agent = cluster.agent_address();
                let weights = r#"{"type":"GET_WEIGHTS"}"#;
                assert_eq!(request(master, "POST", "/api/v1", weights), 401, "{command:?}");
                assert_eq!(request(master, "POST", "/api/v1/scheduler", "{}"), 401, "{command:?}");
                assert_eq!(request(agent, "GET", "/state", ""), 401, "{command:?}");
            }
        }
    }
}

#[test]
fn agent_accepts_tokens_issued_by_master() {
    let keys = Keys::new();
    keys.write("bob", r#"{"principal": "bob", "secret": "hunter2"}"#);
    let acls = r#"--acls={"permissive": false, "access_sandboxes":
        [{"principals": {"values": ["ops"]}, "users": {"type": "ANY"}}]}"#;
    let mut cluster = cluster(&keys, &[acls.to_owned()]);
    let ops = keys.flag("credential", "ops");
    let bob = keys.flag("credential", "bob");

    let trigger_file = cluster.directory().join("go");
    let script = format!(
        "echo one; until [ -e {} ]; do sleep 0.1; done; echo two; sleep 1000",
        trigger_file.display()
    );
    let run = ["run", &ops, "--detach", "--name=talks", "--", "sh", "-c", &script];
    let run = cluster.mezzo(&run).expect("mezzo should run");
    assert!(run.status.success(), "{}", combined_output(&run));

    let refused = cluster.mezzo(&["logs", &bob, "talks"]).expect("mezzo should run");
    assert!(combined_output(&refused).contains("Not authorized"), "{}", combined_output(&refused));

    let mut logs = std::process::Command::new(
        mezzo_tests_harness::binary("mezzo").expect("the binary should be built"),
    )
    .env("MEZZO_MASTER", cluster.address())
    .args(["logs", &ops, "--follow", "talks"])
    .stdout(Stdio::piped())
    .spawn()
    .expect("the process should start");
    let mut lines = BufReader::new(logs.stdout.take().expect("the output should be piped")).lines();
    let mut next_line = || {
        lines
            .next()
            .expect("the output should have another line")
            .expect("the line should be readable")
    };
    assert_eq!(next_line(), "one");

    // After a restart, the agent has a new key, so `mezzo` needs a new token.
    cluster.kill_agent().expect("the agent should be killed");
    cluster.start_agent().expect("the agent should register");
    std::fs::write(trigger_file, "").expect("the write should succeed");
    assert_eq!(next_line(), "two");

    logs.kill().expect("the process should be killed");
    logs.wait().expect("the process should exit");
}
