//! Reads tar archives with bounded memory.
//!
//! This module uses the `tar` crate only to parse individual headers. The crate's entry iterator is
//! unsuitable: it reads a file name into memory however long the name is, and it misreads sparse
//! files in the PAX format.

use std::ffi::OsString;
use std::io::{self, BufRead, ErrorKind, Read, Seek, Take};
use std::ops::Range;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use rustix::fs::{FileType, Timespec, makedev};
use tar::{EntryType, Header};

use super::attributes::Attributes;
use super::error::UnpackError;
use super::pax::Overrides;
use super::sparse::{self, Extent};

pub(super) const BLOCK_BYTES: u64 = 512;

/// Size limit of all extension headers of an entry, which hold long names, extended attributes or a
/// sparse map.
const EXTENSION_BYTES_MAX: u64 = 1 << 20;

/// Maximum number of extension headers per entry. The usual tools write three at most.
const EXTENSIONS_MAX: usize = 16;

const CHECKSUM_FIELD: Range<usize> = 148..156;
const DEVICE_FIELDS: Range<usize> = 329..345;

const TRUNCATED: UnpackError = UnpackError::Damaged("it ends in the middle of an entry");
pub(super) const BAD_NUMBER: UnpackError =
    UnpackError::Damaged("a tar header has an invalid numeric field");

/// An archive, entry by entry. Reading from it returns the content of the current entry.
pub struct TarReader<R> {
    /// The input, limited to the unread content of the current entry.
    content: Take<R>,
    padding: u64,
    /// Size of the extension headers of the current entry.
    extension_bytes: u64,
    refuses_sparse_files: bool,
}

/// The header of an entry of a tar archive.
pub struct Entry {
    /// The path as stored. It may be absolute or contain `..`.
    pub path: PathBuf,
    pub kind: Kind,
    /// The permission bits, or 0644 if the archive has none.
    pub mode: u32,
    pub(super) attributes: Attributes,
}

impl Entry {
    /// Returns the modification time in whole seconds, or `None` if it is before 1970.
    pub fn modified(&self) -> Option<SystemTime> {
        let seconds = self.attributes.modified.tv_sec.try_into().ok()?;
        SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(seconds))
    }
}

/// The type of an entry of a tar archive.
pub enum Kind {
    /// A regular file. The archive contains the data of the extents, in order; the rest are holes.
    File {
        size: u64,
        extents: Vec<Extent>,
    },
    Directory,
    Symlink {
        target: PathBuf,
    },
    HardLink {
        target: PathBuf,
    },
    /// A pipe or a device.
    Special {
        file_type: FileType,
        device: u64,
    },
}

impl<R: BufRead> TarReader<R> {
    /// Starts to read an uncompressed archive.
    pub fn new(archive: R) -> TarReader<R> {
        TarReader {
            content: archive.take(0),
            padding: 0,
            extension_bytes: 0,
            refuses_sparse_files: false,
        }
    }

    /// Refuses sparse files before reading their maps, which can take megabytes.
    pub fn without_sparse_files(self) -> TarReader<R> {
        TarReader { refuses_sparse_files: true, ..self }
    }

    /// Returns the length of the content that is left in the current entry. Holes of a sparse file
    /// do not count.
    pub fn unread_bytes(&self) -> u64 {
        self.content.limit()
    }

    /// Skips the rest of the current entry and returns the next entry, if any.
    ///
    /// # Errors
    /// Fails if the current entry is truncated, or if the next header is damaged or unsupported.
    pub fn next_entry(&mut self) -> Result<Option<Entry>, UnpackError> {
        let mut overrides = Overrides::default();
        self.extension_bytes = 0;
        for _ in 0..=EXTENSIONS_MAX {
            self.skip_rest()?;
            let Some(header) = self.read_header()? else { return Ok(None) };
            match header.entry_type() {
                EntryType::GNULongName => overrides.path = Some(self.read_long_name(&header)?),
                EntryType::GNULongLink => overrides.link = Some(self.read_long_name(&header)?),
                EntryType::XHeader => overrides.parse(&self.read_extension(&header)?)?,
                // Skip global PAX headers, as other container runtimes do.
                EntryType::XGlobalHeader => _ = self.read_extension(&header)?,
                _ => return self.read_entry(&header, overrides).map(Some),
            }
        }
        Err(UnpackError::Damaged("an entry has too many PAX or GNU extension headers"))
    }

    fn read_entry(
        &mut self,
        header: &Header,
        mut overrides: Overrides,
    ) -> Result<Entry, UnpackError> {
        let path = overrides.sparse.name.take().or(overrides.path.take());
        let path = path.unwrap_or_else(|| header.path_bytes().into_owned());
        let has_slash = path.ends_with(b"/");
        let path = to_path(path);

        let link = overrides.link.take().or_else(|| Some(header.link_name_bytes()?.into_owned()));
        let target = || {
            link.map(to_path)
                .ok_or_else(|| UnpackError::refused(&path, "is a link without a target"))
        };
        let device = |file_type| {
            let number = |value| number_or_zero(&header.as_bytes()[DEVICE_FIELDS], value);
            match (number(header.device_major()), number(header.device_minor())) {
                (Ok(major), Ok(minor)) => {
                    let device = makedev(major.unwrap_or(0), minor.unwrap_or(0));
                    Ok(Kind::Special { file_type, device })
                }
                _ => Err(BAD_NUMBER),
            }
        };

        let is_sparse = header.entry_type() == EntryType::GNUSparse || overrides.sparse.is_set();
        if is_sparse && self.refuses_sparse_files {
            return Err(UnpackError::refused(&path, "is a sparse file; pack it without --sparse"));
        }

        let kind = match header.entry_type() {
            // The oldest tar format stores a directory as a regular file whose name ends with a
            // slash.
            EntryType::Regular if has_slash => Kind::Directory,
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
                self.read_file_kind(header, &mut overrides)?
            }
            EntryType::Directory => Kind::Directory,
            EntryType::Symlink => Kind::Symlink { target: target()? },
            EntryType::Link => Kind::HardLink { target: target()? },
            EntryType::Fifo => Kind::Special { file_type: FileType::Fifo, device: 0 },
            EntryType::Char => device(FileType::CharacterDevice)?,
            EntryType::Block => device(FileType::BlockDevice)?,
            _ => return Err(UnpackError::refused(&path, "has an unsupported tar entry type")),
        };

        let fields = header.as_old();
        // An invalid owner becomes `u32::MAX`. Layers refuse that id, and fetched archives ignore
        // their owners.
        let id = |id: Option<u64>, field: &[u8], value: io::Result<u64>| {
            let id = id.map_or_else(|| number_or_zero(field, value), Ok);
            id.ok().and_then(|id| id.try_into().ok()).unwrap_or(u32::MAX)
        };
        let seconds = header.mtime().unwrap_or(0).cast_signed();
        let attributes = Attributes {
            uid: id(overrides.uid, &fields.uid, header.uid()),
            gid: id(overrides.gid, &fields.gid, header.gid()),
            mode: number_or_zero(&fields.mode, header.mode())?,
            modified: overrides.modified.unwrap_or(Timespec { tv_sec: seconds, tv_nsec: 0 }),
            xattrs: overrides.xattrs,
        };
        Ok(Entry { path, kind, mode: header.mode().unwrap_or(0o644), attributes })
    }

    fn read_file_kind(
        &mut self,
        header: &Header,
        overrides: &mut Overrides,
    ) -> Result<Kind, UnpackError> {
        let stored_bytes = overrides.size.map_or_else(|| stored_size(header), Ok)?;
        let map = if header.entry_type() == EntryType::GNUSparse {
            let map = sparse::read_gnu_map(header, self.content.get_mut())?;
            self.set_content(stored_bytes);
            Some(map)
        } else {
            self.set_content(stored_bytes);
            std::mem::take(&mut overrides.sparse).into_map(&mut self.content)?
        };

        let Some((size, extents)) = map else {
            return Ok(Kind::File {
                size: stored_bytes,
                extents: vec![Extent::whole(stored_bytes)],
            });
        };
        sparse::check_extents(size, &extents, self.content.limit())?;
        Ok(Kind::File { size, extents })
    }

    /// Reads the next header. Returns `None` at the end of the archive.
    fn read_header(&mut self) -> Result<Option<Header>, UnpackError> {
        let input = self.content.get_mut();
        if input.fill_buf().map_err(UnpackError::Read)?.is_empty() {
            return Ok(None);
        }

        let mut header = Header::new_old();
        read_exact(input, header.as_mut_bytes())?;
        let block = header.as_bytes();
        if *block == [0; BLOCK_BYTES as usize] {
            return Ok(None);
        }

        // The checksum is computed as if the checksum field contained spaces.
        let sum = |bytes: &[u8]| bytes.iter().map(|byte| u32::from(*byte)).sum::<u32>();
        let checksum = sum(block) - sum(&block[CHECKSUM_FIELD]) + sum(&[b' '; 8]);
        if header.cksum().ok() != Some(checksum) {
            return Err(UnpackError::Damaged("a tar header does not match its checksum"));
        }
        Ok(Some(header))
    }

    fn read_extension(&mut self, header: &Header) -> Result<Vec<u8>, UnpackError> {
        let size = stored_size(header)?;
        self.extension_bytes = self.extension_bytes.saturating_add(size);
        if self.extension_bytes > EXTENSION_BYTES_MAX {
            return Err(UnpackError::Damaged(
                "the extension headers of an entry are larger than 1 MiB",
            ));
        }
        self.set_content(size);
        let mut bytes = vec![0; size as usize];
        read_exact(&mut self.content, &mut bytes)?;
        Ok(bytes)
    }

    fn read_long_name(&mut self, header: &Header) -> Result<Vec<u8>, UnpackError> {
        let mut name = self.read_extension(header)?;
        name.truncate(name.iter().position(|byte| *byte == 0).unwrap_or(name.len()));
        Ok(name)
    }

    fn set_content(&mut self, size: u64) {
        self.content.set_limit(size);
        self.padding = size.wrapping_neg() % BLOCK_BYTES;
    }

    fn skip_rest(&mut self) -> Result<(), UnpackError> {
        skip_to_end(&mut self.content)?;
        if self.content.limit() > 0 {
            return Err(TRUNCATED);
        }
        // Some tools omit the padding of the last entry.
        skip_to_end(&mut self.content.get_mut().take(std::mem::take(&mut self.padding)))
    }
}

impl<R: BufRead + Seek> TarReader<R> {
    /// Seeks past the content of the current entry, and returns the byte range of that content in
    /// the archive.
    pub(crate) fn locate_content(&mut self) -> Result<Range<u64>, UnpackError> {
        let length = i64::try_from(self.content.limit()).map_err(|_| BAD_NUMBER)?;
        self.content.set_limit(0);
        let input = self.content.get_mut();
        let start = input.stream_position().map_err(UnpackError::Read)?;
        input.seek_relative(length).map_err(UnpackError::Read)?;
        Ok(start..start + length.cast_unsigned())
    }
}

impl<R: BufRead> Read for TarReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.content.read(buffer)
    }
}

impl<R: BufRead> BufRead for TarReader<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.content.fill_buf()
    }

    fn consume(&mut self, length: usize) {
        self.content.consume(length);
    }
}

fn to_path(bytes: Vec<u8>) -> PathBuf {
    OsString::from_vec(bytes).into()
}

fn stored_size(header: &Header) -> Result<u64, UnpackError> {
    number_or_zero(&header.as_old().size, header.entry_size())
}

/// Returns `value`, the result of parsing the numeric header field `field`. Treats a blank field as
/// zero, because some tools leave a field blank instead of writing zero.
fn number_or_zero<T: Default>(field: &[u8], value: io::Result<T>) -> Result<T, UnpackError> {
    let is_blank = || field.iter().all(|byte| matches!(byte, 0 | b' '));
    value.or_else(|_| if is_blank() { Ok(T::default()) } else { Err(BAD_NUMBER) })
}

pub(super) fn read_exact(input: &mut impl Read, buffer: &mut [u8]) -> Result<(), UnpackError> {
    input.read_exact(buffer).map_err(|error| match error.kind() {
        ErrorKind::UnexpectedEof => TRUNCATED,
        _ => UnpackError::Read(error),
    })
}

/// Discards all remaining input.
pub(super) fn skip_to_end(input: &mut impl BufRead) -> Result<(), UnpackError> {
    loop {
        match input.fill_buf().map_err(UnpackError::Read)?.len() {
            0 => return Ok(()),
            length => input.consume(length),
        }
    }
}
