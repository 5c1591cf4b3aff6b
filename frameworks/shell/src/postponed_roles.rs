//! An update of the roles that the master has refused for now, for example because its disk is
//! full.
//!
//! The core sends each update only once, and the master ignores calls for the roles that the
//! framework lacks.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_sdk::v1::scheduler::{Call, call};

use crate::connection::Outgoing;

/// The refused roles, and the effect of the later calls on these roles.
pub(crate) struct PostponedRoles {
    roles: Vec<String>,
    suppressed: BTreeSet<String>,
    /// The last DEMAND call of each role.
    demands: BTreeMap<String, Call>,
}

impl PostponedRoles {
    pub(crate) fn new(roles: Vec<String>, suppressed: &[String]) -> Self {
        Self { roles, suppressed: suppressed.iter().cloned().collect(), demands: BTreeMap::new() }
    }

    /// Records a call that follows the update. The cores always name the roles of REVIVE and
    /// SUPPRESS.
    pub(crate) fn observe(&mut self, call: &Call) {
        if let Some(revive) = &call.revive {
            self.suppressed.retain(|role| !revive.roles.contains(role));
        } else if let Some(suppress) = &call.suppress {
            self.suppressed.extend(suppress.roles.iter().cloned());
        } else if let Some(list) = &call.demand {
            self.demands.insert(list.role.clone(), call.clone());
        }
    }

    /// Returns the update, followed by the calls that the master may have ignored.
    pub(crate) fn into_calls(self) -> Vec<Outgoing> {
        let Self { roles, suppressed, demands } = self;
        let mut revived = roles.clone();
        revived.retain(|role| !suppressed.contains(role));
        let mut calls = vec![Outgoing::Roles { roles, suppressed: Vec::from_iter(suppressed) }];
        calls.extend(demands.into_values().map(Outgoing::Call));
        // An empty list stands for all roles.
        if !revived.is_empty() {
            calls.push(Outgoing::Call(revive(revived)));
        }
        calls
    }
}

pub(crate) fn revive(roles: Vec<String>) -> Call {
    let revive = Some(call::Revive { roles });
    Call { r#type: Some(call::Type::Revive as i32), revive, ..Call::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeats_the_update_with_the_effect_of_later_calls() {
        let names = |names: &[&str]| Vec::from_iter(names.iter().map(ToString::to_string));
        let demand = |count| {
            let role = "bank".to_owned();
            let demands = vec![Default::default(); count];
            let list = call::Demands { role, demands, limit_offers: None };
            Call { demand: Some(Box::new(list)), ..Call::default() }
        };
        let suppress = Some(call::Suppress { roles: names(&["shop"]) });

        let mut postponed = PostponedRoles::new(names(&["bank", "shop"]), &names(&["bank"]));
        postponed.observe(&demand(1));
        postponed.observe(&revive(names(&["bank"])));
        postponed.observe(&Call { suppress, ..Call::default() });
        postponed.observe(&demand(2));

        let expected = [
            Outgoing::Roles { roles: names(&["bank", "shop"]), suppressed: names(&["shop"]) },
            Outgoing::Call(demand(2)),
            Outgoing::Call(revive(names(&["bank"]))),
        ];
        assert_eq!(postponed.into_calls(), expected);
    }
}
