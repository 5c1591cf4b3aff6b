//! The entries in the key-value store. They are on disk, so their keys must never change.
//!
//! | key | value, in a `SecretRecord` |
//! |---|---|
//! | `key/ID` | `DataKeyRecord` |
//! | `version/ROLE NAME@VERSION` | `SecretVersionRecord`; a space separates, because roles and names contain `/` |
//! | `floor/TOP_LEVEL_ROLE` | `VersionFloorRecord` |

use mezzo_master_state::State;
use mezzo_proto::storage::v1::secret_record::Record;
use mezzo_proto::storage::v1::{SecretRecord, SecretVersionRecord};
use mezzo_proto::v1::state::{self, Call, Write, call};
use prost::Message;

use crate::keyring::Keyring;
use crate::{KeyError, MasterKey};

/// The namespace of the entries. The state API must refuse it to all callers.
pub const SECRETS_NAMESPACE: &str = "mezzo.secrets";
/// The principal whose quota the entries use.
pub(crate) const OWNER: &str = "(secrets)";

#[derive(Debug)]
pub(crate) enum Change {
    Put(Record),
    Delete(SecretVersionRecord),
}

/// Returns the call that stores `changes` atomically.
pub(crate) fn write_call(changes: &[Change]) -> Call {
    let adds_value = |change: &Change| {
        matches!(
            change,
            Change::Put(Record::Version(record)) if record.ciphertext.is_some()
        )
    };
    let write = Write {
        changes: changes.iter().map(encode).collect(),
        // A leaked value must be removable while the disk is full.
        essential: !changes.iter().any(adds_value),
        sequence: 0,
    };
    Call { namespace: SECRETS_NAMESPACE.to_owned(), epoch: 0, call: Some(call::Call::Write(write)) }
}

fn encode(change: &Change) -> state::Change {
    let key = match change {
        Change::Put(Record::DataKey(key)) => format!("key/{}", key.id),
        Change::Put(Record::Floor(floor)) => format!("floor/{}", floor.top_level_role),
        Change::Put(Record::Version(record)) | Change::Delete(record) => {
            format!("version/{} {}@{}", record.role, record.name, record.version)
        }
    };
    let value = match change {
        Change::Put(record) => {
            Some(SecretRecord { record: Some(record.clone()) }.encode_to_vec().into())
        }
        Change::Delete(_) => None,
    };
    state::Change { key, value, ..state::Change::default() }
}

/// Reads all records. Their ciphertexts share the memory of `state`.
pub(crate) fn read(state: &State) -> Vec<Record> {
    let mut records = Vec::new();
    for entry in state.entries(OWNER, SECRETS_NAMESPACE) {
        match SecretRecord::decode(entry.value) {
            Ok(SecretRecord { record: Some(record) }) => records.push(record),
            _ => tracing::error!(key = entry.key, "skipped a damaged record of the secret store"),
        }
    }
    records
}

/// Checks that a master with `key` can decrypt the values in `state`.
///
/// # Errors
/// The state has a data key, and `key` is missing or wrong.
pub fn check_key(state: &State, key: Option<MasterKey>) -> Result<(), KeyError> {
    let mut keyring = Keyring::new(key);
    for record in read(state) {
        if let Record::DataKey(data_key) = record {
            keyring.insert(&data_key);
        }
    }
    if keyring.is_empty() { Ok(()) } else { keyring.check() }
}
