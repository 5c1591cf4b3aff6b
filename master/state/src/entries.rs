//! The key-value store.

use std::collections::BTreeSet;

use mezzo_proto::storage::v1::state_record::Value;
use mezzo_proto::storage::v1::{EntryRecord, LeaseRecord, StateRecord};
use mezzo_proto::v1::state::{Change, Conflict, Entry, List, Response, Write};

use crate::error::{StateError, at_most, require};
use crate::keys::Namespace;
use crate::records::{Allowance, Records, check_commit_size, delete, put};

/// Maximum length of a key; enough for a deep path.
const KEY_BYTES_MAX: usize = 1024;
/// Maximum size of a value: half of an atomic write.
const VALUE_BYTES_MAX: usize = 4 << 20;
/// Maximum number of changes in a write, which limits the time for which it occupies the leader.
const CHANGES_MAX: usize = 65_536;

pub(crate) fn get(records: &Records, namespace: &Namespace, key: &str) -> Option<Entry> {
    to_entry(key, records.get(&namespace.entry(key))?)
}

pub(crate) fn list(records: &Records, namespace: &Namespace, list: &List) -> Response {
    let root = namespace.entry("");
    let prefix = namespace.entry(&list.prefix);
    let (page, more) = records.page(&prefix, &namespace.entry(&list.after));
    let entries =
        page.into_iter().filter_map(|record| to_entry(record.key.strip_prefix(&root)?, record));
    Response { entries: entries.collect(), more, ..Response::default() }
}

pub(crate) fn all(records: &Records, namespace: &Namespace) -> Vec<Entry> {
    let root = namespace.entry("");
    let found = records.scan(&root, "");
    found.filter_map(|record| to_entry(record.key.strip_prefix(&root)?, record)).collect()
}

/// Applies a write. `lease` is the caller's lease; without it, the namespace's lease must be free
/// or expired.
pub(crate) fn write(
    records: &mut Records,
    namespace: &Namespace,
    lease: Option<LeaseRecord>,
    Write { changes, sequence, essential }: Write,
) -> Result<Response, StateError> {
    validate(namespace, &changes)?;

    // A numbered write is applied only once. A retry gets the original response.
    if let Some(lease) = &lease
        && (1..=lease.last_sequence).contains(&sequence)
    {
        if sequence != lease.last_sequence {
            return Err(StateError::OutOfOrder { found: sequence, last: lease.last_sequence });
        }
        return Ok(Response { version: lease.last_version, ..Response::default() });
    }

    let conflict = changes.iter().find_map(|change| conflict_of(records, namespace, change));
    if conflict.is_some() {
        return Ok(Response { conflict, ..Response::default() });
    }

    let (version, revision) = records.next_revision();
    let lease = match lease {
        Some(lease) if sequence > 0 => {
            let lease = LeaseRecord { last_sequence: sequence, last_version: version, ..lease };
            Some(put(namespace.lease(), namespace.principal, Value::Lease(lease)))
        }
        Some(_) => None,
        // Revoke an expired lease. Its holder could otherwise renew it, and continue unaware of
        // this write.
        None => records.get(&namespace.lease()).map(|_| delete(namespace.lease())),
    };

    let changes = changes.into_iter().map(|change| {
        let key = namespace.entry(&change.key);
        match change.value {
            Some(value) => {
                // The shell has encrypted the marked values.
                let entry = EntryRecord { value, version, encrypted: change.encrypt };
                put(key, namespace.principal, Value::Entry(entry))
            }
            None => delete(key),
        }
    });

    let changes = changes.chain(lease).chain([revision]).collect();
    if essential {
        records.commit_with(Some(Allowance::Essential), namespace.principal, changes)?;
    } else {
        records.commit(namespace.principal, changes)?;
    }
    Ok(Response { version, ..Response::default() })
}

fn validate(namespace: &Namespace, changes: &[Change]) -> Result<(), StateError> {
    at_most(CHANGES_MAX, "changes", changes.len())?;
    // Each record repeats the principal, so check before building the records.
    check_commit_size(changes.len() * namespace.principal.len())?;

    let mut keys = BTreeSet::new();
    for change in changes {
        require(!change.key.is_empty(), "key", "must not be empty")?;
        at_most(KEY_BYTES_MAX, "bytes in a key", change.key.len())?;
        at_most(VALUE_BYTES_MAX, "bytes in a value", change.value().len())?;
        require(keys.insert(&change.key), "changes", "a write may change each key only once")?;
    }
    Ok(())
}

fn conflict_of(records: &Records, namespace: &Namespace, change: &Change) -> Option<Conflict> {
    let expected = change.expected_version?;
    let version = get(records, namespace, &change.key).map_or(0, |entry| entry.version);
    (version != expected).then(|| Conflict { key: change.key.clone(), version })
}

fn to_entry(key: &str, record: &StateRecord) -> Option<Entry> {
    let Some(Value::Entry(entry)) = &record.value else { return None };
    Some(Entry {
        key: key.to_owned(),
        value: entry.value.clone(),
        version: entry.version,
        encrypted: entry.encrypted,
        unreadable: None,
    })
}
