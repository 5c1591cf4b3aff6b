//! The maps of sparse files, in the old GNU format and in the PAX formats 0.0, 0.1 and 1.0.

use std::io::{BufRead, Read, Take};

use tar::{GnuExtSparseHeader, GnuSparseHeader, Header};

use super::error::UnpackError;
use super::pax::parse_decimal;
use super::tar_reader::{BLOCK_BYTES, read_exact, skip_to_end};

/// Maximum number of extents per file. Their map takes 4 MiB of memory.
const EXTENTS_MAX: usize = 1 << 18;

/// Maximum length of a line in the sparse map of PAX format 1.0: a 64-bit number and a newline.
const LINE_BYTES_MAX: u64 = 21;

const BAD_MAP: UnpackError =
    UnpackError::Damaged("the extent map of a sparse file is invalid or too large");

/// A range of a file that contains data.
#[derive(Debug, Clone, Copy)]
pub struct Extent {
    pub(super) offset: u64,
    pub(super) length: u64,
}

/// The size of a sparse file, and its extents.
type Map = (u64, Vec<Extent>);

impl Extent {
    pub(super) fn whole(size: u64) -> Extent {
        Extent { offset: 0, length: size }
    }

    pub(super) fn end(self) -> u64 {
        self.offset.saturating_add(self.length)
    }
}

/// The `GNU.sparse.*` records of a PAX header.
#[derive(Default)]
pub(super) struct PaxSparse {
    /// The real name of the sparse file. The main tar header contains only a placeholder.
    pub(super) name: Option<Vec<u8>>,
    size: Option<u64>,
    /// True for format 1.0, in which the map precedes the data.
    has_inline_map: bool,
    /// Offsets and lengths, alternating.
    numbers: Vec<u64>,
}

impl PaxSparse {
    pub(super) fn is_set(&self) -> bool {
        self.size.is_some() || self.has_inline_map || !self.numbers.is_empty()
    }

    pub(super) fn set(&mut self, key: &[u8], value: &[u8]) -> Result<(), UnpackError> {
        match key {
            b"name" => self.name = Some(value.to_vec()),
            b"size" | b"realsize" => self.size = Some(parse_decimal(value)?),
            b"major" => self.has_inline_map = parse_decimal(value)? == 1,
            b"offset" | b"numbytes" | b"map" if !value.is_empty() => {
                for number in value.split(|byte| *byte == b',') {
                    self.numbers.push(parse_decimal(number)?);
                }
            }
            _ => {}
        }
        if self.numbers.len() > 2 * EXTENTS_MAX { Err(BAD_MAP) } else { Ok(()) }
    }

    /// Returns the size and the data extents of a sparse file, or `None` if the file is not sparse.
    /// Afterwards `content` is positioned at the data of the first extent.
    pub(super) fn into_map(
        self,
        content: &mut Take<impl BufRead>,
    ) -> Result<Option<Map>, UnpackError> {
        let Some(size) = self.size else { return Ok(None) };
        let numbers = if self.has_inline_map { read_inline_map(content)? } else { self.numbers };
        let (pairs, []) = numbers.as_chunks() else { return Err(BAD_MAP) };
        Ok(Some((size, pairs.iter().map(|&[offset, length]| Extent { offset, length }).collect())))
    }
}

/// Reads the sparse map at the start of a file's content. The map has one number per line: the
/// number of extents, then the offset and length of each extent. Padding follows the map, up to the
/// end of the tar block.
fn read_inline_map(content: &mut Take<impl BufRead>) -> Result<Vec<u64>, UnpackError> {
    let start = content.limit();
    let mut read_number = || {
        let mut line = Vec::new();
        let mut limited = content.by_ref().take(LINE_BYTES_MAX);
        limited.read_until(b'\n', &mut line).map_err(UnpackError::Read)?;
        parse_decimal(line.strip_suffix(b"\n").ok_or(BAD_MAP)?)
    };

    let extent_count = read_number()?;
    if extent_count > EXTENTS_MAX as u64 {
        return Err(BAD_MAP);
    }
    let numbers = (0..2 * extent_count).map(|_| read_number()).collect::<Result<_, _>>()?;

    let padding = (start - content.limit()).wrapping_neg() % BLOCK_BYTES;
    skip_to_end(&mut content.take(padding))?;
    Ok(numbers)
}

/// Reads the map from an old GNU header and from the blocks that continue it.
pub(super) fn read_gnu_map(header: &Header, input: &mut impl Read) -> Result<Map, UnpackError> {
    let header = header.as_gnu().ok_or(BAD_MAP)?;
    let mut extents = Vec::new();
    let mut add = |fields: &[GnuSparseHeader]| {
        for field in fields.iter().filter(|field| !field.is_empty()) {
            match (field.offset(), field.length()) {
                (Ok(offset), Ok(length)) if extents.len() < EXTENTS_MAX => {
                    extents.push(Extent { offset, length });
                }
                _ => return Err(BAD_MAP),
            }
        }
        Ok(())
    };

    add(&header.sparse)?;
    let mut is_continued = header.is_extended();
    while is_continued {
        let mut block = GnuExtSparseHeader::new();
        read_exact(input, block.as_mut_bytes())?;
        add(block.sparse())?;
        is_continued = block.is_extended();
    }
    Ok((header.real_size().map_err(|_| BAD_MAP)?, extents))
}

/// Checks that the extents are in order, lie within the file, and contain exactly `stored_bytes`
/// bytes.
pub(super) fn check_extents(
    size: u64,
    extents: &[Extent],
    stored_bytes: u64,
) -> Result<(), UnpackError> {
    let mut end = 0;
    let mut total = 0;
    for extent in extents {
        if extent.offset < end || extent.offset > size || extent.length > size - extent.offset {
            return Err(BAD_MAP);
        }
        end = extent.end();
        total += extent.length;
    }
    if total == stored_bytes { Ok(()) } else { Err(BAD_MAP) }
}
