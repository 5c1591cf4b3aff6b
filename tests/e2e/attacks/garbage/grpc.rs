//! The gRPC API validates calls as strictly as the HTTP API, and also preserves unknown fields.

use bytes::Bytes;
use mezzo_proto::grpc::CheckedCodec;
use mezzo_proto::v1;
use mezzo_proto::v1::master::allocation_client::AllocationClient;
use mezzo_proto::v1::master::masters_client::MastersClient;
use mezzo_proto::v1::master::operator_client::OperatorClient;
use mezzo_proto::v1::master::{AddMasterRequest, ExplainRequest, KillTaskRequest, explain_request};
use mezzo_proto::v1::scheduler::connect_response::Message as Outgoing;
use mezzo_proto::v1::scheduler::{Call, ConnectResponse, call, event};
use mezzo_tests_harness::{Cluster, Daemon, Options};
use prost::Message;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status, Streaming};

use super::{Baseline, check_service};
use crate::framework::{Probe, scalar};

/// A `ConnectRequest` whose call is raw bytes, so that it can be invalid.
#[derive(Clone, PartialEq, prost::Message)]
struct RawRequest {
    #[prost(uint64, tag = "1")]
    seq: u64,
    #[prost(bytes = "vec", tag = "2")]
    call: Vec<u8>,
}

async fn channel(address: &str) -> Channel {
    let endpoint =
        Endpoint::from_shared(format!("http://{address}")).expect("the address should be valid");
    endpoint.connect().await.expect("connect should succeed")
}

async fn connect(
    address: &str,
    first: RawRequest,
) -> Result<(mpsc::Sender<RawRequest>, Streaming<ConnectResponse>), Status> {
    connect_on(channel(address).await, first).await
}

async fn connect_on(
    channel: Channel,
    first: RawRequest,
) -> Result<(mpsc::Sender<RawRequest>, Streaming<ConnectResponse>), Status> {
    let (sender, requests) = mpsc::channel(8);
    sender.send(first).await.expect("the call should be sent");
    let mut grpc = Grpc::new(channel);
    grpc.ready().await.expect("the gRPC channel should be ready");
    let path =
        "/mezzo.v1.scheduler.Scheduler/Connect".parse().expect("the gRPC path should be valid");
    let codec = CheckedCodec::<RawRequest, ConnectResponse>::default();
    let request = Request::new(ReceiverStream::new(requests));
    let response = grpc.streaming(request, path, codec).await?;
    Ok((sender, response.into_inner()))
}

fn subscribe() -> Call {
    Call {
        r#type: Some(call::Type::Subscribe as i32),
        subscribe: Some(Box::new(call::Subscribe {
            framework_info: v1::FrameworkInfo {
                user: "root".to_owned(),
                name: "raw".to_owned(),
                ..Default::default()
            },
            ..Default::default()
        })),
        ..Default::default()
    }
}

fn field(number: u32, payload: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    prost::encoding::bytes::encode(number, &payload.to_vec(), &mut out);
    out
}

#[tokio::test]
async fn grpc_validates_calls_and_preserves_unknown_fields() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");

    // SUBSCRIBE of a framework with a user and no name.
    let nameless = [vec![0x10, 1], field(3, &field(1, &field(1, b"root")))].concat();
    let refused = connect(cluster.address(), RawRequest { seq: 1, call: nameless }).await;
    let status = refused.expect_err("the call should be refused");
    assert_eq!(status.code(), Code::InvalidArgument, "{status}");
    assert_eq!(
        status.message(),
        "Failed to parse body into scheduler::Call: Missing required fields: subscribe.framework_info.name"
    );

    let first = RawRequest { seq: 1, call: subscribe().encode_to_vec() };
    let (calls, mut responses) =
        connect(cluster.address(), first).await.expect("the framework should subscribe");

    let mut framework_id = None;
    let mut offer = None;
    while offer.is_none() {
        let response = responses
            .message()
            .await
            .expect("the stream should not fail")
            .expect("the stream should stay open");
        let Some(Outgoing::Event(event)) = response.message else { continue };
        match event.r#type() {
            event::Type::Subscribed => framework_id = event.subscribed.map(|s| s.framework_id),
            event::Type::Offers => {
                offer = event.offers.and_then(|offers| offers.offers.into_iter().next());
            }
            _ => {}
        }
    }
    let framework_id = framework_id.expect("SUBSCRIBED should have a framework id");
    let offer = offer.expect("an offer should arrive");

    // A KILL without a task id gets an error, and the stream stays open.
    let kill = [field(1, &framework_id.encode_to_vec()), vec![0x10, 5], field(6, b"")].concat();
    calls.send(RawRequest { seq: 2, call: kill }).await.expect("the call should be sent");
    let result = next_result(&mut responses, 2).await;
    assert_eq!(result.code, 400);
    assert!(result.message.contains("Missing required fields: kill.task_id"), "{}", result.message);

    // Unknown fields of a task reach the agent.
    let task = v1::TaskInfo {
        name: "t".to_owned(),
        task_id: v1::TaskId { value: "t".to_owned() },
        agent_id: offer.agent_id.clone(),
        command: Some(v1::CommandInfo {
            value: Some("sleep 1000".to_owned()),
            ..Default::default()
        }),
        resources: vec![scalar("cpus", 0.1), scalar("mem", 32.0)],
        ..v1::TaskInfo::default()
    };
    let marker = b"a field of a later release";
    let task = [task.encode_to_vec(), field(5000, marker)].concat();
    let operation = [vec![0x08, 1], field(2, &field(1, &task))].concat();
    let accept = [field(1, &offer.id.encode_to_vec()), field(2, &operation)].concat();
    let accept =
        [field(1, &framework_id.encode_to_vec()), vec![0x10, 3], field(4, &accept)].concat();

    calls.send(RawRequest { seq: 3, call: accept }).await.expect("the call should be sent");
    assert_eq!(self::next_result(&mut responses, 3).await.code, 202);

    let mut cluster = cluster;
    let stored = cluster.wait("the agent to store the task", |cluster| {
        let records = std::fs::read_dir(cluster.agent_work_dir().join("meta")).ok()?;
        let files = records.flatten().filter_map(|entry| std::fs::read(entry.path()).ok());
        let mut files = files.map(Bytes::from);
        files.any(|file| file.windows(marker.len()).any(|part| part == marker)).then_some(())
    });
    stored.expect("the unknown field should reach the agent's records");
}

async fn next_result(
    responses: &mut Streaming<ConnectResponse>,
    seq: u64,
) -> mezzo_proto::v1::scheduler::CallResult {
    loop {
        let response = responses
            .message()
            .await
            .expect("the stream should not fail")
            .expect("the stream should stay open");
        if let Some(Outgoing::Result(result)) = response.message
            && result.seq == seq
        {
            return result;
        }
    }
}

#[tokio::test]
async fn master_logs_and_returns_reason_for_unreadable_agent_message() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut grpc = Grpc::new(channel(cluster.address()).await);
    grpc.ready().await.expect("the gRPC channel should be ready");

    let path =
        "/mezzo.internal.v1.AgentLink/Connect".parse().expect("the gRPC path should be valid");
    // A status update whose status lacks its required fields.
    let raw = tokio_stream::once(RawRequest { seq: 0, call: field(2, b"") });
    let codec = CheckedCodec::<RawRequest, ConnectResponse>::default();
    let response =
        grpc.streaming(Request::new(raw), path, codec).await.expect("the stream should open");

    let status = response.into_inner().message().await.expect_err("the stream should be rejected");
    assert!(status.message().contains("Missing required fields"), "{status}");
    assert_eq!(cluster.count_log_lines(Daemon::Master, "refused a message from an agent"), 1);
    assert_ne!(cluster.count_log_lines(Daemon::Master, "agent_link{peer="), 0);
}

/// Sends garbage on gRPC streams, including the internal agent service, and sends oversized
/// messages.
#[tokio::test]
async fn garbage_on_grpc_stream_closes_only_that_stream() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    check_service(&mut probe, "before", 1).await;
    let baseline = Baseline::of(&cluster);

    let channel = channel(cluster.address()).await;
    for (path, call) in [
        ("/mezzo.internal.v1.AgentLink/Connect", vec![0xff; 100]),
        ("/mezzo.internal.v1.AgentLink/Connect", vec![]),
        ("/mezzo.internal.v1.AgentLink/Connect", vec![0; 65 * 1024 * 1024]),
        ("/mezzo.v1.scheduler.Scheduler/Connect", vec![0xff; 100]),
        ("/mezzo.v1.scheduler.Scheduler/Connect", vec![0; 65 * 1024 * 1024]),
        ("/mezzo.v1.master.Operator/Invoke", vec![7; 1000]),
        ("/mezzo.v1.master.Operator/Nothing", vec![]),
    ] {
        let mut grpc = Grpc::new(channel.clone());
        grpc.ready().await.expect("the gRPC channel should be ready");
        let codec = CheckedCodec::<RawRequest, ConnectResponse>::default();
        let raw = tokio_stream::once(RawRequest { seq: 1, call });
        let response = grpc
            .streaming(
                Request::new(raw),
                path.parse().expect("the gRPC path should be valid"),
                codec,
            )
            .await;

        // The stream is rejected immediately or closed after its first message.
        if let Ok(response) = response {
            let mut messages = response.into_inner();
            while let Ok(Some(_)) = messages.message().await {}
        }
    }

    drop(channel);
    check_service(&mut probe, "after", 3).await;
    baseline.await_files(0);
}

/// KillTask, Explain and Add requests must be small, because the master decodes them on a thread of
/// the async runtime.
#[tokio::test]
async fn rejects_large_requests_that_hold_only_names() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let channel = channel(cluster.address()).await;

    let name = "n".repeat(8192);
    let task_id = Some(v1::TaskId { value: name.clone() });
    let kill = KillTaskRequest { task_id, ..KillTaskRequest::default() };
    let explain = ExplainRequest { subject: Some(explain_request::Subject::Role(name.clone())) };
    let add = AddMasterRequest { address: name, ..AddMasterRequest::default() };

    let killed = OperatorClient::new(channel.clone()).kill_task(kill).await.map(drop);
    let explained = AllocationClient::new(channel.clone()).explain(explain).await.map(drop);
    let added = MastersClient::new(channel).add(add).await.map(drop);
    for (method, result) in [("KillTask", killed), ("Explain", explained), ("Add", added)] {
        assert_eq!(result.map_err(|status| status.code()), Err(Code::OutOfRange), "{method}");
    }
}

/// The attack: on each of many streams, a framework causes long error messages and reads none of
/// them.
#[tokio::test]
async fn master_closes_a_connection_with_many_unread_results() -> anyhow::Result<()> {
    // Each stream holds almost 1 MiB of results, and the limit is 256 MiB.
    const STREAMS: usize = 400;
    const CALLS: usize = 255;

    let mut cluster = Cluster::prepare(Options::default())?;
    cluster.start_master()?;
    let endpoint = Endpoint::from_shared(format!("http://{}", cluster.address()))?;
    let channel = endpoint.initial_stream_window_size(1).connect().await?;

    let id = |letter: &str| Some(v1::FrameworkId { value: letter.repeat(2048) });
    let framework_info = v1::FrameworkInfo { id: id("a"), ..Default::default() };
    let update = call::UpdateFramework { framework_info, ..Default::default() };
    let invalid = Call {
        r#type: Some(call::Type::UpdateFramework as i32),
        framework_id: id("b"),
        update_framework: Some(update.into()),
        ..Default::default()
    };
    let invalid = RawRequest { seq: 2, call: invalid.encode_to_vec() };
    let first = RawRequest { seq: 1, call: subscribe().encode_to_vec() };

    let mut streams = Vec::new();
    let attack = async {
        for _ in 0..STREAMS {
            let (calls, results) = connect_on(channel.clone(), first.clone()).await.ok()?;
            for _ in 0..CALLS {
                calls.send(invalid.clone()).await.ok()?;
            }
            streams.push((calls, results));
        }
        Some(())
    };
    attack.await;

    assert!(streams.len() > 100, "only {} streams were opened", streams.len());
    cluster.wait("the master to close the connection", |cluster| {
        (cluster.count_log_lines(Daemon::Master, "held too much memory") > 0).then_some(())
    })
}
