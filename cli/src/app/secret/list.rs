//! `mezzo secret ls`.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::Timestamp;
use mezzo_apps_model::api::{SecretUse, SecretUseKind};
use mezzo_sdk::Master;
use mezzo_sdk::v1::secrets::SecretInfo;
use serde::Serialize;
use tokio::time::{Duration, timeout};

use super::uses;
use crate::app::client::SchedulerFlag;
use crate::app::list::or_dash;
use crate::arguments::Global;
use crate::output::failure::Failure;
use crate::output::{self, Row, quantity};
use crate::task::list::now_seconds;

/// Maximum time for which the list waits for the app scheduler.
const USES_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Serialize)]
struct VersionRow<'a> {
    role: &'a str,
    name: &'a str,
    version: u64,
    created_at: Timestamp,
    #[serde(skip)]
    created_unix_seconds: u64,
    /// Null in a cluster without authentication.
    author: Option<&'a str>,
    /// True if the leader lacks the key of this version.
    unreadable: bool,
    /// The version that routes serve as their certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    served_version: Option<u64>,
}

impl Row for VersionRow<'_> {
    const HEADINGS: &'static [&'static str] =
        &["ROLE", "NAME", "VERSION", "AGE", "AUTHOR", "CERTIFICATE", "PROBLEM"];
    const OPTIONAL_HEADINGS: &'static [&'static str] = &["CERTIFICATE", "PROBLEM"];

    fn cells(&self) -> Vec<String> {
        let problem = if self.unreadable { "unreadable: the leader lacks its key" } else { "" };
        vec![
            self.role.to_owned(),
            self.name.to_owned(),
            self.version.to_string(),
            quantity::age((now_seconds() - self.created_unix_seconds as f64).max(0.0)),
            or_dash(self.author.map(str::to_owned)),
            self.served_version
                .map(|version| format!("routes serve version {version}"))
                .unwrap_or_default(),
            problem.to_owned(),
        ]
    }
}

/// Returns the versions that routes serve as certificates, by role and name.
async fn served_versions(
    global: &Global,
    master: &Master,
    scheduler: &SchedulerFlag,
    secrets: &[SecretInfo],
) -> Result<BTreeMap<(String, String), u64>, Failure> {
    let mut served = BTreeMap::new();
    let Some(client) = uses::find_scheduler(global, master, scheduler).await? else {
        return Ok(served);
    };

    for role in BTreeSet::from_iter(secrets.iter().map(|secret| &secret.role)) {
        for SecretUse { name, version, kind, .. } in uses::of_role(&client, role).await? {
            if let (SecretUseKind::Certificate, Some(version)) = (kind, version) {
                served.insert((role.clone(), name), version);
            }
        }
    }
    Ok(served)
}

/// Prints the latest version of each secret, or all versions of the secret `name`.
pub(super) async fn print(
    global: &Global,
    scheduler: &SchedulerFlag,
    role: Option<&str>,
    name: Option<&str>,
) -> Result<(), Failure> {
    let master = global.connect().await?;
    let mut secrets = master.list_secrets(role).await?;
    // `mezzo backup storage` shows and changes this copy.
    secrets.retain(|secret| secret.name != mezzo_types::BACKUP_STORAGE_SECRET);

    // The list must also work while the app scheduler is down.
    let served = timeout(USES_TIMEOUT, served_versions(global, &master, scheduler, &secrets)).await;
    let served = served.ok().and_then(Result::ok).unwrap_or_default();

    let mut rows = Vec::new();
    for secret in secrets.iter().filter(|secret| name.is_none_or(|name| secret.name == name)) {
        let count = if name.is_some() { secret.versions.len() } else { 1 };
        for version in secret.versions.iter().rev().take(count) {
            rows.push(VersionRow {
                role: &secret.role,
                name: &secret.name,
                version: version.version,
                created_at: output::json::time(version.created as f64),
                created_unix_seconds: version.created,
                author: Some(version.author.as_str()).filter(|author| !author.is_empty()),
                unreadable: version.unreadable,
                served_version: served.get(&(secret.role.clone(), secret.name.clone())).copied(),
            });
        }
    }

    match name {
        Some(name) if rows.is_empty() => Err(Failure::new(format!("found no secret '{name}'"))
            .hint("`mezzo secret ls` lists the names, and `mezzo secret set` stores a secret")),
        _ => output::print(global.output, &rows),
    }
}
