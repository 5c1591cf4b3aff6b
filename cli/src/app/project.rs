//! `show` and `versions` for a project, and the flags of a release.

use std::collections::BTreeSet;

use mezzo_apps_model::PathId;
use mezzo_apps_model::api::AppStatus;
use mezzo_apps_model::backup::SetBackups;
use mezzo_apps_model::project::{Project, Release};
use serde::Serialize;

use super::client::Client;
use super::list::{self, or_dash, relative, word};
use super::{backup_facts, show};
use crate::output::failure::Failure;
use crate::output::{self, Row, terminal};

/// Width of the columns with the changes and the message.
const TEXT_CHARS_MAX: usize = 60;

#[derive(Debug, Default, clap::Args)]
pub(super) struct MessageFlag {
    /// Message of the release, which `mezzo app versions` shows for the project.
    #[arg(short, long, value_name = "TEXT")]
    pub(super) message: Option<String>,
}

#[derive(Debug, Default, clap::Args)]
pub(super) struct PullFlag {
    /// Take the images that the tags name now. Apps with data keep their images unless they are
    /// named, as in --pull=db.
    #[arg(long, value_name = "APP", num_args = 0.., require_equals = true, value_delimiter = ',')]
    pull: Option<Vec<String>>,
}

impl PullFlag {
    /// Returns the field `pull` of a request.
    pub(super) fn names(&self) -> Option<BTreeSet<String>> {
        self.pull.clone().map(BTreeSet::from_iter)
    }
}

/// The JSON of `mezzo app show PROJECT`.
#[derive(Serialize)]
struct ProjectStatus<'a> {
    id: &'a PathId,
    release: Option<&'a Release>,
    apps: &'a [AppStatus],
    backups: &'a [SetBackups],
}

pub(super) async fn show(client: &Client, project: &Project) -> Result<(), Failure> {
    let apps = client.members(project).await?;
    let mut backups = backup_facts::fetch(client, &project.id).await?;
    backups.retain(|backups| backups.set.apps.iter().any(|app| project.holds(app)));
    let release = project.releases.first();

    let mut facts = vec![("Project:", project.id.to_string())];
    if let Some(release) = release {
        let Release { number, outcome, time, author, message, .. } = release;
        let author = author.as_ref().map(|author| format!(" by {author}")).unwrap_or_default();
        facts.push((
            "Release:",
            format!("{number}, {}, {}{author}", word(outcome), relative(*time)),
        ));
        facts.extend(message.clone().map(|message| ("Message:", message)));
        facts.extend(release.returns_to.map(|target| ("Went back to:", target.to_string())));
        facts.extend(project.rollback_target.map(|target| ("Rollback to:", target.to_string())));

        let undone = project.releases.iter().filter(|other| other.returned_by == Some(*number));
        for failed in undone.chain([release]) {
            facts.extend(
                failed
                    .reason
                    .clone()
                    .map(|reason| ("Failure:", format!("release {}: {reason}", failed.number))),
            );
        }
        facts.extend(release.warnings.iter().map(|warning| ("Warning:", warning.clone())));
    }
    for stay in apps.iter().flat_map(|status| &status.stayed) {
        facts.push(("Stayed:", stay.summary.clone()));
    }
    facts.extend(backup_facts::facts(&backups));

    let lines =
        facts.iter().map(|(label, value)| format!("{label:<14}{}\n", terminal::escape_name(value)));
    let text = format!("{}\n{}", String::from_iter(lines), list::tables(&apps));
    let status = ProjectStatus { id: &project.id, release, apps: &apps, backups: &backups };
    show::print(client, &status, &text)
}

pub(super) fn versions(client: &Client, project: &Project) -> Result<(), Failure> {
    let mut notes = Vec::new();
    for Release { number, reason, stayed, warnings, .. } in &project.releases {
        let sentences =
            reason.iter().chain(stayed.values().map(|stay| &stay.summary)).chain(warnings);
        notes.extend(sentences.map(|text| format!("{number}: {}\n", terminal::escape_name(text))));
    }

    let mut text = output::table(&project.releases);
    if !notes.is_empty() {
        text += &format!("\n{}", notes.concat());
    }
    show::print(client, &project.releases, &text)
}

/// Returns the cell of the column `IMAGE`, which appears only if an image is gone.
pub(super) fn image_cell(is_gone: bool) -> String {
    if is_gone { "gone".to_owned() } else { String::new() }
}

impl Row for Release {
    const HEADINGS: &'static [&'static str] =
        &["RELEASE", "CREATED", "AUTHOR", "OUTCOME", "IMAGE", "CHANGES", "MESSAGE"];
    const OPTIONAL_HEADINGS: &'static [&'static str] = &["IMAGE"];

    fn cells(&self) -> Vec<String> {
        let apps = self.apps.iter().map(|(id, app)| {
            let sign = match (app.before, app.after) {
                (None, _) => "+",
                (_, None) => "-",
                _ => "",
            };
            format!("{sign}{}", id.segments().next_back().unwrap_or_default())
        });
        let target = self.returns_to.map(|number| format!("back to {number}:"));
        let changes = Vec::from_iter(target.into_iter().chain(apps)).join(" ");
        let subject = self.message.as_ref().and_then(|message| message.lines().next());

        vec![
            self.number.to_string(),
            relative(self.time),
            or_dash(self.author.clone()),
            word(self.outcome),
            image_cell(self.image_gone),
            output::truncated(&changes, TEXT_CHARS_MAX),
            output::truncated(subject.unwrap_or("-"), TEXT_CHARS_MAX),
        ]
    }
}
