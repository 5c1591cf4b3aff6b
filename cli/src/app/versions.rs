//! `mezzo app versions` and `mezzo app rollback`.

use hyper::Method;
use mezzo_marathon_model::api::ApplyMode;
use mezzo_marathon_model::{App, AppChange, PathId, Timestamp};
use serde::{Deserialize, Serialize};

use super::client::{Client, RequestError};
use super::deploy::{self, DeployFlags};
use super::list::{or_dash, relative};
use crate::failure::Failure;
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

pub(super) async fn list(client: &Client, id: &PathId) -> Result<(), Failure> {
    let history = history(client, id).await?;
    let rows = history.iter().enumerate().map(|(index, app)| {
        let changes =
            history.get(index + 1).map(
                |old| match &AppChange::between(Some(old), app).fields[..] {
                    [] => "restart".to_owned(),
                    fields => Vec::from_iter(fields.iter().map(deploy::describe_field)).join(", "),
                },
            );
        VersionRow { version: app.version, instances: app.instances, changes }
    });
    output::print(client.global.output, &Vec::from_iter(rows))
}

/// Keeps the number of instances, which follows the load and not the release.
pub(super) async fn roll_back(
    client: &Client,
    id: &PathId,
    to: Option<Timestamp>,
    flags: DeployFlags,
) -> Result<(), Failure> {
    let (status, history) = (client.status(id).await?, history(client, id).await?);
    // Undoing the first deployment would remove the app.
    if let Some(deployment) = status.deployment.filter(|_| to.is_none() && history.len() > 1) {
        let apps = Vec::from_iter(deployment.apps.iter().map(PathId::as_str)).join(", ");
        let (path, action) =
            (format!("/v2/deployments/{}", deployment.id), format!("{apps}: undo the deployment"));
        return deploy::start(client, Method::DELETE, &path, &action, &flags).await;
    }
    // Versions after the start of the current configuration have already been rolled back.
    let is_previous =
        |old: &App| old.version < status.app.config_version() && old.needs_restart(&status.app);
    let is_wanted = |old: &App| to.map_or_else(|| is_previous(old), |to| old.version == to);
    let Some(old) = history.into_iter().find(is_wanted) else {
        let wanted = to.map_or("earlier configuration".to_owned(), |to| format!("version {to}"));
        return Err(Failure::new(format!("{id} has no {wanted}"))
            .hint(format!("`mezzo app versions {id}` lists its versions")));
    };
    let definition = App { instances: status.app.instances, ..old }.to_json(true);
    deploy::apply(client, definition.into(), ApplyMode::Replace, &flags).await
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
