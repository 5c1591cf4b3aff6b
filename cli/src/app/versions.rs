//! `mezzo app versions` and `mezzo app rollback`.

use mezzo_apps_model::api::{PREFIX, Rollback};
use mezzo_apps_model::{App, FieldChange, PathId, Timestamp};
use serde::{Deserialize, Serialize};

use super::client::{Client, RequestError};
use super::deploy::{self, DeployFlags, ValueFlags};
use super::list::{or_dash, relative};
use crate::output::failure::Failure;
use crate::output::{self, Row};

/// Width of the column with the changes.
const CHANGES_CHARS_MAX: usize = 100;

#[derive(Serialize)]
struct VersionRow {
    version: Timestamp,
    instances: u32,
    /// The difference to the version before; null for the oldest stored version.
    changes: Option<String>,
}

impl Row for VersionRow {
    const HEADINGS: &'static [&'static str] = &["VERSION", "CREATED", "INSTANCES", "CHANGES"];

    fn cells(&self) -> Vec<String> {
        let changes = output::truncated(&or_dash(self.changes.clone()), CHANGES_CHARS_MAX);
        vec![self.version.to_string(), relative(self.version), self.instances.to_string(), changes]
    }
}

pub(super) async fn list(client: &Client, id: &PathId, flags: &ValueFlags) -> Result<(), Failure> {
    let history = history(client, id).await?;

    let mut rows = Vec::new();
    for (index, app) in history.iter().enumerate() {
        let changes = match history.get(index + 1) {
            Some(old) => Some(changes_since(client, app, old.version, flags).await?),
            None => None,
        };
        rows.push(VersionRow { version: app.version, instances: app.instances, changes });
    }
    output::print(client.global.output, &rows)
}

async fn changes_since(
    client: &Client,
    app: &App,
    from: Timestamp,
    flags: &ValueFlags,
) -> Result<String, RequestError> {
    let query = format!("from={from}&to={}&showValues={}", app.version, flags.show_values);
    let fields: Vec<FieldChange> =
        client.get(&format!("{PREFIX}/difference{}?{query}", app.id)).await?;
    if fields.is_empty() {
        return Ok("restart".to_owned());
    }
    Ok(Vec::from_iter(fields.iter().map(deploy::describe_field)).join(", "))
}

pub(super) async fn roll_back(
    client: &Client,
    id: &PathId,
    version: Option<Timestamp>,
    flags: DeployFlags,
) -> Result<(), Failure> {
    let request = Rollback { version, force: flags.force, dry_run: flags.dry_run };
    deploy::request(client, &format!("{PREFIX}/rollback{id}"), request, &flags).await
}

/// Returns the stored definitions, newest first.
async fn history(client: &Client, id: &PathId) -> Result<Vec<App>, RequestError> {
    #[derive(Deserialize)]
    struct List {
        versions: Vec<Timestamp>,
    }
    let mut history = Vec::new();
    for version in client.get::<List>(&format!("/v2/apps{id}/versions")).await?.versions {
        history.push(client.get(&format!("/v2/apps{id}/versions/{version}?embed=mezzo")).await?);
    }
    Ok(history)
}
