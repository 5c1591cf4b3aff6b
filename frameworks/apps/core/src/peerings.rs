//! Keeps apps connected while a release changes their segments.
//!
//! Two apps of a group whose newest definitions share a segment must reach each other, whichever
//! releases their tasks have. The later task therefore gets a
//! [peering](mezzo_apps_model::Launch::peerings) with each such release with which it shares no
//! segment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_apps_model::{App, PEERINGS_MAX, PathId, Timestamp};

use crate::index::within;
use crate::{Instance, InstanceId};

/// The apps that have segments, or tasks with segments.
#[derive(Default)]
pub(crate) struct Peerings {
    apps: BTreeMap<PathId, PeeringReleases>,
}

#[derive(Default)]
struct PeeringReleases {
    /// `None` if the app was removed, or has no segments any more.
    newest: Option<Arc<App>>,
    /// A definition and the instances of each release with which a live task was launched.
    running: BTreeMap<Timestamp, (Arc<App>, BTreeSet<InstanceId>)>,
}

impl Peerings {
    /// Notes the newest definition of an app.
    pub fn define(&mut self, app: &Arc<App>) {
        if app.has_segments() {
            self.apps.entry(app.id.clone()).or_default().newest = Some(app.clone());
        } else {
            self.undefine(&app.id);
        }
    }

    pub fn undefine(&mut self, id: &PathId) {
        self.change(id, |releases| releases.newest = None);
    }

    /// Adds an instance that has a task.
    pub fn add(&mut self, instance: &Instance) {
        let Instance { id, app, .. } = instance;
        if app.has_segments() {
            let running = &mut self.apps.entry(id.app.clone()).or_default().running;
            let entry = running.entry(launched_release(instance));
            let (_, instances) = entry.or_insert_with(|| (app.clone(), BTreeSet::new()));
            instances.insert(id.clone());
        }
    }

    pub fn remove(&mut self, instance: &Instance) {
        self.change(&instance.id.app, |releases| {
            releases.running.retain(|_, (_, instances)| {
                instances.remove(&instance.id);
                !instances.is_empty()
            });
        });
    }

    /// Returns the peerings of a new task of `app`, which may be an earlier release.
    pub fn of(&self, app: &App) -> Vec<String> {
        let Some(newest) = self.apps.get(&app.id).and_then(|own| own.newest.as_ref()) else {
            return Vec::new();
        };
        let is_peer = |other: &&PeeringReleases| {
            other.newest.as_ref().is_some_and(|other| other.shares_segment_with(newest))
        };

        let group = app.id.parent().unwrap_or_default();
        let running = within(&self.apps, &group).filter(is_peer).flat_map(|peer| &peer.running);
        let separated = running.filter(|(_, (other, _))| other.is_separated_from(app));
        let names = separated.map(|(release, (other, _))| other.release_name(*release));
        names.take(PEERINGS_MAX).collect()
    }

    fn change(&mut self, id: &PathId, change: impl FnOnce(&mut PeeringReleases)) {
        let Some(releases) = self.apps.get_mut(id) else { return };
        change(releases);
        if releases.newest.is_none() && releases.running.is_empty() {
            self.apps.remove(id);
        }
    }
}

fn launched_release(instance: &Instance) -> Timestamp {
    instance.task.resized_from.unwrap_or(instance.app.config_version())
}
