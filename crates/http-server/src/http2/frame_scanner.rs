//! Finds the frame headers in the bytes that an HTTP/2 client sends.

/// Length of the preface that begins every HTTP/2 connection.
const PREFACE_BYTES: usize = 24;

/// Size of a frame header: length, type, flags and stream id.
pub(crate) const HEAD_BYTES: usize = 9;

/// Frame types (RFC 9113, section 6).
pub(crate) const DATA: u8 = 0;
pub(crate) const HEADERS: u8 = 1;
pub(crate) const WINDOW_UPDATE: u8 = 8;
pub(crate) const CONTINUATION: u8 = 9;

/// Flag of the last HEADERS or CONTINUATION frame of a request.
pub(crate) const END_HEADERS: u8 = 4;

#[derive(Debug, Clone, Copy)]
pub(crate) struct FrameHeader {
    /// The frame type, such as [`DATA`].
    pub(crate) kind: u8,
    pub(crate) flags: u8,
    /// Length of the payload in bytes.
    pub(crate) length: usize,
    pub(crate) stream: u32,
}

/// Finds the HTTP/2 frame headers in the bytes that one connection receives, also across several
/// reads.
#[derive(Debug)]
pub(crate) struct FrameScanner {
    head: [u8; HEAD_BYTES],
    /// Bytes of the next frame header that have arrived.
    filled: usize,
    /// Bytes to skip before the next frame header.
    skip: usize,
}

impl Default for FrameScanner {
    fn default() -> Self {
        FrameScanner { head: [0; HEAD_BYTES], filled: 0, skip: PREFACE_BYTES }
    }
}

impl FrameScanner {
    /// Returns whether the payload of the last frame has not arrived in full.
    pub(crate) fn is_within_payload(&self) -> bool {
        self.skip > 0
    }

    /// Consumes `bytes` up to the end of the next frame header, and returns that header. Returns
    /// `None` if `bytes` ends before the header is complete.
    pub(crate) fn next(&mut self, bytes: &mut &[u8]) -> Option<FrameHeader> {
        let skipped = self.skip.min(bytes.len());
        self.skip -= skipped;

        let count = (HEAD_BYTES - self.filled).min(bytes.len() - skipped);
        self.head[self.filled..][..count].copy_from_slice(&bytes[skipped..][..count]);
        self.filled += count;
        *bytes = &bytes[skipped + count..];
        if self.filled < HEAD_BYTES {
            return None;
        }

        let [high, middle, low, kind, flags, stream @ ..] = self.head;
        self.filled = 0;
        self.skip = u32::from_be_bytes([0, high, middle, low]) as usize;
        // The highest bit is reserved, and not part of the stream id.
        let stream = u32::from_be_bytes(stream) & (u32::MAX >> 1);
        Some(FrameHeader { kind, flags, length: self.skip, stream })
    }
}
