//! Daemons that have run out of file descriptors.

use std::io::Write;
use std::net::TcpStream;
use std::process::Command;
use std::time::Instant;

use bytes::Bytes;
use mezzo_proto::grpc::CheckedCodec;
use mezzo_sdk::v1::TaskState;
use mezzo_tests_harness::{Cluster, Daemon, Options, assert_becomes};
use nix::sys::resource::{Resource, getrlimit};
use tonic::Code;
use tonic::client::Grpc;
use tonic::transport::Endpoint;

use super::{TIMEOUT, check_service, connect, read_to_end};
use crate::framework::{Probe, task};
use crate::security::access::Keys;

const PAUSED: &str = "cannot accept connections for lack of";

const INCOMPLETE_REQUEST: &[u8] =
    b"POST /api/v1 HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: 1000\r\n\r\n{";

/// A daemon whose file descriptors are exhausted.
struct ExhaustedDaemon {
    pid: i32,
    /// Incomplete requests, each of which holds a descriptor.
    busy_connections: Vec<TcpStream>,
}

impl ExhaustedDaemon {
    /// Lowers the daemon's limit and uses up its remaining descriptors.
    fn exhaust(pid: i32, address: &str) -> ExhaustedDaemon {
        limit_free_descriptors(pid, 2);
        let busy_connections = (0..6).map(|_| {
            let mut stream = connect(address);
            stream.write_all(INCOMPLETE_REQUEST).expect("the bytes should be sent");
            stream
        });
        ExhaustedDaemon { pid, busy_connections: busy_connections.collect() }
    }

    /// Restores the daemon's open file limit, then closes the connections that used up its
    /// descriptors. The order matters: while the limit is still low, the daemon could accept a
    /// waiting client with a freed descriptor, run out again, and drop that client.
    fn restore(self) {
        let (soft, _) =
            getrlimit(Resource::RLIMIT_NOFILE).expect("the file limit should be readable");
        limit_files(self.pid, &soft.to_string());
        drop(self.busy_connections);
    }
}

/// Lets a process open only `count` more files.
fn limit_free_descriptors(pid: i32, count: usize) {
    let open: Vec<usize> = std::fs::read_dir(format!("/proc/{pid}/fd"))
        .expect("the process should be running")
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
        .collect();
    let last = (0..)
        .filter(|number| !open.contains(number))
        .nth(count - 1)
        .expect("enough descriptors should be free");
    limit_files(pid, &(last + 1).to_string());
}

/// Sets the soft limit of another process' open files.
fn limit_files(pid: i32, limit: &str) {
    let mut command = Command::new("prlimit");
    command.arg(format!("--pid={pid}")).arg(format!("--nofile={limit}:"));
    assert!(command.status().expect("prlimit should run").success());
}

/// Waits until all threads of a process sleep, which proves that it does not spin.
fn await_idle(pid: i32) {
    let deadline = Instant::now() + TIMEOUT;
    let is_idle = || {
        let threads = std::fs::read_dir(format!("/proc/{pid}/task"))
            .expect("the process should be running")
            .flatten();
        let mut stats = threads.filter_map(|t| std::fs::read_to_string(t.path().join("stat")).ok());
        stats.all(|stat| stat.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with('S')))
    };

    let mut idle_checks = 0;
    while idle_checks < 10 {
        assert!(
            Instant::now() < deadline,
            "process {pid} is still busy; all its threads should sleep"
        );
        idle_checks = if is_idle() { idle_checks + 1 } else { 0 };
        std::thread::yield_now();
    }
}

fn send_health_request(address: &str) -> TcpStream {
    let mut stream = connect(address);
    stream
        .write_all(b"GET /health HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
        .expect("the request should wait in the backlog");
    stream
}

#[tokio::test]
async fn descriptor_exhaustion_delays_new_clients_and_spares_running_tasks() {
    let mut cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    check_service(&mut probe, "before", 1).await;

    let pid = cluster.master_pid().expect("the master should be running");
    let exhausted = ExhaustedDaemon::exhaust(pid, cluster.address());
    let mut waiting = send_health_request(cluster.address());
    let paused =
        |cluster: &Cluster| (cluster.count_log_lines(Daemon::Master, PAUSED) > 0).then_some(());
    cluster
        .wait("the master to pause accepting connections", paused)
        .expect("the wait should succeed");

    // Even without free descriptors, the master must serve its existing connections and must not
    // busy-loop.
    check_service(&mut probe, "master-starved", 5).await;
    await_idle(pid);
    assert_eq!(cluster.count_log_lines(Daemon::Master, PAUSED), 1);

    exhausted.restore();
    assert!(read_to_end(&mut waiting).starts_with(b"HTTP/1.1 200"));
    check_service(&mut probe, "master-fed", 1).await;

    let go_file = cluster.directory().join("go");
    let script = format!("while [ ! -e {} ]; do sleep 0.05; done; exit 5", go_file.display());
    probe.launch(task("steady").shell(script));
    probe.until_running("steady").await;

    let pid = cluster.agent_pid().expect("the agent should be running");
    let exhausted = ExhaustedDaemon::exhaust(pid, cluster.agent_address());
    let mut waiting = send_health_request(cluster.agent_address());
    let paused =
        |cluster: &Cluster| (cluster.count_log_lines(Daemon::Agent, PAUSED) > 0).then_some(());
    cluster
        .wait("the agent to pause accepting connections", paused)
        .expect("the wait should succeed");

    // A new task fails with a clear message, and a running task ends normally.
    let status = probe.run(task("new").shell("true")).await;
    assert_eq!(status.state(), TaskState::TaskFailed);
    assert!(status.message().contains("Too many open files"), "{}", status.message());
    std::fs::write(go_file, "").expect("the write should succeed");
    let status = probe.until_ended("steady").await;
    assert_eq!(status.termination.and_then(|t| t.exit_code), Some(5), "{}", status.message());
    await_idle(pid);
    assert_eq!(cluster.count_log_lines(Daemon::Agent, PAUSED), 1);

    exhausted.restore();
    assert!(read_to_end(&mut waiting).starts_with(b"HTTP/1.1 200"));
    check_service(&mut probe, "agent-fed", 3).await;

    // Now that the agent has file descriptors again, it must finish cleaning up the containers that
    // have ended.
    assert_becomes("the leaks", Vec::<String>::new(), || cluster.leaks());
}

/// The master must reject long-lived gRPC streams, such as health watches, from unauthenticated
/// clients. Otherwise those clients could hold connections and memory indefinitely.
#[tokio::test]
async fn rejects_unauthenticated_streams() {
    let keys = Keys::new();
    let cluster = keys.cluster();
    let endpoint = format!("http://{}", cluster.address());
    let endpoint = Endpoint::from_shared(endpoint).expect("the address should be valid");
    let mut grpc = Grpc::new(endpoint.connect().await.expect("connect should succeed"));
    grpc.ready().await.expect("the gRPC channel should be ready");

    let path = "/grpc.health.v1.Health/Watch".parse().expect("the gRPC path should be valid");
    let codec = CheckedCodec::<(), Bytes>::default();
    let refused = grpc.server_streaming(tonic::Request::new(()), path, codec).await;
    assert_eq!(
        refused.expect_err("a stream without a principal should be refused").code(),
        Code::Unauthenticated
    );
}
