//! Reads one file of an archive into memory. Nothing is unpacked, so no link can be followed.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use mezzo_agent_images::{TarEntryKind, TarReader};

use super::{Kind, LimitedDecoder, entry_path, read_fault, tar_fault};
use crate::decoder::{self, DecoderLimits};
use crate::error::FetchFault;
use crate::input::Input;
use crate::{Context, zip_list};

/// Returns the content of the regular file at `path` in `archive`.
pub(crate) fn read_file(
    kind: Kind,
    archive: File,
    path: &Path,
    context: &Context<'_>,
) -> Result<Option<Vec<u8>>, FetchFault> {
    let input = Input::new(archive, context.cancel);
    match kind {
        Kind::Tar => read_from_tar(input, path, context),
        Kind::Zip => read_from_zip(&input, path, context),
        Kind::Gzip | Kind::Deb => Ok(None),
    }
}

fn read_from_tar(
    input: Input,
    path: &Path,
    context: &Context<'_>,
) -> Result<Option<Vec<u8>>, FetchFault> {
    let content = LimitedDecoder::new(decoder::open(input, context)?, context);
    let mut reader = TarReader::new(BufReader::new(content)).without_sparse_files();
    while let Some(entry) = reader.next_entry().map_err(tar_fault)? {
        let is_file = matches!(entry.kind, TarEntryKind::File { .. });
        if is_file && entry_path(entry.path.as_os_str().as_bytes())? == path {
            return read_all(reader).map(Some);
        }
    }
    Ok(None)
}

fn read_from_zip(
    input: &Input,
    path: &Path,
    context: &Context<'_>,
) -> Result<Option<Vec<u8>>, FetchFault> {
    let bad_archive =
        |error: zip::result::ZipError| FetchFault::BadArchive(io::Error::other(error));
    let mut opened = decoder::open_with_limits(input, context, |input, limits: DecoderLimits| {
        Ok(zip_list::open(BufReader::new(input), limits.zip_list_bytes)?)
    })?;

    for index in 0..opened.inner.len() {
        let entry = opened.inner.by_index(index).map_err(bad_archive)?;
        let is_file = !entry.is_dir() && !entry.is_symlink();
        if is_file && entry_path(entry.name().map_err(bad_archive)?.as_bytes())? == path {
            return read_all(LimitedDecoder::new(entry, context)).map(Some);
        }
    }
    Ok(None)
}

fn read_all(mut content: impl Read) -> Result<Vec<u8>, FetchFault> {
    let mut bytes = Vec::new();
    content.read_to_end(&mut bytes).map_err(read_fault)?;
    Ok(bytes)
}
