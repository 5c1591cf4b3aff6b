//! The contents of SUBSCRIBE, kept up to date so that a reconnection preserves the framework's
//! settings.

use std::collections::BTreeSet;

use crate::scheduler::api::TrackedCall;
use crate::v1;
use crate::v1::scheduler::{Call, OfferConstraints, call};

#[derive(Debug, Clone)]
pub(crate) struct Subscription {
    framework: v1::FrameworkInfo,
    suppressed: BTreeSet<String>,
    constraints: Option<OfferConstraints>,
    pub(super) fence: Option<v1::state::Fence>,
    /// The generation from the last SUBSCRIBED event. With it, the master refuses this scheduler
    /// once another scheduler has taken the framework over.
    pub(super) generation: Option<u64>,
    pub(super) watches_agent_conditions: bool,
}

impl Subscription {
    pub(crate) fn new(
        framework: v1::FrameworkInfo,
        suppressed: impl IntoIterator<Item = String>,
        constraints: Option<OfferConstraints>,
    ) -> Self {
        let suppressed = suppressed.into_iter().collect();
        Subscription {
            framework,
            suppressed,
            constraints,
            fence: None,
            generation: None,
            watches_agent_conditions: false,
        }
    }

    pub(crate) fn call(&self) -> Call {
        Call {
            framework_id: self.framework.id.clone(),
            r#type: Some(call::Type::Subscribe as i32),
            subscribe: Some(Box::new(call::Subscribe {
                framework_info: self.framework.clone(),
                suppressed_roles: self.suppressed.iter().cloned().collect(),
                offer_constraints: self.constraints.clone(),
                fence: self.fence.clone(),
                generation: self.generation,
                watch_agent_conditions: self.watches_agent_conditions.then_some(true),
            })),
            ..Default::default()
        }
    }

    /// Records the framework id from the master.
    pub(crate) fn set_framework_id(&mut self, id: v1::FrameworkId) {
        self.framework.id = Some(id);
    }

    /// Updates the stored subscription settings after the master has accepted a call, so that the
    /// next SUBSCRIBE includes the change.
    pub(crate) fn apply_accepted_call(&mut self, call: TrackedCall) {
        match call {
            TrackedCall::Teardown | TrackedCall::Accept { .. } => {}
            TrackedCall::UpdateFramework(update) => {
                let id = self.framework.id.take();
                self.framework = update.framework_info;
                self.framework.id = id;
                self.suppressed = update.suppressed_roles.into_iter().collect();
                self.constraints = update.offer_constraints;
            }
            TrackedCall::Suppress(roles) if roles.is_empty() => {
                self.suppressed = self.roles().into_iter().collect();
            }
            TrackedCall::Suppress(roles) => self.suppressed.extend(roles),
            TrackedCall::Revive(roles) if roles.is_empty() => self.suppressed.clear(),
            TrackedCall::Revive(roles) => self.suppressed.retain(|role| !roles.contains(role)),
        }
    }

    /// Returns the framework's roles. Without `MULTI_ROLE`, the single role is in `role`.
    #[expect(deprecated, reason = "frameworks without MULTI_ROLE still use `role`")]
    fn roles(&self) -> Vec<String> {
        let multi_role = v1::framework_info::capability::Type::MultiRole as i32;
        if self
            .framework
            .capabilities
            .iter()
            .any(|capability| capability.r#type == Some(multi_role))
        {
            self.framework.roles.clone()
        } else {
            vec![self.framework.role.clone().unwrap_or_else(|| "*".to_owned())]
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::framework::Framework;

    fn suppressed(subscription: &Subscription) -> Vec<String> {
        subscription.call().subscribe.expect("body").suppressed_roles
    }

    #[test]
    fn suppressed_roles_stay_suppressed() {
        let framework = Framework::new("f", "u").roles(["a", "b", "c"]);
        let mut subscription = Subscription::new(framework.into(), ["c".to_owned()], None);
        subscription.apply_accepted_call(TrackedCall::Suppress(vec!["a".to_owned()]));
        assert_eq!(suppressed(&subscription), ["a", "c"]);
        subscription.apply_accepted_call(TrackedCall::Revive(vec!["c".to_owned()]));
        assert_eq!(suppressed(&subscription), ["a"]);
        subscription.apply_accepted_call(TrackedCall::Suppress(Vec::new()));
        assert_eq!(suppressed(&subscription), ["a", "b", "c"]);
        subscription.apply_accepted_call(TrackedCall::Revive(Vec::new()));
        assert_eq!(suppressed(&subscription), [""; 0]);
    }

    #[test]
    fn update_framework_keeps_id() {
        let mut subscription = Subscription::new(Framework::new("f", "u").into(), [], None);
        subscription.set_framework_id(v1::FrameworkId { value: "1".to_owned() });

        let constraints = OfferConstraints::default();
        subscription.apply_accepted_call(TrackedCall::UpdateFramework(Box::new(
            call::UpdateFramework {
                framework_info: Framework::new("g", "u").into(),
                suppressed_roles: vec!["*".to_owned()],
                offer_constraints: Some(constraints.clone()),
            },
        )));

        let call = subscription.call();
        assert_eq!(call.framework_id.map(|id| id.value).as_deref(), Some("1"));
        let subscribe = call.subscribe.expect("body");
        assert_eq!(subscribe.framework_info.name, "g");
        assert_eq!(subscribe.framework_info.id.map(|id| id.value).as_deref(), Some("1"));
        assert_eq!(subscribe.suppressed_roles, ["*"]);
        assert_eq!(subscribe.offer_constraints, Some(constraints));
    }
}
