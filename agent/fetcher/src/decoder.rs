//! Opens archives, and limits the memory that unpacking them may use.
//!
//! The creator of an archive decides how much memory unpacking needs: 8 MiB with the usual xz and
//! zstd settings, 128 MiB or more with the highest settings, and a few hundred bytes for each zip
//! entry. A framework could thus exhaust the agent's memory with many small archives. To prevent
//! that, the tasks of one principal may unpack only one memory-hungry archive at a time. Different
//! principals do not wait for each other.

use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader, Read};
use std::sync::Arc;
use std::time::Duration;

use bzip2::read::MultiBzDecoder;
use flate2::read::MultiGzDecoder;
use liblzma::read::XzDecoder;
use liblzma::stream::{CONCATENATED, Stream};
use mezzo_types::Principal;
use parking_lot::{Condvar, Mutex};

use crate::Context;
use crate::error::FetchFault;
use crate::input::Input;

/// Interval at which a waiting launch checks for cancellation.
const CANCEL_POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Compression {
    None,
    Gzip,
    Bzip2,
    Xz,
    Zstd,
}

impl Compression {
    /// Detects a file's compression from its first bytes, as tar(1) does, because file name
    /// extensions are often wrong.
    fn detect(content: &[u8]) -> Compression {
        let magic_numbers: [(&[u8], Compression); 4] = [
            (&[0x1f, 0x8b], Compression::Gzip),
            (b"BZh", Compression::Bzip2),
            (&[0xfd, b'7', b'z', b'X', b'Z', 0], Compression::Xz),
            (&[0x28, 0xb5, 0x2f, 0xfd], Compression::Zstd),
        ];
        let found = magic_numbers.iter().find(|(magic, _)| content.starts_with(magic));
        found.map_or(Compression::None, |(_, compression)| *compression)
    }
}

/// Limits on the memory that unpacking an archive may use.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DecoderLimits {
    xz_bytes: u64,
    /// Base-2 logarithm of the maximum size of the zstd window in bytes.
    zstd_window_log: u32,
    /// Maximum size of a zip archive's list of entries (its central directory). In memory the list
    /// takes three times as much.
    pub(crate) zip_list_bytes: u64,
}

/// Default limits: enough for levels up to `xz -6` and `zstd -19`, and for about 20,000 zip
/// entries.
const DEFAULT_LIMITS: DecoderLimits =
    DecoderLimits { xz_bytes: 16 << 20, zstd_window_log: 23, zip_list_bytes: 2 << 20 };
/// Large limits: enough for every preset of xz and zstd, and for about 150,000 zip entries.
const LARGE_LIMITS: DecoderLimits =
    DecoderLimits { xz_bytes: 256 << 20, zstd_window_log: 27, zip_list_bytes: 16 << 20 };

/// Opens a tar archive and decompresses it if necessary.
///
/// # Errors
/// Fails if the archive is damaged or needs too much memory, or if the launch is cancelled while it
/// waits for permission to use more memory. If the file consists of several compressed streams,
/// only the first is checked here. A later stream that needs too much memory causes a read error
/// instead.
pub(crate) fn open(input: Input, context: &Context<'_>) -> Result<Box<dyn Read>, FetchFault> {
    let mut input = BufReader::new(input);
    let compression = Compression::detect(input.fill_buf().map_err(FetchFault::BadArchive)?);
    Ok(match compression {
        Compression::None => Box::new(input),
        Compression::Gzip => Box::new(MultiGzDecoder::new(input)),
        Compression::Bzip2 => Box::new(MultiBzDecoder::new(input)),
        Compression::Xz => Box::new(open_with_limits(input.get_ref(), context, xz)?),
        Compression::Zstd => Box::new(open_with_limits(input.get_ref(), context, zstd)?),
    })
}

/// Opens an archive by calling `open` with the default memory limits ([`DEFAULT_LIMITS`]). If that
/// fails, retries with the higher limits ([`LARGE_LIMITS`]). The retry waits until the framework's
/// principal has no other archive open with the higher limits.
///
/// # Errors
/// The same as for [`open`].
pub(crate) fn open_with_limits<T>(
    input: &Input,
    context: &Context<'_>,
    open: fn(Input, DecoderLimits) -> io::Result<T>,
) -> Result<OpenArchive<T>, FetchFault> {
    let attempt = |limits| open(input.reopen()?, limits);
    if let Ok(inner) = attempt(DEFAULT_LIMITS) {
        return Ok(OpenArchive { inner, _permit: None });
    }
    let permit = context.large_archives.acquire(context)?;
    Ok(OpenArchive {
        inner: attempt(LARGE_LIMITS).map_err(FetchFault::BadArchive)?,
        _permit: Some(permit),
    })
}

fn xz(input: Input, limits: DecoderLimits) -> io::Result<impl Read + use<>> {
    let stream = Stream::new_stream_decoder(limits.xz_bytes, CONCATENATED)?;
    read_first_block(XzDecoder::new_stream(input, stream))
}

fn zstd(input: Input, limits: DecoderLimits) -> io::Result<impl Read + use<>> {
    let mut decoder = zstd::Decoder::new(input)?;
    decoder.window_log_max(limits.zstd_window_log)?;
    read_first_block(decoder)
}

/// Decompresses the first bytes in advance, so that a memory limit that is too low causes an error
/// now instead of during unpacking.
fn read_first_block<R: Read>(decoder: R) -> io::Result<BufReader<R>> {
    let mut decoder = BufReader::new(decoder);
    decoder.fill_buf()?;
    Ok(decoder)
}

/// An open archive. If the archive needed the higher memory limits ([`LARGE_LIMITS`]), this value
/// also holds the [`Permit`] for those limits.
pub(crate) struct OpenArchive<T> {
    pub(crate) inner: T,
    _permit: Option<Permit>,
}

impl<R: Read> Read for OpenArchive<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.inner.read(buffer)
    }
}

/// The principals that are currently unpacking a memory-hungry archive. Unauthenticated frameworks
/// share the entry `None`. Clones share the set.
#[derive(Clone, Debug, Default)]
pub(crate) struct LargeArchives(Arc<PermitHolders>);

#[derive(Debug, Default)]
struct PermitHolders {
    principals: Mutex<BTreeSet<Option<Principal>>>,
    released: Condvar,
}

impl LargeArchives {
    /// Waits until the framework's principal has no other archive open with the higher memory
    /// limits, then returns the permit to use those limits.
    fn acquire(&self, context: &Context<'_>) -> Result<Permit, FetchFault> {
        let principal = Principal::non_empty(&context.tenant.principal);
        let mut principals = self.0.principals.lock();
        while !principals.insert(principal.clone()) {
            context.check_cancelled()?;
            self.0.released.wait_for(&mut principals, CANCEL_POLL_INTERVAL);
        }
        Ok(Permit { archives: self.clone(), principal })
    }
}

/// Permission to unpack one archive with the higher memory limits ([`LARGE_LIMITS`]). Each
/// principal can hold one permit at a time. Dropping the permit releases it.
struct Permit {
    archives: LargeArchives,
    principal: Option<Principal>,
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.archives.0.principals.lock().remove(&self.principal);
        self.archives.0.released.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::{Seek, Write};
    use std::sync::mpsc;

    use mezzo_agent_container::Tenant;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::Limits;

    /// Returns a file with the zstd-compressed `content`. With `is_large`, decoding the file needs
    /// 128 MiB.
    fn zstd_file(content: &[u8], is_large: bool) -> File {
        let file = tempfile::tempfile().expect("a file");
        let mut encoder = zstd::Encoder::new(file, 1).expect("an encoder");
        if is_large {
            encoder.window_log(LARGE_LIMITS.zstd_window_log).expect("a window");
        }
        encoder.write_all(content).expect("writes");
        let mut file = encoder.finish().expect("writes");
        file.rewind().expect("rewinds");
        file
    }

    fn xz_file(content: &[u8], preset: u32) -> File {
        let file = tempfile::tempfile().expect("a file");
        let mut encoder = liblzma::write::XzEncoder::new(file, preset);
        encoder.write_all(content).expect("writes");
        let mut file = encoder.finish().expect("writes");
        file.rewind().expect("rewinds");
        file
    }

    /// Regression test: 16 archives of 67 KB took 2 GB of the agent's memory.
    #[test]
    fn a_principal_has_one_large_archive_at_a_time() {
        let large_archives = LargeArchives::default();
        let cancel = CancellationToken::new();
        let open = |principal: &str, file| {
            let tenant = &Tenant { principal: principal.to_owned(), ..Tenant::default() };
            let context = Context {
                limits: Limits::default(),
                hidden: &[],
                cancel: &cancel,
                tenant,
                large_archives: &large_archives,
            };

            let mut content = Vec::new();
            let mut archive = open(Input::new(file, &CancellationToken::new()), &context)?;
            archive.read_to_end(&mut content).expect("decompresses");
            assert_eq!(content, b"content");
            Ok::<_, FetchFault>(archive)
        };

        let first = open("one", zstd_file(b"content", true)).expect("opens");
        open("other", xz_file(b"content", 9)).expect("another principal does not wait");
        open("one", zstd_file(b"content", false)).expect("usual archives do not wait");
        open("one", xz_file(b"content", 6)).expect("usual archives do not wait");

        std::thread::scope(|scope| {
            let (opened_sender, opened_receiver) = mpsc::channel();
            let open = &open;
            scope.spawn(move || {
                open("one", xz_file(b"content", 9)).expect("opens");
                opened_sender.send(()).expect("the receiver should exist");
            });
            opened_receiver
                .recv_timeout(Duration::from_millis(100))
                .expect_err("the second decoder should wait");

            drop(first);
            opened_receiver.recv().expect("the second decoder should open after the first closes");
        });

        let _first = open("one", zstd_file(b"content", true)).expect("opens");
        cancel.cancel();
        let cancelled = open("one", zstd_file(b"content", true)).err();
        assert!(matches!(cancelled, Some(FetchFault::Cancelled)));
    }
}
