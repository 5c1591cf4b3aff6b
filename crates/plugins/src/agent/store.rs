//! The files that let an agent restart without its plugins: `descriptions/PLUGIN` and
//! `containers/ID`.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use mezzo_atomic_file::Draft;
use mezzo_proto::plugin::v1::{Container, DescribeResponse};
use prost::Message;

use super::Isolation;

/// A container with the results of its launch. Omits the environment, which may hold secrets. Field
/// numbers must never change.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Record {
    #[prost(message, required, tag = "1")]
    pub(super) container: Container,
    /// The labels that plugins have set.
    #[prost(btree_map = "string, string", tag = "2")]
    pub(super) labels: BTreeMap<String, String>,
    #[prost(message, required, tag = "3")]
    pub(super) isolation: Isolation,
}

impl Record {
    pub(super) fn new(container: Container) -> Self {
        Record { container, ..Record::default() }
    }
}

/// All methods block. The default stores nothing.
#[derive(Debug, Default)]
pub(super) struct Store(Option<PathBuf>);

const DESCRIPTIONS: &str = "descriptions";
const CONTAINERS: &str = "containers";
/// Subdirectory for files that are being written.
const PARTIAL: &str = "partial";

impl Store {
    pub(super) fn new(directory: &Path) -> Self {
        Store(Some(directory.to_owned()))
    }

    /// Creates the directories, and removes the files that a killed agent did not finish.
    pub(super) fn create(&self) -> io::Result<()> {
        for directory in [DESCRIPTIONS, CONTAINERS, PARTIAL] {
            DirBuilder::new().recursive(true).mode(0o700).create(self.path(directory)?)?;
        }

        for entry in fs::read_dir(self.path(PARTIAL)?)? {
            fs::remove_file(entry?.path())?;
        }
        Ok(())
    }

    pub(super) fn load_description(&self, plugin: &str) -> Option<DescribeResponse> {
        read(&self.path(DESCRIPTIONS).ok()?.join(plugin))
    }

    pub(super) fn save_description(&self, plugin: &str, new: &DescribeResponse) -> io::Result<()> {
        if self.load_description(plugin).as_ref() == Some(new) {
            return Ok(());
        }
        self.draft(plugin, new)?.commit(&self.path(DESCRIPTIONS)?.join(plugin))
    }

    /// Returns the records by container id, and deletes damaged records.
    pub(super) fn load_records(&self) -> BTreeMap<String, Record> {
        let mut records = BTreeMap::new();
        for entry in self.path(CONTAINERS).and_then(fs::read_dir).into_iter().flatten().flatten() {
            let id = entry.file_name().to_string_lossy().into_owned();
            match read::<Record>(&entry.path()).filter(|record| record.container.id == id) {
                Some(record) => drop(records.insert(id, record)),
                None => self.remove_record(&id),
            }
        }
        records
    }

    /// Writes a record without a sync, because a power loss ends the container too.
    pub(super) fn save_record(&self, record: &Record) -> io::Result<()> {
        let id = &record.container.id;
        self.draft(id, record)?.commit_without_sync(&self.path(CONTAINERS)?.join(id))
    }

    pub(super) fn remove_record(&self, id: &str) {
        // If this fails, the next start of the agent removes the file.
        let _ = self.path(CONTAINERS).and_then(|directory| fs::remove_file(directory.join(id)));
    }

    fn draft(&self, name: &str, content: &impl Message) -> io::Result<Draft> {
        let mut draft = Draft::at(&self.path(PARTIAL)?.join(name), 0o666)?;
        draft.write_all(&content.encode_to_vec())?;
        Ok(draft)
    }

    fn path(&self, directory: &str) -> io::Result<PathBuf> {
        Ok(self.0.as_ref().ok_or(io::ErrorKind::NotFound)?.join(directory))
    }
}

fn read<M: Message + Default>(path: &Path) -> Option<M> {
    M::decode(fs::read(path).ok()?.as_slice()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_record_of_first_version() {
        let bytes = b"\n\x03\n\x01c\x12\x06\n\x01k\x12\x01v\x1a\x0a\x12\x08\x18\x01\x20\x07\x28\x02\x30\x01";
        let Record { container, labels, isolation } = Record::decode(&bytes[..]).unwrap();
        assert_eq!((&*container.id, &*labels["k"]), ("c", "v"));
        let device = &isolation.devices[0];
        assert!(device.is_block && device.read_only && (device.major, device.minor) == (7, 2));
    }
}
