//! The order of a change: the releases that each new release waits for, and the steps of Marathon's
//! `DeploymentPlan`.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::{Invalid, PathId};

use super::Draft;
use crate::plan::Awaited;
use crate::workload::Workload;
use crate::workloads::Workloads;
use crate::{Action, ActionKind, Instance, Plan, Transition};

/// Maximum number of dependencies that a plan examines for its releases. A group that depends on
/// another group needs the product of their sizes.
const VISITS_MAX: usize = 1_000_000;

/// Gives each new release of a plan the releases that it waits for.
pub(crate) fn add_conditions(
    plan: &mut Plan,
    draft: &Draft,
    workloads: &Workloads,
) -> Result<(), Invalid> {
    // A renamed app must not run beside its former self.
    let removed =
        plan.apps.values().filter(|change| change.new.is_none()).flat_map(|change| &change.old);
    let exclusive = removed.filter(|old| old.is_singleton() || old.has_data());
    let removals = Awaited::from_iter(exclusive.map(|old| (old.id.clone(), None)));

    let mut visits = 0;
    for id in Vec::from_iter(plan.apps.keys().cloned()) {
        let transition = &plan.apps[&id];
        let Some(app) = &transition.new else { continue };
        let releases =
            workloads.get(&id).filter(|known| !known.is_removed()).map(Workload::releases);
        if releases.is_some_and(|known| known.newest().config_version() == app.config_version()) {
            continue;
        }

        let mut after = changed_dependencies(&id, plan, draft, &mut visits);
        after.extend(removals.clone());
        if transition.restores.is_none() && !releases.is_some_and(|known| known.has_proven(app)) {
            // The plan itself orders the apps to which it gives a release.
            let inherited = releases.into_iter().flat_map(|known| known.conditions.after.clone());
            for (other, release) in inherited.chain(unfinished_dependencies(&id, draft, workloads))
            {
                if plan
                    .apps
                    .get(&other)
                    .is_none_or(|other| other.keeps_release() || other.new.is_none())
                {
                    after.insert(other, release);
                }
            }
        }

        visits += after.len();
        if visits > VISITS_MAX {
            let rule =
                format!("connect more than {VISITS_MAX} pairs of apps; change fewer apps at once");
            return Err(Invalid::at("/dependencies", rule));
        }
        plan.apps.entry(id).and_modify(|transition| transition.after = after);
    }

    if draft.is_return {
        reverse_conditions(plan, workloads);
    }
    Ok(())
}

/// Lets each app wait for its dependents instead, because their new releases have never run with
/// its earlier release.
fn reverse_conditions(plan: &mut Plan, workloads: &Workloads) {
    let mut reversed = Vec::new();
    for (id, transition) in &mut plan.apps {
        let release = transition.release();
        let mut instances = workloads.get(id).into_iter().flat_map(Workload::instances);
        let runs_new_release = instances
            .any(|instance| !instance.is_idle() && Some(instance.app.config_version()) != release);

        for (dependency, _) in transition.after.extract_if(.., |_, release| release.is_some()) {
            if runs_new_release {
                reversed.push((dependency, id.clone(), release));
            }
        }
    }

    for (dependency, dependent, release) in reversed {
        // A dependency that is down has nothing to lose.
        let mut instances = workloads.get(&dependency).into_iter().flat_map(Workload::instances);
        if instances.any(Instance::is_ready)
            && let Some(transition) = plan.apps.get_mut(&dependency)
        {
            transition.after.insert(dependent, release);
        }
    }
}

/// Returns the nearest dependencies that the plan gives a release, and those on the way that it
/// scales.
fn changed_dependencies(id: &PathId, plan: &Plan, draft: &Draft, visits: &mut usize) -> Awaited {
    let mut changed = Awaited::new();
    let mut seen = BTreeSet::new();
    let mut stack = prerequisites(draft, id);
    while let Some(next) = stack.pop() {
        *visits += 1;
        if !seen.insert(next) {
            continue;
        }

        // A stopped app can never show that it works.
        let runs = draft.app(next).is_some_and(|app| app.instances > 0 || app.mezzo.job.is_some());
        let transition = if runs { plan.apps.get(next) } else { None };
        changed.extend(transition.map(|transition| (next.clone(), transition.release())));
        if transition.is_none_or(Transition::keeps_release) {
            stack.extend(prerequisites(draft, next));
        }
    }
    changed
}

/// Returns the direct dependencies whose runs have yet to succeed, and those that the same request
/// leaves paused.
fn unfinished_dependencies(id: &PathId, draft: &Draft, workloads: &Workloads) -> Awaited {
    let named = prerequisites(draft, id).into_iter().flat_map(|other| workloads.within(other));
    let unfinished = named.filter(|other| {
        let conditions = &other.releases().conditions;
        conditions.needs_run
            || (conditions.failure.is_some() && draft.apps.contains_key(other.id()))
    });
    unfinished.map(|other| (other.id().clone(), Some(other.app().config_version()))).collect()
}

/// Returns the length of the longest path of dependencies below each app of the draft, and rejects
/// cycles.
///
/// A new cycle must contain a changed app or group, so the search only visits the dependencies of
/// those. It keeps its own stack, because users choose the length of the paths.
pub(super) fn depths(draft: &Draft) -> Result<BTreeMap<PathId, usize>, Invalid> {
    let mut depths: BTreeMap<PathId, usize> = BTreeMap::new();
    let mut path = BTreeSet::new();
    let mut stack =
        Vec::from_iter(draft.apps.keys().chain(draft.groups.keys()).map(|id| (id, None)));

    while let Some((id, visited)) = stack.pop() {
        if let Some::<Vec<&PathId>>(visited) = visited {
            let below = visited.into_iter().map(|next| depths[next]).max().unwrap_or(0);
            depths.insert(id.clone(), below + usize::from(draft.app(id).is_some()));
            path.remove(id);
        } else if !depths.contains_key(id) {
            if !path.insert(id) {
                let message =
                    format!("the dependencies of '{id}' form a cycle; remove one of them");
                return Err(Invalid::at("/dependencies", message));
            }
            let next = prerequisites(draft, id);
            stack.push((id, Some(next.clone())));
            stack.extend(next.into_iter().map(|id| (id, None)));
        }
    }
    Ok(depths)
}

/// Returns the dependencies of an app and of its groups, or the apps of a group. An unknown id has
/// no prerequisites.
pub(super) fn prerequisites<'a>(draft: &'a Draft, id: &'a PathId) -> Vec<&'a PathId> {
    let Some(app) = draft.app(id) else {
        return draft.apps_within(id).map(|app| &app.id).collect();
    };
    let groups = id.ancestors().filter_map(|group| draft.group(&group));
    groups.flat_map(|group| &group.dependencies).chain(&app.dependencies).collect()
}

/// Stops the removed apps, starts the new apps, and then scales or restarts the apps of each depth.
pub(super) fn steps(
    apps: &BTreeMap<PathId, Transition>,
    depths: &BTreeMap<PathId, usize>,
) -> Vec<Vec<Action>> {
    let mut stops = Vec::new();
    let mut starts = Vec::new();
    let mut layers: BTreeMap<usize, Vec<Action>> = BTreeMap::new();
    for (id, transition) in apps {
        let action = |kind| Action { kind, app: id.clone() };
        let layer = layers.entry(depths[id]).or_default();
        match (&transition.old, &transition.new) {
            (_, None) => stops.push(action(ActionKind::Stop)),
            (None, _) => {
                starts.push(action(ActionKind::Start));
                layer.push(action(ActionKind::Scale));
            }
            (Some(old), Some(new)) if old.config_version() == new.config_version() => {
                layer.push(action(ActionKind::Scale));
            }
            _ => layer.push(action(ActionKind::Restart)),
        }
    }

    [stops, starts]
        .into_iter()
        .chain(layers.into_values())
        .filter(|step| !step.is_empty())
        .collect()
}
