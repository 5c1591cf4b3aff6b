//! Records of the containers that API callers launch. No such container survives a reboot, so the
//! records are files in the runtime directory, and need no sync. Later releases read them: never
//! change or reuse a protobuf tag.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use mezzo_atomic_file::Draft;
use mezzo_authorization::Object;
use mezzo_proto::storage::v1::ContainerRecord;
use mezzo_types::Principal;
use prost::Message;

use super::Termination;

/// The task, executor or standalone container at the top of a tree of containers.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Owner {
    #[prost(string, tag = "1")]
    pub(crate) framework: String,
    #[prost(string, tag = "2")]
    pub(crate) executor: String,
    #[prost(string, tag = "3")]
    pub(crate) principal: String,
    #[prost(string, tag = "4")]
    pub(crate) role: String,
    /// The user for the ACLs: `root` if the container has the privileges of root.
    #[prost(string, tag = "5")]
    pub(crate) user: String,
    #[prost(bool, tag = "6")]
    pub(crate) is_standalone: bool,
    /// True if no user of the task or executor has privileges on the host.
    #[prost(bool, tag = "7")]
    pub(crate) is_unprivileged: bool,
    /// The services whose endpoints the task, its pod or its executor has received.
    #[prost(string, repeated, tag = "8")]
    pub(crate) services: Vec<String>,
}

impl Owner {
    /// Describes the container for the ACLs.
    pub(crate) fn object(&self) -> Object<'_> {
        Object::new(&self.user, &self.role).unprivileged(self.is_unprivileged)
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Record {
    /// The id that the caller chose, with dots between its levels.
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(message, required, tag = "2")]
    pub(crate) owner: Owner,
    /// Principal of the caller; empty without authentication.
    #[prost(string, tag = "3")]
    pub(crate) caller: String,
    /// The container ends with its caller's connection.
    #[prost(bool, tag = "4")]
    pub(crate) is_session: bool,
    #[prost(message, required, tag = "5")]
    pub(crate) container: ContainerRecord,
    /// Set once the container is destroyed.
    #[prost(message, optional, tag = "6")]
    pub(crate) termination: Option<Termination>,
    /// Set before the container is destroyed, because that erases the evidence of how it ended.
    #[prost(message, optional, tag = "7")]
    pub(crate) pending_termination: Option<Termination>,
}

impl Record {
    /// Returns false for a session that runs directly in its parent. Such a record is never stored.
    pub(crate) fn has_container(&self) -> bool {
        !self.container.container_id.is_empty()
    }

    pub(super) fn creator(&self) -> Option<Principal> {
        Principal::non_empty(&self.caller)
    }
}

/// Failure to read the records of nested and standalone containers.
#[derive(Debug, thiserror::Error)]
#[error(
    "could not read {path}; fix the cause, or delete it to give up the containers that it describes"
)]
pub struct ReadRecordsError {
    path: PathBuf,
    source: io::Error,
}

/// The directory of the records. All methods block briefly.
#[derive(Debug)]
pub(super) struct Records(PathBuf);

impl Records {
    pub(super) fn new(runtime_dir: &Path) -> Records {
        Records(runtime_dir.join("nested"))
    }

    /// Creates or replaces a record atomically.
    pub(super) fn put(&self, record: &Record) -> io::Result<()> {
        let temporary = self.0.join(format!(".{}", record.container.container_id));
        fs::create_dir_all(&self.0)?;
        let mut draft = Draft::at(&temporary, 0o666)?;
        draft.write_all(&record.encode_to_vec())?;
        draft.commit_without_sync(&self.path(record))
    }

    pub(super) fn delete(&self, record: &Record) {
        if record.has_container() {
            delete(&self.path(record));
        }
    }

    /// Returns the records of this boot, and deletes all other files.
    ///
    /// Fails if a file cannot be read. Without the record, the agent would destroy a running
    /// container as an orphan.
    pub(super) fn load(&self, boot_id: &str) -> Result<Vec<Record>, ReadRecordsError> {
        let failed = |path: &Path, source| ReadRecordsError { path: path.to_owned(), source };
        let entries = match self.0.read_dir() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(|error| failed(&self.0, error))?,
        };

        let mut records = Vec::new();
        for entry in entries {
            let path = entry.map_err(|error| failed(&self.0, error))?.path();
            let bytes = fs::read(&path).map_err(|error| failed(&path, error))?;
            match Record::decode(bytes.as_slice()) {
                Ok(record) if record.container.boot_id == boot_id && self.path(&record) == path => {
                    records.push(record);
                }
                Ok(_) => delete(&path),
                // A power loss can leave such a file, and must not keep the agent from starting.
                Err(error) => {
                    tracing::warn!(?path, %error, "deleting a corrupt record of a nested container");
                    delete(&path);
                }
            }
        }
        Ok(records)
    }

    fn path(&self, record: &Record) -> PathBuf {
        self.0.join(&record.container.container_id)
    }
}

fn delete(path: &Path) {
    if let Err(error) = fs::remove_file(path)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(?path, %error, "could not delete the record of a nested container");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nested::exited;

    #[test]
    fn reads_the_first_format_and_drops_records_of_other_boots() {
        let bytes = b"\x0a\x01n\x12\x11\x0a\x01f\x12\x01e\x1a\x01p\x22\x01r\x2a\x01u\x30\x01\x1a\x01c\x20\x01\
                      \x2a\x06\x0a\x01i\x22\x01b\x32\x04\x08\x00\x10\x02";
        let [name, framework, executor, principal, role, user, caller, container_id, boot_id] =
            ["n", "f", "e", "p", "r", "u", "c", "i", "b"].map(String::from);
        let owner = Owner {
            framework,
            executor,
            principal,
            role,
            user,
            is_standalone: true,
            is_unprivileged: false,
            services: Vec::new(),
        };
        let container = ContainerRecord { container_id, boot_id, ..Default::default() };
        let record = Record {
            name,
            owner,
            caller,
            is_session: true,
            container,
            termination: Some(exited(0)),
            pending_termination: None,
        };

        let directory = tempfile::tempdir().unwrap();
        let records = Records(directory.path().to_owned());
        fs::write(directory.path().join("i"), bytes).unwrap();
        assert_eq!(records.load("b").unwrap(), [record]);
        assert_eq!(records.load("another").unwrap(), []);
        assert_eq!(records.load("b").unwrap(), []);
    }

    #[test]
    fn keeps_unreadable_record_and_deletes_corrupt_record() {
        let directory = tempfile::tempdir().unwrap();
        let records = Records::new(directory.path());
        assert_eq!(records.load("b").unwrap(), []);

        // Not even root can read a link whose target is missing.
        let link = records.0.join("i");
        let target = directory.path().join("target");
        fs::create_dir(&records.0).unwrap();
        std::os::unix::fs::symlink(&target, &link).unwrap();
        assert_eq!(records.load("b").unwrap_err().path, link);
        assert!(link.is_symlink());

        fs::write(target, b"\xff").unwrap();
        assert_eq!(records.load("b").unwrap(), []);
        assert!(!link.is_symlink());
    }
}
