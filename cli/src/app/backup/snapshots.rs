//! `mezzo app backups`.

use mezzo_apps_model::PathId;
use mezzo_backups::{Snapshot, SnapshotId};
use serde::Serialize;

use super::RoleFlag;
use super::archive::Archive;
use super::history::{self, History, time_of, volume_name};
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
            rows.push(SnapshotRow { owner: &history.owner, snapshot });
        }
        return remove(client, &archive, &rows, force).await;
    }

    for history in &histories {
        let snapshots = history.snapshots.iter().filter(|snapshot| scope.covers(snapshot));
        rows.extend(snapshots.map(|snapshot| SnapshotRow { owner: &history.owner, snapshot }));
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
    #[serde(flatten)]
    snapshot: &'a Snapshot,
}

impl Row for SnapshotRow<'_> {
    const HEADINGS: &'static [&'static str] =
        &["ID", "TIME", "AGE", "KIND", "SIZE", "ADDED", "OWNER", "VOLUMES"];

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
            Vec::from_iter(snapshot.volumes.iter().map(volume_name)).join(","),
        ]
    }
}
