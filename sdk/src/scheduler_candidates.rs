//! Finds the built-in schedulers among the frameworks.

use http::Uri;
use mezzo_access::{Identity, SchedulerKind};

use crate::v1::master::response::GetFrameworks;
use crate::v1::master::response::get_frameworks::Framework;

/// Reason why [`scheduler_address`] has no result.
#[derive(Debug, thiserror::Error)]
pub enum SchedulerSearchError {
    /// No framework announces the scheduler.
    #[error("no {0} leads; start `mezzo {command}`", command = .0.command)]
    Missing(&'static SchedulerKind),
    /// Several frameworks have equal evidence.
    #[error("several frameworks claim to be the {0}; `mezzo frameworks` lists them")]
    Ambiguous(&'static SchedulerKind),
    /// The server at this address could be a tenant's, and would learn the credential.
    #[error(
        "not sending the credential to {1}: without TLS, the {0} must authenticate to the masters \
         as `{name}`",
        name = .0.name
    )]
    Unproven(&'static SchedulerKind, String),
}

/// Returns the `host:port` at which a daemon with `identity` may call a scheduler. With TLS, the
/// daemon must still expect the scheduler's name in the certificate.
///
/// # Errors
/// The scheduler is missing, ambiguous or unproven.
pub fn scheduler_address(
    kind: &'static SchedulerKind,
    all: &GetFrameworks,
    identity: &Identity,
) -> Result<String, SchedulerSearchError> {
    let mut candidates = scheduler_candidates(kind, all);
    // The framework of an earlier installation stays listed until its failover timeout.
    if candidates.iter().any(|framework| framework.connected) {
        candidates.retain(|framework| framework.connected);
    }
    let framework = match candidates[..] {
        [] => return Err(SchedulerSearchError::Missing(kind)),
        [framework] => framework,
        _ => return Err(SchedulerSearchError::Ambiguous(kind)),
    };

    let url: Uri = framework.framework_info.webui_url().parse().unwrap_or_default();
    let host = url.host().ok_or(SchedulerSearchError::Missing(kind))?;
    let address = format!("{host}:{}", url.port_u16().unwrap_or(kind.default_port));

    let exposes_credential = identity.auth_header().header().is_some() && !identity.is_encrypted();
    if exposes_credential && framework.authenticated_principal() != kind.name {
        return Err(SchedulerSearchError::Unproven(kind, address));
    }
    Ok(address)
}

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
    use crate::Credential;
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

    fn framework(principal: &str) -> Framework {
        Framework {
            framework_info: FrameworkInfo {
                name: "marathon".to_owned(),
                webui_url: Some(format!("http://{principal}:1")),
                ..FrameworkInfo::default()
            },
            authenticated_principal: Some(principal.to_owned()),
            registered_time: Some(TimeInfo { nanoseconds: 1 }),
            ..Framework::default()
        }
    }

    #[test]
    fn sends_no_credential_to_a_tenant_that_takes_the_schedulers_name() {
        let identity = Identity::from(Credential::new("router/a", "secret"));
        let find = |all: &GetFrameworks| scheduler_address(SchedulerKind::APPS, all, &identity);
        let mut all = GetFrameworks { frameworks: vec![framework("ann")], ..Default::default() };
        assert!(matches!(find(&all), Err(SchedulerSearchError::Unproven(..))));
        all.frameworks.push(framework("marathon"));
        assert_eq!(find(&all).unwrap(), "marathon:1");
    }
}
