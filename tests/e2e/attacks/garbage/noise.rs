//! Malformed requests, request smuggling and random bytes.

use fastrand::Rng;
use mezzo_tests_harness::{Cluster, Options};

use super::{Baseline, check_service, exchange, random_bytes};
use crate::framework::Probe;

/// The HTTP/2 connection preface and an empty SETTINGS frame.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
const POST: &str = "POST /api/v1 HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Type: application/json\r\n";

/// Allowed memory growth of a daemon. Its allocator does not return all freed memory.
const MEMORY_GROWTH_MAX: u64 = 96 * 1024 * 1024;

fn status(response: &[u8]) -> Option<u16> {
    let line = String::from_utf8_lossy(response.get(..12)?).into_owned();
    line.strip_prefix("HTTP/1.1 ")?.parse().ok()
}

/// One frame of HTTP/2.
fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("the length should fit in u32").to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Returns malformed requests, each with its expected status code, if any. Proxies and servers have
/// been known to disagree on how to parse such requests.
fn malformed_requests() -> Vec<(String, Option<u16>)> {
    let body = "{\"type\":\"GET_HEALTH\"}";
    let post = |headers: &str, body: &str| format!("{POST}{headers}\r\n\r\n{body}");
    vec![
        (post("Content-Length: 21\r\nContent-Length: 5", body), Some(400)),
        (post("Content-Length: 5, 21", body), Some(400)),
        (post("Host: localhost\r\nContent-Length: 21", body), Some(400)),
        (post("Content-Length: -1", body), Some(400)),
        (post("Content-Length: +21", body), Some(400)),
        (post("Content-Length: 99999999999999999999999", body), Some(400)),
        (post("Content-Length: 18446744073709551614", body), None),
        (post("Content-Length: 68719476736", body), Some(413)),
        (post("Transfer-Encoding: chunked", "zz\r\nabc\r\n0\r\n\r\n"), Some(400)),
        (post("Transfer-Encoding: chunked", "-1\r\n\r\n0\r\n\r\n"), Some(400)),
        (post("Transfer-Encoding: chunked", "ffffffffffffffff1\r\nabc"), Some(400)),
        (post("Transfer-Encoding: chunked, identity", "0\r\n\r\n"), Some(400)),
        (post("Transfer-Encoding: gzip", "x"), Some(400)),
        (format!("POST /api/v1\0 HTTP/1.1\r\nHost: localhost\r\n\r\n{body}"), Some(400)),
        ("GET /health HTTP/1.1\r\nHost: x\0y\r\n\r\n".to_owned(), Some(400)),
        ("GET /health HTTP/1.1\r\nA B: x\r\n\r\n".to_owned(), Some(400)),
        ("GET /health HTTP/9.9\r\n\r\n".to_owned(), Some(400)),
        ("GET  /health\r\n\r\n".to_owned(), Some(400)),
        ("\r\n\r\n\r\n\r\nx".to_owned(), None),
        (format!("GET /health HTTP/1.1\r\nBig: {}\r\n\r\n", "x".repeat(1 << 20)), Some(431)),
        (format!("GET /{} HTTP/1.1\r\n\r\n", "x".repeat(1 << 20)), None),
        (format!("GET /health HTTP/1.1\r\n{}\r\n", "A: b\r\n".repeat(200)), Some(431)),
        (post("Content-Length: 21", "{\"type\":\"GET_HEALTH\""), None),
        (post("Content-Length: 4", "\u{1}\u{2}\u{3}\u{4}"), Some(400)),
        (post("Content-Length: 200", &"[".repeat(200)), Some(400)),
    ]
}

/// Checks that a request with both `Content-Length` and `Transfer-Encoding` is not treated as two
/// requests.
fn check_smuggling(address: &str) {
    let inner = "GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n";
    let text = format!(
        "{POST}Content-Length: {}\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n{inner}",
        inner.len() + 5
    );

    let response = exchange(address, text.as_bytes(), true);
    let response_count = String::from_utf8_lossy(&response).matches("HTTP/1.1 ").count();
    assert!(
        response_count <= 1,
        "one request got several responses: {}",
        String::from_utf8_lossy(&response)
    );
}

/// Checks that the daemon stops answering a flood of pings.
fn check_flood(address: &str) {
    let ping = frame(6, 0, 0, &[7; 8]);
    let response = exchange(address, &[PREFACE, &ping.repeat(50_000)].concat(), true);
    let ack_count = response.len() / ping.len();
    assert!(
        ack_count < 5000,
        "the daemon answered {ack_count} pings; it should stop answering a flood"
    );
}

/// Returns HTTP/2 protocol violations and floods of valid frames.
fn http2_attacks(rng: &mut Rng) -> Vec<Vec<u8>> {
    let mut attacks = vec![
        PREFACE[..10].to_vec(),
        [PREFACE, &random_bytes(rng, 5000)].concat(),
        // A frame of maximum length, a zero window increment, and SETTINGS of an invalid size.
        [PREFACE, &[0xff, 0xff, 0xff, 0, 0, 0, 0, 0, 1]].concat(),
        [PREFACE, &frame(8, 0, 0, &[0; 4])].concat(),
        [PREFACE, &frame(4, 0, 0, &[1, 2, 3])].concat(),
        // DATA, RST_STREAM and CONTINUATION on streams that do not exist.
        [PREFACE, &frame(0, 1, 1, b"hello")].concat(),
        [PREFACE, &frame(3, 0, 7, &[0; 4])].concat(),
        [PREFACE, &frame(9, 4, 1, &[0x82])].concat(),
        // Invalid HPACK, and a header block that never ends.
        [PREFACE, &frame(1, 5, 1, &random_bytes(rng, 100))].concat(),
        [PREFACE, &frame(1, 0, 1, &[0x82]), &frame(9, 0, 1, &[0x86; 16_000]).repeat(200)].concat(),
        // Floods: pings, settings, streams that are opened and reset.
        [PREFACE, &frame(6, 0, 0, &[7; 8]).repeat(50_000)].concat(),
        [PREFACE, &frame(4, 0, 0, &[]).repeat(50_000)].concat(),
    ];

    let mut resets = PREFACE.to_vec();
    for stream in (1..20_000).step_by(2) {
        // The header block is `GET /`, encoded as indices into HPACK's static table.
        resets.extend(frame(1, 5, stream, &[0x82, 0x84, 0x86]));
        resets.extend(frame(3, 0, stream, &8_u32.to_be_bytes()));
    }
    attacks.push(resets);
    attacks
}

#[tokio::test]
async fn malformed_requests_affect_only_their_sender() {
    let cluster = Cluster::start(Options::default()).expect("the cluster should start");
    let mut probe = Probe::connect(&cluster).await;
    check_service(&mut probe, "before", 3).await;
    let baseline = Baseline::of(&cluster);
    let random_seed =
        u64::from(std::process::id()) << 32 | u64::from(cluster.address().len() as u32);
    println!("seed of the random bytes: {random_seed}");

    let addresses = [cluster.address().to_owned(), cluster.agent_address().to_owned()];
    let noise = addresses.map(|address| {
        tokio::task::spawn_blocking(move || {
            for (request, expected) in malformed_requests() {
                // If a response is expected, keep the client's side open, to check that the daemon
                // closes the connection itself.
                let response = exchange(&address, request.as_bytes(), expected.is_none());
                if let Some(expected) = expected {
                    let request_start = &request[..request.len().min(200)];
                    assert_eq!(status(&response), Some(expected), "{address}: {request_start:?}");
                }
            }

            check_smuggling(&address);
            check_flood(&address);

            for seed in [1, 2, 3, random_seed] {
                let mut rng = Rng::with_seed(seed);
                for bytes in http2_attacks(&mut rng) {
                    exchange(&address, &bytes, true);
                }
                for _ in 0..40 {
                    let length = rng.usize(..20_000);
                    exchange(&address, &random_bytes(&mut rng, length), true);
                }
            }
        })
    });

    check_service(&mut probe, "during", 20).await;
    for noise in noise {
        noise.await.expect("the noise client should not panic");
    }

    check_service(&mut probe, "after", 3).await;
    baseline.await_files(0);
    baseline.check_memory(MEMORY_GROWTH_MAX);
}
