//! Reading tar archives with bounded memory.
//!
//! The tar crate parses single headers, but this module iterates over them: a hostile archive can announce a file name
//! of gigabytes, which must not be read into memory.

use std::io::{self, Read};

use tar::{EntryType, Header};

use super::error::FetchFault;

const BLOCK: usize = 512;

/// Maximum size in bytes of an extension header, which holds a long name or extended attributes.
const METADATA_MAX: u64 = 1 << 20;

/// Maximum number of extension headers for one entry. Common tools write at most three.
const EXTENSIONS_MAX: usize = 16;

/// Reads a tar archive entry by entry.
pub(super) struct TarReader<R> {
    reader: R,
    /// Bytes of the current entry's content, and of its padding, that have not been read.
    content_left: u64,
    padding_left: u64,
}

/// A file, directory or link in a tar archive.
pub(super) struct Entry {
    pub(super) path: Vec<u8>,
    pub(super) mode: u32,
    /// Modification time in seconds since the Unix epoch.
    pub(super) modified: u64,
    pub(super) kind: EntryKind,
}

pub(super) enum EntryKind {
    /// A regular file; read its content from the `TarReader`.
    File,
    Directory,
    Symlink {
        target: Vec<u8>,
    },
    HardLink {
        existing: Vec<u8>,
    },
}

/// Overrides that extension headers set for the next entry.
#[derive(Default)]
struct Extensions {
    path: Option<Vec<u8>>,
    link: Option<Vec<u8>>,
    size: Option<u64>,
    modified: Option<u64>,
}

impl<R: Read> TarReader<R> {
    pub(super) fn new(reader: R) -> TarReader<R> {
        TarReader { reader, content_left: 0, padding_left: 0 }
    }

    /// Skips the rest of the current entry and returns the next entry, if any.
    pub(super) fn next(&mut self) -> Result<Option<Entry>, FetchFault> {
        let mut extensions = Extensions::default();
        for _ in 0..=EXTENSIONS_MAX {
            self.skip_rest()?;
            let Some(header) = self.read_header()? else {
                return Ok(None);
            };
            let kind = header.entry_type();
            let size = header.entry_size().map_err(bad_archive)?;
            match kind {
                EntryType::GNULongName => extensions.path = Some(self.read_extension(size)?),
                EntryType::GNULongLink => extensions.link = Some(self.read_extension(size)?),
                EntryType::XHeader => {
                    let records = self.read_extension(size)?;
                    extensions.read(&records)?;
                }
                // Ignore global PAX headers, which set defaults for all following entries.
                EntryType::XGlobalHeader => {
                    check_metadata(size)?;
                    self.set_content(size)?;
                }
                _ => return self.entry(&header, kind, size, extensions).map(Some),
            }
        }
        let reason = format!("a tar entry has more than {EXTENSIONS_MAX} headers");
        Err(FetchFault::BadArchive(reason))
    }

    fn entry(
        &mut self,
        header: &Header,
        kind: EntryType,
        size: u64,
        extensions: Extensions,
    ) -> Result<Entry, FetchFault> {
        let path = extensions.path.unwrap_or_else(|| header.path_bytes().into_owned());
        let link =
            extensions.link.or_else(|| header.link_name_bytes().map(|name| name.into_owned()));
        let refuse = |rule| {
            let path = String::from_utf8_lossy(&path).into_owned();
            Err(FetchFault::Entry { path, rule })
        };
        let entry_kind = match (kind, link) {
            // The oldest tar format (V7) marks a directory with a trailing slash.
            (EntryType::Regular, _) if path.ends_with(b"/") => EntryKind::Directory,
            (EntryType::Regular | EntryType::Continuous, _) => EntryKind::File,
            (EntryType::Directory, _) => EntryKind::Directory,
            (EntryType::Symlink, Some(target)) => EntryKind::Symlink { target },
            (EntryType::Link, Some(existing)) => EntryKind::HardLink { existing },
            (EntryType::Symlink | EntryType::Link, None) => {
                return refuse("is a link without a target");
            }
            (EntryType::Block | EntryType::Char, _) => {
                return refuse("is a device; devices are not unpacked");
            }
            (EntryType::Fifo, _) => return refuse("is a pipe; pipes are not unpacked"),
            (EntryType::GNUSparse, _) => {
                return refuse("is a sparse file; pack it without --sparse");
            }
            _ => return refuse("has an unsupported type"),
        };
        // Only regular files have content. Some tools write a size for links, which must be ignored.
        if matches!(entry_kind, EntryKind::File) {
            self.set_content(extensions.size.unwrap_or(size))?;
        }
        Ok(Entry {
            path,
            // Some writers leave the mode blank, especially for links.
            mode: header.mode().unwrap_or(0o644),
            modified: extensions.modified.or_else(|| header.mtime().ok()).unwrap_or(0),
            kind: entry_kind,
        })
    }

    /// The next header block; `None` at the end.
    fn read_header(&mut self) -> Result<Option<Header>, FetchFault> {
        let mut block = [0; BLOCK];
        let mut filled = 0;
        while filled < BLOCK {
            match self.reader.read(&mut block[filled..]).map_err(read_fault)? {
                0 if filled == 0 => return Ok(None),
                0 => {
                    return Err(FetchFault::BadArchive(
                        "the archive ends in the middle of a tar header".into(),
                    ));
                }
                length => filled += length,
            }
        }
        if block.iter().all(|byte| *byte == 0) {
            return Ok(None);
        }
        let header = Header::from_byte_slice(&block).clone();
        // The checksum is computed as if the checksum field held spaces.
        let sum = |range: std::ops::Range<usize>| {
            block[range].iter().map(|byte| u32::from(*byte)).sum::<u32>()
        };
        let actual = sum(0..148) + 8 * u32::from(b' ') + sum(156..BLOCK);
        match header.cksum() {
            Ok(expected) if expected == actual => Ok(Some(header)),
            _ => Err(FetchFault::BadArchive("a tar header does not match its checksum".into())),
        }
    }

    /// The content of an extension header, without the NUL that ends it.
    fn read_extension(&mut self, size: u64) -> Result<Vec<u8>, FetchFault> {
        check_metadata(size)?;
        self.set_content(size)?;
        let mut bytes = Vec::with_capacity(size as usize);
        self.read_to_end(&mut bytes).map_err(read_fault)?;
        while bytes.last() == Some(&0) {
            bytes.pop();
        }
        Ok(bytes)
    }

    fn set_content(&mut self, size: u64) -> Result<(), FetchFault> {
        self.content_left = size;
        self.padding_left = size.wrapping_neg() % BLOCK as u64;
        match size.checked_add(self.padding_left) {
            Some(_) => Ok(()),
            None => Err(FetchFault::BadArchive(format!(
                "a tar entry has an impossible size of {size} bytes"
            ))),
        }
    }

    fn skip_rest(&mut self) -> Result<(), FetchFault> {
        let rest = self.content_left + self.padding_left;
        let skipped =
            io::copy(&mut (&mut self.reader).take(rest), &mut io::sink()).map_err(read_fault)?;
        if skipped < rest {
            return Err(FetchFault::BadArchive("the archive ends in the middle of a file".into()));
        }
        (self.content_left, self.padding_left) = (0, 0);
        Ok(())
    }
}

fn check_metadata(size: u64) -> Result<(), FetchFault> {
    if size > METADATA_MAX {
        return Err(FetchFault::BadArchive(format!(
            "a tar header of {size} bytes exceeds the limit of {METADATA_MAX} bytes"
        )));
    }
    Ok(())
}

/// Reads the content of the current entry.
impl<R: Read> Read for TarReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = buffer.len().min(usize::try_from(self.content_left).unwrap_or(usize::MAX));
        if length == 0 {
            return Ok(0);
        }
        let bytes_read = self.reader.read(&mut buffer[..length])?;
        if bytes_read == 0 {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "the archive ends in the middle of a file",
            ));
        }
        self.content_left -= bytes_read as u64;
        Ok(bytes_read)
    }
}

impl Extensions {
    /// Parses PAX records, which have the form `LENGTH KEY=VALUE\n`.
    fn read(&mut self, records: &[u8]) -> Result<(), FetchFault> {
        for record in tar::PaxExtensions::new(records) {
            let record = record.map_err(bad_archive)?;
            let key = record.key_bytes();
            let value = record.value_bytes();
            let number =
                || std::str::from_utf8(value).ok().and_then(|text| text.parse::<u64>().ok());
            match key {
                b"path" => self.path = Some(value.to_vec()),
                b"linkpath" => self.link = Some(value.to_vec()),
                b"size" => {
                    let size = number().ok_or_else(|| {
                        FetchFault::BadArchive("the size of a tar entry is not a number".into())
                    })?;
                    self.size = Some(size);
                }
                b"mtime" => {
                    // Ignore fractions of a second, and times before 1970.
                    let whole_seconds =
                        value.split(|byte| *byte == b'.').next().unwrap_or_default();
                    self.modified =
                        std::str::from_utf8(whole_seconds).ok().and_then(|text| text.parse().ok());
                }
                key if key.starts_with(b"GNU.sparse.") => {
                    let rule = "is a sparse file; pack it without --sparse";
                    return Err(FetchFault::Entry { path: "(sparse)".into(), rule });
                }
                _ => {}
            }
        }
        Ok(())
    }
}

fn bad_archive(error: io::Error) -> FetchFault {
    FetchFault::BadArchive(error.to_string())
}

/// Converts an error of the underlying reader: a decompression failure or an exceeded limit.
fn read_fault(error: io::Error) -> FetchFault {
    super::archive::read_fault(error)
}
