//! Decompresses a layer on its own thread and checks its digests, while the caller unpacks it.

use std::io::{self, BufRead, BufReader, Read};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;

use flate2::bufread::MultiGzDecoder;
use tokio_util::sync::CancellationToken;

use super::error::UnpackError;
use super::tar_reader::skip_to_end;
use crate::digest::{Digest, Hasher};

/// Size of the chunks that the decompression thread sends to the unpacker. A chunk fits into the
/// CPU cache.
const CHUNK_BYTES: usize = 256 << 10;

/// Number of chunks by which decompression may run ahead of the unpacker. This buffer keeps
/// decompression busy while the unpacker writes many small files.
const CHUNKS_AHEAD: usize = 16;

/// The digests and the size limit against which a layer is verified while it is read.
pub(crate) struct LayerExpectations {
    /// Digest of the compressed blob; `None` if it is unknown or has already been verified.
    pub(crate) blob: Option<Digest>,
    /// Digest of the uncompressed archive; `None` if it is unknown.
    pub(crate) diff_id: Option<Digest>,
    /// Size limit of the uncompressed archive.
    pub(crate) bytes_max: u64,
}

/// Passes the uncompressed content of `blob` to `consume`. Returns the result and the diff ID, but
/// only if all digests match.
pub(crate) fn read_layer<T>(
    blob: impl Read + Send,
    expected: &LayerExpectations,
    cancellation: &CancellationToken,
    consume: impl FnOnce(&mut dyn BufRead) -> Result<T, UnpackError>,
) -> Result<(T, Digest), UnpackError> {
    thread::scope(|scope| {
        let (sender, chunks) = sync_channel(CHUNKS_AHEAD);
        let producer = thread::Builder::new()
            .name("decompress".to_owned())
            .spawn_scoped(scope, move || decompress(blob, expected, cancellation, &sender))
            .map_err(UnpackError::Read)?;

        let hasher = Hasher::default();
        let mut archive = Archive { chunks, chunk: Vec::new(), position: 0, hasher, cancellation };
        // Read to the end, because the diff ID (the digest of the uncompressed archive) also covers
        // the bytes after the last entry.
        let consumed =
            consume(&mut archive).and_then(|value| skip_to_end(&mut archive).map(|()| value));
        let diff_id = archive.hasher.digest();
        drop(archive);

        // Report an error of the decompression thread first, because `consume` sees that error only
        // as a truncated archive.
        producer.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        let value = consumed?;
        check_digest(diff_id, expected.diff_id.unwrap_or(diff_id))?;
        Ok((value, diff_id))
    })
}

fn decompress(
    blob: impl Read,
    expected: &LayerExpectations,
    cancellation: &CancellationToken,
    chunks: &SyncSender<Vec<u8>>,
) -> Result<(), UnpackError> {
    let blob = Blob { input: blob, hasher: expected.blob.map(|_| Hasher::default()), cancellation };
    let mut blob = BufReader::with_capacity(CHUNK_BYTES, blob);
    let mut decoder = decoder(&mut blob).map_err(UnpackError::Read)?;

    let mut total = 0;
    loop {
        let mut chunk = vec![0; CHUNK_BYTES];
        let length = decoder.read(&mut chunk).map_err(UnpackError::Read)?;
        if length == 0 {
            break;
        }

        total += length as u64;
        if total > expected.bytes_max {
            return Err(UnpackError::TooLarge { limit_bytes: expected.bytes_max });
        }

        chunk.truncate(length);
        if chunks.send(chunk).is_err() {
            // The unpacker has stopped reading because it failed. It reports its own error.
            return Ok(());
        }
    }

    drop(decoder);
    match (blob.into_inner().hasher, expected.blob) {
        (Some(hasher), Some(expected)) => check_digest(hasher.digest(), expected),
        _ => Ok(()),
    }
}

/// Chooses the decompressor by the blob's magic number. The media type is not used, because
/// archives from `docker save` have no media types, and some images declare wrong ones.
fn decoder<'a>(mut blob: impl BufRead + 'a) -> io::Result<Box<dyn Read + 'a>> {
    Ok(match blob.fill_buf()? {
        [0x1f, 0x8b, 0x08, ..] => Box::new(MultiGzDecoder::new(blob)),
        // A zstd stream may begin with a skippable frame.
        [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => {
            Box::new(zstd::Decoder::with_buffer(blob)?)
        }
        _ => Box::new(blob),
    })
}

fn check_digest(actual: Digest, expected: Digest) -> Result<(), UnpackError> {
    if actual == expected {
        return Ok(());
    }
    Err(UnpackError::DigestMismatch { expected: expected.to_string() })
}

pub(crate) fn check_cancelled(cancellation: &CancellationToken) -> io::Result<()> {
    if cancellation.is_cancelled() {
        Err(io::Error::other("the image pull was cancelled"))
    } else {
        Ok(())
    }
}

/// The compressed input.
struct Blob<'a, R> {
    input: R,
    hasher: Option<Hasher>,
    cancellation: &'a CancellationToken,
}

impl<R: Read> Read for Blob<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        check_cancelled(self.cancellation)?;
        let length = self.input.read(buffer)?;
        if let Some(hasher) = &mut self.hasher {
            hasher.update(&buffer[..length]);
        }
        Ok(length)
    }
}

/// The uncompressed output.
struct Archive<'a> {
    chunks: Receiver<Vec<u8>>,
    chunk: Vec<u8>,
    position: usize,
    hasher: Hasher,
    cancellation: &'a CancellationToken,
}

impl BufRead for Archive<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        check_cancelled(self.cancellation)?;
        if self.position == self.chunk.len() {
            self.chunk = self.chunks.recv().unwrap_or_default();
            self.position = 0;
            self.hasher.update(&self.chunk);
        }
        Ok(&self.chunk[self.position..])
    }

    fn consume(&mut self, length: usize) {
        self.position += length;
    }
}

impl Read for Archive<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.fill_buf()?.read(buffer)?;
        self.consume(length);
        Ok(length)
    }
}
