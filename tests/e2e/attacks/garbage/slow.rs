//! Peers that send or read slowly.

use std::io::{ErrorKind, Read, Write};
use std::time::{Duration, Instant};

use mezzo_tests_harness::{Cluster, Daemon, Options};

use super::{Baseline, TIMEOUT, check_service, connect, read_to_end};
use crate::framework::Probe;

const HEAD: &str =
    "POST /api/v1/scheduler HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n";

/// Sends one byte at a time until the daemon closes the connection. Returns the response.
fn send_slowly(address: &str, text: &str) -> String {
    let mut stream = connect(address);
    let deadline = Instant::now() + TIMEOUT;
    stream.set_read_timeout(Some(Duration::from_millis(200))).expect("the timeout should be set");

    let mut response = Vec::new();
    let mut buffer = [0; 1024];
    for byte in text.as_bytes().iter().cycle() {
        assert!(Instant::now() < deadline, "the daemon did not close the connection in time");
        if stream.write_all(&[*byte]).is_err() {
            break;
        }
        match stream.read(&mut buffer) {
            Ok(0) => break,
            Ok(length) => response.extend_from_slice(&buffer[..length]),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(_) => break,
        }
    }
    String::from_utf8_lossy(&response).into_owned()
}

#[tokio::test]
async fn slow_and_silent_clients_time_out() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    // Run one task before measuring the baseline, because the agent opens some long-lived files
    // only for its first task.
    check_service(&mut probe, "before", 1).await;
    let baseline = Baseline::of(&cluster);

    let mut peers = Vec::new();
    for address in [cluster.address().to_owned(), cluster.agent_address().to_owned()] {
        let silent_address = address.clone();
        peers.push(tokio::task::spawn_blocking(move || {
            let response = read_to_end(&mut connect(&silent_address));
            assert!(
                response.is_empty(),
                "a client that sent nothing got the response {response:?}"
            );
        }));

        let slow_head_address = address.clone();
        peers.push(tokio::task::spawn_blocking(move || {
            let response = send_slowly(&slow_head_address, "GET /health HTTP/1.1\r\nX: ");
            assert!(response.starts_with("HTTP/1.1 408 "), "{response:?}");
        }));

        let preface_address = address.clone();
        peers.push(tokio::task::spawn_blocking(move || {
            // Send the HTTP/2 preface, then neither answer pings nor send requests.
            let mut stream = connect(&preface_address);
            stream
                .write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0")
                .expect("the bytes should be sent");
            read_to_end(&mut stream);
        }));
    }

    check_service(&mut probe, "during", 5).await;
    for peer in peers {
        peer.await.expect("the slow client should not panic");
    }
    baseline.await_files(0);
}

/// A framework subscribes, causes many events and does not read them.
#[tokio::test]
async fn disconnects_slow_event_reader_with_reason() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    check_service(&mut probe, "before", 1).await;
    let baseline = Baseline::of(&cluster);

    let address = cluster.address().to_owned();
    let slow = tokio::task::spawn_blocking(move || {
        let subscribe =
            r#"{"type":"SUBSCRIBE","subscribe":{"framework_info":{"user":"root","name":"slow"}}}"#;
        let mut stream = connect(&address);
        write!(
            stream,
            "{HEAD}Connection: close\r\nContent-Length: {}\r\n\r\n{subscribe}",
            subscribe.len()
        )
        .expect("the request should be sent");

        // Read the event stream only up to the framework id, which the later calls need. Then stop
        // reading.
        let mut response = String::new();
        let mut buffer = [0; 1];
        while !response.contains("\"framework_id\":{\"value\":\"") || !response.ends_with("\"}") {
            stream.read_exact(&mut buffer).expect("SUBSCRIBED should arrive");
            response.push(char::from(buffer[0]));
        }

        let value_after = |mark: &str| {
            let start =
                response.find(mark).expect("the response should contain the marker") + mark.len();
            response[start..]
                .split(['"', '\r'])
                .next()
                .expect("the field should have a value")
                .to_owned()
        };
        let id = value_after("\"framework_id\":{\"value\":\"");
        let lowercase = response.to_lowercase();
        let start =
            lowercase.find("mesos-stream-id: ").expect("the response should have a stream id") + 17;
        let stream_id =
            response[start..].split('\r').next().expect("the field should have a value").to_owned();

        // Reconcile many unknown tasks. The master answers with one event per task.
        let tasks: Vec<String> = (0..4000)
            .map(|n| format!(r#"{{"task_id":{{"value":"{n}-{}"}}}}"#, "x".repeat(100)))
            .collect();
        let call = format!(
            r#"{{"type":"RECONCILE","framework_id":{{"value":"{id}"}},"reconcile":{{"tasks":[{}]}}}}"#,
            tasks.join(",")
        );

        let mut refused = false;
        for _ in 0..40 {
            let mut caller = connect(&address);
            write!(
                caller,
                "{HEAD}Connection: close\r\nMesos-Stream-Id: {stream_id}\r\nContent-Length: {}\r\n\r\n{call}",
                call.len()
            )
            .expect("the request should be sent");
            let call_response = String::from_utf8_lossy(&read_to_end(&mut caller)).into_owned();
            // A rejected call means that the master has disconnected the slow framework. The
            // framework has no failover timeout, so the master has also removed it.
            if call_response.starts_with("HTTP/1.1 403")
                || call_response.starts_with("HTTP/1.1 400")
            {
                refused = true;
                break;
            }
            assert!(call_response.starts_with("HTTP/1.1 202"), "{call_response}");
        }
        assert!(refused, "the master should disconnect a framework that does not read its events");

        let rest = String::from_utf8_lossy(&read_to_end(&mut stream)).into_owned();
        assert!(
            rest.contains("the scheduler reads too slowly"),
            "the remaining {} bytes of the stream do not give the reason for the disconnection",
            rest.len()
        );
        id
    });

    let id = slow.await.expect("the slow client should not panic");
    let warning = format!("framework={id:?}}}: mezzo_master::leader::slow_frameworks");
    assert_ne!(cluster.count_log_lines(Daemon::Master, &warning), 0, "{}", cluster.logs());

    check_service(&mut probe, "after", 3).await;
    baseline.await_files(0);
    // The allowed memory growth covers the framework's event queue in the master, the calls that
    // caused those events, and freed memory that the allocator keeps.
    baseline.check_memory(160 * 1024 * 1024);
}

mod stress {
    use std::io::Write;

    use mezzo_tests_harness::{Cluster, Options};

    use super::{Baseline, HEAD, Probe, check_service, connect, read_to_end};

    /// The timeout for a body is 30 s, and no flag changes it.
    #[tokio::test]
    async fn incomplete_body_times_out() {
        let cluster = Cluster::start(Options::default()).expect("the cluster should start");
        let mut probe = Probe::connect(&cluster).await;
        check_service(&mut probe, "before", 1).await;
        let baseline = Baseline::of(&cluster);

        let request = HEAD.replace("/api/v1/scheduler", "/api/v1");
        let mut peers = Vec::new();
        for address in [cluster.address(), cluster.agent_address()] {
            let mut stream = connect(address);
            write!(stream, "{request}Content-Length: 1000\r\n\r\n{{")
                .expect("the request should be sent");
            peers.push(tokio::task::spawn_blocking(move || read_to_end(&mut stream)));
        }
        check_service(&mut probe, "during", 5).await;

        for peer in peers {
            let response = peer.await.expect("the slow client should not panic");
            let response = String::from_utf8_lossy(&response);
            assert!(response.starts_with("HTTP/1.1 408 "), "{response:?}");
            assert!(response.contains("1 bytes arrived"), "{response:?}");
        }
        baseline.await_files(0);
    }
}
