//! Lists the effects of a command, for a dry run.

use std::collections::BTreeSet;

use super::{Deletion, Service};
use crate::context::Context;
use crate::definition::mask_urls;
use crate::node::{Goal, Node};
use crate::{Operation, Values};

impl Service {
    /// Describes how this draft differs from the current service. The draft's status lists its
    /// steps.
    pub(crate) fn effects(&self, cx: &Context) -> Vec<String> {
        let spec = &self.definition.package.spec;
        let Some(old) = cx.services.get(self.name()) else {
            return vec![format!(
                "create the service {} from the package {}",
                self.name(),
                spec.name
            )];
        };

        let mut effects = Vec::new();
        if self.definition.package.hash != old.definition.package.hash {
            let version = &old.definition.package.spec.version;
            effects.push(if *version == spec.version {
                format!("change the package's files; the version stays {version}")
            } else {
                format!("change the package from version {version} to {}", spec.version)
            });
        }

        let before = old.definition.masked().parameters;
        effects.extend(changes(&before, &self.definition.masked().parameters, ""));
        effects.extend(self.rotation_effects(old));
        if old.doubtful_retention().is_some() && self.doubtful_retention().is_none() {
            effects.push("let backups expire again".to_owned());
        }

        if !self.is_deleted() && !self.is_held() {
            let strays = cx.engine.holds.strays(&self.owner());
            effects.extend(strays.map(|(id, _)| format!("adopt the task {id}")));
        }

        for plan in old.plans.iter().filter(|plan| !plan.is_cancelled) {
            let kept = self.plans.iter().find(|kept| kept.header.id == plan.header.id);
            match kept {
                Some(kept) if kept.is_paused == plan.is_paused && !kept.is_cancelled => {}
                Some(kept) if !kept.is_cancelled => {
                    let verb = if kept.is_paused { "pause" } else { "resume" };
                    effects.push(format!("{verb} the plan {}", plan.header.name));
                }
                _ => effects.push(format!("cancel the plan {}", plan.header.name)),
            }
        }

        for node in self.nodes.values() {
            match old.nodes.get(&node.name) {
                Some(before) => effects.extend(self.node_effects(node, before)),
                None => effects.push(format!("add the node {}", node.name)),
            }
        }
        effects
    }

    fn node_effects(&self, node: &Node, before: &Node) -> Vec<String> {
        let name = &node.name;
        let owner = format!(" of {name}");
        let mut effects = changes(&mask_urls(&before.settings), &mask_urls(&node.settings), &owner);

        let is_updated = node.applied.fingerprint != before.applied.fingerprint
            || (node.is_outdated() && !self.releases.is_cancelled);
        if self.is_deleted() {
            if before.goal == Goal::Running {
                effects.push(format!("stop {name}"));
            }
        } else if is_updated && !node.is_blank() && !(node.is_leaving && node.applied.has_worked) {
            effects.push(format!("give {name} the new configuration"));
        }

        if let Some(size_mb) =
            node.volume_mb.filter(|size_mb| is_updated && *size_mb < node.layout.volume_mb)
        {
            let new_mb = node.layout.volume_mb;
            effects
                .push(format!("enlarge the volume of {name} from {size_mb} MiB to {new_mb} MiB"));
        }

        if self.deletion == Some(Deletion::DeleteData) || node.is_leaving {
            effects.push(format!("delete {name} with its volume"));
        } else if self.has_open_step(name, Operation::Replace) {
            effects.push(format!("give {name} an empty volume, and then delete its old volume"));
        }
        effects
    }
}

fn changes(old: &Values, new: &Values, owner: &str) -> Vec<String> {
    let show = |values: &Values, name: &String| match values.get(name) {
        Some(value) => value.to_string(),
        None => "unset".to_owned(),
    };
    let names = BTreeSet::from_iter(old.keys().chain(new.keys()));
    let changed = names.into_iter().filter(|name| old.get(*name) != new.get(*name));
    changed
        .map(|name| format!("change {name}{owner} from {} to {}", show(old, name), show(new, name)))
        .collect()
}
