//! Streams one file of a sandbox. No byte goes missing silently: either a chunk shows the gap, or
//! the stream fails.

use std::io::{self, Write};
use std::sync::Arc;

use bytes::Bytes;
use mezzo_agent_containerizer::sandbox::DroppedOutput;
use mezzo_agent_containerizer::sandbox::changes::FileSubscription;
use mezzo_agent_containerizer::sandbox::log::HOLE_BYTES_MIN;
use mezzo_agent_core::TaskStage;
use mezzo_agent_helper::Fingerprint;
use mezzo_proto::v1::agent::FileChunk;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::files::{CHUNK_BYTES, FileError};
use super::open_files::OpenFile;
use super::read_threads::PrincipalThreads;
use super::source::Source;

/// The reason why a part of a file is missing.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Loss {
    #[error("the task truncated or overwrote the file while it was being read")]
    Changed,
    #[error("{0} bytes were deleted from the log before they were read")]
    Deleted(u64),
    #[error("{0} bytes could not be written to the log; the agent's disk may be full")]
    Dropped(u64),
}

/// The blocking part of a [`Reader`].
#[derive(Debug)]
pub(super) struct Content {
    pub(super) source: Source,
    /// Position in `source` that is reported to the caller as offset 0. It is non-zero if the
    /// task's output was rotated and the caller reads only the current file.
    pub(super) base: u64,
    /// Position at which to stop. `None` if the file is followed.
    pub(super) end: Option<u64>,
    /// True if the reader skips large holes in a sparse file. Such holes can span terabytes.
    pub(super) skips_holes: bool,
    pub(super) dropped: Option<DroppedOutput>,
    /// Set if the caller copies a whole ordinary file.
    pub(super) fingerprint: Option<Mutex<Fingerprint>>,
}

/// The progress that a caller knows of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Cursor {
    pub(super) position: u64,
    pub(super) dropped_bytes: u64,
}

impl Content {
    pub(super) fn dropped_bytes(&self) -> io::Result<u64> {
        let Some(dropped) = &self.dropped else { return Ok(0) };
        dropped.bytes(self.source.file())
    }

    /// Returns the next data, which is empty at the end, and the position at which it starts.
    fn read(&self, position: u64) -> io::Result<(u64, Bytes)> {
        let end = self.end.unwrap_or(u64::MAX);
        if position >= end {
            return Ok((position, Bytes::new()));
        }

        let data_start =
            if self.skips_holes { self.source.next_written(position)? } else { position };
        let is_hole = data_start.saturating_sub(position) >= HOLE_BYTES_MIN;
        let position = if is_hole { data_start } else { position };

        let remaining = usize::try_from(end.saturating_sub(position)).unwrap_or(usize::MAX);
        let (position, data) = self.source.read(position, remaining.min(CHUNK_BYTES))?;
        if let Some(fingerprint) = &self.fingerprint {
            fingerprint.lock().write_all(&data)?;
        }
        Ok((position, data))
    }

    /// Returns whether a read that has ended at `position` has got the file as it was when it was
    /// opened.
    fn is_intact(&self, position: u64) -> io::Result<bool> {
        if self.end.is_some_and(|end| position < end) {
            return Ok(false);
        }
        let Some(fingerprint) = &self.fingerprint else { return Ok(true) };
        fingerprint.lock().matches(self.source.file())
    }
}

/// The events that wake the reader of a followed file.
#[derive(Debug)]
pub(super) struct Follow {
    pub(super) writes: FileSubscription,
    pub(super) stage: watch::Receiver<TaskStage>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Reading,
    /// All data is read, but the task may write more.
    Waiting,
    Finished,
}

/// A file that is being read. Each chunk is read on demand, so that nothing is buffered for a slow
/// caller.
#[derive(Debug)]
pub(crate) struct Reader {
    path: String,
    content: Arc<Content>,
    cursor: Cursor,
    follow: Option<Follow>,
    state: State,
    threads: PrincipalThreads,
    _permit: OpenFile,
}

impl Reader {
    pub(super) fn new(
        path: String,
        content: Content,
        cursor: Cursor,
        follow: Option<Follow>,
        threads: PrincipalThreads,
        permit: OpenFile,
    ) -> Self {
        let content = Arc::new(content);
        Reader { path, content, cursor, follow, state: State::Reading, threads, _permit: permit }
    }

    /// Returns the next chunk. When following the file, waits until more data is written.
    pub(super) async fn next(&mut self) -> Option<Result<FileChunk, FileError>> {
        self.read_or_wait().await.inspect_err(|_| self.state = State::Finished).transpose()
    }

    /// Like [`next`](Self::next), but fails at a gap, for callers that see no offsets.
    pub(super) async fn next_contiguous(&mut self) -> Result<Option<Bytes>, FileError> {
        let before = self.cursor;
        let Some(chunk) = self.next().await.transpose()? else { return Ok(None) };
        let dropped = chunk.dropped_bytes.saturating_sub(before.dropped_bytes);
        let loss = match (self.content.base + chunk.offset).checked_sub(before.position) {
            Some(0) if dropped == 0 => return Ok(Some(chunk.data)),
            Some(0) => Loss::Dropped(dropped),
            Some(skipped) => Loss::Deleted(skipped),
            None => Loss::Changed,
        };
        Err(FileError::Lost { path: self.path.clone(), loss })
    }

    async fn read_or_wait(&mut self) -> Result<Option<FileChunk>, FileError> {
        loop {
            match self.state {
                State::Reading => {}
                State::Waiting => self.wait().await,
                State::Finished => return Ok(None),
            }

            let before = self.cursor;
            let chunk = self.read().await?;
            // A gap at the end of the file moves the cursor too, and gives an empty chunk.
            if !chunk.data.is_empty() || self.cursor != before {
                return Ok(Some(chunk));
            }
        }
    }

    async fn wait(&mut self) {
        let Some(Follow { writes, stage }) = &mut self.follow else { return };
        let is_task_dropped = tokio::select! {
            // Both are cancel-safe.
            () = writes.changed() => false,
            changed = stage.changed() => changed.is_err(),
        };
        if is_task_dropped {
            // The agent has dropped the task from its state, which happens only after the task has
            // ended. No more data will be appended, so stop following the file.
            self.follow = None;
        }
    }

    async fn read(&mut self) -> Result<FileChunk, FileError> {
        // Check whether the task has ended before reading the file. In the opposite order, data
        // that the task writes between the read and the check would be missed.
        let has_ended = match &mut self.follow {
            Some(follow) => *follow.stage.borrow_and_update() == TaskStage::Ended,
            None => true,
        };

        let content = Arc::clone(&self.content);
        let position = self.cursor.position;
        let read = self.threads.run(move || {
            let (position, data) = content.read(position)?;
            let has_changed = data.is_empty() && !content.is_intact(position)?;
            io::Result::Ok((position, data, content.dropped_bytes()?, has_changed))
        });
        let (position, data, dropped_bytes, has_changed) = read
            .await
            .unwrap_or_else(|error| Err(io::Error::other(error)))
            .map_err(|source| FileError::Read { path: self.path.clone(), source })?;
        if has_changed {
            return Err(FileError::Lost { path: self.path.clone(), loss: Loss::Changed });
        }

        self.state = match (data.is_empty(), has_ended) {
            (false, _) => State::Reading,
            (true, false) => State::Waiting,
            (true, true) => State::Finished,
        };
        self.cursor = Cursor { position: position + data.len() as u64, dropped_bytes };
        Ok(FileChunk { offset: position.saturating_sub(self.content.base), data, dropped_bytes })
    }
}
