//! Streams registry backups to operators.

use std::io::{self, Write};
use std::sync::Arc;

use bytes::Bytes;
use mezzo_proto::v1::master::BackupPiece;
use mezzo_store::Store;
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::offline::backup::back_up_running;

/// Approximate size of one chunk in bytes.
const CHUNK_BYTES: usize = 256 << 10;

/// Number of chunks buffered for the caller before reading pauses.
const BUFFERED_CHUNKS: usize = 4;

pub(crate) type BackupPieces = ReceiverStream<Result<BackupPiece, Status>>;

/// Runs backups, one at a time. The limit is needed because each backup keeps a snapshot of the
/// store open until the client has read the whole backup.
#[derive(Debug, Clone)]
pub(crate) struct Backups {
    semaphore: Arc<Semaphore>,
}

impl Default for Backups {
    fn default() -> Self {
        Self { semaphore: Arc::new(Semaphore::new(1)) }
    }
}

impl Backups {
    /// Streams a snapshot of the store from a blocking thread.
    pub(crate) fn begin(&self, store: Store, term: u64) -> Result<BackupPieces, Status> {
        let permit = Arc::clone(&self.semaphore).try_acquire_owned().map_err(|_| {
            Status::resource_exhausted("another backup is in progress; try again when it is done")
        })?;

        let (sender, receiver) = mpsc::channel(BUFFERED_CHUNKS);
        tokio::task::spawn_blocking(move || {
            let _permit = permit;
            let mut writer = ChunkWriter { sender, chunk: Vec::with_capacity(CHUNK_BYTES) };
            if let Err(error) = back_up_running(&store, term, &mut writer) {
                let status = Status::internal(mezzo_telemetry::chain(&error).to_string());
                // Ignore the error: the caller may have disconnected.
                let _ = writer.sender.blocking_send(Err(status));
            }
        });
        Ok(ReceiverStream::new(receiver))
    }
}

struct ChunkWriter {
    sender: mpsc::Sender<Result<BackupPiece, Status>>,
    chunk: Vec<u8>,
}

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.chunk.extend(bytes);
        if self.chunk.len() >= CHUNK_BYTES {
            self.flush()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        let data = Bytes::from(std::mem::take(&mut self.chunk));
        self.sender
            .blocking_send(Ok(BackupPiece { data }))
            .map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}
