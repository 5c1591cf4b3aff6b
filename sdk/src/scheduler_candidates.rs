//! Finds the built-in schedulers among the frameworks.

use mezzo_access::SchedulerKind;

use crate::v1::master::response::GetFrameworks;
use crate::v1::master::response::get_frameworks::Framework;

/// Returns the frameworks that have the best evidence of being the scheduler, so that a tenant or
/// an agent cannot make the scheduler ambiguous by taking its name.
pub fn scheduler_candidates<'a>(
    kind: &SchedulerKind,
    all: &'a GetFrameworks,
) -> Vec<&'a Framework> {
    let mut named = Vec::from_iter(&all.frameworks);
    named.retain(|framework| {
        framework.framework_info.name == kind.name && has_subscribed(framework)
    });

    let proves = |framework: &&Framework| framework.authenticated_principal() == kind.name;
    // A master without authentication lists no authenticated principals.
    let claims = |framework: &&Framework| framework.framework_info.principal() == kind.name;
    if named.iter().any(proves) {
        named.retain(proves);
    } else if named.iter().any(claims) {
        named.retain(claims);
    }
    named
}

/// Returns false for a framework that only an agent has reported.
fn has_subscribed(framework: &Framework) -> bool {
    framework.registered_time.as_ref().is_some_and(|time| time.nanoseconds != 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::{FrameworkInfo, TimeInfo};

    #[test]
    fn prefers_proved_principal_and_ignores_reported_frameworks() {
        let framework = |user: &str, claimed: &str, is_proved: bool| Framework {
            framework_info: FrameworkInfo {
                name: "marathon".to_owned(),
                user: user.to_owned(),
                principal: Some(claimed.to_owned()),
                ..FrameworkInfo::default()
            },
            authenticated_principal: is_proved.then(|| claimed.to_owned()),
            registered_time: Some(TimeInfo { nanoseconds: 1 }),
            ..Framework::default()
        };

        let reported =
            Framework { registered_time: None, ..framework("reported", "marathon", false) };
        let mut all = GetFrameworks { frameworks: vec![reported], ..GetFrameworks::default() };
        assert!(scheduler_candidates(SchedulerKind::APPS, &all).is_empty());

        // Each framework takes precedence over the frameworks before it.
        for (user, claimed, is_proved) in
            [("tenant", "ann", true), ("claimed", "marathon", false), ("proved", "marathon", true)]
        {
            all.frameworks.push(framework(user, claimed, is_proved));
            let found = scheduler_candidates(SchedulerKind::APPS, &all).into_iter();
            assert_eq!(Vec::from_iter(found.map(|found| &found.framework_info.user)), [user]);
        }
    }
}
