//! The effect of the allocation policy on one framework in one role.

use mezzo_sdk::v1::master::{Claim, ExplainResponse};
use serde::Serialize;

/// Fields of a row of `mezzo explain`. All are null while no policy applies.
#[derive(Debug, PartialEq, Serialize)]
pub(super) struct PolicyFields {
    policy_role_weight: Option<f64>,
    policy_framework_weight: Option<f64>,
    policy_constrained: Option<bool>,
    policy_age_seconds: Option<f64>,
    policy_remaining_seconds: Option<f64>,
}

impl PolicyFields {
    pub(super) fn new(explanation: &ExplainResponse, claim: &Claim) -> Self {
        let age = explanation.policy;
        let values = claim.policy.unwrap_or_default();
        PolicyFields {
            policy_role_weight: values.role_weight,
            policy_framework_weight: values.framework_weight,
            policy_constrained: age.map(|_| values.constrained),
            policy_age_seconds: age.map(|age| age.age_seconds),
            policy_remaining_seconds: age.map(|age| age.remaining_seconds),
        }
    }

    /// Returns text such as `role weight 3, constrained, 2s old`; empty without a policy.
    pub(super) fn cell(&self) -> String {
        // Three significant digits, without trailing zeros.
        let round = |weight: f64| format!("{weight:.2e}").parse().unwrap_or(weight);
        let parts = [
            self.policy_role_weight.map(|weight| format!("role weight {}", round(weight))),
            self.policy_framework_weight
                .map(|weight| format!("framework weight {}", round(weight))),
            (self.policy_constrained == Some(true)).then(|| "constrained".to_owned()),
            self.policy_age_seconds.map(|age| format!("{} old", crate::output::quantity::age(age))),
        ];
        Vec::from_iter(parts.into_iter().flatten()).join(", ")
    }
}
