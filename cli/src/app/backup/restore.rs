//! `mezzo app restore`.

use std::collections::{BTreeMap, BTreeSet};

use hyper::Method;
use mezzo_apps_model::api::PREFIX;
use mezzo_apps_model::backup::{DataSet, Operation, StartRestore};
use mezzo_apps_model::{App, PathId};
use mezzo_backups::{Repository, SnapshotId};
use serde::de::DeserializeOwned;
use serde_json::json;

use super::archive::Archive;
use super::definitions::{Definitions, awaits_restore};
use super::found::{self, Found, overrule};
use super::history::{History, volume_names};
use super::scope::{Scope, mounts_any};
use super::selection::{Choice, Selection};
use super::{RoleFlag, moves, operations};
use crate::app::client::{Client, RequestError};
use crate::app::defaults::RelativeId;
use crate::app::deploy::WaitFlags;
use crate::app::{Name, progress, show, volumes};
use crate::output::failure::{Failure, note, warn};

#[derive(Debug, clap::Args)]
#[command(after_help = "\
The apps keep running until the new volumes are complete, and then restart on them. If NAME has no \
apps, they are created from the definitions in the backup. While only some volumes are lost, only \
those are restored.

Examples:
  mezzo app restore shop/db --wait
  mezzo app restore shop --backup 12 --wait
  mezzo app restore shop/db --snapshot 3f2a --wait
  mezzo app restore staging --from shop --wait")]
pub(in crate::app) struct RestoreArguments {
    #[command(flatten)]
    app: Name,

    #[command(flatten)]
    wish: Wish,

    /// App or project whose snapshots to restore [default: NAME]
    #[arg(long, value_name = "NAME")]
    from: Option<RelativeId>,

    /// Name, address or id of the agent for the new volumes [default: the current agent, unless it
    /// is gone]
    #[arg(long, value_name = "AGENT")]
    to: Option<String>,

    /// Create no apps. Apps that you apply later get the restored volumes.
    #[arg(long)]
    volumes_only: bool,

    /// Restore the latest backup even if a volume has shrunk or was created anew, or if snapshots
    /// are damaged or missing. Restore several replicas while they run.
    #[arg(long)]
    force: bool,

    /// Show the snapshots that would be restored, and change nothing.
    #[arg(long)]
    dry_run: bool,

    #[command(flatten)]
    role: RoleFlag,

    #[command(flatten)]
    wait: WaitFlags,
}

/// The data that a user asks for.
#[derive(Debug, clap::Args)]
struct Wish {
    /// Number of a backup, from `mezzo app backups` [default: the last backup of this cluster's
    /// data, or in a new cluster the latest backup]
    #[arg(long, value_name = "NUMBER", conflicts_with = "snapshots")]
    backup: Option<u64>,

    /// ID of a single snapshot, or its beginning; may be repeated for different volumes.
    #[arg(long = "snapshot", value_name = "ID")]
    snapshots: Vec<SnapshotId>,

    /// Also restore the intact volumes while other volumes are lost.
    #[arg(long)]
    all: bool,
}

pub(super) async fn run(client: &Client, arguments: RestoreArguments) -> Result<(), Failure> {
    let RestoreArguments { app, wish, from, to, volumes_only, force, dry_run, role, wait } =
        arguments;
    let target = Scope::fetch(client, app.id.find_project(client).await?).await?;
    let source = Scope::fetch(client, from.unwrap_or(app.id).find_project(client).await?).await?;
    let to = moves::destination(client, to.as_deref()).await?;

    let archive = Archive::open(client, &target, role.role).await?;
    let histories = archive.histories(&source).await?;
    let selection = select(&archive, &histories, [&source, &target], &wish, force).await?;
    for choice in &selection.choices {
        note(&choice.to_string());
    }

    let mut restores = Restores::new(client, &selection.choices, archive.role(), to);
    if !volumes_only && target.apps.iter().all(awaits_restore) {
        let definitions = stored_definitions(client, &archive, &selection, &target).await?;
        if !definitions.is_empty() && !dry_run {
            return restores.with_apps(definitions, &wait).await;
        }
    }

    // A refusal of the second project must not leave the first project restored.
    let sets = match restores.plan(dry_run).await {
        Err(refusal) if force => {
            restores.force = true;
            let sets = restores.plan(dry_run).await?;
            warn(&refusal.without_hint());
            sets
        }
        sets => sets?,
    };
    if dry_run {
        show::print(client, &sets, "")?;
        note("dry run: nothing was changed");
        return Ok(());
    }

    // The advice needs further permissions, whose lack must not prevent the restore.
    let undo_commands = undo_commands(client, &sets).await.unwrap_or_default();
    operations::finish(client, restores.start().await?, &wait).await?;
    for command in undo_commands {
        note(&format!("the former data is kept, and `{command}` returns to it"));
    }
    Ok(())
}

async fn select<'a>(
    archive: &Archive<'_>,
    histories: &'a [History],
    [source, target]: [&Scope; 2],
    wish: &Wish,
    force: bool,
) -> Result<Selection<'a>, Failure> {
    let mut found = if wish.snapshots.is_empty() {
        found::of_backup(archive, histories, source, wish.backup, force).await?
    } else {
        found::named(histories, source, &wish.snapshots)?
    };
    if found.is_empty() {
        let damage = histories.iter().find_map(History::damage);
        return Err(Failure::new(damage.unwrap_or_else(|| archive.absence(source)))
            .hint("--from names the app or project of the backups, and --role their role"));
    }

    let is_in_place = source.id == target.id;
    let mut spared = Vec::new();
    if wish.backup.is_none() {
        if is_in_place && !wish.all && found.iter().any(|own| !own.is_intact) {
            spared.extend(found.extract_if(.., |own| own.is_intact));
        }
        if !spared.is_empty() {
            overrule(found::check_for_users(&found, source), force)?;
        }
        overrule(found::check_for_loss(&found, source), force)?;
    }

    for Found { history, snapshot, .. } in &spared {
        let owner = &history.owner;
        let names = volume_names(snapshot, ", ");
        note(&format!("{owner}: leave {names} alone, which is not lost; --all restores it too"));
    }
    if is_in_place && found.iter().any(|own| own.needs_take_over) {
        warn(&format!(
            "these backups belong to another cluster, so this cluster makes no backups of {id}; if \
             that cluster is gone, run `mezzo app backup {id} --take-over` after the restore",
            id = target.id
        ));
    }
    Selection::new(found, spared, source, target)
}

/// Returns the commands that return to the current volumes. Only a project's volumes can return,
/// and only if their agent still exists.
async fn undo_commands(client: &Client, sets: &[DataSet]) -> Result<Vec<String>, Failure> {
    let agents = client.global.connect().await?.agents().await?.agents;
    let hosts = BTreeSet::from_iter(agents.into_iter().map(|agent| agent.agent_info.hostname));

    let mut commands = Vec::new();
    for set in sets {
        let mut current = volumes::of_project(client, &set.owner).await?;
        current.retain(|volume| set.contains(volume) && hosts.contains(&volume.host));

        let ids = Vec::from_iter(current.into_iter().map(|volume| volume.short_id));
        if !ids.is_empty() {
            commands.push(format!("mezzo app volumes keep {} {}", set.owner, ids.join(" ")));
        }
    }
    Ok(commands)
}

/// Reads, adapts, checks and announces the apps that the restore creates.
async fn stored_definitions(
    client: &Client,
    archive: &Archive<'_>,
    selection: &Selection<'_>,
    target: &Scope,
) -> Result<Definitions, Failure> {
    let stored = stored_apps(archive, &selection.choices).await.map_err(|failure| {
        failure.hint("--volumes-only restores the data without the stored definitions")
    })?;
    let mut definitions = Definitions::new(stored, &selection.renaming, archive.role())?;

    // A single app brings the other apps of its sets, but replaces no existing app.
    let neighbours = client.statuses(&selection.renaming.to).await?;
    let exists = |id: &PathId| {
        neighbours.iter().any(|status| status.app.id == *id && !awaits_restore(&status.app))
    };
    definitions.retain(|app| {
        (app.id.is_within(&target.id) || selection.has_user(&app.id)) && !exists(&app.id)
    });
    definitions.hold_back(|owner, name, index| selection.has_volume(owner, name, index));

    if definitions.is_empty() {
        note("no app is created; apply your own definitions after the restore");
    } else {
        definitions.check(client).await.map_err(|failure| {
            failure.hint(
                "backups contain no secrets, so set any missing secret with `mezzo secret set`; or \
                 restore with --volumes-only, and then apply your own definitions",
            )
        })?;
    }
    definitions.announce();
    Ok(definitions)
}

/// The backup of each owner, or its newest named snapshot, decides which apps exist. An app with
/// older data gets the definition from the snapshot of that data, because another version may be
/// unable to read it.
async fn stored_apps(archive: &Archive<'_>, choices: &[Choice<'_>]) -> Result<Vec<App>, Failure> {
    let deciding = choices.iter().map(|choice| (&choice.history.owner, &choice.definitions));
    let deciding = BTreeMap::from_iter(deciding);

    // An app with persistent volumes comes after its project, and so replaces that definition.
    let mut apps = BTreeMap::new();
    for (owner, id) in &deciding {
        let stored = archive.definitions(owner, id).await?;
        apps.extend(stored.into_iter().map(|app| (app.id.clone(), app)));
    }

    for Choice { history, snapshot, .. } in choices.iter().rev() {
        if deciding.get(&history.owner) == Some(&&snapshot.id) {
            continue;
        }
        for app in archive.definitions(&history.owner, &snapshot.id).await? {
            let is_user =
                |known: &&mut App| known.id == history.owner || mounts_any(known, snapshot);
            if snapshot.origin.apps.iter().any(|id| id == app.id.as_str())
                && let Some(known) = apps.get_mut(&app.id).filter(is_user)
            {
                *known = app;
            }
        }
    }
    Ok(apps.into_values().collect())
}

/// The requests to the scheduler, one for each project or app.
struct Restores<'a> {
    client: &'a Client,
    /// The snapshots of each target, which are all in one repository.
    choices: BTreeMap<&'a PathId, Vec<&'a Choice<'a>>>,
    role: &'a str,
    to: Option<String>,
    force: bool,
}

impl<'a> Restores<'a> {
    fn new(
        client: &'a Client,
        all: &'a [Choice<'a>],
        role: &'a str,
        to: Option<String>,
    ) -> Restores<'a> {
        let mut choices: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for choice in all {
            choices.entry(&choice.target).or_default().push(choice);
        }
        Restores { client, choices, role, to, force: false }
    }

    /// Creates the apps without instances, restores their volumes, and then starts the apps.
    async fn with_apps(&self, definitions: Definitions, wait: &WaitFlags) -> Result<(), Failure> {
        let client = self.client;
        note("the apps start after the restore; if this command is interrupted, repeat it");
        definitions.define(client).await?;

        self.plan(false).await?;
        let ended = operations::follow(client, self.start().await?).await?;
        operations::conclude(client, &ended).await.map_err(|failure| {
            failure.hint("the apps stay stopped until you repeat the command")
        })?;

        let plan = definitions.start(client).await?;
        wait.run(progress::plan(client, plan)).await
    }

    /// Returns the sets that would get new volumes, if the scheduler accepts all requests.
    /// `may_lack_apps` skips the apps with persistent volumes that do not exist yet.
    async fn plan(&self, may_lack_apps: bool) -> Result<Vec<DataSet>, Failure> {
        let mut sets = Vec::new();
        for (target, choices) in &self.choices {
            let is_missing = may_lack_apps
                && choices.iter().any(|choice| choice.is_of_app())
                && self.client.statuses(target).await?.is_empty();
            if !is_missing {
                sets.extend(self.submit::<DataSet>(choices, true).await?);
            }
        }
        Ok(sets)
    }

    async fn start(&self) -> Result<Vec<Operation>, Failure> {
        let mut started = Vec::new();
        for choices in self.choices.values() {
            match self.submit::<Operation>(choices, false).await {
                Ok(operations) => started.extend(operations),
                Err(error) if started.is_empty() => return Err(error.into()),
                Err(error) => {
                    return Err(Failure::from(error)
                        .hint("other restores have started; see `mezzo app operations`"));
                }
            }
        }
        Ok(started)
    }

    async fn submit<T: DeserializeOwned>(
        &self,
        choices: &[&Choice<'_>],
        dry_run: bool,
    ) -> Result<Vec<T>, RequestError> {
        let Some(Choice { history, target, .. }) = choices.first() else { return Ok(Vec::new()) };
        let request = StartRestore {
            repository: Repository::of(history.owner.as_str()),
            snapshots: choices.iter().map(|choice| choice.snapshot.clone()).collect(),
            role: Some(self.role.to_owned()),
            to: self.to.clone(),
            force: self.force,
        };
        let path = format!("{PREFIX}/restore{target}?dryRun={dry_run}");
        self.client.call(Method::POST, &path, Some(json!(request))).await
    }
}
