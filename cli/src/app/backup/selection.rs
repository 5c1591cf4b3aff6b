//! Decides which projects and apps get the snapshots of a restore.

use std::collections::BTreeSet;
use std::fmt;

use mezzo_apps_model::{App, PathId};
use mezzo_backups::{Snapshot, SnapshotId};

use super::found::Found;
use super::history::{History, time_of, volume_names};
use super::scope::{Scope, mounts_any};
use crate::app::list::relative;
use crate::output::failure::Failure;

/// The snapshots of a restore.
pub(super) struct Selection<'a> {
    /// Oldest first. No two snapshots have a common volume.
    pub choices: Vec<Choice<'a>>,
    pub renaming: Renaming,
    /// The snapshots of the volumes that stay as they are.
    spared: Vec<Snapshot>,
}

pub(super) struct Choice<'a> {
    pub history: &'a History,
    pub snapshot: Snapshot,
    /// The snapshot that has the definitions of its apps.
    pub definitions: SnapshotId,
    /// The project or app that gets the volumes.
    pub target: PathId,
}

/// Replaces the beginning of the ids from a backup.
pub(super) struct Renaming {
    pub from: PathId,
    pub to: PathId,
}

impl<'a> Selection<'a> {
    /// Refuses to replace volumes that the name `target` does not stand for.
    pub fn new(
        mut found: Vec<Found<'a>>,
        spared: Vec<Found<'a>>,
        source: &Scope,
        target: &Scope,
    ) -> Result<Selection<'a>, Failure> {
        found.sort_by_key(|own| own.snapshot.origin.time_ms);

        let is_service = found.iter().any(|own| !own.history.owner.is_within(&source.id));
        let renaming = Renaming::new(source, target, is_service)?;

        let mut choices = Vec::new();
        for Found { history, snapshot, definitions, .. } in found {
            let owner = renaming.apply(&history.owner)?;
            let choice = Choice { history, snapshot, definitions, target: owner };
            choice.check_target(target)?;
            choices.push(choice);
        }
        check_disjoint(&choices)?;

        let spared = spared.into_iter().map(|own| own.snapshot).collect();
        Ok(Selection { choices, renaming, spared })
    }

    /// Returns whether `owner` will have the volume with this name and index.
    pub fn has_volume(&self, owner: &PathId, name: &str, index: Option<u32>) -> bool {
        let choices = self.choices.iter().filter(|choice| choice.target == *owner);
        let snapshots = choices.map(|choice| &choice.snapshot).chain(&self.spared);
        let mut volumes = snapshots.flat_map(|snapshot| &snapshot.volumes);
        volumes.any(|saved| saved.volume.name == name && saved.volume.index == index)
    }

    /// Returns whether the original of `app` has mounted a volume of these snapshots.
    pub fn has_user(&self, app: &PathId) -> bool {
        let users = self.choices.iter().flat_map(|choice| &choice.snapshot.origin.apps);
        let mut users =
            users.filter_map(|id| self.renaming.apply(&id.parse::<PathId>().ok()?).ok());
        users.any(|user| user == *app)
    }
}

fn check_disjoint(choices: &[Choice]) -> Result<(), Failure> {
    let mut seen = BTreeSet::new();
    for Choice { snapshot, target, .. } in choices {
        for saved in &snapshot.volumes {
            let name = saved.volume.label();
            if !seen.insert((target, name.clone())) {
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
        self.history.is_of_app(&self.snapshot)
    }

    /// Returns whether `app` will mount a volume of the snapshot.
    fn is_for(&self, app: &App) -> bool {
        if self.is_of_app() {
            return app.id == self.target;
        }
        app.volume_project() == self.target && mounts_any(app, &self.snapshot)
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
        format!("{} of {}", volume_names(&self.snapshot, ", "), self.history.owner)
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
    use crate::app::backup::found;
    use crate::app::backup::scope::tests::{history, mounting, scope, snapshot};

    /// Returns the snapshots and their targets, as in `a2>/shop`.
    fn select(source: &str, target: &str, apps: Value, prefixes: &[&str]) -> Option<String> {
        let snapshots = vec![
            snapshot("a1", "/shop/db", "data"),
            snapshot("a2", "/shop/db", "data"),
            snapshot("b1", "/shop/web", "uploads"),
        ];
        let histories = [history("/shop", snapshots)];
        let prefixes = Vec::from_iter(prefixes.iter().map(|prefix| prefix.parse().unwrap()));

        let source = scope(source, json!([]));
        let found = found::named(&histories, &source, &prefixes).ok()?;
        let selection = Selection::new(found, Vec::new(), &source, &scope(target, apps)).ok()?;
        let choices = selection.choices.iter();
        let words = choices.map(|choice| format!("{}>{}", choice.snapshot.id, choice.target));
        Some(Vec::from_iter(words).join(" "))
    }

    #[test]
    fn names_decide_which_project_gets_the_snapshots() {
        for (source, target, apps, expected) in [
            ("/shop", "/shop", json!([]), "a2>/shop b1>/shop"),
            ("/shop", "/test", json!([]), "a2>/test b1>/test"),
            ("/shop/db", "/test/db", json!([]), "a2>/test"),
            ("/shop/db", "/test/pg", json!([mounting("/test/pg", "data")]), "a2>/test"),
            ("/shop/db", "/test", json!([mounting("/test/pg", "data")]), "a2>/test"),
        ] {
            let prefixes = Vec::from_iter(expected.split(' ').map(|choice| &choice[..2]));
            let selected = select(source, target, apps, &prefixes);
            assert_eq!(selected.as_deref(), Some(expected), "{target}");
        }
    }

    #[test]
    fn refuses_to_replace_the_volumes_of_an_unnamed_app() {
        let cache = json!([mounting("/test/cache", "cache")]);

        assert_eq!(select("/shop/db", "/shop/copy", json!([]), &["a2"]), None);
        assert_eq!(select("/shop/db", "/test/cache", cache.clone(), &["a2"]), None);
        assert_eq!(select("/shop", "/test/cache", cache, &["a2", "b1"]), None);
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
