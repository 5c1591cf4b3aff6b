//! The backup file format, from which a single-master cluster can be restored.
//!
//! The first line is a JSON header, which `head -1` shows. The records follow, with big-endian
//! numbers: index of the column family in the header (1 byte), key length and value length (4 bytes
//! each), key, value. The trailer is the byte 0xff, the number of records (8 bytes) and the SHA-256
//! of all preceding bytes.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};

use mezzo_clock::Clock;
use mezzo_store::{FamilyContents, ReadError, SalvageError, Store};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::offline::store_contents::StoreContents;
use crate::registry::store::{APPLIED_KEY, META, REGISTRY, STATE, cluster_id};

/// File format version. Increase it if an older release could not read the file or its records.
const FORMAT: u32 = 1;

/// Maximum length of the header line.
const HEADER_BYTES_MAX: u64 = 64 << 10;

const END_MARKER: u8 = 0xff;

/// Reason why a backup could not be written.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("could not read the master's store")]
    ReadStore(#[source] SalvageError),
    #[error("cannot back up, because the master's records are damaged: {fault}")]
    Damaged { fault: String },
    #[error("could not read the registry for the backup")]
    Read(#[source] ReadError),
    #[error("the registry is not initialized yet: there is nothing to back up")]
    NotInitialised,
    #[error("could not write the backup")]
    Write(#[source] io::Error),
}

/// Reason why a backup file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum BackupFileError {
    #[error("could not read {path}")]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{path} is not a backup; use a file written by `mezzo log backup`")]
    NotABackup { path: PathBuf },
    #[error(
        "{path} has format {found}, written by a newer Mezzo; this version reads formats up to {FORMAT}: use \
         the newer binary"
    )]
    Newer { path: PathBuf, found: u32 },
    #[error("the backup {path} is damaged: {reason}; use another backup")]
    Damaged { path: PathBuf, reason: &'static str },
}

/// First line of a backup file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupHeader {
    /// File format version.
    mezzo_backup: u32,
    pub cluster_id: String,
    /// Index of the last log entry that the backup includes. The next field, `term`, is a raft term
    /// that the master had reached by the time of the backup.
    pub index: u64,
    pub term: u64,
    pub made_unix_s: i64,
    families: Vec<String>,
}

/// A complete, verified backup in memory.
#[derive(Debug)]
pub struct Backup {
    pub header: BackupHeader,
    pub(crate) records: BTreeMap<&'static str, FamilyContents>,
}

/// Backs up a stopped master.
///
/// # Errors
/// See [`BackupError`]. Partial output must be discarded.
pub fn back_up(work_dir: &Path, out: &mut dyn Write) -> Result<BackupHeader, BackupError> {
    let contents = StoreContents::read(work_dir).map_err(BackupError::ReadStore)?;
    if let Some(fault) = contents.faults().into_iter().next() {
        return Err(BackupError::Damaged { fault });
    }

    let StoreContents { registry, applied, log, records, .. } = &contents;
    let has_state = !registry.state.is_empty();
    let header = header(registry.counters.cluster_id.clone(), *applied, log.term, has_state)?;

    let mut writer = Writer::begin(out, &header)?;
    for family in REGISTRY {
        for (key, value) in &records[family] {
            writer.add(family, key, value)?;
        }
    }
    writer.end()?;
    Ok(header)
}

/// Backs up a snapshot of a running leader's store. `term` is its current term.
pub(crate) fn back_up_running(
    store: &Store,
    term: u64,
    out: &mut dyn Write,
) -> Result<(), BackupError> {
    let snapshot = store.snapshot();
    let applied = snapshot.get(META, APPLIED_KEY).map_err(BackupError::Read)?.unwrap_or_default();
    let applied = applied.as_slice().try_into().map_or(0, u64::from_be_bytes);
    let has_state = snapshot.scan(STATE, b"").next().is_some();
    let header = header(cluster_id(store), applied, term, has_state)?;

    let mut writer = Writer::begin(out, &header)?;
    for family in REGISTRY {
        for record in snapshot.scan(family, b"") {
            let (key, value) = record.map_err(BackupError::Read)?;
            writer.add(family, &key, &value)?;
        }
    }
    writer.end()
}

fn header(
    cluster_id: String,
    index: u64,
    term: u64,
    has_state: bool,
) -> Result<BackupHeader, BackupError> {
    if cluster_id.is_empty() || index == 0 {
        return Err(BackupError::NotInitialised);
    }
    let made_unix_s = Clock::start().now().unix_ns / 1_000_000_000;
    let mut families = REGISTRY.map(str::to_owned).to_vec();
    // Format 1 of the file lists this column family only if it has records.
    families.pop_if(|family| family == STATE && !has_state);
    Ok(BackupHeader { mezzo_backup: FORMAT, cluster_id, index, term, made_unix_s, families })
}

struct Writer<'a> {
    out: &'a mut dyn Write,
    digest: Sha256,
    records: u64,
}

impl<'a> Writer<'a> {
    fn begin(out: &'a mut dyn Write, header: &BackupHeader) -> Result<Self, BackupError> {
        let mut writer = Self { out, digest: Sha256::new(), records: 0 };
        let line = serde_json::to_string(header).map_err(|e| BackupError::Write(e.into()))?;
        writer.put(format!("{line}\n").as_bytes())?;
        Ok(writer)
    }

    fn add(&mut self, family: &str, key: &[u8], value: &[u8]) -> Result<(), BackupError> {
        let family_index = REGISTRY.iter().position(|known| *known == family);
        let family_index = family_index.and_then(|family_index| u8::try_from(family_index).ok());
        let lengths = [key, value].map(|bytes| u32::try_from(bytes.len()).ok());
        let (Some(family_index), [Some(key_length), Some(value_length)]) = (family_index, lengths)
        else {
            return Err(BackupError::Write(io::ErrorKind::InvalidData.into()));
        };

        self.put(&[family_index])?;
        self.put(&key_length.to_be_bytes())?;
        self.put(&value_length.to_be_bytes())?;
        self.put(key)?;
        self.put(value)?;
        self.records += 1;
        Ok(())
    }

    fn end(mut self) -> Result<(), BackupError> {
        self.put(&[END_MARKER])?;
        self.put(&self.records.to_be_bytes())?;
        let digest = self.digest.finalize();
        self.out.write_all(&digest).and_then(|()| self.out.flush()).map_err(BackupError::Write)
    }

    fn put(&mut self, bytes: &[u8]) -> Result<(), BackupError> {
        self.digest.update(bytes);
        self.out.write_all(bytes).map_err(BackupError::Write)
    }
}

impl Backup {
    /// Reads the whole file and verifies its checksum.
    ///
    /// # Errors
    /// See [`BackupFileError`].
    pub fn read(path: &Path) -> Result<Self, BackupFileError> {
        let file = File::open(path)
            .map_err(|source| BackupFileError::Read { path: path.to_owned(), source })?;
        let mut reader = Reader { path, input: BufReader::new(file), digest: Sha256::new() };
        let header = reader.header()?;

        let mut records: BTreeMap<&'static str, FamilyContents> =
            REGISTRY.into_iter().map(|family| (family, FamilyContents::new())).collect();
        // Records refer to their column family by its index in the backup's header. Map these
        // indexes by name, because the release that wrote the backup may have listed the families
        // in another order.
        let families: Vec<Option<&'static str>> = header
            .families
            .iter()
            .map(|name| REGISTRY.into_iter().find(|family| family == name))
            .collect();

        let mut count = 0_u64;
        loop {
            let [family_index] = reader.array()?;
            if family_index == END_MARKER {
                break;
            }
            let key_length = u32::from_be_bytes(reader.array()?);
            let value_length = u32::from_be_bytes(reader.array()?);
            let key = reader.bytes(key_length)?;
            let value = reader.bytes(value_length)?;
            let Some(Some(family)) = families.get(usize::from(family_index)) else {
                return Err(reader.damaged("a record belongs to an unknown column family"));
            };
            if let Some(family) = records.get_mut(family) {
                family.insert(key, value);
            }
            count += 1;
        }

        let is_complete = u64::from_be_bytes(reader.array()?) == count;
        let digest: [u8; 32] = reader.digest.clone().finalize().into();
        if !is_complete || reader.array()? != digest {
            return Err(reader.damaged("the file's checksum is wrong"));
        }
        if reader.input.fill_buf().is_ok_and(|rest| !rest.is_empty()) {
            return Err(reader.damaged("the file has extra data after its checksum"));
        }
        Ok(Self { header, records })
    }
}

struct Reader<'a> {
    path: &'a Path,
    input: BufReader<File>,
    digest: Sha256,
}

impl Reader<'_> {
    fn header(&mut self) -> Result<BackupHeader, BackupFileError> {
        let mut line = Vec::new();
        let limited = &mut (&mut self.input).take(HEADER_BYTES_MAX);
        limited.read_until(b'\n', &mut line).map_err(|source| self.read_error(source))?;
        self.digest.update(&line);

        let not_a_backup = || BackupFileError::NotABackup { path: self.path.to_owned() };
        let json: serde_json::Value = serde_json::from_slice(&line).map_err(|_| not_a_backup())?;
        let format = json.get("mezzo_backup").and_then(serde_json::Value::as_u64);
        match format.and_then(|format| u32::try_from(format).ok()) {
            None => Err(not_a_backup()),
            Some(found) if found > FORMAT => {
                Err(BackupFileError::Newer { path: self.path.to_owned(), found })
            }
            Some(_) => serde_json::from_value(json).map_err(|_| not_a_backup()),
        }
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], BackupFileError> {
        let mut bytes = [0; N];
        self.input.read_exact(&mut bytes).map_err(|source| self.read_error(source))?;
        self.digest.update(bytes);
        Ok(bytes)
    }

    /// Reads `length` bytes. A corrupt length cannot allocate more than the file's size.
    fn bytes(&mut self, length: u32) -> Result<Vec<u8>, BackupFileError> {
        let mut bytes = Vec::new();
        let limited = &mut (&mut self.input).take(u64::from(length));
        limited.read_to_end(&mut bytes).map_err(|source| self.read_error(source))?;
        if bytes.len() < length as usize {
            return Err(self.damaged("the file ends too early"));
        }
        self.digest.update(&bytes);
        Ok(bytes)
    }

    fn read_error(&self, source: io::Error) -> BackupFileError {
        if source.kind() == io::ErrorKind::UnexpectedEof {
            return self.damaged("the file ends too early");
        }
        BackupFileError::Read { path: self.path.to_owned(), source }
    }

    fn damaged(&self, reason: &'static str) -> BackupFileError {
        BackupFileError::Damaged { path: self.path.to_owned(), reason }
    }
}
