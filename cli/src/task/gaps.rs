//! Finds the missing parts of a file that arrives in chunks.

use mezzo_sdk::v1::agent::FileChunk;

/// A missing part of a file.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Gap {
    #[error("{0} bytes are missing: the agent has deleted old output, or the file has a hole")]
    Deleted(u64),
    #[error(
        "{0} bytes are missing: they could not be written; the agent's disk may have been full"
    )]
    Dropped(u64),
    #[error("the file was truncated while it was being read")]
    Truncated,
}

/// The progress of a read, which may span several connections.
#[derive(Debug, Default)]
pub(crate) struct Cursor {
    /// Offset at which the next chunk should start.
    offset: u64,
    dropped_bytes: u64,
}

impl Cursor {
    pub(crate) fn at(offset: u64) -> Self {
        Cursor { offset, dropped_bytes: 0 }
    }

    pub(crate) fn offset(&self) -> u64 {
        self.offset
    }

    /// Moves to the end of `chunk`, and returns the new gaps.
    pub(crate) fn advance(&mut self, chunk: &FileChunk) -> impl Iterator<Item = Gap> + use<> {
        let jump = match chunk.offset.checked_sub(self.offset) {
            Some(0) => None,
            Some(bytes) => Some(Gap::Deleted(bytes)),
            None => Some(Gap::Truncated),
        };
        let dropped = chunk.dropped_bytes.saturating_sub(self.dropped_bytes);
        self.offset = chunk.offset.saturating_add(chunk.data.len() as u64);
        self.dropped_bytes += dropped;
        jump.into_iter().chain((dropped > 0).then_some(Gap::Dropped(dropped)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_each_gap_once() {
        let mut cursor = Cursor::default();
        let mut gaps = |offset, data: &'static str, dropped_bytes| {
            Vec::from_iter(cursor.advance(&FileChunk { offset, data: data.into(), dropped_bytes }))
        };
        assert_eq!(gaps(5, "ab", 0), [Gap::Deleted(5)]);
        assert_eq!(gaps(7, "c", 3), [Gap::Dropped(3)]);
        assert_eq!(gaps(8, "d", 3), []);
        assert_eq!(gaps(10, "", 7), [Gap::Deleted(1), Gap::Dropped(4)]);
        assert_eq!(gaps(0, "", 7), [Gap::Truncated]);
    }
}
