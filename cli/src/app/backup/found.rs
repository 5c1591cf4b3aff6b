//! Finds the snapshots of a restore: those that a user names, or those of one backup.
//!
//! The scheduler chooses the backup. This module takes the part that the name stands for.

use std::collections::BTreeSet;

use mezzo_apps_model::backup::{ChosenBackup, ChosenSet};
use mezzo_backups::{Loss, Snapshot, SnapshotId};

use super::archive::Archive;
use super::history::{self, History, volume_names};
use super::scope::{Scope, mounts_any};
use crate::output::failure::{Failure, warn};

/// A snapshot with the volumes to restore.
pub(super) struct Found<'a> {
    pub history: &'a History,
    pub snapshot: Snapshot,
    /// The snapshot that has the definitions of its apps.
    pub definitions: SnapshotId,
    pub loss: Option<Loss>,
    /// True if the volumes still have their data, under their original names.
    pub is_intact: bool,
    /// True if this cluster cannot add a backup to the history yet.
    pub needs_take_over: bool,
}

/// Returns the snapshots whose ids begin with `prefixes`.
pub(super) fn named<'a>(
    histories: &'a [History],
    source: &Scope,
    prefixes: &[SnapshotId],
) -> Result<Vec<Found<'a>>, Failure> {
    let mut found = Vec::new();
    for prefix in prefixes {
        let (history, snapshot) = history::find(histories, source, prefix)?;
        found.push(Found {
            history,
            snapshot: snapshot.clone(),
            definitions: snapshot.id.clone(),
            loss: None,
            is_intact: false,
            needs_take_over: false,
        });
    }
    Ok(found)
}

/// Returns the snapshots of the backup `number`, or of the latest backup in each repository.
pub(super) async fn of_backup<'a>(
    archive: &Archive<'_>,
    histories: &'a [History],
    source: &Scope,
    number: Option<u64>,
    force: bool,
) -> Result<Vec<Found<'a>>, Failure> {
    let histories = relevant(histories, source);
    if number.is_some() && histories.len() > 1 {
        let owners = Vec::from_iter(histories.iter().map(|history| history.owner.as_str()));
        return Err(Failure::new(format!(
            "{} each number their own backups",
            owners.join(" and ")
        ))
        .hint("name one of them, or choose with --snapshot"));
    }

    let mut found = Vec::new();
    for history in histories {
        let backup = archive.choose(history, number, force).await?;
        overrule(check_complete(&backup, history, source), force)?;
        if number.is_none() {
            overrule(check_apps(&backup, history, source), force)?;
        }

        let ChosenBackup { id, sets, needs_take_over, .. } = backup;
        for ChosenSet { snapshot, loss, is_intact } in sets {
            if source.covers(&history.owner, &snapshot) {
                let definitions = id.clone();
                found.push(Found {
                    history,
                    snapshot,
                    definitions,
                    loss,
                    is_intact,
                    needs_take_over,
                });
            }
        }
    }
    Ok(found)
}

/// Refuses to choose if a snapshot may be from after the loss that the user wants to undo.
pub(super) fn check_for_loss(found: &[Found<'_>], source: &Scope) -> Result<(), Failure> {
    let losses = Vec::from_iter(found.iter().filter_map(|own| own.loss.as_ref()));
    if losses.is_empty() {
        return Ok(());
    }

    // The flags also name the other sets, which `--snapshot` would otherwise leave out.
    let ids =
        found.iter().map(|own| own.loss.as_ref().map_or(&own.snapshot.id, |loss| &loss.earlier));
    let flags = BTreeSet::from_iter(ids.map(|id| format!("--snapshot {id}")));

    let descriptions = Vec::from_iter(losses.iter().map(|loss| loss.description.as_str()));
    Err(Failure::new(descriptions.join("\n")).hint(format!(
        "choose the earlier data with {}, or the latest data with --force; `mezzo app backups {}` \
         lists all snapshots",
        Vec::from_iter(flags).join(" "),
        source.id
    )))
}

/// Refuses to guess that a user wants volumes back that no app mounts.
pub(super) fn check_for_users(lost: &[Found<'_>], source: &Scope) -> Result<(), Failure> {
    let has_user = |Found { history, snapshot, .. }: &Found<'_>| {
        let index = snapshot.volumes.first().and_then(|saved| saved.volume.index).unwrap_or(0);
        let mut apps = source.apps.iter().filter(|app| app.instances == 0 || index < app.instances);
        apps.any(|app| app.id == history.owner || mounts_any(app, snapshot))
    };
    if lost.iter().any(has_user) {
        return Ok(());
    }

    let names = Vec::from_iter(lost.iter().map(|own| volume_names(&own.snapshot, ", ")));
    Err(Failure::new(format!(
        "of the backup's volumes, only {} is gone, which no app mounts",
        names.join(", ")
    ))
    .hint("restore all volumes with --all, or only that data with --force"))
}

/// With `force`, turns a refusal into a warning. The user may have confirmed another refusal.
pub(super) fn overrule(verdict: Result<(), Failure>, force: bool) -> Result<(), Failure> {
    match verdict {
        Err(refusal) if force => {
            warn(&refusal.without_hint());
            Ok(())
        }
        verdict => verdict,
    }
}

/// Returns the histories that the name stands for.
///
/// The project `shop` of the role `shop` is also the group of the role's other projects. If a name
/// has snapshots of its own apps, it therefore stands only for those.
fn relevant<'a>(histories: &'a [History], source: &Scope) -> Vec<&'a History> {
    let is_own = |history: &&History| {
        let is_of_app = history.covered(source).any(|snapshot| history.is_of_app(snapshot));
        history.owner == source.id
            || (is_of_app && history.owner.parent().as_ref() == Some(&source.id))
    };
    let covered = histories.iter().filter(|history| history.covered(source).next().is_some());
    let (own, others): (Vec<_>, Vec<_>) = covered.partition(is_own);
    if own.is_empty() {
        return others;
    }

    for History { owner, .. } in others {
        warn(&format!(
            "{owner} is left out, because it is another project; restore it by its name"
        ));
    }
    own
}

/// Fails if the backup lacks data that the name stands for.
fn check_complete(backup: &ChosenBackup, history: &History, source: &Scope) -> Result<(), Failure> {
    let name = backup.number.map_or("the latest backup".to_owned(), |n| format!("the backup {n}"));
    let History { owner, .. } = history;

    let mut missing = backup.missing.iter();
    let problem = match missing.find(|(label, _)| source.stands_for(owner, label)) {
        Some((label, id)) => {
            format!("{name} of {owner} has {label} in the snapshot {id}, which no longer exists")
        }
        None if backup.sets.iter().any(|set| source.covers(owner, &set.snapshot)) => return Ok(()),
        None => format!("{name} of {owner} has no volume of {}", source.id),
    };
    Err(Failure::new(problem)
        .hint(format!("choose from `mezzo app backups {}` with --snapshot", source.id)))
}

/// Fails if only earlier backups have the volumes of an app.
fn check_apps(latest: &ChosenBackup, history: &History, source: &Scope) -> Result<(), Failure> {
    let History { owner, listing } = history;
    for app in source.apps.iter().filter(|app| app.volume_project() == *owner) {
        let has_data = |snapshot: &Snapshot| mounts_any(app, snapshot);
        let mut chosen = latest.sets.iter().map(|set| &set.snapshot);

        if !chosen.any(has_data) && listing.snapshots.iter().any(has_data) {
            let id = &app.id;
            return Err(Failure::new(format!(
                "the latest backup of {owner} has no volume of {id}"
            ))
            .hint(format!(
                "choose from `mezzo app backups {id}` with --snapshot, or restore only the other \
                     apps with --force"
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::app::backup::scope::tests::{history, mounting, scope, snapshot};

    fn backup_of(snapshot: Snapshot) -> ChosenBackup {
        ChosenBackup {
            id: snapshot.id.clone(),
            number: Some(2),
            sets: vec![ChosenSet { snapshot, loss: None, is_intact: false }],
            missing: [].into(),
            needs_take_over: false,
        }
    }

    #[test]
    fn project_does_not_restore_the_projects_in_its_group() {
        let histories = ["/shop", "/shop/trial"]
            .map(|owner| history(owner, vec![snapshot("1", &format!("{owner}/db"), "data")]));

        let owners = relevant(&histories, &scope("/shop", json!([])));

        assert_eq!(Vec::from_iter(owners.iter().map(|own| own.owner.as_str())), ["/shop"]);
    }

    #[test]
    fn missing_snapshot_blocks_only_the_names_that_stand_for_its_volume() {
        let uploads = snapshot("b1", "/shop/web", "uploads");
        let history = history("/shop", vec![uploads.clone()]);
        let missing = [("data[1]".to_owned(), "a1".parse().unwrap())].into();
        let backup = ChosenBackup { missing, ..backup_of(uploads) };
        let is_complete = |id, apps| check_complete(&backup, &history, &scope(id, apps)).is_ok();

        assert!(is_complete("/shop/web", json!([mounting("/shop/web", "uploads")])));
        assert!(!is_complete("/shop/db", json!([mounting("/shop/db", "data")])));
        assert!(!is_complete("/shop/db", json!([])));
        assert!(!is_complete("/shop", json!([])));
    }

    #[test]
    fn project_asks_if_only_an_earlier_backup_has_the_volume_of_an_app() {
        let uploads = snapshot("b2", "/shop/web", "uploads");
        let history = history("/shop", vec![snapshot("a1", "/shop/db", "data"), uploads.clone()]);
        let backup = backup_of(uploads);
        let web = mounting("/shop/web", "uploads");
        let is_complete = |apps| check_apps(&backup, &history, &scope("/shop", apps)).is_ok();

        assert!(is_complete(json!([web, mounting("/shop/cache", "new")])));
        assert!(!is_complete(json!([web, mounting("/shop/db", "data")])));
    }

    #[test]
    fn volume_that_no_app_mounts_is_not_taken_for_the_loss() {
        let histories = [history("/shop", vec![snapshot("a1", "/shop/db", "old")])];
        let shop = |volume| scope("/shop", json!([mounting("/shop/db", volume)]));
        let lost = named(&histories, &shop("old"), &["a".parse().unwrap()]).unwrap();

        assert!(check_for_users(&lost, &shop("old")).is_ok());
        assert!(check_for_users(&lost, &shop("new")).is_err());
    }

    #[test]
    fn question_about_a_loss_also_names_the_other_sets() {
        let snapshots = vec![snapshot("a2", "/shop/db", "data"), snapshot("b1", "/shop/web", "x")];
        let histories = [history("/shop", snapshots)];
        let shop = scope("/shop", json!([]));
        let mut found =
            named(&histories, &shop, &["a", "b"].map(|id| id.parse().unwrap())).unwrap();
        assert!(check_for_loss(&found, &shop).is_ok());

        found[0].loss = Some(Loss { earlier: "a1".parse().unwrap(), description: String::new() });

        let refusal = format!("{:?}", check_for_loss(&found, &shop).unwrap_err());
        assert!(refusal.contains("--snapshot a1 --snapshot b1"), "{refusal}");
    }
}
