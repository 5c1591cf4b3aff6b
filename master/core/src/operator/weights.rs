//! Weights of roles. A role with twice the weight of a sibling role gets twice its share of
//! resources.

use std::collections::BTreeMap;

use mezzo_proto::storage::v1::PutWeights;
use mezzo_proto::storage::v1::command::Command as CommandKind;
use mezzo_proto::v1::WeightInfo;
use mezzo_types::{Now, OfferId, role_and_ancestors};

use crate::effect::ViewChange;
use crate::master::Master;
use crate::operator::Outcome;
use crate::refusal::{Refusal, invalid};
use crate::registry::{Registry, is_default_weight};

/// Maximum number of roles with a weight other than 1. The limit exists because each update copies
/// all weights.
const WEIGHTS_MAX: usize = 10_000;

/// Weights by role. Roles with the default weight of 1 have no entry.
#[derive(Debug, Default)]
pub(crate) struct Weights {
    by_role: BTreeMap<String, f64>,
}

impl Weights {
    /// Checks that the number of stored weights stays within the limit after an update. `changed`
    /// maps each updated role to `true` if its new weight is stored, and to `false` if the new
    /// weight is the default, which is not stored.
    fn check_size_limit(&self, changed: &BTreeMap<&str, bool>) -> Result<(), Refusal> {
        let kept = self.by_role.keys().filter(|role| !changed.contains_key(role.as_str())).count();
        let count = kept + changed.values().filter(|has_entry| **has_entry).count();
        if count <= WEIGHTS_MAX.max(self.by_role.len()) {
            return Ok(());
        }
        Err(invalid!(
            "weight_infos: {count} roles would have a weight, but the limit is {WEIGHTS_MAX}: set \
             the weights of unused roles to 1"
        ))
    }

    #[cfg(test)]
    pub(crate) fn by_role(&self) -> &BTreeMap<String, f64> {
        &self.by_role
    }
}

impl Master {
    /// Handles UPDATE_WEIGHTS as Mesos does (`src/master/weights_handler.cpp`). If a listed role or
    /// a descendant has a framework, all offers are rescinded and reallocated with the new weights.
    pub(crate) fn update_weights(&mut self, now: Now, weights: Vec<WeightInfo>) -> Outcome {
        let weights = validate_weights(weights)?;
        let mut changed = BTreeMap::new();
        for weight in &weights {
            changed.insert(weight.role.as_deref().unwrap_or_default(), !is_default_weight(weight));
        }
        self.weights.check_size_limit(&changed)?;

        let position =
            self.output.persist(CommandKind::PutWeights(PutWeights { weights: weights.clone() }));
        for weight in &weights {
            let role = weight.role.as_deref().unwrap_or_default();
            if is_default_weight(weight) {
                self.weights.by_role.remove(role);
            } else {
                self.weights.by_role.insert(role.to_owned(), weight.weight);
            }
            self.allocator.set_weight(now, role, weight.weight);
        }

        let affects_frameworks = self
            .frameworks
            .iter()
            .flat_map(|framework| framework.roles())
            .any(|role| role_and_ancestors(role).any(|role| changed.contains_key(role)));
        self.output.view(ViewChange::Weights(self.weights.by_role.clone()));
        if affects_frameworks {
            let offers: Vec<OfferId> = self.offers.iter().map(|(id, _)| id.clone()).collect();
            for offer in offers {
                self.rescind_offer(now, &offer);
            }
        }
        Ok(position)
    }

    pub(crate) fn recover_weights(&mut self, now: Now, registry: &Registry) {
        self.weights.by_role = registry.weights.clone();
        for (role, weight) in &registry.weights {
            self.allocator.set_weight(now, role, *weight);
        }
        self.output.view(ViewChange::Weights(self.weights.by_role.clone()));
    }
}

/// Validates the weights and trims their role names.
fn validate_weights(weights: Vec<WeightInfo>) -> Result<Vec<WeightInfo>, Refusal> {
    let clean = |weight: WeightInfo| {
        let role = weight.role.as_deref().unwrap_or_default().trim().to_owned();
        mezzo_types::validate_role(&role)
            .map_err(|error| invalid!("weight_infos: role '{role}' is invalid: {error}"))?;

        let value = weight.weight;
        if !(value > 0.0 && value.is_finite()) {
            return Err(invalid!(
                "weight_infos: the weight of role '{role}' is {value}: weights must be positive numbers, such as \
                 2.5"
            ));
        }
        Ok(WeightInfo { role: Some(role), weight: value })
    };
    weights.into_iter().map(clean).collect()
}
