//! The order of a deployment's actions, as in Marathon's `DeploymentPlan`.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::{Invalid, PathId};

use super::{Action, ActionKind, Draft, Transition};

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
