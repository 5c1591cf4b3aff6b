//! The effects of a plan that its author must confirm.

mod overwrites;
mod routes;
mod writers;

use std::collections::BTreeSet;

use mezzo_apps_model::{App, PathId};
use mezzo_apps_volumes::Volumes;
use mezzo_harms::{Harm, HarmKind};

pub(crate) use self::overwrites::only_restarts;
use super::{LostAccess, VolumeEffects};
use crate::cluster::Cluster;
use crate::plan::CarryOver;
use crate::projects::Projects;
use crate::workloads::Workloads;
use crate::{Catalog, Plan, Request};

/// A plan, with the state that it would change.
pub(crate) struct Harms<'a> {
    pub plan: &'a Plan,
    pub request: &'a Request,
    pub catalog: &'a Catalog,
    pub projects: &'a Projects,
    pub workloads: &'a Workloads,
    /// Selects the roles whose apps a harm may name.
    pub may_view_role: &'a dyn Fn(&str) -> bool,
}

impl<'a> Harms<'a> {
    pub fn list(&self, cluster: &Cluster, volumes: &Volumes) -> Vec<Harm> {
        let Harms { plan, catalog, workloads, may_view_role, .. } = *self;
        let isolate_roles = cluster.network.as_ref().is_some_and(|network| network.isolate_roles);

        let mut harms = CarryOver::lost_files(plan, workloads);
        let lost_access = LostAccess::of(plan, catalog, isolate_roles, may_view_role);
        harms.extend(lost_access.map(|lost| lost.harm()));
        harms.extend(VolumeEffects::harms(plan, catalog, volumes));

        // The calls of Marathon keep their meaning, and a running deployment can always be undone.
        if !plan.is_native || plan.is_rollback() {
            return harms;
        }

        harms.extend(plan.removal.iter().flat_map(|removal| removal.harms(volumes)));
        harms.extend(routes::ended(self));
        harms.extend(routes::shared(self));
        harms.extend(writers::added(self));
        harms.extend(overwrites::later_releases(self));
        harms.extend(overwrites::other_project(self));
        harms.extend(self.ended_backups());
        harms
    }

    /// Returns the definitions before and after the plan, for each app that changes and stays.
    fn changes(&self) -> impl Iterator<Item = (Option<&'a App>, &'a App)> + use<'a> {
        let pruned = BTreeSet::from_iter(self.plan.pruned());
        self.plan.apps.iter().filter(move |(id, _)| !pruned.contains(id)).filter_map(
            |(_, transition)| Some((transition.old.as_deref(), transition.new.as_deref()?)),
        )
    }

    /// Returns the definition that an app has once the plan has succeeded.
    fn after(&self, id: &PathId) -> Option<&'a App> {
        if self.plan.release.as_ref().is_some_and(|release| release.pruned.contains(id)) {
            return None;
        }
        match self.plan.apps.get(id) {
            Some(transition) => transition.new.as_deref(),
            None => self.catalog.app(id).map(AsRef::as_ref),
        }
    }

    /// Returns whether the request has the definition of an app, even an unchanged definition.
    fn names(&self, id: &PathId) -> bool {
        self.plan.apps.contains_key(id)
            || self.plan.release.as_ref().is_some_and(|release| release.named.contains(id))
    }

    /// Names `other` in a harm, if the author may know that app.
    fn name_of(&self, other: &App) -> String {
        if self.names(&other.id) || (self.may_view_role)(&other.role) {
            other.id.to_string()
        } else {
            "another app".to_owned()
        }
    }

    /// Only `off` removes a schedule, so the request has asked for that.
    fn ended_backups(&self) -> impl Iterator<Item = Harm> + use<'a> {
        let ending = self.changes().filter(|(old, new)| {
            old.is_some_and(|old| old.mezzo.backup.is_some()) && new.mezzo.backup.is_none()
        });
        ending.map(|(_, App { id, .. })| {
            Harm::new(HarmKind::LostProtection, id, format!("the scheduled backups of {id} end"))
                .requested_if(true)
        })
    }
}
