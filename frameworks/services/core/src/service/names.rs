//! Publishes the DNS names of nodes and leaders.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_proto::v1::TaskStatus;

use super::Service;
use crate::Effect;
use crate::context::Context;
use crate::node::Node;
use crate::pod::Readiness;
use crate::stray_labels::add_stray_labels;

impl Service {
    pub(super) fn publish_names(&mut self, cx: &mut Context) {
        let leaders = self
            .nodes
            .values()
            .filter(|node| keeps_leader_name(node))
            .filter_map(|node| Some((self.definition.type_of(node).leader.as_ref()?, node)));
        let mut labels = BTreeMap::new();
        labels.extend(
            self.nodes
                .iter()
                .chain(leaders)
                .filter_map(|(label, node)| Some((label.as_str(), node.location()?.agent.ip?))),
        );

        let leader_labels = Vec::from_iter(self.definition.package.leader_labels());
        let address = |status: &TaskStatus| self.agent_of(status)?.ip;
        add_stray_labels(&mut labels, &cx.engine, &self.owner(), address, &leader_labels);
        let names = labels
            .into_iter()
            .map(|(label, ip)| (format!("{label}.{}", self.name()), ip))
            .collect();

        cx.effects.extend(Effect::name_changes(&self.session.names, &names));
        self.session.names = names;
    }

    /// Gives each type's name to the latest claimant whose agent answers. Without such a node the
    /// name stays where it is: a server with a failed check or a silent agent often still leads,
    /// and then no peer takes over.
    pub(super) fn assign_leader_names(&mut self) {
        let holders = self.nodes.values().filter(|node| keeps_leader_name(node));
        let held_types = BTreeSet::from_iter(holders.map(|node| &node.kind));
        // A stored claim may be that of a dead node, so it takes the name from no other node.
        let may_claim = |node: &Node| node.is_confirmed() || !held_types.contains(&node.kind);
        let mut claimants = Vec::from_iter(
            self.nodes
                .values()
                .filter(|node| node.claims_to_lead() && may_claim(node) && !node.is_suspect()),
        );

        // The latest claim comes last, and so replaces earlier claims.
        claimants.sort_by_key(|node| node.readiness());
        let mut leaders = BTreeMap::new();
        leaders.extend(claimants.iter().map(|node| (node.kind.clone(), node.index)));

        for node in self.nodes.values_mut() {
            let has_name = match leaders.get(&node.kind) {
                Some(index) => *index == node.index,
                None => keeps_leader_name(node),
            };
            if let Some(pod) = &mut node.pod {
                pod.has_leader_name = has_name;
            }
        }
    }
}

/// Returns whether the node has the leader's name, and its server has neither ended nor denied that
/// it leads.
fn keeps_leader_name(node: &Node) -> bool {
    let Some(pod) = &node.pod else { return false };
    let is_alive = pod.server().is_some_and(|(_, server)| server.cleanup.is_none());
    pod.has_leader_name && is_alive && pod.readiness != Readiness::Ready
}
