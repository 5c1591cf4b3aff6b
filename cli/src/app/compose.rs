//! Applies a Compose file: a dry run finds the remaining errors, then the secrets are stored, and
//! then the apps change.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use mezzo_apps_compose::{Message, Options, Translation, translate};
use mezzo_apps_model::api::{self, Apply, PREFIX, Plan};
use mezzo_apps_model::routing::RouterSettings;
use mezzo_apps_model::{App, PathId};
use serde_json::Value;

use super::client::{Client, RequestError};
use super::defaults::Defaults;
use super::deploy::{self, DeployFlags};
use crate::output::failure::{Failure, note, warn};

#[derive(Debug, Default, PartialEq, clap::Args)]
#[command(next_help_heading = "Compose files")]
pub(super) struct ComposeFlags {
    /// Group of the services, below the group of the context's role [default: the file's `name`, or
    /// its directory's name]
    #[arg(long)]
    group: Option<String>,

    /// Also deploy the services of this profile; may be repeated [default: $COMPOSE_PROFILES]
    #[arg(long, value_name = "NAME")]
    profile: Vec<String>,

    /// File with the values of variables; may be repeated [default: .env beside the Compose file]
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,

    /// Remove the group's services that the file no longer has, once the release has succeeded.
    /// Their volumes are kept.
    #[arg(long)]
    prune: bool,
}

pub(super) async fn apply(
    client: &Client,
    path: &Path,
    document: Value,
    template: Apply,
    flags: &ComposeFlags,
    deploy: &DeployFlags,
) -> Result<(), Failure> {
    let statuses = client.statuses(&PathId::root()).await?;
    let stored = Vec::from_iter(statuses.into_iter().map(|status| status.app));

    let mut translation = translate(document, &options(client, path, flags, &stored).await?);
    for warning in &translation.messages.warnings {
        warn(&warning.to_string());
    }

    if !deploy.force && translation.is_unrelated_to(&stored) {
        return Err(Failure::new(format!(
            "the file has none of the services of {}, so it may belong to another project",
            translation.group
        ))
        .hint("choose another name with --group, or confirm with --force"));
    }
    translation.check_volumes(&stored);
    let remove = pruned_apps(stored, &translation, flags.prune);

    let request = |translation: &Translation, dry_run: bool| {
        let services = translation.definitions.iter().map(|service| service.json().clone());
        let definition = Defaults::of(&client.global).complete(services.collect());
        let pending_secrets = translation.secrets.keys().cloned().collect();
        Apply {
            definition,
            dry_run,
            force: deploy.force,
            remove: remove.clone(),
            pending_secrets,
            ..template.clone()
        }
    };

    // A dry run comes first, so that an invalid file stores no secret.
    let plan = check(client, request(&translation, true), &mut translation).await?;
    for message in &translation.messages.notes {
        note(&format!("note: {message}"));
    }

    if deploy.dry_run {
        for file in &translation.uploads {
            note(&format!("would upload {}", file.display()));
        }
        for name in translation.secrets.keys() {
            note(&format!(
                "would store the secret {name}; a new value also replaces the instances that use it"
            ));
        }
    }

    if !translation.secrets.is_empty() {
        pin_secrets(client, &mut translation, &plan, deploy.dry_run).await?;
    }

    deploy::request(
        client,
        &format!("{PREFIX}/apply"),
        request(&translation, deploy.dry_run),
        deploy,
    )
    .await
}

async fn options(
    client: &Client,
    path: &Path,
    flags: &ComposeFlags,
    stored: &[App],
) -> Result<Options, Failure> {
    let directory = directory_of(path).map_err(|error| {
        Failure::from_error(format!("could not find the directory of {}", path.display()), &error)
    })?;
    let environment = std::env::vars_os()
        .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));

    let routers: RouterSettings = client.get(&format!("{PREFIX}/router/settings")).await?;
    let routes = stored.iter().flat_map(|app| &app.mezzo.routes);

    Ok(Options {
        is_dev: client.get::<api::Defaults>(&format!("{PREFIX}/defaults")).await?.dev,
        allowed_ports: Some(routers.tcp_ports),
        routed_ports: routes.filter_map(|route| route.port).collect(),
        directory,
        environment: environment.collect(),
        env_files: flags.env_file.clone(),
        profiles: flags.profile.clone(),
        base: Defaults::of(&client.global).group(),
        group: flags.group.clone(),
    })
}

/// Returns the current directory for stdin and for other pipes.
fn directory_of(file: &Path) -> io::Result<PathBuf> {
    if !file.is_file() {
        return std::env::current_dir();
    }
    let mut directory = std::path::absolute(file)?;
    directory.pop();
    // Only Windows removes `..`, which would hide the directory's name.
    if directory.file_name().is_none() { directory.canonicalize() } else { Ok(directory) }
}

/// Returns the apps to remove. Without `prune`, only warns about them.
fn pruned_apps(stored: Vec<App>, translation: &Translation, prune: bool) -> BTreeSet<PathId> {
    let mut ids = BTreeSet::new();
    for app in stored.into_iter().filter(|app| translation.is_orphan(app)) {
        if prune {
            ids.insert(app.id);
        } else {
            warn(&format!("{} is no longer in the file; --prune removes it", app.id));
        }
    }
    ids
}

/// Sends a dry run, and fails with the errors of both the file and the scheduler.
async fn check(
    client: &Client,
    request: Apply,
    translation: &mut Translation,
) -> Result<Plan, Failure> {
    let outcome = client.submit(&format!("{PREFIX}/apply"), request).await;
    if let Err(RequestError::Refused(_, refusal)) = &outcome {
        for detail in &refusal.details {
            translation.add_error(detail);
        }
    }

    let errors = Vec::from_iter(translation.messages.errors.iter().map(Message::to_string));
    if errors.is_empty() {
        return Ok(outcome?);
    }

    let failure = Failure::new(format!(
        "the file is invalid, so nothing was changed\n  {}",
        errors.join("\n  ")
    ));
    if client.network(&PathId::root()).await.is_ok_and(|network| !network.enabled) {
        return Err(failure.hint(
            "Compose files need images and the cluster network; `mezzo dev` has both only as root",
        ));
    }
    Err(failure)
}

/// Stores the secrets in the roles of their apps, and writes their versions into the definitions. A
/// dry run takes the stored versions, because no call reveals whether a value differs.
async fn pin_secrets(
    client: &Client,
    translation: &mut Translation,
    plan: &Plan,
    dry_run: bool,
) -> Result<(), Failure> {
    let master = client.global.connect().await?;
    for (id, role) in &plan.roles {
        for name in translation.secrets_of(id) {
            let version = if dry_run {
                let found = master.find_secrets(role, std::slice::from_ref(&name)).await?;
                found.versions.into_iter().find(|version| *version != 0)
            } else {
                let stored =
                    master.set_secret(role, &name, translation.secrets[&name].clone()).await?;
                if stored.changed {
                    note(&format!("stored {name}@{} for the role {role}", stored.version));
                }
                Some(stored.version)
            };

            if let Some(version) = version {
                translation.pin_secret(id, &name, version);
            }
        }
    }
    Ok(())
}
