//! A change while it is being planned.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use mezzo_apps_model::api::RunCommand;
use mezzo_apps_model::{
    App, Definitions, Extensions, Invalid, PathId, ProjectMount, Timestamp, VersionInfo,
};

use super::{aliases, order, ownership, validation};
use crate::index::within;
use crate::plan::SecretRule;
use crate::workloads::Workloads;
use crate::{
    Catalog, Claim, Config, Error, Group, GroupSettings, GroupTransition, Plan, Transition,
};

/// New definitions on top of the catalog, which stays unchanged. `None` removes an app or group.
pub(crate) struct Draft<'a> {
    pub(super) catalog: &'a Catalog,
    pub apps: BTreeMap<PathId, Option<App>>,
    pub(super) groups: BTreeMap<PathId, Option<GroupSettings>>,
    config: &'a Config,
    version: Timestamp,
    /// The apps whose instances are replaced although their configuration stays the same.
    pub(super) restarts: BTreeSet<PathId>,
    /// The `restarts` whose completions no longer count.
    pub(super) repeats: BTreeSet<PathId>,
    /// True if a project returns.
    pub(super) is_return: bool,
    /// The versions to which a rollback returns.
    pub(super) restores: BTreeMap<PathId, Timestamp>,
    /// Selects the roles that errors may name.
    pub may_view_role: &'a dyn Fn(&str) -> bool,
}

impl<'a> Draft<'a> {
    pub fn new(catalog: &'a Catalog, config: &'a Config, time: Timestamp) -> Draft<'a> {
        // Versions must grow, even within one millisecond or if a new leader's clock is behind.
        let latest = catalog.group(&PathId::root()).map(Group::version).unwrap_or_default();
        Draft {
            catalog,
            config,
            apps: BTreeMap::new(),
            groups: BTreeMap::new(),
            version: time.max(latest.plus(Duration::from_millis(1))),
            restarts: BTreeSet::new(),
            repeats: BTreeSet::new(),
            restores: BTreeMap::new(),
            is_return: false,
            may_view_role: &|_| false,
        }
    }

    pub(super) fn app(&self, id: &PathId) -> Option<&App> {
        self.apps.get(id).map_or_else(|| self.catalog.app(id).map(Arc::as_ref), Option::as_ref)
    }

    pub(super) fn group(&self, id: &PathId) -> Option<&GroupSettings> {
        let stored = || self.catalog.group(id).map(|group| &group.settings);
        self.groups.get(id).map_or_else(stored, Option::as_ref)
    }

    pub(super) fn apps_within(&self, group: &PathId) -> impl Iterator<Item = &App> {
        let unchanged = self.catalog.apps(group).filter(|app| !self.apps.contains_key(&app.id));
        unchanged.map(Arc::as_ref).chain(within(&self.apps, group).flatten())
    }

    /// Returns the projects of the new definitions that mount volumes.
    pub(super) fn projects_with_mounts(&self) -> BTreeSet<PathId> {
        self.apps
            .values()
            .flatten()
            .filter(|app| app.has_mounts())
            .map(App::volume_project)
            .collect()
    }

    /// Returns the mounts of one volume in the new definitions.
    pub(super) fn mounts_of(
        &mut self,
        project: &PathId,
        name: &str,
    ) -> impl Iterator<Item = &mut ProjectMount> {
        let apps =
            self.apps.values_mut().flatten().filter(move |app| app.volume_project() == *project);
        apps.flat_map(|app| &mut app.mezzo.volumes).filter(move |mount| mount.name == name)
    }

    /// Returns a copy of an app's definition to change.
    pub fn existing_app(&self, id: &PathId) -> Result<App, Error> {
        self.app(id).cloned().ok_or_else(|| Error::UnknownApp(id.clone()))
    }

    pub fn put(&mut self, app: App) {
        self.create_parents(&app.id);
        self.apps.insert(app.id.clone(), Some(app));
    }

    /// Puts the release of `earlier` with the settings of `current`, as a rollback.
    pub fn put_back(&mut self, earlier: &App, current: &App) {
        let mut current = current.clone();
        // The addresses that a release has yet to give up return with that release.
        if self.catalog.handovers.concerns_only(&current.id) {
            let first = self.catalog.app_version(&current.id, current.config_version());
            let released = first.as_deref().unwrap_or(&current).mezzo.clone();

            // Later changes of settings stay.
            let Extensions { routes, aliases, .. } = &mut current.mezzo;
            let known = || released.routes.iter().chain(&earlier.mezzo.routes);
            routes.retain(|route| known().all(|other| other.key() != route.key()));
            routes.splice(..0, earlier.mezzo.routes.clone());
            *aliases = &(&*aliases - &released.aliases) | &earlier.mezzo.aliases;
        }

        self.restores.insert(earlier.id.clone(), earlier.version);
        self.put(current.with_release_of(earlier));
    }

    pub fn restart(&mut self, id: &PathId) -> Result<(), Error> {
        self.put(self.existing_app(id)?);
        self.restarts.insert(id.clone());
        Ok(())
    }

    /// Restarts the apps and jobs of a group. A migration runs again only if its image changes.
    pub fn restart_group(&mut self, apps: &[&App]) -> Result<(), Error> {
        for app in apps.iter().filter(|app| app.one_off().is_none()) {
            if app.mezzo.runs_on_deploy() {
                self.put(App::clone(app));
            } else {
                self.restart(&app.id)?;
            }
        }
        Ok(())
    }

    /// Adds the job that runs a command with the definition of `app`.
    pub fn add_one_off(&mut self, app: &App, command: RunCommand) -> Result<(), Error> {
        let id = self.unused_id(&format!("{}-run", app.id))?;
        self.put(app.to_one_off(id, command)?);
        Ok(())
    }

    /// Returns an id that begins with `stem`, and that no app has had.
    pub fn unused_id(&self, stem: &str) -> Result<PathId, Invalid> {
        // A short suffix leaves room in the DNS name.
        let mut number = self.version.unix_ms() & 0xffff;
        loop {
            let id = format!("{stem}-{number:04x}").parse();
            let id = id.map_err(|error| Invalid::at("/id", error))?;
            if self.catalog.last_definition(&id).is_none() {
                return Ok(id);
            }
            number += 1;
        }
    }

    /// Returns an app that the draft makes compete with `app`, and the resource that both need.
    pub(super) fn new_conflict_of(&self, app: &App) -> Option<(&PathId, String)> {
        let mut others = self.apps.values().flatten().filter(|other| other.id != app.id);
        others.find_map(|other| {
            let resource = app.conflict_with(other)?;
            let known = self.catalog.app(&other.id).and_then(|old| app.conflict_with(old));
            known.is_none().then_some((&other.id, resource))
        })
    }

    pub fn remove_app(&mut self, id: &PathId) -> Result<(), Error> {
        self.apps.insert(self.existing_app(id)?.id, None);
        Ok(())
    }

    pub fn remove_group(&mut self, id: &PathId) -> Result<(), Error> {
        self.catalog.group(id).ok_or_else(|| Error::UnknownGroup(id.clone()))?;
        self.apps.extend(self.catalog.apps(id).map(|app| (app.id.clone(), None)));
        let groups = self.catalog.groups(id).filter(|group| !group.id.is_root());
        self.groups.extend(groups.map(|group| (group.id.clone(), None)));
        Ok(())
    }

    pub fn remove_routes(&mut self, claim: &Claim) -> Result<(), Error> {
        for stored in self.catalog.apps_with_claim(claim) {
            let mut app = App::clone(stored);
            app.mezzo.routes.retain(|route| Claim::of(route) != *claim);
            app.validate().map_err(|error| {
                let rule = format!("'{}' needs its route; change that app first: {error}", app.id);
                Invalid::at("/mezzo/routes", rule)
            })?;
            self.put(app);
        }
        Ok(())
    }

    pub fn define(&mut self, definitions: Definitions) -> Result<(), Error> {
        let catalog = self.catalog;
        let ids = definitions.groups.iter().map(|group| &group.id);
        let named = BTreeSet::from_iter(ids.flat_map(|id| id.ancestors().chain([id.clone()])));
        for group in &definitions.groups {
            let is_child = |id: &&PathId| id.parent().as_ref() == Some(&group.id);
            if group.replaces_apps {
                let apps = catalog.apps(&group.id).filter(|app| !app.is_pod());
                let children = apps.map(|app| &app.id).filter(is_child);
                self.apps.extend(children.map(|id| (id.clone(), None)));
            }
            if group.replaces_groups {
                let children = catalog.groups(&group.id).map(|child| &child.id).filter(is_child);
                for id in children.filter(|id| !named.contains(id)) {
                    self.remove_group(id)?;
                }
            }
        }

        for group in definitions.groups {
            let old = self.group(&group.id).cloned().unwrap_or_else(|| self.new_group(&group.id));
            let settings = GroupSettings {
                dependencies: group.dependencies.unwrap_or(old.dependencies),
                enforce_role: group.enforce_role.unwrap_or(old.enforce_role),
            };
            self.put_group(group.id, settings);
        }

        for id in &definitions.removed {
            self.remove_app(id)?;
        }
        for app in definitions.apps {
            self.put(app);
        }
        Ok(())
    }

    pub fn scale_group(&mut self, id: &PathId, factor: f64) -> Result<(), Error> {
        self.group(id).ok_or_else(|| Error::UnknownGroup(id.clone()))?;
        self.scale(self.catalog.apps(id).map(Arc::as_ref), factor)
    }

    /// Scales those of a project's `apps` that a factor suits. Returns a sentence for each other
    /// app.
    pub fn scale_project(
        &mut self,
        id: &PathId,
        apps: Vec<&App>,
        factor: f64,
    ) -> Result<Vec<String>, Error> {
        self.group(id).ok_or_else(|| Error::UnknownGroup(id.clone()))?;
        if factor < 0.0 {
            return Err(Invalid::at("/factor", "must not be negative").into());
        }

        let mut omissions = Vec::new();
        for app in apps.into_iter().filter(|app| app.one_off().is_none()) {
            let reason = if app.mezzo.job.is_some() {
                "it is a job"
            } else if factor > 0.0 && app.has_data() {
                "it has data"
            } else if factor > 0.0 && (app.autoscale().is_some() || app.mezzo.instances.is_some()) {
                "it has no fixed number of instances"
            } else {
                self.scale([app], factor)?;
                continue;
            };
            omissions.push(format!("{} is left out, because {reason}", app.id));
        }
        Ok(omissions)
    }

    fn scale<'s>(
        &mut self,
        apps: impl IntoIterator<Item = &'s App>,
        factor: f64,
    ) -> Result<(), Error> {
        for app in apps {
            let instances = (f64::from(app.instances) * factor).ceil() as u32;
            if app.autoscale().is_some() && instances > 0 {
                let rule = format!(
                    "must be 0, because '{}' is autoscaled; scale the other apps one by one",
                    app.id
                );
                return Err(Invalid::at("/scaleBy", rule).into());
            }

            let scaled = App { instances, ..App::clone(app) };
            if instances > app.instances {
                scaled.validate().map_err(|error| {
                    Invalid::at("/scaleBy", format!("'{}' would be invalid: {error}", app.id))
                })?;
            }
            self.put(scaled);
        }
        Ok(())
    }

    pub fn revert_group(&mut self, id: &PathId, version: Timestamp) -> Result<(), Error> {
        self.apps.extend(self.catalog.apps(id).map(|app| (app.id.clone(), None)));
        for app in self.catalog.apps_at(id, version)? {
            self.put(Arc::unwrap_or_clone(app));
        }
        Ok(())
    }

    /// Returns the apps of `plan` to their settings before it, and to the releases that last
    /// worked.
    pub fn roll_back(&mut self, plan: &Plan) {
        for (id, transition) in &plan.apps {
            match &transition.old {
                Some(old) => {
                    // The catalog's versions may have been carried over since the plan was made.
                    let [earlier, old] =
                        [transition.stable.as_ref().unwrap_or(old), old].map(|app| {
                            self.catalog.app_version(id, app.version).unwrap_or_else(|| app.clone())
                        });
                    self.put_back(&earlier, &old);
                }
                None => _ = self.apps.insert(id.clone(), None),
            }
        }
        self.roll_back_groups(plan);
    }

    /// Restores the groups of `plan`. Groups are not locked, so later settings and later content
    /// stay.
    fn roll_back_groups(&mut self, plan: &Plan) {
        for (id, transition) in plan.groups.iter().rev() {
            if self.catalog.group(id).map(|group| &group.settings) != transition.new.as_ref() {
                continue;
            }
            if let Some(old) = &transition.old {
                self.put_group(id.clone(), old.clone());
            } else if self.apps_within(id).next().is_none()
                && self.catalog.groups(id).skip(1).all(|child| self.group(&child.id).is_none())
            {
                self.groups.insert(id.clone(), None);
            }
        }
    }

    fn new_group(&self, id: &PathId) -> GroupSettings {
        let enforce_role = self.config.new_group_enforce_role && id.segments().count() == 1;
        GroupSettings { enforce_role, ..GroupSettings::default() }
    }

    fn put_group(&mut self, id: PathId, settings: GroupSettings) {
        self.create_parents(&id);
        self.groups.insert(id, Some(settings));
    }

    fn create_parents(&mut self, id: &PathId) {
        for parent in id.ancestors() {
            if self.group(&parent).is_none() {
                let stored = self.catalog.group(&parent).map(|group| group.settings.clone());
                let settings = stored.unwrap_or_else(|| self.new_group(&parent));
                self.groups.insert(parent, Some(settings));
            }
        }
    }

    /// Validates the draft.
    pub fn finish(mut self, workloads: &Workloads) -> Result<Plan, Error> {
        let ports = &self.config.service_ports;
        validation::assign_service_ports(&mut self, ports)?;

        let mut errors = Invalid::default();
        errors.include(ownership::check(&self));
        errors.include(validation::check(&self));
        errors.include(aliases::check(&self, &self.config.framework_name));
        errors.into_result()?;
        let depths = order::depths(&self)?;

        let mut plan = Plan { version: self.version, ..Plan::default() };
        for (id, new) in &self.apps {
            let old = self.catalog.app(id).cloned();
            let stable =
                workloads.get(id).and_then(|workload| workload.releases().stable().cloned());
            let new = new
                .clone()
                .map(|new| self.complete(new, old.as_deref(), stable.as_deref(), &mut plan));
            let is_unchanged = old.as_ref().zip(new.as_ref()).is_some_and(|(old, new)| {
                old.config_version() == new.config_version() && old.same_definition(new)
            });
            if !is_unchanged {
                let restores = self.restores.get(id).copied();
                let repeats = self.repeats.contains(id);
                plan.apps.insert(
                    id.clone(),
                    Transition { old, new, stable, restores, repeats, ..Transition::default() },
                );
            }
        }

        order::add_conditions(&mut plan, &self, workloads)?;

        for (id, new) in self.groups {
            let old = self.catalog.group(&id).map(|group| group.settings.clone());
            if old != new {
                plan.groups.insert(id, GroupTransition { old, new });
            }
        }

        plan.steps = order::steps(&plan.apps, &depths);
        Ok(plan)
    }

    /// Stamps a definition, and enters the rule for its secrets in `plan`.
    fn complete(
        &self,
        mut app: App,
        old: Option<&App>,
        stable: Option<&App>,
        plan: &mut Plan,
    ) -> Arc<App> {
        // Only stored definitions have versions. The parser has given the other definitions the
        // secrets' versions of `old`.
        let is_parsed = app.version_info.is_none();
        if is_parsed
            && let (Some(old), Some(stable)) = (old, stable)
            && old.secret_versions != stable.secret_versions
            && !app.same_release(old)
        {
            // Applying the stable definition again undoes an unfinished update, including its new
            // secrets.
            let reverted = App { secret_versions: stable.secret_versions.clone(), ..app.clone() };
            if reverted.same_release(stable) {
                app = reverted;
            }
        }

        // No earlier version may end the backups, or shorten their retention.
        if !is_parsed && let Some(old) = old {
            app.mezzo.backup.clone_from(&old.mezzo.backup);
        }

        let mut app = self.stamp(app, old, stable);
        let rule = if self.restarts.contains(&app.id) {
            SecretRule::Latest
        } else if app.config_version() < self.version || old.is_some_and(|old| app.can_resize(old))
        {
            SecretRule::Kept
        } else if is_parsed {
            SecretRule::Latest
        } else {
            SecretRule::Restored
        };
        if rule == SecretRule::Latest {
            app.secret_versions.clear();
        }

        let app = Arc::new(app);
        if !app.secret_sources().is_empty() && !old.is_some_and(|old| app.only_scales_down(old)) {
            plan.secret_rules.push((app.clone(), rule));
        }
        app
    }

    /// Sets the versions. A return to the stable configuration keeps the instances that still run
    /// it.
    fn stamp(&self, app: App, old: Option<&App>, stable: Option<&App>) -> App {
        // The rollback of a restart returns to the stable instances, although `old` has the same
        // configuration.
        let order = if self.restores.contains_key(&app.id) { [stable, old] } else { [old, stable] };
        let known = order.into_iter().flatten().find(|known| app.keeps_tasks_of(known));
        let kept = if self.restarts.contains(&app.id) { None } else { known };
        let version_info = Some(VersionInfo {
            last_scaling_at: self.version,
            last_config_change_at: kept.map_or(self.version, App::config_version),
        });
        App { version: self.version, version_info, ..app }
    }
}
