//! The definitions of apps and groups, with their earlier versions.
//!
//! A version of a group is only a time. Its content is looked up in the histories of the apps, so
//! changing one app writes that app and its enclosing groups, regardless of the number of other
//! apps.

mod claims;
mod domains;
mod handovers;
mod history;
mod routes;
mod usage;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_apps_model::{App, ImageDigests, PathId, Timestamp};
use mezzo_builds::BuiltImage;
use serde::{Deserialize, Serialize};

pub(crate) use claims::{Claims, dns_name, stable_addresses};
pub(crate) use domains::Domains;
use handovers::Handovers;
use history::VersionHistory;
use routes::Routes;
pub(crate) use routes::{RouteVerdict, covers};
use usage::PortUsage;

use crate::index::within;
use crate::round::Round;
use crate::store::{Snapshot, Store, Table};
use crate::{Config, Error, GroupSettings, Plan, RestoreError};

/// Number of removed apps whose versions are kept, so that reverting a group can bring them back.
/// The app that was removed first is forgotten first. No app is kept once a quarter of the storage
/// is used.
const REMOVED_APPS_MAX: usize = 1000;

/// A group of apps and other groups.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Group {
    pub id: PathId,
    pub settings: GroupSettings,
    /// Times of the latest changes of the group or its content, oldest first.
    pub versions: Vec<Timestamp>,
}

impl Group {
    /// Returns the time of the last change of the group or its content.
    pub fn version(&self) -> Timestamp {
        self.versions.last().copied().unwrap_or_default()
    }
}

/// The definitions that users have asked for. The instances follow as deployments proceed.
pub struct Catalog {
    apps: BTreeMap<PathId, Arc<App>>,
    groups: BTreeMap<PathId, Group>,
    histories: BTreeMap<PathId, VersionHistory>,
    /// Apps that only have a history, by the time of their removal.
    removed: BTreeSet<(Timestamp, PathId)>,
    claims: Claims,
    usage: PortUsage,
    pub(crate) domains: Domains,
    pub(crate) routes: Routes,
    pub(crate) handovers: Handovers,
}

impl Catalog {
    /// Returns the current definition of an app or job.
    pub fn app(&self, id: &PathId) -> Option<&Arc<App>> {
        self.apps.get(id)
    }

    /// Returns the apps and jobs at any depth below `group`, ordered by id.
    pub fn apps<'a>(&'a self, group: &PathId) -> impl Iterator<Item = &'a Arc<App>> + use<'a> {
        within(&self.apps, group)
    }

    /// Returns a group. The root group always exists.
    pub fn group(&self, id: &PathId) -> Option<&Group> {
        self.groups.get(id)
    }

    /// Returns `group` and the groups at any depth below it, each before its content.
    pub fn groups<'a>(&'a self, group: &PathId) -> impl Iterator<Item = &'a Group> + use<'a> {
        within(&self.groups, group)
    }

    /// Returns the stored versions of an app, newest first.
    pub fn versions<'a>(&'a self, app: &PathId) -> impl Iterator<Item = Timestamp> + use<'a> {
        self.histories.get(app).into_iter().flat_map(VersionHistory::versions)
    }

    /// Returns a stored version of an app.
    pub fn app_version(&self, id: &PathId, version: Timestamp) -> Option<Arc<App>> {
        let current = self.apps.get(id).filter(|app| app.version == version).cloned();
        current.or_else(|| self.histories.get(id)?.at(version).filter(|app| app.version == version))
    }

    /// Returns the apps that were below a group in one of its [versions](Group::versions).
    pub fn apps_at(&self, id: &PathId, version: Timestamp) -> Result<Vec<Arc<App>>, Error> {
        let group = self.group(id).ok_or_else(|| Error::UnknownGroup(id.clone()))?;
        if !group.versions.contains(&version) {
            return Err(Error::UnknownVersion(id.clone(), version));
        }
        Ok(within(&self.histories, id).filter_map(|history| history.at(version)).collect())
    }

    /// Returns the current definition of an app, or else the last definition before its removal.
    pub(crate) fn last_definition(&self, id: &PathId) -> Option<Arc<App>> {
        self.histories.get(id)?.times().rev().find_map(|time| self.app_version(id, time))
    }

    /// Returns the built images of all stored versions of an app, each with its version.
    pub(crate) fn built_images(
        &self,
        id: &PathId,
    ) -> impl Iterator<Item = &(Timestamp, BuiltImage)> + use<'_> {
        self.histories.get(id).into_iter().flat_map(VersionHistory::built_images)
    }

    /// Returns the current and the removed apps that have [`built_images`](Self::built_images).
    pub(crate) fn apps_with_built_images(&self) -> impl Iterator<Item = &PathId> {
        self.histories.keys().filter(|id| self.built_images(id).next().is_some())
    }

    /// Enters digests into all versions that have an app's current release. The app gets no new
    /// version, because no user has changed it.
    pub(crate) fn set_digests(&mut self, id: &PathId, digests: &ImageDigests, store: &mut Store) {
        let Some(current) = self.apps.get_mut(id) else { return };
        let Some(history) = self.histories.get_mut(id) else { return };
        Arc::make_mut(current).image_digests.clone_from(digests);

        let release = current.config_version();
        let versions = history.versions().take_while(|version| *version >= release);
        for app in Vec::from_iter(versions.filter_map(|version| history.at(version))) {
            if app.config_version() == release {
                let app = App { image_digests: digests.clone(), ..Arc::unwrap_or_clone(app) };
                history.insert(app.version, Some(&app));
                store.put(Table::Versions, version_name(id, app.version), &(id, app.version, &app));
            }
        }
    }

    /// Gives all versions of an app another notation, with the same names, ports and role.
    pub(crate) fn rewrite(
        &mut self,
        id: &PathId,
        convert: impl Fn(&App) -> App,
        store: &mut Store,
    ) {
        if let Some(current) = self.apps.get_mut(id) {
            *current = Arc::new(convert(current));
        }

        let Some(history) = self.histories.get_mut(id) else { return };
        for old in Vec::from_iter(history.times().filter_map(|time| history.at(time))) {
            let app = convert(&old);
            if app != *old {
                history.insert(app.version, Some(&app));
                store.put(Table::Versions, version_name(id, app.version), &(id, app.version, &app));
            }
        }
    }

    pub(crate) fn claims(&self) -> &Claims {
        &self.claims
    }

    pub(crate) fn usage(&self) -> &PortUsage {
        &self.usage
    }

    pub(crate) fn restore(snapshot: &mut Snapshot, config: &Config, time: Timestamp) -> Catalog {
        let routes = Routes::new(snapshot, config);
        let mut catalog = Catalog {
            apps: BTreeMap::new(),
            groups: BTreeMap::new(),
            histories: BTreeMap::new(),
            removed: BTreeSet::new(),
            claims: Claims::default(),
            usage: PortUsage::new(config),
            domains: Domains::restore(snapshot, routes.settings.domain.clone()),
            handovers: Handovers::restore(snapshot),
            routes,
        };

        catalog.add_missing_group(PathId::root(), time);
        for group in snapshot.read::<Group>(Table::Groups) {
            catalog.groups.insert(group.id.clone(), group);
        }
        snapshot.load(Table::Versions, |(id, version, app): (PathId, Timestamp, Option<App>)| {
            catalog.set_app(&id, version, app.map(Arc::new));
            Ok(())
        });

        // An unreadable group gets the default settings, and its apps are held.
        for id in BTreeSet::from_iter(catalog.apps.keys().flat_map(PathId::ancestors)) {
            catalog.add_missing_group(id, time);
        }
        catalog
    }

    fn add_missing_group(&mut self, id: PathId, time: Timestamp) {
        let group = Group { id: id.clone(), versions: vec![time], ..Group::default() };
        self.groups.entry(id).or_insert(group);
    }

    /// Stores the definitions of a plan. `in_use` returns the versions of an app that other records
    /// refer to.
    pub(crate) fn commit(
        &mut self,
        plan: &Plan,
        round: &mut Round,
        in_use: impl Fn(&PathId) -> BTreeSet<Timestamp>,
    ) {
        let addresses = self.addresses_before(plan);
        self.commit_routes(plan, round);

        let mut changed_groups = BTreeSet::new();
        for (id, transition) in &plan.groups {
            changed_groups.extend(id.ancestors().chain([id.clone()]));
            if let Some(settings) = &transition.new {
                let group = self.groups.entry(id.clone()).or_default();
                group.id = id.clone();
                group.settings = settings.clone();
            } else {
                self.groups.remove(id);
                round.store.delete(Table::Groups, id);
            }
        }

        for (id, transition) in &plan.apps {
            changed_groups.extend(id.ancestors());
            round.changed_endpoints.insert(id.clone());
            // A stored app of another group may wait for a VIP that this app gives up.
            for vip in transition.old.iter().flat_map(|old| old.vips()) {
                round.changed_endpoints.extend(self.claims.apps_with_vip(&vip.host).cloned());
            }

            let record = (id, plan.version, transition.new.as_deref());
            round.store.put(Table::Versions, version_name(id, plan.version), &record);
            let history = self.set_app(id, plan.version, transition.new.clone());
            for (version, successor) in history.prune(round.config.versions_max, &in_use(id)) {
                round.store.delete(Table::Versions, version_name(id, version));
                self.drop_group_versions(id, successor, &mut round.store);
            }
        }
        self.begin_handover(plan, &addresses, round);
        self.update_ledger(round);
        self.retry_labels(plan, round);

        // A change gives a new version to every group that encloses it.
        for id in changed_groups {
            let Some(group) = self.groups.get_mut(&id) else { continue };
            group.versions.push(plan.version);
            let excess = group.versions.len().saturating_sub(round.config.versions_max.max(1));
            group.versions.drain(..excess);
            round.store.put(Table::Groups, id, group);
        }
    }

    /// Drops the histories of the apps that were removed first, or of all removed apps if storage
    /// is short.
    pub(crate) fn purge_removed(&mut self, round: &mut Round, is_in_use: impl Fn(&PathId) -> bool) {
        // The threshold is well below a share, so that a tenant at its share gains room by removing
        // apps.
        let is_short = round.store.bytes() > round.config.stored_bytes_max / 4;
        let excess = self.removed.len().saturating_sub(if is_short { 0 } else { REMOVED_APPS_MAX });

        let oldest = self.removed.iter().take(excess).filter(|(_, id)| !is_in_use(id));
        for (removed_at, id) in Vec::from_iter(oldest.cloned()) {
            for version in self.histories.remove(&id).iter().flat_map(VersionHistory::times) {
                round.store.delete(Table::Versions, version_name(&id, version));
            }
            self.drop_group_versions(&id, removed_at, &mut round.store);
            self.removed.remove(&(removed_at, id));
        }
    }

    fn set_app(
        &mut self,
        id: &PathId,
        version: Timestamp,
        app: Option<Arc<App>>,
    ) -> &mut VersionHistory {
        let history = self.histories.entry(id.clone()).or_default();
        if let Some(old) = self.apps.remove(id) {
            self.claims.remove(&old);
            self.usage.remove(&old);
        } else if let Some(removed_at) = history.times().next_back() {
            self.removed.remove(&(removed_at, id.clone()));
        }

        history.insert(version, app.as_deref());
        if let Some(app) = app {
            self.claims.add(&app);
            self.usage.add(&app);
            self.apps.insert(id.clone(), app);
        } else {
            self.removed.insert((version, id.clone()));
        }
        history
    }

    /// Drops the versions of the enclosing groups that would lack `app`, whose history now begins
    /// at `known_since`.
    fn drop_group_versions(&mut self, app: &PathId, known_since: Timestamp, store: &mut Store) {
        for id in app.ancestors() {
            if let Some(group) = self.groups.get_mut(&id)
                && group.versions.first().is_some_and(|oldest| *oldest < known_since)
            {
                group.versions.retain(|version| *version >= known_since);
                store.put(Table::Groups, id, group);
            }
        }
    }
}

/// The names of an app's records sort by time.
fn version_name(app: &PathId, version: Timestamp) -> String {
    format!("{app}@{version}")
}

/// Resolves the versions that records refer to, so that the records share one copy of each
/// definition.
pub(crate) struct VersionCache<'a> {
    catalog: &'a Catalog,
    apps: BTreeMap<(Timestamp, PathId), Option<Arc<App>>>,
}

impl VersionCache<'_> {
    pub fn new(catalog: &Catalog) -> VersionCache<'_> {
        VersionCache { catalog, apps: BTreeMap::new() }
    }

    /// Returns the `lastConfigChangeAt` of an app's current definition.
    pub fn current_release(&self, id: &PathId) -> Option<Timestamp> {
        self.catalog.app(id).map(|app| app.config_version())
    }

    pub fn get(&mut self, id: &PathId, version: Timestamp) -> Result<Arc<App>, RestoreError> {
        let entry = self.apps.entry((version, id.clone()));
        let app = entry.or_insert_with(|| self.catalog.app_version(id, version));
        app.clone().ok_or_else(|| RestoreError::MissingVersion(id.clone(), version))
    }
}
