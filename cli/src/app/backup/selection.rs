//! Decides which snapshots a restore uses, and which projects and apps get them.

use std::collections::BTreeSet;
use std::fmt;

use mezzo_apps_model::{App, PathId};
use mezzo_backups::{Snapshot, SnapshotId};

use super::history::{History, find, key, time_of, volume_name};
use super::scope::{Scope, mounts_any};
use crate::app::list::relative;
use crate::output::failure::{Failure, warn};

/// The snapshots of a restore.
pub(super) struct Selection<'a> {
    /// Oldest first. No two snapshots have a common volume.
    pub choices: Vec<Choice<'a>>,
    pub renaming: Renaming,
}

pub(super) struct Choice<'a> {
    pub history: &'a History,
    pub snapshot: &'a Snapshot,
    /// The project or app that gets the volumes.
    pub target: PathId,
}

/// Replaces the beginning of the ids from a backup.
pub(super) struct Renaming {
    pub from: PathId,
    pub to: PathId,
}

impl<'a> Selection<'a> {
    /// Selects the snapshots of `source` whose ids begin with `prefixes`, or else the newest
    /// snapshot of each set. Refuses to replace volumes that the name `target` does not stand for.
    pub fn new(
        histories: &'a [History],
        source: &Scope,
        target: &Scope,
        prefixes: &[SnapshotId],
    ) -> Result<Selection<'a>, Failure> {
        let mut found = Vec::new();
        for prefix in prefixes {
            found.push(find(histories, source, prefix)?);
        }
        if prefixes.is_empty() {
            for history in histories {
                let newest = history.newest(|snapshot| source.covers(snapshot));
                found.extend(newest.into_iter().map(|snapshot| (history, snapshot)));
            }
            drop_inner_projects(&mut found, &source.id);
        }
        found.sort_by_key(|(_, snapshot)| snapshot.origin.time_ms);

        let is_service = found.iter().any(|(history, _)| !history.owner.is_within(&source.id));
        let renaming = Renaming::new(source, target, is_service)?;

        let mut choices = Vec::new();
        for (history, snapshot) in found {
            let choice = Choice { history, snapshot, target: renaming.apply(&history.owner)? };
            choice.check_target(target)?;
            choices.push(choice);
        }
        check_disjoint(&choices)?;
        Ok(Selection { choices, renaming })
    }

    /// Refuses to choose if a snapshot may be from after the loss that the user wants to undo.
    pub fn check_for_loss(&self) -> Result<(), Failure> {
        let mut losses = Vec::new();
        // The flags also name the other sets, which `--snapshot` would otherwise leave out.
        let mut flags = BTreeSet::new();
        for Choice { history, snapshot, .. } in &self.choices {
            let loss = history.loss(snapshot);
            let before_loss = loss.as_ref().map_or(*snapshot, |loss| loss.earlier);
            flags.insert(format!("--snapshot {}", before_loss.id));
            losses.extend(loss.map(|loss| loss.to_string()));
        }
        if losses.is_empty() {
            return Ok(());
        }

        Err(Failure::new(losses.join("\n")).hint(format!(
            "choose the earlier data with {}, or the newest data with --force; `mezzo app backups \
             {}` lists all snapshots",
            Vec::from_iter(flags).join(" "),
            self.renaming.from
        )))
    }

    /// Returns whether `owner` gets the volume with this name and index.
    pub fn has_volume(&self, owner: &PathId, name: &str, index: Option<u32>) -> bool {
        let choices = self.choices.iter().filter(|choice| choice.target == *owner);
        choices.flat_map(|choice| &choice.snapshot.volumes).any(|saved| key(saved) == (name, index))
    }

    /// Returns whether the original of `app` has mounted a volume of these snapshots.
    pub fn has_user(&self, app: &PathId) -> bool {
        let users = self.choices.iter().flat_map(|choice| &choice.snapshot.origin.apps);
        let mut users =
            users.filter_map(|id| self.renaming.apply(&id.parse::<PathId>().ok()?).ok());
        users.any(|user| user == *app)
    }
}

/// The project `shop` of the role `shop` is also the group of the role's other projects. If a name
/// has snapshots of its own apps, it therefore stands only for those.
fn drop_inner_projects(found: &mut Vec<(&History, &Snapshot)>, id: &PathId) {
    let is_own = |&(history, snapshot): &(&History, &Snapshot)| {
        history.owner == *id
            || (is_of_app(history, snapshot) && history.owner.parent().as_ref() == Some(id))
    };
    if !found.iter().any(is_own) {
        return;
    }

    let inner = found.iter().filter(|entry| !is_own(entry)).map(|(history, _)| &history.owner);
    for owner in BTreeSet::from_iter(inner) {
        warn(&format!(
            "{owner} is left out, because it is another project; restore it by its name"
        ));
    }
    found.retain(is_own);
}

fn is_of_app(history: &History, snapshot: &Snapshot) -> bool {
    snapshot.origin.apps.iter().any(|app| app == history.owner.as_str())
}

fn check_disjoint(choices: &[Choice]) -> Result<(), Failure> {
    let mut seen = BTreeSet::new();
    for Choice { snapshot, target, .. } in choices {
        for saved in &snapshot.volumes {
            if !seen.insert((target, key(saved))) {
                let name = volume_name(saved);
                return Err(Failure::new(format!("two of the snapshots have the volume {name}"))
                    .hint("give one --snapshot for each set of volumes"));
            }
        }
    }
    Ok(())
}

impl Choice<'_> {
    /// Returns whether the snapshot has the persistent volumes of an app's instance.
    pub fn is_of_app(&self) -> bool {
        is_of_app(self.history, self.snapshot)
    }

    /// Returns whether `app` will mount a volume of the snapshot.
    fn is_for(&self, app: &App) -> bool {
        if self.is_of_app() {
            return app.id == self.target;
        }
        app.volume_project() == self.target && mounts_any(app, self.snapshot)
    }

    fn check_target(&self, named: &Scope) -> Result<(), Failure> {
        let fits = match named.app() {
            Some(app) => self.is_for(app),
            None => !(self.is_of_app() && named.is_group() && named.id == self.target),
        };
        if fits {
            return Ok(());
        }

        Err(Failure::new(format!("{} has no place for {}", named.id, self.volumes())).hint(
            "restore an app into an app that mounts its volumes, or a project into a project",
        ))
    }

    /// Returns `data, wal of /shop`.
    fn volumes(&self) -> String {
        let names = Vec::from_iter(self.snapshot.volumes.iter().map(volume_name));
        format!("{} of {}", names.join(", "), self.history.owner)
    }
}

impl fmt::Display for Choice<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Choice { snapshot, target, .. } = self;
        write!(
            formatter,
            "{target}: restore {} from the snapshot {} ({}, {})",
            self.volumes(),
            snapshot.id,
            relative(time_of(snapshot)),
            mezzo_text::bytes(snapshot.bytes()),
        )
    }
}

impl Renaming {
    /// `is_service` is true if `source` is an app whose volumes belong to its project.
    fn new(source: &Scope, target: &Scope, is_service: bool) -> Result<Renaming, Failure> {
        if !is_service {
            return Ok(Renaming { from: source.id.clone(), to: target.id.clone() });
        }

        let from = source.id.parent().unwrap_or_default();
        if target.is_group() {
            return Ok(Renaming { from, to: target.id.clone() });
        }

        // Volumes keep their names, so `shop/copy` would replace the volumes of `shop/db`.
        let name = source.id.segments().next_back().unwrap_or_default();
        if target.app().is_none() && target.id.segments().next_back() != Some(name) {
            let id = &target.id;
            return Err(Failure::new(format!("{id} does not exist, and a service keeps its name"))
                .hint(format!("name the service in another project, as in {id}/{name}")));
        }
        Ok(Renaming { from, to: target.id.parent().unwrap_or_default() })
    }

    /// Returns the new id. Ids outside [`from`](Self::from) stay as they are.
    pub fn apply(&self, id: &PathId) -> Result<PathId, Failure> {
        if !id.is_within(&self.from) {
            return Ok(id.clone());
        }
        let rest = Vec::from_iter(id.segments().skip(self.from.segments().count()));
        self.to.join(&rest.join("/")).map_err(|error| Failure::of(&error))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::app::backup::scope::tests::{mounting, scope, snapshot};

    /// Returns the snapshots and their targets, as in `a2>/shop`.
    fn select(source: &str, target: &str, apps: Value, prefixes: &[&str]) -> Option<String> {
        let snapshots = vec![
            snapshot("a1", "/shop/db", "data"),
            snapshot("a2", "/shop/db", "data"),
            snapshot("b1", "/shop/web", "uploads"),
        ];
        let histories = [History::new("/shop".parse().unwrap(), snapshots, 0)];
        let prefixes = Vec::from_iter(prefixes.iter().map(|prefix| prefix.parse().unwrap()));

        let source = scope(source, json!([]));
        let selection =
            Selection::new(&histories, &source, &scope(target, apps), &prefixes).ok()?;
        let choices = selection.choices.iter();
        let words = choices.map(|choice| format!("{}>{}", choice.snapshot.id, choice.target));
        Some(Vec::from_iter(words).join(" "))
    }

    #[test]
    fn names_select_the_newest_snapshot_of_each_set() {
        for (source, target, apps, expected) in [
            ("/shop", "/shop", json!([]), "a2>/shop b1>/shop"),
            ("/shop", "/test", json!([]), "a2>/test b1>/test"),
            ("/shop/db", "/test/db", json!([]), "a2>/test"),
            ("/shop/db", "/test/pg", json!([mounting("/test/pg", "data")]), "a2>/test"),
            ("/shop/db", "/test", json!([mounting("/test/pg", "data")]), "a2>/test"),
        ] {
            assert_eq!(select(source, target, apps, &[]).as_deref(), Some(expected), "{target}");
        }
    }

    #[test]
    fn refuses_to_replace_the_volumes_of_an_unnamed_app() {
        let cache = json!([mounting("/test/cache", "cache")]);

        assert_eq!(select("/shop/db", "/shop/copy", json!([]), &[]), None);
        assert_eq!(select("/shop/db", "/test/cache", cache.clone(), &[]), None);
        assert_eq!(select("/shop", "/test/cache", cache, &[]), None);
    }

    /// Returns the refusal to restore the newest snapshots. The volume `data` had the lineage `a`
    /// in the snapshot `a1`, and `volume` describes it in the snapshot `a2`.
    fn doubt(volume: Value, bytes: u64) -> Option<String> {
        let mut snapshots = vec![
            snapshot("a1", "/shop/db", "data"),
            snapshot("a2", "/shop/db", "data"),
            snapshot("b1", "/shop/web", "uploads"),
        ];
        snapshots[0].volumes[0].bytes = 100;
        snapshots[1].volumes[0].bytes = bytes;
        snapshots[1].volumes[0].volume = serde_json::from_value(volume).unwrap();
        let histories = [History::new("/shop".parse().unwrap(), snapshots, 0)];
        let shop = scope("/shop", json!([]));

        let selection = Selection::new(&histories, &shop, &shop, &[]).unwrap();
        selection.check_for_loss().err().map(|failure| format!("{failure:?}"))
    }

    #[test]
    fn refuses_to_choose_between_a_new_volume_and_its_predecessor() {
        let refusal = doubt(json!({ "name": "data", "lineage": "new" }), 100).unwrap();

        assert!(refusal.contains("--snapshot a1 --snapshot b1"), "{refusal}");
        assert!(refusal.contains("--force"), "{refusal}");
    }

    #[test]
    fn accepts_the_newest_snapshot_after_a_move_or_a_restore() {
        let moved = json!({ "name": "data", "lineage": "a" });
        let restored = json!({ "name": "data", "lineage": "new", "chosen": true });

        assert_eq!(doubt(moved, 40), None);
        assert_eq!(doubt(restored, 40), None);
    }

    #[test]
    fn project_does_not_restore_the_projects_in_its_group() {
        let histories = ["/shop", "/shop/trial"].map(|owner| {
            let snapshots = vec![snapshot("1", &format!("{owner}/db"), "data")];
            History::new(owner.parse().unwrap(), snapshots, 0)
        });
        let shop = scope("/shop", json!([]));

        let selection = Selection::new(&histories, &shop, &shop, &[]).unwrap();

        let targets = selection.choices.iter().map(|choice| choice.target.as_str());
        assert_eq!(Vec::from_iter(targets), ["/shop"]);
    }

    #[test]
    fn prefix_names_one_snapshot_of_the_source() {
        let named = |source, prefixes| select(source, source, json!([]), prefixes);

        assert_eq!(named("/shop", &["a1", "b"]).as_deref(), Some("a1>/shop b1>/shop"));
        assert_eq!(named("/shop", &["a"]), None);
        assert_eq!(named("/shop", &["a1", "a2"]), None);
        assert_eq!(named("/shop/db", &["b1"]), None);
    }
}
