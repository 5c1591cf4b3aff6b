//! Writes the chunks of all streams to one connection, in the order in which they were read.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ops::Range;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use mezzo_agent_sys::send_queue_bytes;
use mezzo_proto::storage::v1::LogStreamRecord;
use mezzo_telemetry::{Counter, Gauge, Metrics, chain};
use mezzo_types::{Backoff, Pauses};
use tokio::io::{self, AsyncWrite, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::records::Records;
use super::sink::{Connection, Sink, SinkError};
use super::stream::Stream;
use super::window::{REPEAT_TIME, Window};

/// Interval at which positions are stored while output is being sent.
const STORE_INTERVAL: Duration = Duration::from_secs(1);
const RECONNECT_PAUSES: Pauses =
    Pauses { first: Duration::from_millis(100), longest: Duration::from_secs(10) };

/// A part of a stream, as syslog messages.
#[derive(Debug)]
pub(super) struct Chunk {
    pub(super) stream: Arc<Stream>,
    /// Position at which the follower wanted to read. `range` starts later if output is missing.
    pub(super) requested: u64,
    pub(super) range: Range<u64>,
    pub(super) messages: Vec<u8>,
    /// Dropped with the chunk, which ends the follower's turn.
    pub(super) _done: oneshot::Sender<()>,
}

/// The end of a chunk that was written.
struct Mark {
    stream: Weak<Stream>,
    position: u64,
}

pub(super) struct Sender {
    sink: Sink,
    records: Records,
    chunks: mpsc::Receiver<Chunk>,
    connected: Gauge,
    sent_bytes: Counter,
}

impl Sender {
    pub(super) fn new(
        sink: Sink,
        records: Records,
        metrics: &Metrics,
    ) -> (Sender, mpsc::Sender<Chunk>) {
        let (input, chunks) = mpsc::channel(1);
        let connected = metrics.gauge("slave/log_sink_connected");
        let sent_bytes = metrics.counter("slave/log_sink_sent_bytes");
        (Sender { sink, records, chunks, connected, sent_bytes }, input)
    }

    /// Keeps a connection to the sink, and sends the chunks. Never returns.
    pub(super) async fn run(mut self) {
        let mut backoff = Backoff::without_jitter(RECONNECT_PAUSES);
        loop {
            let error = match self.sink.connect().await {
                Ok(connection) => {
                    let start = Instant::now();
                    let error = self.serve(connection).await;
                    // A collector that rejects the client's certificate closes each connection at
                    // once.
                    if start.elapsed() > REPEAT_TIME {
                        backoff.reset();
                    }
                    error
                }
                Err(error) => error,
            };

            tracing::warn!(sink = %self.sink.address, error = %chain(&error), "could not send to the log sink; retrying");
            sleep(backoff.next_delay()).await;
        }
    }

    /// Uses a connection until it breaks, and then rewinds the streams whose last chunks may be
    /// lost.
    async fn serve(&mut self, connection: Connection) -> SinkError {
        tracing::info!(sink = %self.sink.address, "connected to the log sink");
        self.connected.set(1.0);

        let (mut reader, writer) = io::split(connection.transport);
        let mut discarded = io::sink();
        let mut window = Window::new();
        let error = tokio::select! {
            biased;
            // A collector sends no data, but only a read notices that an idle connection was
            // closed.
            read = io::copy(&mut reader, &mut discarded) => {
                read.err().map_or(SinkError::Closed, SinkError::from)
            }
            Err(error) = self.send(writer, &connection.socket, &mut window) => error.into(),
        };

        self.connected.set(0.0);
        for stream in window.into_unsettled().filter_map(|mark| mark.stream.upgrade()) {
            stream.rewind();
        }
        error
    }

    async fn send(
        &mut self,
        mut writer: impl AsyncWrite + Unpin,
        socket: &OwnedFd,
        window: &mut Window<Mark>,
    ) -> io::Result<Infallible> {
        let mut ticks = interval(STORE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let chunk = tokio::select! {
                // Both are cancel-safe.
                _ = ticks.tick(), if !window.is_empty() => {
                    let queued_bytes = send_queue_bytes(socket.as_fd())?;
                    settle(&self.records, window.take_settled(Instant::now(), queued_bytes));
                    continue;
                }
                Some(chunk) = self.chunks.recv() => chunk,
                // The agent is stopping.
                else => std::future::pending().await,
            };

            if chunk.stream.advance(chunk.requested, chunk.range.clone()) {
                let mark =
                    Mark { stream: Arc::downgrade(&chunk.stream), position: chunk.range.end };
                window.push(mark, chunk.messages.len());
                writer.write_all(&chunk.messages).await?;
                writer.flush().await?;
                self.sent_bytes.add(chunk.range.end - chunk.range.start);
            }
        }
    }
}

/// Stores the latest position of each stream, and excludes the earlier output from repetitions.
fn settle(records: &Records, marks: Vec<Mark>) {
    let mut latest = BTreeMap::new();
    for Mark { stream, position } in marks {
        if let Some(stream) = stream.upgrade() {
            latest.insert(Arc::as_ptr(&stream), (stream, position));
        }
    }

    // Store first, because the follower deletes the record as soon as its stream is settled to the
    // end.
    let updated = latest
        .values()
        .map(|(stream, position)| LogStreamRecord { position: *position, ..stream.record.clone() });
    records.put(&Vec::from_iter(updated));
    for (stream, position) in latest.into_values() {
        stream.settle(position);
    }
}

#[cfg(test)]
mod tests {
    use mezzo_store::Store;

    use super::*;
    use crate::checkpoint::layout;
    use crate::log_shipping::stream::Totals;

    #[test]
    fn restart_resumes_at_latest_settled_position_of_each_stream() {
        let directory = tempfile::tempdir().unwrap();
        let records = Records::new(Store::open(directory.path().join("meta"), &layout()).unwrap());
        let [stdout, stderr] = ["stdout", "stderr"].map(|name| {
            let record = LogStreamRecord { stream: name.into(), ..Default::default() };
            Arc::new(Stream::new(record, Totals::default()))
        });

        let mark = |stream, position| Mark { stream: Arc::downgrade(stream), position };
        settle(&records, vec![mark(&stdout, 10), mark(&stderr, 5), mark(&stdout, 20)]);
        let resumed = || {
            let streams = records.load().unwrap().into_iter();
            Vec::from_iter(
                streams.map(|record| Stream::new(record, Totals::default()).progress().sent),
            )
        };
        assert_eq!(resumed(), [5, 20]);

        records.delete(&stderr.record);
        assert_eq!(resumed(), [20]);
    }
}
