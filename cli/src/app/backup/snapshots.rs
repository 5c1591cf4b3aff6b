//! `mezzo app backups`.

use mezzo_apps_model::PathId;
use mezzo_backups::{Manifest, Snapshot, SnapshotId};
use serde::Serialize;

use super::RoleFlag;
use super::archive::Archive;
use super::history::{self, History, time_of, volume_names};
use super::scope::Scope;
use crate::app::client::Client;
use crate::app::list::relative;
use crate::app::{Name, show};
use crate::output::failure::{Failure, note, warn};
use crate::output::{self, Row};

#[derive(Debug, clap::Args)]
pub(in crate::app) struct BackupsArguments {
    #[command(flatten)]
    app: Name,

    /// Delete the snapshot with this ID, or this beginning of an ID; may be repeated.
    #[arg(long, value_name = "ID")]
    rm: Vec<SnapshotId>,

    /// Confirm the deletion.
    #[arg(long, requires = "rm")]
    force: bool,

    #[command(flatten)]
    role: RoleFlag,
}

pub(super) async fn run(client: &Client, arguments: BackupsArguments) -> Result<(), Failure> {
    let BackupsArguments { app, rm, force, role } = arguments;
    let scope = Scope::fetch(client, app.id.find_project(client).await?).await?;
    let archive = Archive::open(client, &scope, role.role).await?;
    let histories = archive.histories(&scope).await?;

    let mut rows = Vec::new();
    if !rm.is_empty() {
        for prefix in &rm {
            let (history, snapshot) = history::find(&histories, &scope, prefix)?;
            rows.push(SnapshotRow::new(history, snapshot));
        }
        return remove(client, &archive, &rows, force).await;
    }

    for history in &histories {
        rows.extend(history.covered(&scope).map(|snapshot| SnapshotRow::new(history, snapshot)));
    }
    rows.sort_by_key(|row| row.snapshot.origin.time_ms);

    show::print(client, &rows, &output::table(&rows))?;
    if rows.is_empty() {
        note(&archive.absence(&scope));
    }
    for damage in histories.iter().filter_map(History::damage) {
        warn(&format!("{damage}; the list lacks them"));
    }
    Ok(())
}

async fn remove(
    client: &Client,
    archive: &Archive<'_>,
    rows: &[SnapshotRow<'_>],
    force: bool,
) -> Result<(), Failure> {
    for of_owner in rows.chunk_by(|left, right| left.owner == right.owner) {
        let ids = of_owner.iter().map(|row| row.snapshot.id.clone()).collect();
        archive.forget(of_owner[0].owner, ids, force).await?;
    }

    let lines = rows.iter().map(|row| format!("deleted the snapshot {}\n", row.snapshot.id));
    show::print(client, &rows, &String::from_iter(lines))
}

#[derive(Serialize)]
struct SnapshotRow<'a> {
    /// The project, or the app with persistent volumes.
    owner: &'a PathId,
    /// The number of the backup that has made the snapshot; `None` for Mezzo 0.3.
    backup: Option<u64>,
    cluster: Option<&'a str>,
    #[serde(flatten)]
    snapshot: &'a Snapshot,
}

impl<'a> SnapshotRow<'a> {
    fn new(history: &'a History, snapshot: &'a Snapshot) -> SnapshotRow<'a> {
        let manifest = history.manifest(snapshot);
        let backup = manifest.map(|manifest| manifest.number);
        let cluster = manifest.map(Manifest::short_cluster);
        SnapshotRow { owner: &history.owner, backup, cluster, snapshot }
    }
}

impl Row for SnapshotRow<'_> {
    const HEADINGS: &'static [&'static str] =
        &["ID", "TIME", "AGE", "KIND", "SIZE", "ADDED", "OWNER", "VOLUMES", "BACKUP", "CLUSTER"];

    fn cells(&self) -> Vec<String> {
        let snapshot = self.snapshot;
        vec![
            snapshot.id.to_string(),
            time_of(snapshot).to_string(),
            relative(time_of(snapshot)),
            snapshot.origin.kind.to_string(),
            mezzo_text::bytes(snapshot.bytes()),
            mezzo_text::bytes(snapshot.added_bytes),
            self.owner.to_string(),
            volume_names(snapshot, ","),
            self.backup.map_or("-".to_owned(), |number| number.to_string()),
            self.cluster.unwrap_or("-").to_owned(),
        ]
    }
}
