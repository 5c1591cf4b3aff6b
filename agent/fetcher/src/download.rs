//! Copies a source into a file and verifies its checksum.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use mezzo_agent_sys::FileAccess;
use sha2::{Digest, Sha256, Sha512};

use crate::error::FetchFault;
use crate::source::{Checksum, Location, Source};
use crate::sparse::SparseWriter;
use crate::web::WebResponse;
use crate::{Context, local};

/// Size of the copy buffer in bytes.
const CHUNK: usize = 128 * 1024;

/// Mode of downloaded files.
pub(crate) const WEB_MODE: u32 = 0o644;
/// The copy of a local file gets the source's mode, masked with `LOCAL_MODES`. `READABLE` is then
/// added, so that the task's user can always read the copy.
const LOCAL_MODES: u32 = 0o755;
const READABLE: u32 = 0o400;

/// The new file that a copy writes to.
#[derive(Clone, Copy)]
pub(crate) enum Destination<'a> {
    /// A file in the sandbox, with its path relative to the sandbox.
    Sandbox { file: &'a File, path: &'a Path },
    /// A file in the fetcher cache.
    Cache(&'a File),
}

impl<'a> Destination<'a> {
    fn file(self) -> &'a File {
        match self {
            Destination::Sandbox { file, .. } | Destination::Cache(file) => file,
        }
    }

    fn write_fault(self, source: io::Error) -> FetchFault {
        match self {
            Destination::Sandbox { path, .. } => {
                FetchFault::Sandbox { step: "write", path: path.display().to_string(), source }
            }
            Destination::Cache(_) => FetchFault::WriteCache(source),
        }
    }
}

/// Copies the content of `source` to a new file and verifies its checksum. Local files are read as
/// `user`. Returns the permission bits that the copy should get.
pub(crate) fn download(
    source: &Source,
    to: Destination<'_>,
    user: Option<FileAccess<'_>>,
    context: &Context<'_>,
) -> Result<u32, FetchFault> {
    context.check_cancelled()?;

    let mut hasher = Hasher::for_checksum(source.checksum.as_ref());
    let mode = match &source.location {
        Location::Local(path) => {
            let mut content = local::open(path, user, context.hidden)?;
            copy(&mut content, to, &mut hasher, context, |_, error| FetchFault::ReadSource(error))?;
            let metadata = content.metadata().map_err(FetchFault::ReadSource)?;
            metadata.permissions().mode() & LOCAL_MODES | READABLE
        }
        Location::Web(url) => {
            let mut content = WebResponse::get(url, context)?;
            copy(&mut content, to, &mut hasher, context, |bytes, error| match error.downcast() {
                Ok(FetchFault::Request(error)) => FetchFault::Interrupted { bytes, error },
                Ok(fault) => fault,
                Err(error) => FetchFault::Interrupted { bytes, error: error.to_string() },
            })?;
            WEB_MODE
        }
    };

    hasher.check(source.checksum.as_ref())?;
    Ok(mode)
}

/// Copies a file whose checksum has been verified already.
pub(crate) fn copy_file(
    from: &mut File,
    to: Destination<'_>,
    context: &Context<'_>,
) -> Result<(), FetchFault> {
    copy(from, to, &mut Hasher::None, context, |_, error| FetchFault::ReadSource(error))
}

/// Copies all remaining bytes of `from` to `to`. On a read error, `fault` builds the error to
/// return from the number of bytes copied so far and the I/O error.
fn copy(
    from: &mut impl Read,
    to: Destination<'_>,
    hasher: &mut Hasher,
    context: &Context<'_>,
    fault: impl Fn(u64, io::Error) -> FetchFault,
) -> Result<(), FetchFault> {
    let write_fault = move |source: io::Error| to.write_fault(source);
    let mut writer = SparseWriter::new(to.file());
    let mut chunk = vec![0; CHUNK];
    let mut copied = 0u64;

    loop {
        context.check_cancelled()?;
        let length = match from.read(&mut chunk) {
            Ok(0) => return writer.finish().map_err(write_fault),
            Ok(length) => length,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(fault(copied, error)),
        };

        copied += length as u64;
        let limit = context.limits.fetched_bytes;
        if copied > limit {
            return Err(FetchFault::TooLarge { limit });
        }

        hasher.update(&chunk[..length]);
        writer.write(&chunk[..length]).map_err(write_fault)?;
    }
}

/// Computes the checksum that the URI specifies.
enum Hasher {
    None,
    Sha256(Sha256),
    Sha512(Sha512),
}

impl Hasher {
    fn for_checksum(checksum: Option<&Checksum>) -> Hasher {
        match checksum {
            None => Hasher::None,
            Some(Checksum::Sha256(_)) => Hasher::Sha256(Sha256::new()),
            Some(Checksum::Sha512(_)) => Hasher::Sha512(Sha512::new()),
        }
    }

    fn update(&mut self, bytes: &[u8]) {
        match self {
            Hasher::None => {}
            Hasher::Sha256(hasher) => hasher.update(bytes),
            Hasher::Sha512(hasher) => hasher.update(bytes),
        }
    }

    fn check(self, checksum: Option<&Checksum>) -> Result<(), FetchFault> {
        let (algorithm, actual) = match self {
            Hasher::None => return Ok(()),
            Hasher::Sha256(hasher) => ("SHA-256", hex::encode(hasher.finalize())),
            Hasher::Sha512(hasher) => ("SHA-512", hex::encode(hasher.finalize())),
        };
        match checksum {
            Some(Checksum::Sha256(expected) | Checksum::Sha512(expected))
                if *expected != actual =>
            {
                Err(FetchFault::Mismatch { algorithm, expected: expected.clone(), actual })
            }
            _ => Ok(()),
        }
    }
}
