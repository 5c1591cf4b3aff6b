//! Unpacks fetched archives.

mod deb;
mod lookup;

use std::fs::File;
use std::io::{self, BufReader, Read, Seek};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use flate2::read::MultiGzDecoder;
use mezzo_agent_images::{TarEntryKind, TarReader, UnpackError};
use tokio_util::sync::CancellationToken;

pub(crate) use self::lookup::read_file;
use crate::Context;
use crate::decoder::{self, DecoderLimits};
use crate::error::FetchFault;
use crate::input::Input;
use crate::page_cache::Evictor;
use crate::sparse::SparseWriter;
use crate::tree::{Tree, confined_path};
use crate::zip_list;

/// Maximum length in bytes of the target of a symbolic link.
const TARGET_MAX: u64 = 4096;

/// Size in bytes of the buffer for unpacked content.
const BUFFER: usize = 128 * 1024;

/// Archive format, derived from the file name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A tar archive, compressed or not.
    Tar,
    /// A single gzip-compressed file that is not a tar archive.
    Gzip,
    Zip,
    /// A Debian package.
    Deb,
}

impl Kind {
    const EXTENSIONS: [(&'static str, Kind); 11] = [
        (".tar", Kind::Tar),
        (".tar.gz", Kind::Tar),
        (".tgz", Kind::Tar),
        (".tar.bz2", Kind::Tar),
        (".tbz2", Kind::Tar),
        (".tar.xz", Kind::Tar),
        (".txz", Kind::Tar),
        (".tar.zst", Kind::Tar),
        (".gz", Kind::Gzip),
        (".zip", Kind::Zip),
        (".deb", Kind::Deb),
    ];

    /// Returns `None` if the name has no archive extension.
    pub(crate) fn from_path(path: &Path) -> Option<Kind> {
        let name = path.file_name()?.to_string_lossy();
        Kind::EXTENSIONS
            .iter()
            .find(|(extension, _)| name.ends_with(extension))
            .map(|(_, kind)| *kind)
    }
}

/// Unpacks the archive `file`, whose path in the sandbox is `name`, into the sandbox's top
/// directory.
pub(crate) fn unpack(
    kind: Kind,
    mut file: File,
    name: &Path,
    tree: &Tree,
    evictor: &mut Evictor<'_>,
    context: &Context<'_>,
) -> Result<(), FetchFault> {
    file.rewind().map_err(FetchFault::BadArchive)?;
    let mut input = Input::new(file, context.cancel);
    let result = match kind {
        Kind::Zip => unpack_zip(&input, tree, evictor, context),
        Kind::Gzip => {
            let content = LimitedDecoder::new(MultiGzDecoder::new(input), context);
            unpack_gzip(content, name, tree, evictor)
        }
        Kind::Tar => unpack_tar(input, tree, evictor, context),
        Kind::Deb => deb::find_data(&mut input)
            .and_then(|data| input.part(data))
            .map_err(FetchFault::BadArchive)
            .and_then(|data| unpack_tar(data, tree, evictor, context)),
    };

    // Check for cancellation first, because the decoders report a cancelled read as a damaged
    // archive.
    context.check_cancelled().and(result)
}

/// Decompresses `x.gz` to `x` in the same directory.
fn unpack_gzip(
    mut content: impl Read,
    name: &Path,
    tree: &Tree,
    evictor: &mut Evictor<'_>,
) -> Result<(), FetchFault> {
    let path = name.with_extension("");
    let file = tree.create_file(&path)?;
    copy(&mut content, &file, &path)?;
    tree.finish_file(&file, &path, 0o644, None)?;
    evictor.add(file, &path)
}

fn unpack_tar(
    input: Input,
    tree: &Tree,
    evictor: &mut Evictor<'_>,
    context: &Context<'_>,
) -> Result<(), FetchFault> {
    let content = LimitedDecoder::new(decoder::open(input, context)?, context);
    let mut reader = TarReader::new(BufReader::new(content)).without_sparse_files();
    let mut entries = 0;
    while let Some(entry) = reader.next_entry().map_err(tar_fault)? {
        count_entry(&mut entries, context)?;
        let raw_path = entry.path.as_os_str().as_bytes();
        let path = entry_path(raw_path)?;
        if path.as_os_str().is_empty() {
            // Skip the entry `./`, with which many archives begin.
            continue;
        }

        let refuse = |rule| Err(FetchFault::Entry { path: entry.path.display().to_string(), rule });
        match entry.kind {
            TarEntryKind::Directory => tree.make_directory(&path, entry.mode)?,
            TarEntryKind::Symlink { target } => {
                let target = link_target(raw_path, target.into_os_string().into_vec())?;
                tree.make_symlink(&path, &target)?;
            }
            TarEntryKind::HardLink { target } => {
                tree.make_hard_link(&path, &entry_path(target.as_os_str().as_bytes())?)?;
            }
            TarEntryKind::Special { file_type, .. } if file_type.is_fifo() => {
                return refuse("is a pipe; pipes are not unpacked");
            }
            TarEntryKind::Special { .. } => return refuse("is a device; devices are not unpacked"),
            TarEntryKind::File { .. } => {
                let file = tree.create_file(&path)?;
                copy(&mut reader, &file, &path)?;
                tree.finish_file(&file, &path, entry.mode, entry.modified().filter(is_storable))?;
                evictor.add(file, &path)?;
            }
        }
    }

    if entries == 0 {
        return Err(FetchFault::BadArchive(io::Error::other(
            "the file is empty or not a tar archive",
        )));
    }
    Ok(())
}

fn unpack_zip(
    input: &Input,
    tree: &Tree,
    evictor: &mut Evictor<'_>,
    context: &Context<'_>,
) -> Result<(), FetchFault> {
    let bad_archive =
        |error: zip::result::ZipError| FetchFault::BadArchive(io::Error::other(error));
    // The buffer is small because every seek discards it.
    let open = |input, limits: DecoderLimits| {
        Ok(zip_list::open(BufReader::new(input), limits.zip_list_bytes)?)
    };
    let mut opened = decoder::open_with_limits(input, context, open)?;
    let archive = &mut opened.inner;
    if archive.len() as u64 > context.limits.entries {
        return Err(FetchFault::TooManyEntries { limit: context.limits.entries });
    }

    let mut unpacked_bytes = 0;
    for index in 0..archive.len() {
        context.check_cancelled()?;
        let entry = archive.by_index(index).map_err(bad_archive)?;
        let raw_path = entry.name().map_err(bad_archive)?.into_owned().into_bytes();
        let path = entry_path(&raw_path)?;
        let is_directory = entry.is_dir();
        let is_symlink = entry.is_symlink();
        let mode = entry.unix_mode();

        if path.as_os_str().is_empty() {
            continue;
        }
        if is_directory {
            tree.make_directory(&path, mode.unwrap_or(0o755))?;
            continue;
        }
        if let Some(kind @ (0o010000 | 0o020000 | 0o060000 | 0o140000)) =
            mode.map(|mode| mode & 0o170000)
        {
            let rule = match kind {
                0o010000 => "is a pipe; pipes are not unpacked",
                0o140000 => "is a socket; sockets are not unpacked",
                _ => "is a device; devices are not unpacked",
            };
            return Err(FetchFault::Entry { path: path.display().to_string(), rule });
        }

        // Start the byte counter at the total size of the earlier entries, because the size limit
        // applies to the whole archive.
        let mut content =
            LimitedDecoder { total_bytes: unpacked_bytes, ..LimitedDecoder::new(entry, context) };
        if is_symlink {
            let mut target = Vec::new();
            (&mut content).take(TARGET_MAX + 1).read_to_end(&mut target).map_err(read_fault)?;
            tree.make_symlink(&path, &link_target(&raw_path, target)?)?;
        } else {
            let file = tree.create_file(&path)?;
            copy(&mut content, &file, &path)?;
            tree.finish_file(&file, &path, mode.unwrap_or(0o644), None)?;
            evictor.add(file, &path)?;
        }
        unpacked_bytes = content.total_bytes;
    }
    Ok(())
}

fn count_entry(entries: &mut u64, context: &Context<'_>) -> Result<(), FetchFault> {
    *entries += 1;
    if *entries > context.limits.entries {
        return Err(FetchFault::TooManyEntries { limit: context.limits.entries });
    }
    Ok(())
}

fn entry_path(raw: &[u8]) -> Result<PathBuf, FetchFault> {
    confined_path(raw).map_err(|rule| FetchFault::EntryPath {
        path: String::from_utf8_lossy(raw).into_owned(),
        rule,
    })
}

fn link_target(path: &[u8], target: Vec<u8>) -> Result<Vec<u8>, FetchFault> {
    let refuse =
        |rule| Err(FetchFault::Entry { path: String::from_utf8_lossy(path).into_owned(), rule });
    match target.len() as u64 {
        0 => refuse("is a link without a target"),
        length if length > TARGET_MAX => refuse("is a link to a path that is too long"),
        _ if target.contains(&0) => refuse("is a link to a path with a NUL character"),
        _ => Ok(target),
    }
}

/// Returns whether the time is in a range that file systems can store.
fn is_storable(time: &SystemTime) -> bool {
    const YEAR_2200_SECS: u64 = 7_258_118_400;
    time.duration_since(SystemTime::UNIX_EPOCH)
        .is_ok_and(|since| since.as_secs() > 0 && since.as_secs() < YEAR_2200_SECS)
}

fn copy(from: &mut impl Read, to: &File, path: &Path) -> Result<(), FetchFault> {
    let write_fault =
        |source| FetchFault::Sandbox { step: "write", path: path.display().to_string(), source };
    let mut to = SparseWriter::new(to);
    let mut chunk = vec![0; BUFFER];

    loop {
        let length = match from.read(&mut chunk) {
            Ok(0) => return to.finish().map_err(write_fault),
            Ok(length) => length,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(read_fault(error)),
        };
        to.write(&chunk[..length]).map_err(write_fault)?;
    }
}

/// A reader that counts decompressed bytes, and fails at the size limit or on cancellation. Headers
/// count too, so the limit also bounds the time spent on an archive.
struct LimitedDecoder<R> {
    inner: R,
    total_bytes: u64,
    limit: u64,
    cancel: CancellationToken,
}

impl<R> LimitedDecoder<R> {
    fn new(inner: R, context: &Context<'_>) -> LimitedDecoder<R> {
        let limit = context.limits.unpacked_bytes;
        LimitedDecoder { inner, total_bytes: 0, limit, cancel: context.cancel.clone() }
    }
}

/// Carries a `FetchFault` through code that only passes on `io::Error`.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct WrappedFault(FetchFault);

impl<R: Read> Read for LimitedDecoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.cancel.is_cancelled() {
            return Err(io::Error::other(WrappedFault(FetchFault::Cancelled)));
        }
        let length = self.inner.read(buffer)?;
        self.total_bytes += length as u64;
        if self.total_bytes > self.limit {
            let fault = FetchFault::UnpacksTooLarge { limit: self.limit };
            return Err(io::Error::other(WrappedFault(fault)));
        }
        Ok(length)
    }
}

/// Extracts a wrapped `FetchFault`. Any other error means that the archive is corrupt.
fn read_fault(error: io::Error) -> FetchFault {
    match error.downcast::<WrappedFault>() {
        Ok(WrappedFault(fault)) => fault,
        Err(error) => FetchFault::BadArchive(error),
    }
}

/// Rewords an error of the tar reader, whose own messages speak of images.
fn tar_fault(error: UnpackError) -> FetchFault {
    match error {
        UnpackError::Read(error) => read_fault(error),
        UnpackError::Damaged(reason) => FetchFault::BadArchive(io::Error::other(reason)),
        UnpackError::Refused { path, rule } => FetchFault::Entry { path, rule },
        other => FetchFault::BadArchive(io::Error::other(other)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_extension_selects_format() {
        let kind = |name: &str| Kind::from_path(Path::new(name));
        assert_eq!(kind("d/x.tar.gz"), Some(Kind::Tar));
        assert_eq!(kind("x.gz"), Some(Kind::Gzip));
        assert_eq!(kind("x.tar.zst"), Some(Kind::Tar));
        assert_eq!(kind("x.jar"), None);
        assert_eq!(kind("zip"), None);
    }
}
