//! `show`, `versions` and `rm` for a project, and the flags of a release.

use std::collections::BTreeSet;

use hyper::{Method, StatusCode};
use mezzo_apps_model::PathId;
use mezzo_apps_model::api::{AppStatus, VolumeState};
use mezzo_apps_model::backup::SetBackups;
use mezzo_apps_model::project::{Project, Release};
use serde::Serialize;

use super::client::{Client, RequestError};
use super::deploy::{self, DeployFlags, Started};
use super::list::{self, or_dash, relative, word};
use super::{backup_facts, show, volumes};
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

impl Row for Release {
    const HEADINGS: &'static [&'static str] =
        &["RELEASE", "CREATED", "AUTHOR", "OUTCOME", "CHANGES", "MESSAGE"];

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
            output::truncated(&changes, TEXT_CHARS_MAX),
            output::truncated(subject.unwrap_or("-"), TEXT_CHARS_MAX),
        ]
    }
}

/// Removes a group with its apps, jobs and releases. Only `--force` deletes its volumes.
pub(super) async fn remove(
    client: &Client,
    project: &Project,
    flags: &DeployFlags,
) -> Result<(), Failure> {
    let id = &project.id;
    let mut apps = client.members(project).await?;
    let mut listed = volumes::list(client, id).await?;
    listed.retain(|volume| {
        let is_inner = project.inner.iter().any(|inner| volume.app.is_within(inner));
        // The scheduler discards the volume of an import together with its job.
        volume.of_project && volume.state != VolumeState::Incoming && !is_inner
    });
    // A subgroup without apps may have been a project whose removal has kept its volumes.
    let (owned, of_subgroups): (Vec<_>, Vec<_>) = listed.into_iter().partition(|volume| {
        volume.app == *id || apps.iter().any(|status| status.app.volume_project() == volume.app)
    });

    let keeps_volumes = !flags.force && !owned.is_empty();
    let warn_of_force = |failure: Failure| {
        if !keeps_volumes {
            return failure;
        }
        failure.hint(
            "--force also deletes the project's volumes; to keep them, remove each app by its name",
        )
    };
    if !flags.force {
        check_removal(project, &apps).map_err(warn_of_force)?;
    }
    let describe = if flags.force { volumes::deletion } else { volumes::retention };
    let machines = client.machines().await;
    let mut remarks = Vec::from_iter(owned.iter().map(|volume| describe(volume, machines)));
    remarks.extend(of_subgroups.iter().map(|volume| volumes::retention(volume, machines)));

    // Only volumes that no definition mounts can be deleted.
    let delete_volumes = async {
        if owned.is_empty() || keeps_volumes || flags.dry_run {
            return Ok(());
        }
        volumes::delete(client, id, &owned).await.map_err(|error| {
            Failure::from(error).hint(format!(
                "the apps are removed; delete the volumes with `mezzo app volumes rm {id} VOLUME`"
            ))
        })
    };

    // The group stays for the projects inside it.
    if !project.inner.is_empty() {
        // The scheduler refuses to end the backups of a volume that another app still mounts.
        apps.sort_by_key(|status| status.app.mezzo.backup.is_some());
        for AppStatus { app, .. } in &apps {
            deploy::remove_with(client, &app.id, Vec::new(), flags).await.map_err(warn_of_force)?;
        }
        delete_volumes.await?;
        return show::print(
            client,
            &owned,
            &String::from_iter(remarks.into_iter().map(|line| line + "\n")),
        );
    }

    let mut lines = Vec::new();
    for AppStatus { app, .. } in &apps {
        lines.push(format!("{}: remove", app.id));
        if app.is_resident() {
            let volumes = volumes::of_app(client, &app.id).await?;
            let deleted = volumes.iter().filter(|volume| volumes::ends_with_app(volume));
            lines.extend(deleted.map(|volume| volumes::deletion(volume, machines)));
        }
    }
    lines.extend(remarks);
    lines.push(format!("{id}: remove, with the list of its releases"));

    let path = format!("/v2/groups{id}?force={}&cancelDeployments=true", flags.force);
    let started = match Started::request(client, Method::DELETE, &path, flags).await {
        // An earlier removal has left only the volumes.
        Err(RequestError::Refused(StatusCode::NOT_FOUND, _)) => Started::default(),
        answer => answer.map_err(|error| warn_of_force(error.into()))?,
    };
    delete_volumes.await?;
    started.report(client, &lines.join("\n"), flags).await
}

/// Refuses to delete data, or anything but one project.
fn check_removal(
    Project { id, releases, .. }: &Project,
    apps: &[AppStatus],
) -> Result<(), Failure> {
    let refusal = |harm| {
        Failure::new(format!("removing {id} would {harm}"))
            .hint("confirm with --force, or list the effects with --force --dry-run")
    };

    for AppStatus { app, .. } in apps {
        let harm = if app.is_resident() {
            format!("delete the data in the persistent volumes of {}", app.id)
        } else if app.id.parent().as_ref() != Some(id) {
            format!("also remove the apps of its subgroups, such as {}", app.id)
        } else if releases.is_empty() {
            format!("remove apps that were not applied as a project, such as {}", app.id)
        } else {
            continue;
        };
        return Err(refusal(harm));
    }
    Ok(())
}
