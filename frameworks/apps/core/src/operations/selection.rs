//! The sets that exist, and the tasks and constraints that belong to a [`Selector`].

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::PathId;
use mezzo_apps_model::backup::OperationKind;
use mezzo_apps_volumes::{Selector, VolumeCreation};
use mezzo_toolkit::Placement;

use super::View;
use crate::offer::Offer;
use crate::sets::Placements;
use crate::workload::Workload;
use crate::{Instance, VolumeId};

/// Returns the sets that the app `id` uses, or all sets in the group `id`.
pub(super) fn within(id: &PathId, view: View) -> Vec<Selector> {
    let mut selectors = Vec::new();
    let app = view.workloads.get(id).filter(|app| !app.is_removed()).map(Workload::app);

    if let Some(app) = app {
        selectors = of_project(&app.volume_project(), view);
        selectors.retain(|Selector { owner, keys, .. }| {
            view.sets.touching(owner, keys).any(|set| set.apps().any(|app| app.id == *id))
        });
    } else {
        let projects = view.volumes.views_within(id).map(|volume| &volume.key().project);
        for project in BTreeSet::from_iter(projects) {
            selectors.extend(of_project(project, view));
        }
    }

    selectors.extend(view.workloads.within(id).flat_map(|app| of_instances(app.id(), view)));
    selectors
}

/// Returns the sets whose owner is `id`.
pub(super) fn of_owner(id: &PathId, view: View) -> Vec<Selector> {
    [of_project(id, view), of_instances(id, view)].concat()
}

/// A volume that no app mounts is a set of its own. A contested name stays in its set.
fn of_project(project: &PathId, view: View) -> Vec<Selector> {
    let volumes = view.volumes.of_project(project);
    let named = volumes.filter(|volume| volume.claims_name());
    let mut unmounted = BTreeSet::from_iter(named.map(|volume| volume.key().clone()));

    let mut sets = Vec::new();
    for set in view.sets.of_project(project) {
        sets.push(BTreeSet::from_iter(set.volumes.iter().filter_map(|key| unmounted.take(key))));
    }
    sets.retain(|keys| !keys.is_empty());
    sets.extend(unmounted.into_iter().map(|key| BTreeSet::from([key])));

    sets.into_iter().map(|keys| Selector::of_project(project, keys)).collect()
}

fn of_instances(app: &PathId, view: View) -> Vec<Selector> {
    let existing = view.volumes.of_app(app).filter(|own| {
        own.first().is_current() && own.first().creation() > VolumeCreation::Requested
    });
    let mut selectors = Vec::from_iter(existing.map(|own| own.selector()));
    selectors.sort_by_key(Selector::index);
    selectors
}

/// Returns the instance that holds the selected volumes.
pub(super) fn holder<'a>(selector: &Selector, view: View<'a>) -> Option<&'a Instance> {
    view.workloads.instance(&view.volumes.selected(selector).next()?.reservation()?)
}

/// Returns the instances whose tasks have the volumes, or may have them.
pub(super) fn tasks<'a>(selector: &Selector, view: View<'a>) -> Vec<&'a Instance> {
    if !selector.has_views() {
        return holder(selector, view).into_iter().filter(|own| !own.is_idle()).collect();
    }
    let users = view.workloads.mounting(&selector.owner);
    let known = users.filter(|user| !user.app.volume_keys(user.index).is_disjoint(&selector.keys));

    let selected = view.volumes.selected(selector);
    let foreign = selected.flat_map(|own| view.workloads.foreign_beside(own, &view.cluster.agents));

    let all = known.chain(foreign).map(|user| (&user.id, user));
    BTreeMap::from_iter(all).into_values().collect()
}

/// Returns the [tasks] that an operation must stop. An export spares the readers.
pub(super) fn obstacles<'a>(
    selector: &Selector,
    kind: OperationKind,
    view: View<'a>,
) -> Vec<&'a Instance> {
    let mut tasks = tasks(selector, view);
    if kind == OperationKind::Export {
        tasks.retain(|Instance { app, index, is_foreign, .. }| {
            let mut writable = app.mounts().iter().filter(|mount| !mount.read_only);
            *is_foreign
                || writable.any(|mount| selector.keys.contains(&app.volume_key(mount, *index)))
        });
    }
    tasks
}

/// Returns the constraints of the apps, with the agents of their other volumes.
pub(super) fn placements(selector: &Selector, view: View) -> Placements {
    let Selector { owner, keys, .. } = selector;
    if selector.has_views() {
        return view.sets.placements_without(owner, keys, view.volumes);
    }
    let Some(app) = view.workloads.get(owner).map(Workload::app) else { return Placements::new() };

    let mut placement =
        Placement::new([app.plain_constraints(), app.pattern_constraints()].concat());
    for other in view.volumes.of_app(owner).map(|own| own.first()) {
        if other.is_current() && other.key().index != selector.index() {
            placement.add(other.agent());
        }
    }
    Placements::from([(owner.clone(), placement)])
}

/// Returns whether a task that its instance has given up may still write to a volume. No offer has
/// a resource while a task holds it.
pub(super) fn may_have_former_writer(id: &VolumeId, offer: &Offer, view: View) -> bool {
    let current = view.volumes.get(id).filter(|volume| volume.is_current());
    let holder = current.and_then(|volume| view.workloads.instance(&volume.reservation()?));
    holder.is_some_and(Instance::is_idle) && !offer.has_volume(id)
}
