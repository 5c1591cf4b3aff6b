//! The names `service://SERVICE/ENDPOINT`, under which the service scheduler stores addresses and
//! client passwords.
//!
//! Unlike other secrets, they are not open to the whole role: their use needs
//! `view_service_secrets`, which the app scheduler checks. A scheduler is anonymous only if
//! frameworks need no credentials, and could then claim any principal.

use mezzo_access::{Caller, SchedulerKind};
use mezzo_authorization::Action;
use mezzo_master_core::Refusal;
use mezzo_proto::v1::FrameworkInfo;
use mezzo_types::{SecretName, service_role};

use crate::error::SecretError;

/// Checks that the caller may set or remove a secret. Setting a service's password would also test
/// a guess.
pub(crate) fn check_change(caller: &Caller, role: &str, name: &str) -> Result<(), Refusal> {
    let name = name.parse::<SecretName>().ok();
    let Some(service) = name.as_ref().and_then(SecretName::service) else {
        return Ok(caller.check(Action::ManageSecrets, Some(role))?);
    };
    if caller.name().is_some_and(|principal| principal != SchedulerKind::SERVICES.name) {
        return Err(SecretError::NotServiceScheduler(service.to_owned()).into());
    }
    Ok(caller.check(Action::RegisterFrameworks, Some(&service_role(role, service)))?)
}

/// Returns whether the tasks of a framework may receive the endpoints of services. The master has
/// replaced the principal of an authenticated framework.
pub(crate) fn is_app_scheduler(framework: &FrameworkInfo) -> bool {
    framework.principal.as_ref().is_none_or(|principal| principal == SchedulerKind::APPS.name)
}
