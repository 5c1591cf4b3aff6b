//! RecordIO, the framing of Mesos' event streams. Each record is preceded by its length in decimal
//! and a newline.
//!
//! This module does no I/O: a transport writes the output of [`encode`], and pushes the bytes that
//! it reads into a [`Decoder`].

use bytes::{BufMut, Bytes, BytesMut};

#[cfg(test)]
mod tests;

/// Number of digits in `u64::MAX`. A longer length prefix is invalid.
const MAX_DIGITS: usize = 20;

/// Returns the length prefix and the record in one buffer. Mesos clients expect each HTTP chunk to
/// hold exactly one record.
pub fn encode(record: &[u8]) -> Bytes {
    let length = record.len().to_string();
    let mut out = BytesMut::with_capacity(length.len() + 1 + record.len());
    out.put_slice(length.as_bytes());
    out.put_u8(b'\n');
    out.put_slice(record);
    out.freeze()
}

/// A framing error. The stream cannot be read any further.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RecordError {
    /// The length prefix is invalid. `got` holds its first bytes.
    #[error("expected the decimal length of a record and a newline, got {got:?}")]
    BadLength { got: String },
    #[error("record of {length} bytes is longer than the limit of {limit}")]
    TooLong { length: u64, limit: usize },
    #[error("stream ended inside a record: {missing}")]
    Truncated { missing: Missing },
}

/// The missing part of a truncated stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Missing {
    /// The stream ended inside a record's length prefix.
    Length,
    /// The number of missing record bytes.
    Bytes(usize),
}

impl std::fmt::Display for Missing {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Length => f.write_str("its length is incomplete"),
            Self::Bytes(count) => write!(f, "{count} bytes are missing"),
        }
    }
}

/// Splits a stream into records, regardless of chunk boundaries.
///
/// Memory grows only with the pushed data: a length prefix does not cause an allocation.
#[derive(Debug)]
pub struct Decoder {
    limit: usize,
    buffer: BytesMut,
    /// Length of the record at the start of `buffer`, once it is known.
    length: Option<usize>,
    error: Option<RecordError>,
}

impl Decoder {
    /// Creates a decoder that accepts records of at most `limit` bytes.
    pub fn new(limit: usize) -> Self {
        Self { limit, buffer: BytesMut::new(), length: None, error: None }
    }

    /// Appends received bytes. Drain the records with [`next_record`](Self::next_record) before
    /// pushing more.
    pub fn push(&mut self, bytes: &[u8]) {
        if self.error.is_none() {
            self.buffer.extend_from_slice(bytes);
        }
    }

    /// Returns the next complete record, or `None` if more bytes must be pushed first. A record may
    /// be empty.
    ///
    /// # Errors
    /// The length prefix is invalid or exceeds the limit. Every later call returns the same error.
    pub fn next_record(&mut self) -> Result<Option<Bytes>, RecordError> {
        if let Some(error) = &self.error {
            return Err(error.clone());
        }

        let length = match self.length {
            Some(length) => length,
            None => match self.take_length() {
                Ok(Some(length)) => length,
                Ok(None) => return Ok(None),
                Err(error) => {
                    self.buffer.clear();
                    self.error = Some(error.clone());
                    return Err(error);
                }
            },
        };

        if self.buffer.len() < length {
            self.length = Some(length);
            return Ok(None);
        }
        self.length = None;
        Ok(Some(self.buffer.split_to(length).freeze()))
    }

    /// Checks that the stream ended between two records. Call this once the stream has ended and
    /// [`next_record`](Self::next_record) returns `None`.
    ///
    /// # Errors
    /// The stream ended inside a record, or had failed before.
    pub fn finish(self) -> Result<(), RecordError> {
        let missing = match (self.error, self.length) {
            (Some(error), _) => return Err(error),
            (None, Some(length)) => Missing::Bytes(length.saturating_sub(self.buffer.len())),
            (None, None) if self.buffer.is_empty() => return Ok(()),
            (None, None) => Missing::Length,
        };
        Err(RecordError::Truncated { missing })
    }

    fn take_length(&mut self) -> Result<Option<usize>, RecordError> {
        let head = &self.buffer[..self.buffer.len().min(MAX_DIGITS + 1)];
        let end = head.iter().position(|byte| *byte == b'\n');
        let digits = &head[..end.unwrap_or(head.len())];
        let bad_length =
            || RecordError::BadLength { got: String::from_utf8_lossy(head).into_owned() };

        // Reject an invalid length at its first bad byte, without waiting for a newline.
        if !digits.iter().all(u8::is_ascii_digit) || (end.is_none() && head.len() > MAX_DIGITS) {
            return Err(bad_length());
        }
        let Some(end) = end else { return Ok(None) };

        let length: u64 = std::str::from_utf8(digits)
            .ok()
            .and_then(|text| text.parse().ok())
            .ok_or_else(bad_length)?;
        let checked_length = usize::try_from(length).ok().filter(|length| *length <= self.limit);
        let length = checked_length.ok_or(RecordError::TooLong { length, limit: self.limit })?;

        let _ = self.buffer.split_to(end + 1);
        Ok(Some(length))
    }
}
