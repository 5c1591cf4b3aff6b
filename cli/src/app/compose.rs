//! Applies a Compose file: a dry run finds the remaining errors, then the images are built, the
//! secrets stored and large directories imported, and then the apps change.

mod archive;
mod images;
mod origin;
mod requests;
mod routes;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use mezzo_apps_compose::{DefaultFiles, Options, Translation, translate};
use mezzo_apps_model::api::{self, Apply, PREFIX, PlanSummary};
use mezzo_apps_model::defaults::DefaultSet;
use mezzo_apps_model::project::ComposeFile;
use mezzo_apps_model::{App, PathId, Timestamp};
use mezzo_harms::HarmKind;
use mezzo_sdk::v1::master::response::GetAgents;
use serde_json::Value;

use self::images::ProjectImages;
use self::requests::{Requests, invalid_file};
use self::routes::PublishFlags;
use super::client::Client;
use super::defaults::Defaults;
use super::deploy::{self, DeployFlags};
use super::volumes;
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

    /// File with the values of variables; may be repeated [default: .env beside the first Compose
    /// file]
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,

    #[command(flatten)]
    routes: PublishFlags,

    /// Build each service that has `build`, even if a registry has its `image`. Unchanged sources
    /// keep their images.
    #[arg(long)]
    build: bool,

    /// Remove the group's services that the file no longer has, once the release has succeeded.
    /// Their volumes are kept.
    #[arg(long)]
    prune: bool,

    /// Define the new services without starting them, for example to import their data first.
    /// Running services and jobs stay as they are until the next apply.
    #[arg(long, conflicts_with = "prune")]
    no_start: bool,

    /// Write the local files of a mounted path, such as ./data, into its volume, even if they are
    /// large or a task has changed them; may be repeated.
    #[arg(long, value_name = "PATH")]
    send: Vec<String>,

    /// Send no local files to the volume of a mounted path, now or later; may be repeated. An
    /// existing volume keeps its data.
    #[arg(long, value_name = "PATH")]
    empty: Vec<String>,
}

/// Returns the Compose files to apply without `--file`, and adds their files of variables to
/// `flags`.
pub(super) fn default_files(flags: &mut ComposeFlags) -> Result<Vec<PathBuf>, Failure> {
    let current = std::env::current_dir()
        .map_err(|error| Failure::from_error("could not find the current directory", &error))?;
    let Some(found) = DefaultFiles::find(&current, &shell_variables(), &flags.env_file) else {
        return Err(Failure::new("could not find compose.yaml in this directory or its parents")
            .hint("name a file with --file"));
    };

    flags.env_file = found.env_files;
    Ok(found.compose_files)
}

/// Applies the `documents` of the files at `paths`. Neither list may be empty.
pub(super) async fn apply(
    client: &Client,
    paths: &[PathBuf],
    documents: Vec<Value>,
    template: Apply,
    flags: &ComposeFlags,
    deploy: &DeployFlags,
) -> Result<(), Failure> {
    let mut options = options(client, &paths[0], flags, &template).await?;
    let mut translation = translate_for_cluster(client, &documents, &mut options).await?;

    print_files(paths, &translation);
    for line in translation.messages.warning_lines() {
        warn(&line);
    }
    // Without definitions, all stored services would seem to have been removed.
    if translation.definitions.is_empty() {
        return Err(invalid_file(&translation));
    }

    let stored = &options.apps;
    if !deploy.force {
        check_replaced_volumes(&translation)?;
    }
    translation.check_volumes(stored);

    let mut requests = Requests {
        client,
        template: Apply {
            compose_file: Some(ComposeFile {
                services: translation.ids.clone(),
                is_unnamed: translation.is_unnamed,
                origin: origin::of(&options.directory).await,
            }),
            dry_run: deploy.dry_run,
            force: deploy.force,
            must_start: true,
            defaults: DefaultSet::Compose,
            pending_secrets: translation.secrets.keys().cloned().collect(),
            ..template
        },
        remove: pruned_apps(stored, &translation, flags.prune),
        // Services that do not start yet need no room.
        accepts_wait: deploy.force || flags.no_start,
    };

    // A dry run comes first, so that an invalid file builds nothing, and stores no secret or data.
    let mut images = ProjectImages::default();
    if translation.messages.errors.is_empty() {
        images = ProjectImages::find(client, &translation, stored).await?;
        images.insert_into(&mut translation);
    }
    let mut plan = requests.check(&mut translation).await?;
    requests.template.began_at = plan.planned_at;
    images::print_registry_images(&translation);

    // The other harms depend on the images, and on the services that start.
    requests.confirm(&plan, &[HarmKind::Overwrite]).await?;

    // The new images may declare volumes, ports and checks, which need another dry run.
    if !deploy.dry_run && !images.are_built() {
        images.build(client).await?;
        images.insert_into(&mut translation);
        plan = requests.check(&mut translation).await?;
    }

    if translation.publication.needs_image_ports && images.are_built() {
        options.routing.image_ports = Some(plan.image_ports);
        translation = translate(documents, &options);
        images.insert_into(&mut translation);
        plan = requests.check(&mut translation).await?;
    }

    if !flags.no_start {
        requests.confirm(&plan, &HarmKind::ALL).await?;
    }
    if deploy.dry_run {
        images.print_missing();
        print_uploads(&translation);
    }
    routes::print(&translation, &options.routing);
    if !translation.secrets.is_empty() {
        pin_secrets(client, &mut translation, &plan, deploy.dry_run).await?;
    }

    release(&requests, &translation, &plan, &options, flags, deploy).await
}

/// Imports the large directories of a checked file, and deploys its definitions.
async fn release(
    requests: &Requests<'_>,
    translation: &Translation,
    plan: &PlanSummary,
    options: &Options,
    flags: &ComposeFlags,
    deploy: &DeployFlags,
) -> Result<(), Failure> {
    let client = requests.client;
    let unstarted = translation.unstarted(&options.apps);
    if !deploy.dry_run && !translation.imports.is_empty() {
        // The scheduler needs the definitions to choose an agent that suits the services.
        if !unstarted.is_empty() {
            client.submit(&format!("{PREFIX}/apply"), requests.part(&unstarted)).await?;
        }
        for import in &translation.imports {
            archive::send(client, &translation.group, plan.roles.values().next(), import).await?;
        }
    }

    if !flags.no_start {
        deploy::apply(client, requests.whole(translation), deploy).await?;
        if !deploy.waits() && !deploy.dry_run && !options.routing.added.is_empty() {
            routes::print_urls(client, translation).await?;
        }
        if deploy.waits()
            && let Err(failure) = check_deliveries(client, translation).await
        {
            warn(&format!("could not check that the local changes have arrived: {failure}"));
        }
        return Ok(());
    }

    if !unstarted.is_empty() {
        deploy::apply(client, requests.part(&unstarted), deploy).await?;
    }
    note("no service or job was started or updated; apply the file without --no-start for that");
    Ok(())
}

/// Translates a file, and translates it again with the cluster's answers if it has questions.
async fn translate_for_cluster(
    client: &Client,
    documents: &[Value],
    options: &mut Options,
) -> Result<Translation, Failure> {
    let first = translate(documents.to_vec(), options);
    // The list of agents can be long, and few files need it.
    let needs_agents = first.has_host_paths || !first.publication.agent_ports.is_empty();
    let needs_routers =
        !first.publication.router_ports.is_empty() || !options.routing.added.is_empty();
    let needs_registries = first.registry_images.iter().any(|image| image.needs_check);
    if first.definitions.is_empty() || !(needs_agents || needs_routers || needs_registries) {
        return Ok(first);
    }

    if needs_agents {
        add_agents(client, &first, options).await?;
    }
    if needs_routers {
        options.routing.project = routes::ask_scheduler(client, &first).await?;
    }
    let second = translate(documents.to_vec(), options);

    // The name of an image may be wrong in an invalid file, for example without its variables.
    if !needs_registries || !second.messages.errors.is_empty() {
        return Ok(second);
    }
    images::ask_registries(client, &second, options).await?;
    Ok(translate(documents.to_vec(), options))
}

/// Warns of the volumes that have refused their files. The scheduler learns of that only later.
async fn check_deliveries(client: &Client, translation: &Translation) -> Result<(), Failure> {
    if translation.updated_volumes.is_empty() {
        return Ok(());
    }
    let mut updated = volumes::of_project(client, &translation.group).await?;
    updated.retain(|volume| {
        volume.state.is_current() && translation.updated_volumes.contains(&volume.name)
    });

    let master = client.global.connect().await?;
    let mut changed = BTreeSet::new();
    for agent in master.agents().await?.agents {
        if updated.iter().any(|volume| volume.host == agent.agent_info.hostname) {
            let stored = master.agent(&agent).await?.volumes().await?.into_iter();
            changed.extend(
                stored.filter(|volume| volume.delivered_files_changed).map(|volume| volume.name),
            );
        }
    }

    // The task's change may also have followed the delivery.
    for api::Volume { name, .. } in updated.iter().filter(|volume| changed.contains(&volume.id)) {
        warn(&format!(
            "{name} is data, because a task has changed its files, so the local changes may not \
             have arrived; `--send {name}` sends the local files"
        ));
    }
    Ok(())
}

fn check_replaced_volumes(translation: &Translation) -> Result<(), Failure> {
    if let Some(import) = translation.imports.iter().find(|import| import.replaces_data) {
        return Err(Failure::new(format!(
            "{} does not fit into a release, so --send would replace its whole volume",
            import.volume
        ))
        .hint("remove --send, or confirm with --force; the replaced volume is kept"));
    }
    Ok(())
}

/// Names the Compose files if there are several, because the user may not have named them all.
fn print_files(paths: &[PathBuf], translation: &Translation) {
    let current = std::env::current_dir().unwrap_or_default();
    let mut names = Vec::new();
    for path in paths.iter().chain(&translation.referenced_files) {
        let name = path.strip_prefix(&current).unwrap_or(path).display().to_string();
        if !names.contains(&name) {
            names.push(name);
        }
    }

    if names.len() > 1 {
        note(&format!("read {}", names.join(", ")));
    }
}

fn print_uploads(translation: &Translation) {
    for file in &translation.uploads {
        note(&format!("would upload {}", file.display()));
    }
    for name in translation.secrets.keys() {
        note(&format!(
            "would store the secret {name}; a new value also replaces the instances that use it"
        ));
    }
}

async fn options(
    client: &Client,
    path: &Path,
    flags: &ComposeFlags,
    request: &Apply,
) -> Result<Options, Failure> {
    let directory = directory_of(path).map_err(|error| {
        Failure::from_error(format!("could not find the directory of {}", path.display()), &error)
    })?;

    let statuses = client.statuses(&PathId::root()).await?;
    let apps = Vec::from_iter(statuses.into_iter().map(|status| status.app));

    Ok(Options {
        is_dev: client.get::<api::Defaults>(&format!("{PREFIX}/defaults")).await?.dev,
        routing: flags.routes.routing(),
        directory,
        environment: shell_variables(),
        env_files: flags.env_file.clone(),
        profiles: flags.profile.clone(),
        base: Defaults::of(&client.global).group(),
        group: flags.group.clone(),
        apps,
        volumes: volumes::list(client, &PathId::root()).await?,
        allowed_host_paths: None,
        lacks_agents: false,
        send: flags.send.clone(),
        empty: flags.empty.clone(),
        build: flags.build,
        missing_images: BTreeSet::new(),
        pull: request.pull.clone(),
        now: Timestamp::default().plus(UNIX_EPOCH.elapsed().unwrap_or_default()),
    })
}

fn shell_variables() -> BTreeMap<String, String> {
    std::env::vars_os()
        .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
        .collect()
}

async fn add_agents(
    client: &Client,
    translation: &Translation,
    options: &mut Options,
) -> Result<(), Failure> {
    let GetAgents { agents, recovered_agents, unreachable_agents, .. } =
        client.global.connect().await?.agents().await?;
    options.lacks_agents =
        agents.is_empty() || !recovered_agents.is_empty() || !unreachable_agents.is_empty();
    routes::check_agents(&agents, translation, &mut options.routing);

    let paths = agents.into_iter().map(|agent| agent.agent_info.allowed_host_paths);
    options.allowed_host_paths = Some(paths.collect());
    Ok(())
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
fn pruned_apps(stored: &[App], translation: &Translation, prune: bool) -> BTreeSet<PathId> {
    let orphans = stored.iter().filter(|app| translation.is_orphan(app));
    let ids = BTreeSet::from_iter(orphans.map(|app| app.id.clone()));
    if prune || ids.is_empty() {
        return ids;
    }

    let names = Vec::from_iter(ids.iter().map(PathId::as_str)).join(", ");
    warn(&format!("no longer in the file: {names}; --prune removes such services"));
    BTreeSet::new()
}

/// Stores the secrets in the roles of their apps, and writes their versions into the definitions. A
/// dry run takes the stored versions, because no call reveals whether a value differs.
async fn pin_secrets(
    client: &Client,
    translation: &mut Translation,
    plan: &PlanSummary,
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
