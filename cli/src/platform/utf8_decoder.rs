//! Lossy decoding of a UTF-8 stream whose chunks may end inside a character.

#[derive(Default)]
pub(super) struct Utf8Decoder {
    /// Up to three bytes that the next chunk may complete.
    pending: Vec<u8>,
}

impl Utf8Decoder {
    pub(super) fn decode(&mut self, chunk: &[u8]) -> String {
        self.pending.extend(chunk);
        let undecided = self.pending.utf8_chunks().last().map_or(0, |last| last.invalid().len());
        let decided = self.pending.drain(..self.pending.len() - undecided);
        String::from_utf8_lossy(decided.as_slice()).into_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joins_split_characters_and_replaces_invalid_bytes() {
        let mut decoder = Utf8Decoder::default();
        let chunks: [&[u8]; 4] = [b"a\xe4", b"\xb8", b"\xad\xff", b"b"];
        assert_eq!(chunks.map(|chunk| decoder.decode(chunk)), ["a", "", "中", "\u{fffd}b"]);
    }
}
