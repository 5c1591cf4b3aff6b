//! PAX extension headers.

use rustix::fs::Timespec;

use super::attributes::Xattr;
use super::error::UnpackError;
use super::sparse::PaxSparse;
use super::tar_reader::BAD_NUMBER;

const BAD_RECORD: UnpackError = UnpackError::Damaged("a PAX header has an invalid record");

/// The values that extension headers set for the next entry.
#[derive(Default)]
pub(super) struct Overrides {
    pub(super) path: Option<Vec<u8>>,
    pub(super) link: Option<Vec<u8>>,
    pub(super) size: Option<u64>,
    pub(super) uid: Option<u64>,
    pub(super) gid: Option<u64>,
    pub(super) modified: Option<Timespec>,
    pub(super) xattrs: Vec<Xattr>,
    pub(super) sparse: PaxSparse,
}

impl Overrides {
    /// Adds records of the form `LENGTH KEY=VALUE\n`. A value may contain any byte.
    pub(super) fn parse(&mut self, mut records: &[u8]) -> Result<(), UnpackError> {
        // Some tools pad the records with NUL bytes.
        while records.iter().any(|byte| *byte != 0) {
            let (digits, _) = split_once(records, b' ').ok_or(BAD_RECORD)?;
            let length = usize::try_from(parse_decimal(digits)?).map_err(|_| BAD_RECORD)?;
            let (record, rest) = records.split_at_checked(length).ok_or(BAD_RECORD)?;
            let body = record.get(digits.len() + 1..).and_then(|body| body.strip_suffix(b"\n"));
            let (key, value) = body.and_then(|body| split_once(body, b'=')).ok_or(BAD_RECORD)?;
            self.set(key, value)?;
            records = rest;
        }
        Ok(())
    }

    fn set(&mut self, key: &[u8], value: &[u8]) -> Result<(), UnpackError> {
        if let Some(name) = key.strip_prefix(b"SCHILY.xattr.") {
            self.xattrs.push((name.to_vec(), value.to_vec()));
            return Ok(());
        }
        if let Some(key) = key.strip_prefix(b"GNU.sparse.") {
            return self.sparse.set(key, value);
        }

        match key {
            // Ignore a PAX record with an empty value, so that the field of the ordinary tar header
            // applies.
            _ if value.is_empty() => {}
            b"path" => self.path = Some(value.to_vec()),
            b"linkpath" => self.link = Some(value.to_vec()),
            b"size" => self.size = Some(parse_decimal(value)?),
            b"uid" => self.uid = Some(parse_decimal(value).unwrap_or(u64::MAX)),
            b"gid" => self.gid = Some(parse_decimal(value).unwrap_or(u64::MAX)),
            b"mtime" => self.modified = Some(parse_time(value)?),
            _ => {}
        }
        Ok(())
    }
}

fn split_once(bytes: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
    let position = bytes.iter().position(|byte| *byte == separator)?;
    Some((&bytes[..position], &bytes[position + 1..]))
}

pub(super) fn parse_decimal(digits: &[u8]) -> Result<u64, UnpackError> {
    str::from_utf8(digits).ok().and_then(|text| text.parse().ok()).ok_or(BAD_NUMBER)
}

/// Parses seconds since 1970, with an optional sign and fraction.
fn parse_time(value: &[u8]) -> Result<Timespec, UnpackError> {
    let magnitude = value.strip_prefix(b"-").unwrap_or(value);
    let (seconds, fraction) = split_once(magnitude, b'.').unwrap_or((magnitude, b""));
    let nanoseconds = Vec::from_iter(fraction.iter().copied().chain([b'0'; 9]).take(9));
    let time = Timespec {
        tv_sec: parse_decimal(seconds)?.try_into().map_err(|_| BAD_NUMBER)?,
        tv_nsec: parse_decimal(&nanoseconds)?.cast_signed(),
    };
    if value.starts_with(b"-") {
        return Timespec::default().checked_sub(time).ok_or(BAD_NUMBER);
    }
    Ok(time)
}
