//! `mezzo app versions` and `mezzo app rollback`.

use mezzo_apps_model::api::{PREFIX, Rollback, Version};
use mezzo_apps_model::project::Outcome;
use mezzo_apps_model::{App, FieldChange, PathId, Timestamp};
use serde::Serialize;

use super::Name;
use super::client::{Client, RequestError};
use super::deploy::{self, DeployFlags, ValueFlags};
use super::list::{or_dash, relative, word};
use super::project::{self, MessageFlag};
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
    /// The project's release that has created the version.
    release: Option<u64>,
    author: Option<String>,
    outcome: Option<Outcome>,
    /// True if no agent keeps a built image of the version.
    image_gone: bool,
}

impl Row for VersionRow {
    const HEADINGS: &'static [&'static str] =
        &["VERSION", "CREATED", "INSTANCES", "RELEASE", "AUTHOR", "OUTCOME", "IMAGE", "CHANGES"];
    const OPTIONAL_HEADINGS: &'static [&'static str] = &["RELEASE", "AUTHOR", "OUTCOME", "IMAGE"];

    fn cells(&self) -> Vec<String> {
        let changes = output::truncated(&or_dash(self.changes.clone()), CHANGES_CHARS_MAX);
        vec![
            self.version.to_string(),
            relative(self.version),
            self.instances.to_string(),
            self.release.map(|number| number.to_string()).unwrap_or_default(),
            self.author.clone().unwrap_or_default(),
            self.outcome.map(word).unwrap_or_default(),
            project::image_cell(self.image_gone),
            changes,
        ]
    }
}

pub(super) async fn list(client: &Client, id: &PathId, flags: &ValueFlags) -> Result<(), Failure> {
    let releases = match client.project(id).await? {
        Some(found) if found.id == *id => return project::versions(client, &found),
        holder => holder.unwrap_or_default().releases,
    };

    let versions: Vec<Version> = client.get(&format!("{PREFIX}/versions{id}")).await?;
    let mut history: Vec<App> = Vec::new();
    for Version { version, .. } in &versions {
        history.push(client.get(&format!("/v2/apps{id}/versions/{version}?embed=mezzo")).await?);
    }

    let mut rows = Vec::new();
    for (index, (app, Version { failed, image_gone, .. })) in
        history.iter().zip(&versions).enumerate()
    {
        let changes = match history.get(index + 1) {
            Some(old) => Some(changes_since(client, app, old.version, flags).await?),
            None => None,
        };
        let release = releases.iter().find(|release| release.time == app.version);
        rows.push(VersionRow {
            version: app.version,
            instances: app.instances,
            changes,
            release: release.map(|release| release.number),
            author: release.and_then(|release| release.author.clone()),
            outcome: release.map(|release| release.outcome).or(failed.then_some(Outcome::Failed)),
            image_gone: *image_gone,
        });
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

#[derive(Debug, clap::Args)]
pub(super) struct RollbackArguments {
    #[command(flatten)]
    app: Name,
    /// Number of a project's release, or version of an app, from `mezzo app versions` [default: the
    /// last other release that worked]
    #[arg(long, value_name = "RELEASE", value_parser = parse_target)]
    to: Option<Target>,
    /// Also return the apps of a project whose data a later release has used.
    #[arg(long)]
    with_data: bool,
    #[command(flatten)]
    message: MessageFlag,
    #[command(flatten)]
    deploy: DeployFlags,
}

#[derive(Clone, Copy, Debug)]
enum Target {
    Release(u64),
    Version(Timestamp),
}

fn parse_target(text: &str) -> Result<Target, &'static str> {
    if let Ok(number) = text.parse() {
        return Ok(Target::Release(number));
    }
    text.parse()
        .map(Target::Version)
        .or(Err("must be a number or a time from `mezzo app versions`"))
}

pub(super) async fn roll_back(
    client: &Client,
    arguments: RollbackArguments,
) -> Result<(), Failure> {
    let RollbackArguments { app, to, with_data, message: MessageFlag { message }, deploy } =
        arguments;
    let mut request = Rollback {
        with_data,
        message,
        force: deploy.force,
        dry_run: deploy.dry_run,
        ..Rollback::default()
    };
    match to {
        Some(Target::Release(number)) => request.release = Some(number),
        Some(Target::Version(version)) => request.version = Some(version),
        None => {}
    }
    deploy::request(
        client,
        &format!("{PREFIX}/rollback{}", app.find(client).await?),
        request,
        &deploy,
    )
    .await
}
