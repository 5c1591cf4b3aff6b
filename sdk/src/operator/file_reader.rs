//! Streaming reads of sandbox files.

use tonic::Streaming;

use crate::error::{OperatorError, ServerKind};
use crate::v1;
use crate::v1::agent::FileChunk;

/// A request to read a file in a task's sandbox.
#[derive(Debug, Clone, PartialEq)]
pub struct FileRequest {
    /// The task's framework.
    pub framework_id: v1::FrameworkId,
    /// The task whose sandbox contains the file.
    pub task_id: v1::TaskId,
    /// Path of the file relative to the sandbox, such as `stdout`.
    pub path: String,
    /// Offset of the first byte to read. A negative offset counts from the end.
    pub offset: i64,
    /// Keep streaming appended data until the task ends.
    pub follow: bool,
    /// If true, also reads the older output of `stdout` or `stderr` that log rotation has moved to
    /// other files and not yet deleted. With this option or with `follow`, offsets count from the
    /// first byte that the task ever wrote.
    pub with_rotated: bool,
}

/// A stream of a file's contents.
#[derive(Debug)]
pub struct FileReader {
    pub(super) address: String,
    pub(super) chunks: Streaming<FileChunk>,
}

impl FileReader {
    /// Returns the next chunk, or `None` at the end. Cancel-safe.
    ///
    /// # Errors
    /// Returns an [`OperatorError`] if the stream fails. [`is_lost`](OperatorError::is_lost) is
    /// true if the connection broke. To resume, read the file again from the last offset.
    pub async fn next(&mut self) -> Result<Option<FileChunk>, OperatorError> {
        self.chunks.message().await.map_err(|status| read_error(&self.address, status))
    }
}

pub(super) fn read_error(address: &str, status: tonic::Status) -> OperatorError {
    OperatorError::from_status(ServerKind::Agent, address, "ReadFile", status)
}
