//! `mezzo secret ls`.

use serde::Serialize;

use crate::app::list::or_dash;
use crate::arguments::Global;
use crate::output::failure::Failure;
use crate::output::{self, Row, quantity};
use crate::task::list::now_seconds;

#[derive(Serialize)]
struct VersionRow<'a> {
    role: &'a str,
    name: &'a str,
    version: u64,
    created_unix_seconds: u64,
    /// Null in a cluster without authentication.
    author: Option<&'a str>,
    /// True if the leader lacks the key of this version.
    unreadable: bool,
}

impl Row for VersionRow<'_> {
    const HEADINGS: &'static [&'static str] =
        &["ROLE", "NAME", "VERSION", "AGE", "AUTHOR", "PROBLEM"];
    const OPTIONAL_HEADINGS: &'static [&'static str] = &["PROBLEM"];

    fn cells(&self) -> Vec<String> {
        let problem = if self.unreadable { "unreadable: the leader lacks its key" } else { "" };
        vec![
            self.role.to_owned(),
            self.name.to_owned(),
            self.version.to_string(),
            quantity::age((now_seconds() - self.created_unix_seconds as f64).max(0.0)),
            or_dash(self.author.map(str::to_owned)),
            problem.to_owned(),
        ]
    }
}

/// Prints the latest version of each secret, or all versions of the secret `name`.
pub(super) async fn print(
    global: &Global,
    role: Option<&str>,
    name: Option<&str>,
) -> Result<(), Failure> {
    let secrets = global.connect().await?.list_secrets(role).await?;
    let mut rows = Vec::new();
    for secret in secrets.iter().filter(|secret| name.is_none_or(|name| secret.name == name)) {
        let count = if name.is_some() { secret.versions.len() } else { 1 };
        for version in secret.versions.iter().rev().take(count) {
            rows.push(VersionRow {
                role: &secret.role,
                name: &secret.name,
                version: version.version,
                created_unix_seconds: version.created,
                author: Some(version.author.as_str()).filter(|author| !author.is_empty()),
                unreadable: version.unreadable,
            });
        }
    }
    match name {
        Some(name) if rows.is_empty() => Err(Failure::new(format!("found no secret '{name}'"))
            .hint("`mezzo secret ls` lists the names, and `mezzo secret set` stores a secret")),
        _ => output::print(global.output, &rows),
    }
}
