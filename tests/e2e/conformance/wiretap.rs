//! A proxy that records the v1 HTTP API traffic between a client and a daemon.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::Value;

/// A recorded call or event. They are ordered by start time.
#[derive(Debug, Clone)]
pub enum RecordedMessage {
    /// A client's call: method and path, the body if it is JSON, and the response once it has
    /// arrived.
    Call { request_line: String, body: Option<Value>, code: Option<u16>, response_body: String },
    /// An event that the daemon sent on a stream.
    Event(Value),
}

type Recording = Arc<Mutex<Vec<RecordedMessage>>>;

/// A relay to a daemon. Connections are relayed until either side closes.
pub struct Wiretap {
    address: String,
    recording: Recording,
}

impl Wiretap {
    /// Starts a proxy that listens on a free port and relays to `daemon`.
    pub fn in_front_of(daemon: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port should be free");
        let address = listener.local_addr().expect("the socket should have an address").to_string();
        let recording = Recording::default();

        let shared_recording = Arc::clone(&recording);
        let daemon = daemon.to_owned();
        // This thread accepts connections until the process exits.
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let Ok(upstream) = TcpStream::connect(&daemon) else { continue };
                relay(&client, &upstream, &shared_recording);
            }
        });
        Self { address, recording }
    }

    /// Returns the `host:port` that the client should connect to.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Returns the traffic recorded so far.
    pub fn traffic(&self) -> Vec<RecordedMessage> {
        self.recording.lock().clone()
    }
}

/// Forwards traffic between a client and a daemon, with one thread per direction. The threads share
/// a list of the calls that await a response, oldest first, to match each response to its call.
fn relay(client: &TcpStream, upstream: &TcpStream, recording: &Recording) {
    let pending_calls: Arc<Mutex<Vec<usize>>> = Arc::default();
    let clone = |stream: &TcpStream| stream.try_clone().expect("the socket should be duplicated");
    for (mut from, mut to, from_client) in
        [(clone(client), clone(upstream), true), (clone(upstream), clone(client), false)]
    {
        let recording = Arc::clone(recording);
        let pending_calls = Arc::clone(&pending_calls);
        std::thread::spawn(move || {
            let mut received = Vec::new();
            let mut buffer = [0; 64 * 1024];
            let mut chunked = false;
            while let Ok(count @ 1..) = from.read(&mut buffer) {
                received.extend_from_slice(&buffer[..count]);
                let mut pending_calls = pending_calls.lock();
                if from_client {
                    record_calls(&mut received, &recording, &mut pending_calls);
                } else {
                    record_responses(&mut received, &mut chunked, &recording, &mut pending_calls);
                }
                drop(pending_calls);

                if to.write_all(&buffer[..count]).is_err() {
                    break;
                }
            }

            // The other direction ends once the peer sees the shutdown.
            let _ = to.shutdown(Shutdown::Write);
        });
    }
}

/// Returns the header lines and the body offset of a message, if its head is complete.
fn parse_head(received: &[u8]) -> Option<(Vec<String>, usize)> {
    let end = received.windows(4).position(|window| window == b"\r\n\r\n")?;
    let text = String::from_utf8_lossy(&received[..end]);
    Some((text.split("\r\n").map(str::to_owned).collect(), end + 4))
}

fn header<'a>(lines: &'a [String], name: &str) -> Option<&'a str> {
    lines
        .iter()
        .filter_map(|line| line.split_once(':'))
        .find_map(|(key, value)| key.eq_ignore_ascii_case(name).then_some(value.trim()))
}

fn content_length(lines: &[String]) -> usize {
    header(lines, "content-length").and_then(|length| length.parse().ok()).unwrap_or(0)
}

fn record_calls(received: &mut Vec<u8>, recording: &Recording, pending_calls: &mut Vec<usize>) {
    while let Some((lines, begin)) = parse_head(received) {
        let end = begin + content_length(&lines);
        if received.len() < end {
            return;
        }

        let body = serde_json::from_slice(&received[begin..end]).ok();
        let request_line = lines[0].trim_end_matches(" HTTP/1.1").to_owned();
        let mut recording = recording.lock();
        pending_calls.push(recording.len());
        recording.push(RecordedMessage::Call {
            request_line,
            body,
            code: None,
            response_body: String::new(),
        });
        drop(recording);

        received.drain(..end);
    }
}

fn record_responses(
    received: &mut Vec<u8>,
    chunked: &mut bool,
    recording: &Recording,
    pending_calls: &mut Vec<usize>,
) {
    loop {
        if *chunked {
            // Each chunk is one record of the stream, and an empty chunk ends the stream.
            let Some(line_end) = received.windows(2).position(|window| window == b"\r\n") else {
                return;
            };
            let size = usize::from_str_radix(&String::from_utf8_lossy(&received[..line_end]), 16);
            let size = size.expect("the chunk size should be valid");
            let end = line_end + 2 + size + 2;
            if received.len() < end {
                return;
            }

            let chunk = &received[line_end + 2..end - 2];
            if let Some(begin) = chunk.iter().position(|byte| *byte == b'\n') {
                let event =
                    serde_json::from_slice(&chunk[begin + 1..]).expect("the JSON should parse");
                recording.lock().push(RecordedMessage::Event(event));
            }
            *chunked = size > 0;
            received.drain(..end);
            continue;
        }

        let Some((lines, begin)) = parse_head(received) else { return };
        let end = begin + content_length(&lines);
        if received.len() < end {
            return;
        }

        *chunked = header(&lines, "transfer-encoding") == Some("chunked");
        let status = lines[0].split(' ').nth(1).and_then(|code| code.parse().ok());
        let text = String::from_utf8_lossy(&received[begin..end]).into_owned();
        if !pending_calls.is_empty()
            && let Some(RecordedMessage::Call { code, response_body, .. }) =
                recording.lock().get_mut(pending_calls.remove(0))
        {
            *code = status;
            *response_body = text;
        }
        received.drain(..end);
    }
}
