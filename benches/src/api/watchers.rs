//! Measures the lag of subscribers to the operator event stream.
//!
//! Only every 50th subscriber decodes and times the events, so that the benchmark is not the
//! bottleneck. Directly after `api/state`, the lag is several times higher, for unknown reasons.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, bail, ensure};
use mezzo_sdk::v1::TaskState;
use mezzo_sdk::v1::master::{Event, event};
use parking_lot::Mutex;
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::fixture::Fixture;
use super::http::{self, Chunks, Encoding};
use super::load::{Load, TaskDuration};
use crate::conditions::Conditions;
use crate::counters;
use crate::result::{Goal, Measurement, Times};

pub struct Size {
    pub agents: u32,
    pub watchers: usize,
    /// Task updates per second. Each update causes one event per watcher.
    pub updates_per_second: u32,
    pub seconds: u32,
}

const CALL: &str = r#"{"type":"SUBSCRIBE"}"#;
/// Number of updates per task: TASK_RUNNING and TASK_FINISHED.
const UPDATES_PER_TASK: u32 = 2;
/// Only one in this many watchers (event subscribers) decodes the events. The other watchers only
/// count bytes, so that the benchmark process is not the bottleneck.
const DECODER_RATIO: usize = 50;
const FRAMEWORKS: usize = 10;
/// Mean run time of tasks: long enough for TASK_RUNNING to be acknowledged before they end.
const MEAN_RUN_TIME_S: f64 = 2.0;
const WARM_UP: Duration = Duration::from_secs(5);

/// Statistics shared by all watchers.
#[derive(Default)]
struct WatcherStatistics {
    recording: AtomicBool,
    bytes: AtomicU64,
    /// Times from the creation of an update until a watcher read it, in microseconds.
    lags: Mutex<Vec<u64>>,
    updates: AtomicU64,
}

pub async fn measure(size: &Size) -> Result<Vec<Measurement>> {
    let mut fixture = Fixture::start()?;
    let result = measure_on(&mut fixture, size).await;
    result.with_context(|| format!("logs: {}", fixture.logs()))
}

async fn measure_on(fixture: &mut Fixture, size: &Size) -> Result<Vec<Measurement>> {
    let mut load =
        Load::subscribe(fixture.address(), FRAMEWORKS, TaskDuration::Normal(MEAN_RUN_TIME_S))
            .await?;
    fixture.start_agents(size.agents, "cpus:16;mem:16384")?;

    eprintln!("  {} watchers", size.watchers);
    let statistics = Arc::new(WatcherStatistics::default());
    let (subscribed, mut ready) = watch::channel(0);
    let mut watcher_tasks = JoinSet::new();
    for number in 0..size.watchers {
        let decodes = number % DECODER_RATIO == 0;
        let address = fixture.address().to_owned();
        watcher_tasks.spawn(watch_events(
            address,
            decodes,
            Arc::clone(&statistics),
            subscribed.clone(),
        ));
    }
    drop(subscribed);

    tokio::select! {
        // Both arms are cancel-safe.
        result = ready.wait_for(|count| *count == size.watchers) => {
            result.context("the event subscribers ended early")?;
        }
        Some(joined) = watcher_tasks.join_next() => joined.context("an event subscriber ended early")??,
    }

    let per_second = size.updates_per_second / UPDATES_PER_TASK;
    eprintln!("  {} updates/s", per_second * UPDATES_PER_TASK);
    load.request_at_rate(per_second, WARM_UP).await?;

    let conditions = Conditions::now()?;
    let before = load.counts();
    let cpu_before = counters::cpu_seconds(fixture.master_pid()?, false)?;
    statistics.recording.store(true, Ordering::Relaxed);
    load.request_at_rate(per_second, Duration::from_secs(size.seconds.into())).await?;
    statistics.recording.store(false, Ordering::Relaxed);
    let cpu_seconds = counters::cpu_seconds(fixture.master_pid()?, false)? - cpu_before;
    let after = load.counts();
    let seconds = f64::from(size.seconds);

    if let Some(joined) = watcher_tasks.try_join_next() {
        joined.context("an event subscriber ended early")??;
        bail!("the stream of an event subscriber ended early");
    }

    let lags = std::mem::take(&mut *statistics.lags.lock());
    ensure!(!lags.is_empty(), "no event subscriber received a task update");
    let lags = Times::from_iter(lags.into_iter().map(Duration::from_micros));
    let decoder_count = size.watchers.div_ceil(DECODER_RATIO);
    let bytes = statistics.bytes.load(Ordering::Relaxed) as f64;

    let rows = vec![Measurement {
        name: "api/watchers",
        value: lags.quantile_ms(0.99),
        unit: "ms",
        goal: Some(Goal::AtMost(50.0)),
        baseline: None,
        conditions,
        note: format!(
            "time from the creation of an update on an agent until an event subscriber reads it, 99th percentile of {} \
             samples; median {:.3} ms, longest {:.3} ms. Workload: {:.0} tasks/s produce {:.0} events/s, which go \
             to each of {} subscribers ({:.1} MiB/s in total). Only {decoder_count} of the subscribers time the \
             events, and TASK_RUNNING is not timed. The master uses {:.2} cores",
            lags.len(),
            lags.quantile_ms(0.5),
            lags.quantile_ms(1.0),
            (after.ended - before.ended) as f64 / seconds,
            statistics.updates.load(Ordering::Relaxed) as f64 / decoder_count as f64 / seconds,
            size.watchers,
            bytes / seconds / 1024.0 / 1024.0,
            cpu_seconds / seconds,
        ),
    }];

    watcher_tasks.shutdown().await;
    load.shutdown().await?;
    Ok(rows)
}

/// Subscribes to the operator event stream and reads events until this future is dropped.
async fn watch_events(
    address: String,
    decodes: bool,
    statistics: Arc<WatcherStatistics>,
    subscribed: watch::Sender<usize>,
) -> Result<()> {
    let mut stream = TcpStream::connect(&address).await.context("cannot connect to the master")?;
    let request = http::request(&address, CALL, Encoding::Protobuf, false);
    stream.write_all(request.as_bytes()).await.context("cannot subscribe to the event stream")?;

    let mut buffer = vec![0; 64 * 1024];
    let mut head = Vec::new();
    let mut in_body = false;
    let mut records = Records::default();
    let mut subscribed = Some(subscribed);
    loop {
        let length = stream.read(&mut buffer).await.context("cannot read from the event stream")?;
        ensure!(length > 0, "the master closed the event stream");

        let mut body = buffer.get(..length).unwrap_or_default().to_vec();
        if !in_body {
            head.extend_from_slice(&body);
            let Some(end) = head.windows(4).position(|window| window == b"\r\n\r\n") else {
                continue;
            };
            body = head.split_off(end + 4);
            ensure!(head.starts_with(b"HTTP/1.1 200"), "{}", String::from_utf8_lossy(&head));
            in_body = true;
        }

        if statistics.recording.load(Ordering::Relaxed) {
            statistics.bytes.fetch_add(body.len() as u64, Ordering::Relaxed);
        }
        // Skip decoding once SUBSCRIBED has arrived (`subscribed` is then `None`), unless this
        // watcher is one of the few that decode all events.
        if subscribed.is_none() && !decodes {
            continue;
        }

        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        for record in records.decode(&body)? {
            let event = Event::decode(record.as_slice()).context("cannot decode an event")?;
            if event.r#type() == event::Type::Subscribed
                && let Some(subscribed) = subscribed.take()
            {
                subscribed.send_modify(|count| *count += 1);
            }
            if decodes && statistics.recording.load(Ordering::Relaxed) {
                record_lag(&statistics, &event, now);
            }
        }
    }
}

fn record_lag(statistics: &WatcherStatistics, event: &Event, now: Duration) {
    let Some(updated) = &event.task_updated else { return };
    statistics.updates.fetch_add(1, Ordering::Relaxed);
    let state = updated.status.state();
    if !matches!(state, TaskState::TaskRunning | TaskState::TaskFinished) {
        return;
    }
    let Some(created_at) = updated.status.timestamp else { return };
    let lag = (now.as_secs_f64() - created_at).max(0.0);
    statistics.lags.lock().push((lag * 1e6) as u64);
}

/// An incremental decoder for RecordIO in a chunked body.
#[derive(Default)]
struct Records {
    chunks: Chunks,
    content: Vec<u8>,
}

impl Records {
    fn decode(&mut self, piece: &[u8]) -> Result<Vec<Vec<u8>>> {
        self.chunks.decode(piece, &mut self.content)?;

        let mut records = Vec::new();
        let mut offset = 0;
        while let Some(rest) = self.content.get(offset..)
            && let Some(end) = rest.iter().position(|byte| *byte == b'\n')
        {
            let length = std::str::from_utf8(&rest[..end])
                .context("the length prefix of a RecordIO record is not valid UTF-8 text")?;
            let length: usize =
                length.parse().with_context(|| format!("invalid record length `{length}`"))?;
            let Some(record) = rest.get(end + 1..end + 1 + length) else { break };
            records.push(record.to_vec());
            offset += end + 1 + length;
        }

        self.content.drain(..offset);
        Ok(records)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decodes_records_at_any_split() {
        let wire = b"7\r\n5\nhello\r\n6\r\n3\nbye2\r\n4\r\n\nok0\r\n";
        for split_size in 1..wire.len() {
            let mut records = Records::default();
            let mut found = Vec::new();
            for piece in wire.chunks(split_size) {
                found.extend(records.decode(piece).unwrap());
            }
            assert_eq!(found, [b"hello".to_vec(), b"bye".to_vec(), b"ok".to_vec()], "{split_size}");
        }
    }
}
