//! A minimal client for JSON over HTTP, with one connection per request.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use anyhow::{Context, Result, bail, ensure};
use mezzo_proto::recordio::Decoder;
use serde_json::Value;

use super::system::TIMEOUT;
use crate::api::Chunks;

/// The header that ties a scheduler's calls to its subscription.
const STREAM_ID: &str = "Mesos-Stream-Id";

/// Maximum size of an event; far more than a cluster with one agent needs.
const MAX_EVENT_BYTES: usize = 1024 * 1024;

/// A URL that accepts JSON by POST.
#[derive(Clone)]
pub struct Endpoint {
    address: String,
    path: &'static str,
    stream_id: Option<String>,
}

impl Endpoint {
    pub fn new(address: &str, path: &'static str) -> Endpoint {
        Endpoint { address: address.to_owned(), path, stream_id: None }
    }

    /// Sends a request and checks the response's status.
    pub fn post(&self, body: &Value) -> Result<()> {
        read_head(&mut self.send(body)?).map(drop)
    }

    /// Sends a SUBSCRIBE call of the Mesos API. Later requests belong to this subscription.
    pub fn subscribe(&mut self, call: &Value) -> Result<Events> {
        let mut response = self.send(call)?;
        self.stream_id = read_head(&mut response)?;
        Ok(Events { response, chunks: Chunks::default(), records: Decoder::new(MAX_EVENT_BYTES) })
    }

    fn send(&self, body: &Value) -> Result<BufReader<TcpStream>> {
        let Endpoint { address, path, stream_id } = self;
        let stream_id = stream_id.as_ref().map(|id| format!("{STREAM_ID}: {id}\r\n"));
        let body = body.to_string();
        let request = format!(
            "POST {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n{}\
             Content-Type: application/json\r\nAccept: application/json\r\n\
             Content-Length: {}\r\n\r\n{body}",
            stream_id.unwrap_or_default(),
            body.len(),
        );

        let stream = TcpStream::connect(address);
        let mut stream = stream.with_context(|| format!("cannot connect to {address}"))?;
        stream.set_read_timeout(Some(TIMEOUT)).context("cannot set a timeout")?;
        stream.write_all(request.as_bytes()).context("cannot send the request")?;
        Ok(BufReader::new(stream))
    }
}

/// Reads a response up to its body, and returns its stream id. Fails unless the status is 2xx.
fn read_head(response: &mut impl BufRead) -> Result<Option<String>> {
    let mut lines = response.by_ref().lines();
    let mut next_line =
        || lines.next().context("the response is incomplete")?.context("cannot read the response");

    let status = next_line()?;
    let mut stream_id = None;
    while let Some((name, value)) = next_line()?.split_once(':') {
        if name.eq_ignore_ascii_case(STREAM_ID) {
            stream_id = Some(value.trim().to_owned());
        }
    }

    if !status.starts_with("HTTP/1.1 2") {
        let reason = std::io::read_to_string(response).unwrap_or_default();
        bail!("the request was refused: {status}: {reason}");
    }
    Ok(stream_id)
}

/// The events of a subscription.
pub struct Events {
    response: BufReader<TcpStream>,
    chunks: Chunks,
    records: Decoder,
}

impl Events {
    /// Waits for the next event.
    pub fn next(&mut self) -> Result<Value> {
        loop {
            if let Some(record) = self.records.next_record().context("invalid RecordIO")? {
                return serde_json::from_slice(&record).context("an event is not valid JSON");
            }
            let mut buffer = [0; 8192];
            let mut content = Vec::new();
            let length = self.response.read(&mut buffer).context("cannot read an event")?;
            ensure!(length > 0, "the subscription ended");
            self.chunks.decode(&buffer[..length], &mut content)?;
            self.records.push(&content);
        }
    }

    /// Waits for the next event of type `kind`, and skips all other events.
    pub fn wait_for(&mut self, kind: &str) -> Result<Value> {
        loop {
            let event = self.next()?;
            if event["type"] == kind {
                return Ok(event);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_stream_id_in_any_case_and_leaves_body_unread() {
        let mut response = "HTTP/1.1 200 OK\r\nmesos-stream-id: 7\r\nA: b\r\n\r\nc: d".as_bytes();
        assert_eq!(read_head(&mut response).unwrap().as_deref(), Some("7"));
        assert_eq!(response, b"c: d");
    }

    #[test]
    fn refusal_includes_status_and_reason() {
        let error = read_head(&mut "HTTP/1.1 400 Bad Request\r\n\r\nno id".as_bytes()).unwrap_err();
        assert_eq!(error.to_string(), "the request was refused: HTTP/1.1 400 Bad Request: no id");
    }
}
