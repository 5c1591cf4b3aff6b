//! Numbers the formats of stored data, and migrates older data. This crate does no I/O.
//!
//! Data without a number has format 1, and each migration adds a format. Data of a newer release is
//! refused, because this release would drop the parts that it does not know.
//!
//! A migration works on plain JSON, so that it keeps its meaning when the types change. Never edit
//! or remove a migration that was released.

use std::collections::BTreeMap;
use std::io;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

const FIRST_FORMAT: u64 = 1;
/// The field of a JSON file that has its number.
const FIELD: &str = "format";

/// The values of a key-value store.
pub type Records = BTreeMap<String, Vec<u8>>;

/// Keys with their new values. `None` deletes a key.
pub type Changes = Vec<(String, Option<Vec<u8>>)>;

/// The history of one kind of stored data.
///
/// The data of every release must open in all later releases. So the schedulers' records, the JSON
/// files of a machine, and the labels and definitions in backups each have a `Format`. The masters'
/// registry has its own mechanism, in `master/core/src/operator/masters/format.rs`.
///
/// # Change stored data
/// 1. Append a migration to the data's `Format`, unless one was added since the last release. Each
///    scheduler has its list in `src/migrations.rs` of its core, and stores the result in one
///    atomic round. A file is migrated whenever it is read, and gets the new number with its next
///    write.
/// 2. Record the new form beside the existing samples, and never edit those. The test of the
///    samples names the command. `cargo xtask law` asks for the new names in a scheduler's records.
/// 3. After a release, add its samples with `tests/conformance/releases/record.sh`, and a test in
///    `tests/e2e/recovery/releases.rs`.
pub struct Format<Data: 'static = Value> {
    migrations: &'static [fn(&mut Data)],
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the data has format {found}, but this release reads only formats up to {newest}; install the \
     release that has written it"
)]
pub struct NewerFormat {
    pub found: u64,
    pub newest: u64,
}

#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error(transparent)]
    Newer(#[from] NewerFormat),
    #[error(transparent)]
    Invalid(#[from] serde_json::Error),
}

impl From<ReadError> for io::Error {
    fn from(error: ReadError) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, error)
    }
}

impl<Data> Format<Data> {
    /// The first migration leads from format 1 to format 2.
    pub const fn new(migrations: &'static [fn(&mut Data)]) -> Format<Data> {
        Format { migrations }
    }

    pub const fn newest(&self) -> u64 {
        FIRST_FORMAT + self.migrations.len() as u64
    }

    /// Runs the migrations that data of the format `found` lacks.
    ///
    /// # Errors
    /// The format is newer than this release. `data` is then unchanged.
    pub fn migrate(&self, found: Option<u64>, data: &mut Data) -> Result<(), NewerFormat> {
        let found = found.unwrap_or(FIRST_FORMAT);
        if found > self.newest() {
            return Err(NewerFormat { found, newest: self.newest() });
        }

        for (migration, result) in self.migrations.iter().zip(FIRST_FORMAT + 1..) {
            if found < result {
                migration(data);
            }
        }
        Ok(())
    }
}

/// A JSON file with one object.
impl Format<Value> {
    /// Reads a file of any earlier format.
    ///
    /// # Errors
    /// The file is from a newer release, or is damaged.
    pub fn read<T: DeserializeOwned>(&self, json: &[u8]) -> Result<T, ReadError> {
        let mut value: Value = serde_json::from_slice(json)?;
        let number = value.as_object_mut().and_then(|fields| fields.remove(FIELD));

        self.migrate(number.map(serde_json::from_value).transpose()?, &mut value)?;
        Ok(serde_json::from_value(value)?)
    }

    /// Like [`read`](Self::read), but returns `None` for a damaged file.
    ///
    /// # Errors
    /// The file is from a newer release.
    pub fn read_if_intact<T: DeserializeOwned>(&self, json: &[u8]) -> Result<Option<T>, ReadError> {
        match self.read(json) {
            Err(ReadError::Invalid(_)) => Ok(None),
            content => content.map(Some),
        }
    }

    /// Returns the content of a file: the newest number, and the fields of `content`.
    pub fn numbered<T: Serialize>(&self, content: T) -> impl Serialize + use<T> {
        Numbered { format: self.newest(), content }
    }
}

#[derive(Serialize)]
struct Numbered<T> {
    format: u64,
    #[serde(flatten)]
    content: T,
}

/// A key-value store with one number for all its records.
impl Format<Records> {
    /// Migrates `records`, whose number is at `key`. The caller must store the returned changes
    /// atomically, and before any other change.
    ///
    /// # Errors
    /// The format is newer than this release. `records` are then unchanged.
    pub fn load(&self, key: &str, records: &mut Records) -> Result<Changes, NewerFormat> {
        let found = records.get(key).and_then(|number| serde_json::from_slice(number).ok());
        if found == Some(self.newest()) {
            return Ok(Changes::new());
        }

        let before = records.clone();
        self.migrate(found, records)?;
        records.insert(key.to_owned(), self.newest().to_string().into_bytes());

        let deleted = before.keys().filter(|key| !records.contains_key(*key));
        let written = records.iter().filter(|(key, value)| before.get(*key) != Some(value));
        let mut changes = Changes::from_iter(deleted.map(|key| (key.clone(), None)));
        changes.extend(written.map(|(key, value)| (key.clone(), Some(value.clone()))));
        Ok(changes)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const FILE: Format = Format::new(&[|file| file["a"] = json!(2), |file| file["b"] = json!(3)]);
    const STORE: Format<Records> = Format::new(&[|records| drop(records.remove("old"))]);

    fn records(pairs: &[(&str, &str)]) -> Records {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), value.as_bytes().to_vec())).collect()
    }

    #[test]
    fn file_gets_only_the_migrations_that_it_lacks() {
        let read = |text: &str| FILE.read::<Value>(text.as_bytes()).unwrap();
        let written = serde_json::to_string(&FILE.numbered(json!({"c": 1}))).unwrap();

        assert_eq!(read("{}"), json!({"a": 2, "b": 3}));
        assert_eq!(read(r#"{"format": 2}"#), json!({"b": 3}));
        assert_eq!(read(&written), json!({"c": 1}));
    }

    #[test]
    fn newer_file_is_not_mistaken_for_a_damaged_file() {
        let error = FILE.read_if_intact::<Value>(br#"{"format": 4}"#).unwrap_err();

        assert!(
            error.to_string().contains("format 4, but this release reads only formats up to 3")
        );
        assert_eq!(FILE.read_if_intact::<Value>(b"{").unwrap(), None);
    }

    #[test]
    fn store_is_migrated_once() {
        let mut stored = records(&[("kept", "a"), ("old", "b")]);

        let changes = STORE.load("format", &mut stored).unwrap();

        assert_eq!(changes, [("old".to_owned(), None), ("format".to_owned(), Some(b"2".to_vec()))]);
        assert_eq!(STORE.load("format", &mut stored).unwrap(), []);
    }

    #[test]
    fn newer_store_stays_as_it_is() {
        let mut stored = records(&[("format", "3"), ("old", "b")]);

        let refusal = STORE.load("format", &mut stored);

        assert_eq!(refusal, Err(NewerFormat { found: 3, newest: 2 }));
        assert_eq!(stored, records(&[("format", "3"), ("old", "b")]));
    }
}
