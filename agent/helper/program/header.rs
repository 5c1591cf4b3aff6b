//! Headers of tar archives in the GNU format, as tar(5) describes them.

use std::ffi::OsStr;
use std::io::{self, Read, Write};
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

pub(crate) const BLOCK_BYTES: usize = 512;

pub(crate) const FILE: u8 = b'0';
pub(crate) const SYMLINK: u8 = b'2';
pub(crate) const DIRECTORY: u8 = b'5';
/// Entries whose content is the path, or the link target, of the next entry.
const LONG_PATH: u8 = b'L';
const LONG_TARGET: u8 = b'K';
const PATH_MAX: u64 = 4096;

const PATH: Range<usize> = 0..100;
const MODE: Range<usize> = 100..108;
const UID: Range<usize> = 108..116;
const GID: Range<usize> = 116..124;
const SIZE: Range<usize> = 124..136;
const MTIME: Range<usize> = 136..148;
const CHECKSUM: Range<usize> = 148..156;
const KIND: usize = 156;
const TARGET: Range<usize> = 157..257;
const MAGIC: Range<usize> = 257..265;
const GNU_MAGIC: &[u8] = b"ustar  \0";
/// First byte of a number that is too large for octal digits. The other bytes are big-endian.
const BINARY: u8 = 0x80;

#[derive(Default)]
pub(crate) struct Header {
    pub(crate) kind: u8,
    pub(crate) path: PathBuf,
    /// The target of a symbolic link.
    pub(crate) target: PathBuf,
    pub(crate) mode: u32,
    pub(crate) size: u64,
    /// Seconds since 1970.
    pub(crate) mtime: u64,
}

impl Header {
    /// Returns the number of zeros that follow the entry's content.
    pub(crate) fn padding(&self) -> usize {
        self.size.wrapping_neg() as usize % BLOCK_BYTES
    }

    pub(crate) fn write(&self, archive: &mut impl Write) -> io::Result<()> {
        let mut block = [0; BLOCK_BYTES];
        for (path, field, kind) in
            [(&self.path, PATH, LONG_PATH), (&self.target, TARGET, LONG_TARGET)]
        {
            let bytes = path.as_os_str().as_bytes();
            if (&mut block[field]).write(bytes)? < bytes.len() {
                let size = bytes.len() as u64;
                let long = Header { kind, path: "././@LongLink".into(), size, ..Header::default() };
                long.write(archive)?;
                archive.write_all(&[bytes, &[0; BLOCK_BYTES][..long.padding()]].concat())?;
            }
        }

        for (field, number) in
            [(MODE, self.mode.into()), (UID, 0), (GID, 0), (SIZE, self.size), (MTIME, self.mtime)]
        {
            put_number(&mut block[field], number);
        }
        block[KIND] = self.kind;
        block[MAGIC].copy_from_slice(GNU_MAGIC);

        let sum = checksum(block);
        put_number(&mut block[CHECKSUM], sum);
        archive.write_all(&block)
    }

    /// Returns the next header, or `None` at the end of the archive.
    pub(crate) fn read(archive: &mut impl Read) -> io::Result<Option<Header>> {
        let mut path = None;
        let mut target = None;
        while let Some(header) = Header::read_block(archive)? {
            let long = match (header.kind, header.size) {
                (LONG_PATH, ..=PATH_MAX) => &mut path,
                (LONG_TARGET, ..=PATH_MAX) => &mut target,
                _ => {
                    let path = path.unwrap_or(header.path);
                    let target = target.unwrap_or(header.target);
                    return Ok(Some(Header { path, target, ..header }));
                }
            };

            let mut content = vec![0; header.size as usize + header.padding()];
            archive.read_exact(&mut content)?;
            *long = Some(text(&content));
        }
        Ok(None)
    }

    fn read_block(archive: &mut impl Read) -> io::Result<Option<Header>> {
        let mut block = [0; BLOCK_BYTES];
        archive.read_exact(&mut block)?;
        if block == [0; BLOCK_BYTES] {
            return Ok(None);
        }
        if &block[MAGIC] != GNU_MAGIC || number(&block[CHECKSUM]) != checksum(block) {
            return Err(io::Error::other("not a tar archive in the GNU format"));
        }

        Ok(Some(Header {
            kind: block[KIND],
            path: text(&block[PATH]),
            target: text(&block[TARGET]),
            mode: number(&block[MODE]) as u32,
            size: number(&block[SIZE]),
            mtime: number(&block[MTIME]),
        }))
    }
}

fn checksum(mut block: [u8; BLOCK_BYTES]) -> u64 {
    block[CHECKSUM].fill(b' ');
    block.into_iter().map(u64::from).sum()
}

fn text(field: &[u8]) -> PathBuf {
    OsStr::from_bytes(field.split(|&byte| byte == 0).next().unwrap_or_default()).into()
}

fn number(field: &[u8]) -> u64 {
    if let [BINARY, bytes @ ..] = field {
        return bytes.iter().fold(0, |number, &byte| number << 8 | u64::from(byte));
    }
    let digits = field.iter().filter_map(|&byte| char::from(byte).to_digit(8));
    digits.fold(0, |number, digit| number << 3 | u64::from(digit))
}

fn put_number(field: &mut [u8], number: u64) {
    let length = field.len();
    let octal = format!("{number:0width$o}\0", width = length - 1);
    if octal.len() == length {
        field.copy_from_slice(octal.as_bytes());
    } else {
        field[length - size_of::<u64>()..].copy_from_slice(&number.to_be_bytes());
        field[0] = BINARY;
    }
}
