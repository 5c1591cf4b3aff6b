//! The records in the masters' store. `tests/engine/records.jsonl` has samples that every version
//! must read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_format::Records;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::api::{ServiceState, ServiceStatus};
use crate::unmanaged::UNKNOWN_ROLE;
use crate::{Error, Package, RestoreError, Service};

pub(crate) const FRAMEWORK_KEY: &str = "framework/ids";

/// Exists if the masters were ever restored from a backup. Its value is not read.
pub(crate) const RESTORED_KEY: &str = "restored";

/// Prefix of the keys of the records that contain passwords. The name of a service follows each
/// prefix.
pub const SERVICE_PREFIX: &str = "service/";
const PACKAGE_PREFIX: &str = "package/";

/// Marks a service that was unreadable at a restore, and that must be held once it is readable. Its
/// value is not read.
pub(crate) const HOLD_PREFIX: &str = "hold/";

/// Keys with their new values. `None` deletes a key.
pub(crate) type Batch = Vec<(String, Option<Vec<u8>>)>;

/// The records of one service.
#[derive(Default)]
pub(crate) struct ServiceRecords {
    service: Option<Vec<u8>>,
    /// Packages by key.
    packages: BTreeMap<String, Arc<Package>>,
}

impl ServiceRecords {
    pub fn of(service: &Service) -> ServiceRecords {
        let current = &service.definition().package;
        let key = format!("{PACKAGE_PREFIX}{}", service.name());
        let mut packages = BTreeMap::from([(key, Arc::clone(current))]);
        for release in service.releases().by_number.values() {
            if release.package_hash != current.hash {
                let key = earlier_package_key(service.name(), release.package_hash);
                packages.insert(key, Arc::clone(&release.package));
            }
        }
        ServiceRecords { service: Some(encode(service)), packages }
    }

    /// Makes the service's own record differ from every state of the service, so that the record is
    /// written again.
    pub fn invalidate(&mut self) {
        self.service = Some(Vec::new());
    }

    /// Returns the writes that turn the records `old` of the service `name` into these records.
    pub fn changes_since(&self, old: &ServiceRecords, name: &str) -> Batch {
        let mut batch = Batch::new();
        if self.service != old.service {
            batch.push((format!("{SERVICE_PREFIX}{name}"), self.service.clone()));
        }
        for (key, package) in &self.packages {
            if old.packages.get(key).is_none_or(|old| old.hash != package.hash) {
                batch.push((key.clone(), Some(encode(&package.files))));
            }
        }
        for key in old.packages.keys().filter(|key| !self.packages.contains_key(*key)) {
            batch.push((key.clone(), None));
        }
        batch
    }
}

/// A service whose records cannot be read. The scheduler leaves its tasks, volumes and records
/// alone.
pub(crate) struct Unreadable {
    error: RestoreError,
    /// The parameters, if that part of the record is valid JSON.
    parameters: BTreeMap<String, Value>,
    /// The keys of all records of the service.
    keys: Vec<String>,
}

impl Unreadable {
    pub fn is_undecryptable(&self) -> bool {
        matches!(self.error, RestoreError::Undecryptable { .. })
    }

    /// Returns the answer to a command for this service.
    pub fn refusal(&self, name: &str) -> Error {
        match self.error {
            RestoreError::Format { .. } | RestoreError::Newer(_) => {
                Error::Unreadable(name.to_owned())
            }
            RestoreError::Undecryptable { .. } => Error::Undecryptable(name.to_owned()),
        }
    }

    /// Returns the writes that delete the records.
    pub fn into_deletions(self) -> Batch {
        self.keys.into_iter().map(|key| (key, None)).collect()
    }

    /// Returns whether a parameter may name the service `other`.
    pub fn may_use(&self, other: &str) -> bool {
        self.parameters.values().any(|value| value == other)
    }

    pub fn status(&self, name: &str) -> ServiceStatus {
        let role = match self.parameters.get("role").and_then(Value::as_str) {
            Some(parent) => format!("{parent}/{name}"),
            None => UNKNOWN_ROLE.to_owned(),
        };
        // The parser's message can quote a password, so only the log has it.
        let reason = format!("{}; its nodes keep running, but are not restarted", self.error);
        ServiceStatus {
            problems: vec!["its record is unreadable".to_owned()],
            reasons: vec![reason],
            ..ServiceStatus::empty(name, role, ServiceState::Failed)
        }
    }

    pub fn error(&self) -> &RestoreError {
        &self.error
    }
}

pub(crate) fn read_service(
    records: &Records,
    undecryptable_keys: &BTreeSet<String>,
    name: &str,
) -> Result<Service, Unreadable> {
    let key = format!("{SERVICE_PREFIX}{name}");
    let service = if undecryptable_keys.contains(&key) {
        Err(RestoreError::Undecryptable { key: key.clone() })
    } else {
        parse_service(records, &key, name)
    };

    service.map_err(|error| {
        let record: Value = read(records, &key).unwrap_or_default();
        let parameters = record["definition"]["parameters"].as_object().cloned();
        Unreadable {
            error,
            parameters: parameters.into_iter().flatten().collect(),
            keys: keys_of(records, name),
        }
    })
}

/// Includes the marker of a hold, which may be written after the records were read.
fn keys_of(records: &Records, name: &str) -> Vec<String> {
    let earlier_packages = format!("{PACKAGE_PREFIX}{name}/");
    let mut keys =
        Vec::from_iter(records.keys().filter(|key| key.starts_with(&earlier_packages)).cloned());
    keys.extend(
        [SERVICE_PREFIX, PACKAGE_PREFIX, HOLD_PREFIX].map(|prefix| format!("{prefix}{name}")),
    );
    keys
}

fn parse_service(records: &Records, key: &str, name: &str) -> Result<Service, RestoreError> {
    let mut service: Service = read(records, key)?;
    let current: Arc<Package> = Arc::new(read(records, &format!("{PACKAGE_PREFIX}{name}"))?);
    for release in service.releases_mut().by_number.values_mut() {
        release.package = if release.package_hash == current.hash {
            Arc::clone(&current)
        } else {
            Arc::new(read(records, &earlier_package_key(name, release.package_hash))?)
        };
    }
    service.definition_mut().package = current;

    if service.name() != name || !service.fits_package() {
        let source = serde::de::Error::custom("the record does not match its key or its package");
        return Err(RestoreError::Format { key: key.to_owned(), source });
    }
    service.add_first_release();
    Ok(service)
}

fn earlier_package_key(service: &str, hash: u64) -> String {
    format!("{PACKAGE_PREFIX}{service}/{hash:016x}")
}

/// Reads a missing record as `null`.
pub(crate) fn read<T: DeserializeOwned>(records: &Records, key: &str) -> Result<T, RestoreError> {
    serde_json::from_slice(records.get(key).map_or(b"null", |record| &record[..]))
        .map_err(|source| RestoreError::Format { key: key.to_owned(), source })
}

pub(crate) fn encode(record: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(record).expect("the maps of a record should have strings as keys")
}
