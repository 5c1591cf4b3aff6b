//! The weights of the tree's nodes: those of the allocation policy, or else those of the operator.

use mezzo_types::FrameworkId;

use super::super::amounts::Weight;
use super::RoleTree;

impl RoleTree {
    /// Sets the operator's weight of a role.
    pub(in super::super) fn set_weight(&mut self, role: &str, weight: Weight) {
        if weight == Weight::ONE {
            self.weights.remove(role);
        } else {
            self.weights.insert(role.to_owned(), weight);
        }
        self.reweigh_role(role);
    }

    /// Returns the operator's weight of a role, which is 1 by default.
    pub(in super::super) fn weight(&self, role: &str) -> Weight {
        self.weights.get(role).copied().unwrap_or(Weight::ONE)
    }

    pub(super) fn effective_weight(&self, role: &str) -> Weight {
        let weight = self.policy.role_weights.get(role).copied();
        weight.and_then(Weight::from_f64).unwrap_or_else(|| self.weight(role))
    }

    pub(super) fn framework_weight(&self, framework: &FrameworkId) -> Weight {
        let weight = self.policy.framework_weights.get(framework.as_str()).copied();
        weight.and_then(Weight::from_f64).unwrap_or(Weight::ONE)
    }

    /// Moves a role in the allocation order after its weight has changed.
    pub(in super::super) fn reweigh_role(&mut self, role: &str) {
        if let Some(id) = self.find_role(role).filter(|id| self.path(*id) == role) {
            self.nodes[id.index()].weight = self.effective_weight(role);
            self.reposition(id);
        }
    }

    /// Moves a framework within each of its roles after its weight has changed.
    pub(in super::super) fn reweigh_framework(&mut self, framework: &FrameworkId) {
        let weight = self.framework_weight(framework);
        for id in self.clients_of(framework) {
            self.nodes[id.index()].weight = weight;
            self.reposition(id);
        }
    }
}
