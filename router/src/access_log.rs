//! The access log. A separate thread writes it, so a slow or full disk costs lines, but delays no
//! request.

use std::io::{self, Write};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread;

use http::Version;
use http::header::USER_AGENT;
use http::request::Parts;
use jiff::Timestamp;
use serde::Serialize;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use crate::headers;
use crate::limits::{LOG_FIELD_BYTES, LOG_FLUSH_TIMEOUT, LOG_LINES_MAX, LOG_PAUSE};

/// A log with one line of JSON for each request or TCP connection that has ended. Clones share the
/// log.
#[derive(Clone, Debug)]
pub struct AccessLog {
    queue: mpsc::Sender<Message>,
    dropped: Arc<AtomicU64>,
}

enum Message {
    Line(Box<Line>),
    /// The sender is dropped after the earlier lines are written.
    Flush {
        _written: oneshot::Sender<()>,
    },
}

#[derive(Default, Serialize)]
pub(crate) struct Line {
    time: String,
    client: String,
    protocol: &'static str,
    method: Option<String>,
    host: Option<String>,
    /// The path without the query, which often contains credentials.
    path: Option<String>,
    pub(crate) status: Option<u16>,
    pub(crate) bytes: u64,
    pub(crate) duration_ms: f64,
    pub(crate) route: Option<String>,
    pub(crate) backend: Option<String>,
    user_agent: Option<String>,
    pub(crate) error: Option<String>,
}

impl AccessLog {
    /// Starts the thread that writes to `output`. Each write consists of whole lines.
    ///
    /// # Errors
    /// The thread cannot start.
    pub fn new(output: impl Write + Send + 'static) -> io::Result<Self> {
        let (queue, messages) = mpsc::channel(LOG_LINES_MAX);
        let log = AccessLog { queue, dropped: Arc::default() };
        let dropped = Arc::clone(&log.dropped);
        thread::Builder::new()
            .name("access-log".into())
            .spawn(move || run(messages, output, &dropped))?;
        Ok(log)
    }

    /// Returns the number of lines that were lost because the output was too slow or failed.
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Relaxed)
    }

    pub(crate) fn push(&self, line: Box<Line>) {
        if self.queue.try_send(Message::Line(line)).is_err() {
            self.dropped.fetch_add(1, Relaxed);
        }
    }

    /// Waits until the queued lines are written, unless the output hangs.
    pub(crate) async fn flush(&self) {
        let (sender, written) = oneshot::channel();
        let request = self.queue.send(Message::Flush { _written: sender });
        let _ = timeout(LOG_FLUSH_TIMEOUT, futures::future::join(request, written)).await;
    }
}

impl Line {
    pub(crate) fn tcp(client: IpAddr) -> Self {
        let time = format!("{:.3}", Timestamp::now());
        Line { time, client: client.to_string(), protocol: "TCP", ..Line::default() }
    }

    pub(crate) fn http(client: IpAddr, request: &Parts) -> Self {
        Line {
            protocol: match request.version {
                Version::HTTP_10 => "HTTP/1.0",
                Version::HTTP_2 => "HTTP/2",
                _ => "HTTP/1.1",
            },
            method: Some(field(request.method.as_str())),
            host: headers::authority(request).map(|authority| field(authority.as_str())),
            path: Some(field(request.uri.path())),
            user_agent: request.headers.get(USER_AGENT).map(field),
            ..Line::tcp(client)
        }
    }
}

fn field(text: impl AsRef<[u8]>) -> String {
    let text = text.as_ref();
    String::from_utf8_lossy(&text[..text.len().min(LOG_FIELD_BYTES)]).into_owned()
}

fn run(mut messages: mpsc::Receiver<Message>, mut output: impl Write, dropped: &AtomicU64) {
    let mut batch = Vec::new();
    let mut is_failing = false;
    while messages.blocking_recv_many(&mut batch, LOG_LINES_MAX) > 0 {
        let result = write_batch(&batch, &mut output);
        if let Err(error) = &result {
            let lines = batch.iter().filter(|message| matches!(message, Message::Line(_)));
            dropped.fetch_add(lines.count() as u64, Relaxed);
            if !is_failing {
                tracing::warn!(%error, "could not write the access log; dropping its lines");
            }
        }
        is_failing = result.is_err();

        batch.clear();
        thread::sleep(LOG_PAUSE);
    }
}

fn write_batch(batch: &[Message], output: &mut impl Write) -> io::Result<()> {
    let mut text = Vec::new();
    for message in batch {
        if let Message::Line(line) = message {
            serde_json::to_writer(&mut text, line)?;
            text.push(b'\n');
        }
    }
    output.write_all(&text)?;
    output.flush()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drops_lines_while_the_output_hangs() {
        let (_reader, writer) = io::pipe().unwrap();
        let log = AccessLog::new(writer).unwrap();
        for _ in 0..4 * LOG_LINES_MAX {
            log.push(Box::default());
        }
        assert!(log.dropped() >= LOG_LINES_MAX as u64);
    }
}
