//! Builds responses from chunks, so that cached encodings are not copied.

use bytes::Bytes;

use super::pages::{Entry, Form, Pages};
use super::scan::{put_field_header, put_varint};
use mezzo_legacy_json::text;

/// Chunks below this size in bytes are merged, to reduce the number of writes.
const MIN_CHUNK_BYTES: usize = 2048;

/// Builder of a response.
#[derive(Debug, Default)]
pub(super) struct Parts {
    parts: Vec<Bytes>,
    tail: Vec<u8>,
    bytes: usize,
}

/// A complete response body.
#[derive(Debug, Clone, Default)]
pub(crate) struct ChunkedBody {
    pub(crate) parts: Vec<Bytes>,
    pub(crate) bytes: usize,
}

impl Parts {
    /// Returns the buffer at the end of the response, in which small pieces are collected into one
    /// chunk.
    pub(super) fn tail(&mut self) -> &mut Vec<u8> {
        &mut self.tail
    }

    pub(super) fn put(&mut self, piece: Bytes) {
        if piece.len() < MIN_CHUNK_BYTES {
            return self.tail.extend_from_slice(&piece);
        }
        self.flush();
        self.bytes += piece.len();
        self.parts.push(piece);
    }

    fn flush(&mut self) {
        if !self.tail.is_empty() {
            self.bytes += self.tail.len();
            self.parts.push(std::mem::take(&mut self.tail).into());
        }
    }

    pub(super) fn finish(mut self) -> ChunkedBody {
        self.flush();
        ChunkedBody { parts: self.parts, bytes: self.bytes }
    }

    // The following methods append protobuf-encoded data to the response.

    /// Appends all entries as the repeated field `number`.
    pub(super) fn fields<T: Entry>(&mut self, number: u32, pages: &Pages<T>) {
        for page in pages.pages() {
            self.put(page.encoded(Form::Protobuf, number));
        }
    }

    pub(super) fn varint_field(&mut self, number: u32, value: i32) {
        put_varint(&mut self.tail, u64::from(number) << 3);
        put_varint(&mut self.tail, u64::try_from(value).unwrap_or_default());
    }

    /// Appends a message as the field `number`.
    pub(super) fn nested(&mut self, number: u32, message: ChunkedBody) {
        put_field_header(&mut self.tail, number, message.bytes);
        for part in message.parts {
            self.put(part);
        }
    }

    // The following methods append JSON text to the response.

    pub(super) fn literal(&mut self, text: &str) {
        self.tail.extend_from_slice(text.as_bytes());
    }

    /// Appends `"name":`, preceded by a comma unless it is the object's first field.
    pub(super) fn name(&mut self, name: &str) {
        if self.tail.last() != Some(&b'{') {
            self.tail.push(b',');
        }
        text(&mut self.tail, name);
        self.tail.push(b':');
    }

    /// Appends `"name":[…]`, an array with the entries of all `lists`.
    pub(super) fn list<'a, T: Entry + 'a>(
        &mut self,
        name: &str,
        form: Form,
        lists: impl IntoIterator<Item = &'a Pages<T>>,
    ) {
        self.name(name);
        self.tail.push(b'[');
        let mut first = true;
        for page in lists.into_iter().flat_map(Pages::pages) {
            if !std::mem::take(&mut first) {
                self.tail.push(b',');
            }
            self.put(page.encoded(form, 0));
        }
        self.tail.push(b']');
    }
}

impl ChunkedBody {
    /// Joins the chunks into one buffer.
    pub(crate) fn concat(mut self) -> Bytes {
        match self.parts.len() {
            0 => Bytes::new(),
            1 => self.parts.swap_remove(0),
            _ => self.parts.concat().into(),
        }
    }
}

impl From<Vec<u8>> for ChunkedBody {
    fn from(bytes: Vec<u8>) -> Self {
        let bytes = Bytes::from(bytes);
        ChunkedBody { bytes: bytes.len(), parts: vec![bytes] }
    }
}
