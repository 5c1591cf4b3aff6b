//! The data that a name stands for. The name may belong to no app, as in a new cluster.

use mezzo_apps_model::{App, PathId};
use mezzo_backups::Snapshot;

use crate::app::client::Client;
use crate::app::volumes;
use crate::output::failure::Failure;

/// An app, a group, or a name that may stand for either.
pub(super) struct Scope {
    pub id: PathId,
    /// The app with this id, or the apps and jobs in this group.
    pub apps: Vec<App>,
    /// The role of these apps, or else of the volumes that have outlived them.
    pub role: Option<String>,
}

impl Scope {
    pub async fn fetch(client: &Client, id: PathId) -> Result<Scope, Failure> {
        let mut apps = Vec::from_iter(client.statuses(&id).await?.into_iter().map(|s| s.app));
        apps.retain(|app| app.one_off().is_none());

        let with_data = apps.iter().find(|app| app.has_mounts() || app.is_resident());
        let role = match with_data.or(apps.first()) {
            Some(app) => Some(app.role.clone()),
            None => volumes::list(client, &id).await?.pop().map(|volume| volume.role),
        };
        Ok(Scope { id, apps, role })
    }

    /// Returns the app, if the name is that of an existing app.
    pub fn app(&self) -> Option<&App> {
        self.apps.iter().find(|app| app.id == self.id)
    }

    /// Returns whether the name is that of a group with apps.
    pub fn is_group(&self) -> bool {
        self.id.is_root() || (!self.apps.is_empty() && self.app().is_none())
    }

    /// Returns the owner that most likely has snapshots for this name.
    pub fn likely_owner(&self) -> PathId {
        match self.app() {
            Some(app) if app.has_mounts() => app.volume_project(),
            _ => self.id.clone(),
        }
    }

    /// Returns whether the repository of a project or app can have snapshots for this name.
    pub fn may_use(&self, owner: &PathId) -> bool {
        if self.app().is_some() {
            return *owner == self.likely_owner();
        }
        owner.is_within(&self.id) || (!self.is_group() && self.id.parent().as_ref() == Some(owner))
    }

    /// Returns whether the name selects a snapshot from the repository of `owner`, which it
    /// [may use](Self::may_use).
    pub fn covers(&self, owner: &PathId, snapshot: &Snapshot) -> bool {
        // The volumes decide, because a service may have been renamed since the backup.
        if let Some(app) = self.app().filter(|app| app.has_mounts()) {
            return mounts_any(app, snapshot);
        }

        let is_within = |app: &String| app.parse().is_ok_and(|id: PathId| id.is_within(&self.id));
        owner.is_within(&self.id) || snapshot.origin.apps.iter().any(is_within)
    }

    /// Returns whether the name certainly selects a volume of `owner`, such as `data[1]`.
    pub fn stands_for(&self, owner: &PathId, label: &str) -> bool {
        let name = label.split('[').next();
        match self.app().filter(|app| app.has_mounts()) {
            Some(app) => app.mounts().iter().any(|mount| Some(mount.name.as_str()) == name),
            None => owner.is_within(&self.id),
        }
    }
}

/// Returns whether `app` mounts a project's volume that has the name of a volume in `snapshot`.
pub(super) fn mounts_any(app: &App, snapshot: &Snapshot) -> bool {
    let mut names = snapshot.volumes.iter().map(|saved| &saved.volume.name);
    names.any(|name| app.mounts().iter().any(|mount| mount.name == *name))
}

#[cfg(test)]
pub(super) mod tests {
    use mezzo_backups::Listing;
    use serde_json::{Value, json};

    use super::*;
    use crate::app::backup::history::History;

    pub fn scope(id: &str, apps: Value) -> Scope {
        Scope { id: id.parse().unwrap(), apps: serde_json::from_value(apps).unwrap(), role: None }
    }

    pub fn mounting(id: &str, volume: &str) -> Value {
        json!({ "id": id, "mezzo": { "volumes": [{ "name": volume, "path": "/data" }] } })
    }

    /// Returns a snapshot of one volume of one app.
    pub fn snapshot(id: &str, app: &str, volume: &str) -> Snapshot {
        let snapshot = json!({
            "id": id,
            "origin": { "timeMs": 0, "kind": "manual", "role": "shop", "apps": [app] },
            "volumes": [{ "volume": { "name": volume, "lineage": "a" }, "bytes": 1, "files": 1 }],
            "addedBytes": 0,
        });
        serde_json::from_value(snapshot).unwrap()
    }

    pub fn history(owner: &str, snapshots: Vec<Snapshot>) -> History {
        History::new(owner.parse().unwrap(), Listing { snapshots, ..Listing::default() })
    }

    fn owners(scope: &Scope) -> Vec<&'static str> {
        let all = ["/", "/shop", "/shop/db", "/shop/eu", "/shopping"];
        all.into_iter().filter(|owner| scope.may_use(&owner.parse().unwrap())).collect()
    }

    #[test]
    fn name_selects_the_repositories_that_it_can_stand_for() {
        let apps = json!([mounting("/shop/db", "data")]);

        assert_eq!(owners(&scope("/shop/db", apps.clone())), ["/shop"]);
        assert_eq!(owners(&scope("/shop", apps)), ["/shop", "/shop/db", "/shop/eu"]);
        assert_eq!(owners(&scope("/shop/db", json!([]))), ["/shop", "/shop/db"]);
    }

    #[test]
    fn existing_app_selects_by_volume_and_missing_app_by_name() {
        let of_former_name = snapshot("1", "/shop/postgres", "data");
        let of_former_volume = snapshot("2", "/shop/db", "uploads");

        let shop = "/shop".parse().unwrap();
        let covered =
            |scope: Scope| [&of_former_name, &of_former_volume].map(|own| scope.covers(&shop, own));

        assert_eq!(
            covered(scope("/shop/db", json!([mounting("/shop/db", "data")]))),
            [true, false]
        );
        assert_eq!(covered(scope("/shop/db", json!([]))), [false, true]);
    }

    #[test]
    fn removed_project_selects_the_snapshots_of_its_unmounted_volumes() {
        let mut unmounted = snapshot("1", "/shop/db", "data");
        unmounted.origin.apps.clear();

        assert!(scope("/shop", json!([])).covers(&"/shop".parse().unwrap(), &unmounted));
    }
}
