//! The storage of a role, and the variables in which the tasks of its services receive it.

use serde::{Deserialize, Serialize};

use crate::Storage;

/// The storage for the backups of a role. The role's secrets hold its keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RoleStorage {
    pub role: String,
    pub storage: Storage,
    /// The version of the secret [`PASSWORD_SECRET`](Self::PASSWORD_SECRET).
    pub password_version: u64,
    /// The version of the secret [`SECRET_KEY_SECRET`](Self::SECRET_KEY_SECRET).
    pub secret_key_version: u64,
}

/// The value of one of [`RoleStorage::VARIABLES`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StorageValue<'a> {
    Text(&'a str),
    Secret { name: &'static str, version: u64 },
}

impl RoleStorage {
    /// The name of the secret that holds the password of the backups.
    pub const PASSWORD_SECRET: &str = "backup-password";
    /// The name of the secret that holds the secret key of the storage.
    pub const SECRET_KEY_SECRET: &str = "backup-secret-key";

    /// The environment variables in which the tasks of a service receive the storage.
    pub const VARIABLES: [&str; 8] = [
        "STORAGE_BUCKET",
        "STORAGE_PREFIX",
        "STORAGE_ENDPOINT",
        "STORAGE_REGION",
        "STORAGE_CA_CERTIFICATE",
        "STORAGE_ACCESS_KEY",
        "STORAGE_SECRET_KEY",
        "STORAGE_PASSWORD",
    ];

    /// Returns `None` unless `name` is one of [`VARIABLES`](Self::VARIABLES).
    pub fn variable(&self, name: &str) -> Option<StorageValue<'_>> {
        let storage = &self.storage;
        let secret = |name, version| Some(StorageValue::Secret { name, version });

        Some(StorageValue::Text(match name {
            "STORAGE_BUCKET" => &storage.bucket,
            "STORAGE_PREFIX" => &storage.prefix,
            "STORAGE_ENDPOINT" => storage.endpoint_or_default(),
            "STORAGE_REGION" => storage.region.as_deref().unwrap_or_default(),
            "STORAGE_CA_CERTIFICATE" => storage.ca_certificate.as_deref().unwrap_or_default(),
            "STORAGE_ACCESS_KEY" => &storage.access_key,
            "STORAGE_SECRET_KEY" => {
                return secret(Self::SECRET_KEY_SECRET, self.secret_key_version);
            }
            "STORAGE_PASSWORD" => return secret(Self::PASSWORD_SECRET, self.password_version),
            _ => return None,
        }))
    }

    /// Returns whether both storages hold the same snapshots, whatever their keys are.
    pub fn has_place_of(&self, other: &RoleStorage) -> bool {
        let [own, other] = [&self.storage, &other.storage];
        own.endpoint_or_default() == other.endpoint_or_default()
            && (&own.bucket, &own.prefix) == (&other.bucket, &other.prefix)
    }
}
