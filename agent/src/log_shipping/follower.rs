//! Follows one output file until all of it is sent.
//!
//! A follower measures the file after each write, and independently reads it at the pace of the
//! sink. The lag and the skipped bytes are therefore known even while the sink is down.

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use mezzo_agent_containerizer::sandbox::changes::{Changes, FileSubscription};
use mezzo_agent_containerizer::sandbox::log::LogLocks;
use mezzo_agent_containerizer::sandbox::times::Times;
use mezzo_agent_core::TaskStage;
use mezzo_limits::Budget;
use mezzo_permits::{NestedPermit, NestedPermits};
use mezzo_types::{Backoff, Pauses, top_level_role};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot, watch};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::output_file;
use super::records::Records;
use super::sender::Chunk;
use super::stream::{Progress, Stream};
use super::syslog::Header;
use super::throttle::Throttle;

/// Number of files of one top-level role that are read, or measured, at the same time. A task can
/// block such a thread.
pub(super) const TURNS_PER_ROLE: usize = 2;
/// The same limit for all roles of a principal.
const TURNS_PER_PRINCIPAL: usize = 16;
/// Number of files of ended containers that may wait for the sink. Each takes a few KiB of memory.
/// At the limit, only a top-level role below an equal share gets more. The unsent output of other
/// tasks is skipped and counted.
const ENDED_STREAMS_MAX: usize = 20_000;
/// Minimum time between two measurements of a file, in which a busy task's writes add up to one
/// chunk.
const MEASURE_PAUSE: Duration = Duration::from_millis(50);
const RETRY_PAUSES: Pauses =
    Pauses { first: Duration::from_secs(1), longest: Duration::from_secs(300) };

/// Permits by principal and top-level role.
type Turns = NestedPermits<String, String>;

/// The state that all followers share.
#[derive(Debug)]
pub(super) struct Followers {
    hostname: String,
    records: Records,
    locks: LogLocks,
    changes: Changes,
    throttle: Arc<Throttle>,
    chunks: mpsc::Sender<Chunk>,
    measuring: Turns,
    /// Held until the chunk is written. This limits the chunks in memory, and gives roles equal
    /// shares of a slow sink.
    reading: Turns,
    /// Number of waiting streams of ended containers, by top-level role.
    ended: Mutex<Budget<String>>,
}

impl Followers {
    /// Fails if an inotify instance cannot be created.
    pub(super) fn new(
        hostname: &str,
        records: Records,
        locks: LogLocks,
        throttle: Arc<Throttle>,
        chunks: mpsc::Sender<Chunk>,
    ) -> io::Result<Followers> {
        Ok(Followers {
            hostname: hostname.to_owned(),
            records,
            locks,
            changes: Changes::start()?,
            throttle,
            chunks,
            measuring: Turns::new(TURNS_PER_PRINCIPAL, TURNS_PER_ROLE),
            reading: Turns::new(TURNS_PER_PRINCIPAL, TURNS_PER_ROLE),
            ended: Mutex::new(Budget::shared(ENDED_STREAMS_MAX, ENDED_STREAMS_MAX)),
        })
    }

    /// Ships a stream to its end, and deletes its record.
    pub(super) async fn follow(
        self: Arc<Self>,
        stream: Arc<Stream>,
        stage: watch::Receiver<TaskStage>,
    ) {
        let mut shipping = pin!(self.ship(&stream));
        tokio::select! {
            () = &mut shipping => {}
            () = self.measure_until_ended(&stream, stage) => self.finish(&stream, shipping).await,
        }
        self.records.delete(&stream.record);
    }

    /// Waits for the rest of an ended container's stream, unless too many such streams are waiting.
    async fn finish(&self, stream: &Stream, shipping: impl Future<Output = ()>) {
        let role = top_level_role(&stream.record.role).to_owned();
        if !self.ended.lock().try_take(&role, 1) {
            return stream.abandon();
        }
        shipping.await;
        self.ended.lock().release(&role, 1);
    }

    async fn measure_until_ended(
        self: &Arc<Self>,
        stream: &Arc<Stream>,
        mut stage: watch::Receiver<TaskStage>,
    ) {
        let mut writes = None;
        loop {
            // Get the stage first. In the opposite order, the container's last write could be
            // missed.
            let current = *stage.borrow_and_update();
            let has_ended = current == TaskStage::Ended;
            if current != TaskStage::Launching {
                let measure =
                    move |this: &Self, stream: &Arc<Stream>| this.measure(stream, has_ended);
                let turn = || take_turn(&self.measuring, stream);
                writes = self.in_turn(turn, stream, measure).await.0.or(writes);
                if has_ended {
                    return;
                }
                sleep(MEASURE_PAUSE).await;
            }

            tokio::select! {
                // Both are cancel-safe. The channel closes before the container's end only if the
                // agent stops.
                Ok(()) = stage.changed() => {}
                () = next_write(&mut writes) => {}
            }
        }
    }

    /// Measures a file, and returns a subscription to later writes. Blocks.
    fn measure(&self, stream: &Stream, has_ended: bool) -> io::Result<Option<FileSubscription>> {
        let Some(log) = output_file::open(&stream.record, &self.locks)? else {
            stream.measured(None, has_ended);
            return Ok(None);
        };

        let writes = if has_ended { None } else { Some(self.changes.follow(log.file())) };
        // Measure even if inotify has no free watch, so that each retry ships the new output.
        stream.measured(Some(log.span()?), has_ended);
        writes.transpose()
    }

    async fn ship(self: &Arc<Self>, stream: &Arc<Stream>) {
        loop {
            let progress = stream.progress();
            if progress.is_finished() {
                return;
            }

            if progress.lag_bytes() > 0 {
                let read = move |this: &Self, stream: &Arc<Stream>| this.read(stream, progress);
                let turn = || self.turn_to_read(stream);
                let ((chunk, done), _turn) = self.in_turn(turn, stream, read).await;
                if chunk.range.end > chunk.requested && self.chunks.send(chunk).await.is_ok() {
                    let _ = done.await;
                }
            }
            stream.changed_from(progress).await;
        }
    }

    /// Waits for the role's rate first. A throttled role must hold none of its principal's turns,
    /// which the apps of all roles share.
    async fn turn_to_read(&self, stream: &Stream) -> (OwnedSemaphorePermit, NestedPermit) {
        let admission = self.throttle.admit(&stream.record.role).await;
        (admission, take_turn(&self.reading, stream).await)
    }

    /// Reads the next chunk. The returned channel closes when the chunk is dropped. Blocks.
    fn read(
        &self,
        stream: &Arc<Stream>,
        progress: Progress,
    ) -> io::Result<(Chunk, oneshot::Receiver<()>)> {
        let ((start, output), times) = match output_file::open(&stream.record, &self.locks)? {
            Some(log) => (output_file::read(&log, progress.sent)?, log.times()?),
            None => ((progress.end, Vec::new()), Times::default()),
        };

        let now = Timestamp::now();
        let time_at = |position| {
            let period = times.period(usize::from(stream.record.stream == "stderr"), position);
            let unix_ms = period.unix_ms.and_then(|unix_ms| unix_ms.try_into().ok());
            let time = unix_ms.and_then(|unix_ms| Timestamp::from_millisecond(unix_ms).ok());
            // A task can forge its times. Collectors may refuse times in the future.
            (time.unwrap_or(now).min(now), period.positions.end)
        };

        let is_last = progress.is_complete && start + output.len() as u64 >= progress.end;
        let header = Header::new(&self.hostname, &stream.record);
        let (messages, used) = header.encode(start, &output, is_last, time_at);
        self.throttle.charge(&stream.record.role, messages.len());

        let mut range = start..start + used;
        if progress.is_complete && range.end <= progress.sent {
            // The file has shrunk since its last measurement, for example because the sandbox is
            // being removed.
            range = progress.end..progress.end;
        }

        let (_done, done) = oneshot::channel();
        Ok((
            Chunk { stream: Arc::clone(stream), requested: progress.sent, range, messages, _done },
            done,
        ))
    }

    /// Waits for the stream's turn, and runs `work` on a blocking thread. Retries until `work`
    /// succeeds.
    async fn in_turn<T: Send + 'static, Turn: Future<Output: Send + 'static>>(
        self: &Arc<Self>,
        next_turn: impl Fn() -> Turn,
        stream: &Arc<Stream>,
        work: impl FnOnce(&Self, &Arc<Stream>) -> io::Result<T> + Copy + Send + 'static,
    ) -> (T, Turn::Output) {
        let record = &stream.record;
        let mut backoff = Backoff::without_jitter(RETRY_PAUSES);
        loop {
            let turn = next_turn().await;

            let this = Arc::clone(self);
            let stream = Arc::clone(stream);
            let thread = spawn_blocking(move || io::Result::Ok((work(&this, &stream)?, turn)));
            match thread.await.unwrap_or_else(|error| Err(error.into())) {
                Ok(result) => return result,
                Err(error) => {
                    tracing::warn!(sandbox = record.sandbox, %error, "could not follow a task's output for the log sink; retrying");
                }
            }
            sleep(backoff.next_delay()).await;
        }
    }
}

async fn take_turn(turns: &Turns, stream: &Stream) -> NestedPermit {
    let role = top_level_role(&stream.record.role).to_owned();
    turns.acquire(stream.record.principal.clone(), role).await
}

async fn next_write(writes: &mut Option<FileSubscription>) {
    match writes {
        Some(writes) => writes.changed().await,
        None => std::future::pending().await,
    }
}
