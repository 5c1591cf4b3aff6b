//! Peers that disappear without closing their connections, because the network drops all packets.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::Instant;

use mezzo_sdk::v1::TaskState;
use mezzo_sdk::v1::task_status::Reason;
use mezzo_tests_harness::{Cluster, Daemon, FAR, Host, NEAR, Options, Wire};

use super::{Baseline, TIMEOUT, check_service, connect};
use crate::framework::{Probe, task};

/// Sets the peer timeout of both daemons to two seconds.
fn options(agent: &str) -> Options {
    let flags =
        |ip: &str| vec![format!("--ip={ip}"), "--insecure".into(), "--peer-timeout=2secs".into()];
    Options { master_flags: flags(NEAR), agent_flags: flags(agent), ..Options::default() }
}

/// Runs `test` on the simulated `host`, in a new Tokio runtime. The runtime has a worker thread, so
/// that the test's connections are still served while the test blocks to wait for the other host.
fn run_on(host: &Host, test: impl AsyncFnOnce() + Send) {
    host.run(|| {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
        runtime.expect("the runtime should start").block_on(test());
    });
}

/// Reads until `text` appears and returns everything read.
fn read_until(stream: &mut TcpStream, text: &str) -> String {
    let mut received = String::new();
    let mut buffer = [0; 4096];
    // A read timeout would never fire, because heartbeats keep arriving. So use an overall
    // deadline.
    let deadline = Instant::now() + TIMEOUT;
    while !received.contains(text) {
        assert!(Instant::now() < deadline, "timed out waiting for {text} in {received}");
        let length = stream.read(&mut buffer).expect("the stream should be readable");
        assert!(length > 0, "the connection closed early, after {received}");
        received.push_str(&String::from_utf8_lossy(&buffer[..length]));
    }
    received
}

/// Subscribes a raw HTTP framework that holds its offers. Returns its stream and its id.
fn subscribe(address: &str, id: Option<&str>) -> (TcpStream, String) {
    let id_field = id.map_or(String::new(), |id| format!(r#","id":{{"value":"{id}"}}"#));
    let framework_id_field =
        id.map_or(String::new(), |id| format!(r#","framework_id":{{"value":"{id}"}}"#));
    let body = format!(
        r#"{{"type":"SUBSCRIBE"{framework_id_field},"subscribe":{{"framework_info":{{"user":"root","name":"far","failover_timeout":600{id_field}}}}}}}"#
    );

    let mut stream = connect(address);
    write!(
        stream,
        "POST /api/v1/scheduler HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n\
         Content-Length: {}\r\n\r\n{body}",
        body.len()
    )
    .expect("the request should be sent");

    let received = read_until(&mut stream, "\"OFFERS\"");
    let mark = "\"framework_id\":{\"value\":\"";
    let start = received.find(mark).expect("SUBSCRIBED should have a framework id") + mark.len();
    (stream, received[start..].split('"').next().expect("the field should have a value").to_owned())
}

#[test]
fn vanished_clients_time_out_and_can_reconnect() {
    let wire = Wire::new().expect("the two hosts should be created");
    run_on(&wire.near, async || {
        let cluster = Cluster::start(options(NEAR)).expect("the cluster should start");
        let mut probe = Probe::connect(&cluster).await;
        probe.run(task("large").shell("truncate -s 1G large")).await;
        let baseline = Baseline::of(&cluster);
        drop(probe);

        let master = cluster.address();
        let agent = cluster.agent_address();
        let (stream, id) = wire.far.run(|| subscribe(master, None));

        // Open two connections to the agent: one in the middle of a download, the other idle
        // between requests.
        let sandbox = cluster.sandboxes().into_iter().find(|run| run.join("large").exists());
        let path = sandbox.expect("the task should have a sandbox").join("large");
        let download = format!(
            "GET /files/download?path={} HTTP/1.1\r\nHost: localhost\r\n\r\n",
            path.display()
        );
        let readers = wire.far.run(|| {
            let mut reader = connect(agent);
            reader.write_all(download.as_bytes()).expect("the bytes should be sent");
            read_until(&mut reader, "200 OK");
            let mut idler = connect(agent);
            idler
                .write_all(b"GET /health HTTP/1.1\r\nHost: localhost\r\n\r\n")
                .expect("the bytes should be sent");
            read_until(&mut idler, "200 OK");
            [reader, idler]
        });

        wire.cut().expect("the network should be cut");
        // The framework that was cut off still holds the offers. New tasks can run only once the
        // master has detected the dead connection and taken those offers back.
        let mut probe = Probe::connect(&cluster).await;
        check_service(&mut probe, "cut", 2).await;
        baseline.await_files(0);
        baseline.check_memory(64 << 20);
        drop(probe);

        wire.restore().expect("the network should be restored");
        let (_new_stream, resubscribed_id) = wire.far.run(|| subscribe(master, Some(&id)));
        assert_eq!(resubscribed_id, id);
        drop((stream, readers));
    });
}

fn read_pid(cluster: &mut Cluster, file: &Path) -> String {
    let read = |_: &Cluster| std::fs::read_to_string(file).ok().filter(|pid| pid.ends_with('\n'));
    cluster.wait("the task to write its process id", read).expect("the wait should succeed")
}

#[test]
fn master_and_agent_detect_vanished_peer() {
    let wire = Wire::new().expect("the two hosts should be created");
    run_on(&wire.near, async || {
        let mut options = options(FAR);
        options.master_flags.push("--agent-reregister-timeout=2secs".to_owned());
        let mut cluster = Cluster::prepare(options).expect("the cluster should be set up");
        cluster.start_master().expect("the master should start");
        wire.far.run(|| cluster.start_agent()).expect("the agent should start");

        let mut probe = Probe::connect(&cluster).await;
        let file = cluster.directory().join("waits");
        let pid_file = file.with_extension("pid");
        let go_file = file.with_extension("go");
        let script = format!(
            "echo $$ > {}; while [ ! -e {} ]; do sleep 0.05; done; exit 5",
            pid_file.display(),
            go_file.display()
        );
        probe.launch(task("waits").shell(script));
        probe.until_running("waits").await;
        let before = read_pid(&mut cluster, &pid_file);
        let baseline = Baseline::of(&cluster);

        wire.cut().expect("the network should be cut");
        let status = probe.until_state("waits", TaskState::TaskUnreachable).await;
        assert_eq!(status.reason(), Reason::AgentRemoved);

        // The agent detects the failure on its own: its link is closed and it cannot reconnect.
        let noticed = |cluster: &Cluster| {
            (cluster.count_log_lines(Daemon::Agent, "could not find the leading master yet") > 0)
                .then_some(())
        };
        cluster
            .wait("the agent to notice the lost connection", noticed)
            .expect("the wait should succeed");

        wire.restore().expect("the network should be restored");
        let status = probe.until_state("waits", TaskState::TaskRunning).await;
        assert_eq!(status.reason(), Reason::AgentReregistered);
        assert_eq!(
            read_pid(&mut cluster, &pid_file),
            before,
            "the task should be the same process"
        );

        std::fs::write(go_file, "").expect("the write should succeed");
        let status = probe.until_state("waits", TaskState::TaskFailed).await;
        assert_eq!(status.termination.and_then(|t| t.exit_code), Some(5));
        check_service(&mut probe, "mended", 1).await;
        baseline.await_files(0);
    });
}
