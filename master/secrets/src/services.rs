//! The secrets that the schedulers store for each other.
//!
//! - The service scheduler stores addresses and client passwords as `service://SERVICE/ENDPOINT`.
//!   Unlike other secrets, they are not open to the whole role: their use needs
//!   `view_service_secrets`, which the app scheduler checks.
//! - The app scheduler stores a role's backup storage as `backup://storage`. Services run in
//!   subroles, and still receive that storage with its keys. The service scheduler checks that the
//!   author of a service may run tasks in the parent role.
//!
//! A scheduler is anonymous only if frameworks need no credentials, and could then claim any
//! principal.

use mezzo_access::{Caller, SchedulerKind};
use mezzo_authorization::Action;
use mezzo_master_core::Refusal;
use mezzo_proto::v1::FrameworkInfo;
use mezzo_types::{BACKUP_STORAGE_SECRET, SecretName, service_role};

use crate::error::SecretError;

/// Checks that the caller may set or remove a secret. Setting a service's password would also test
/// a guess.
pub(crate) fn check_change(caller: &Caller, role: &str, name: &str) -> Result<(), Refusal> {
    let name = name.parse::<SecretName>().ok();
    if name.as_ref().is_some_and(|name| name.name == BACKUP_STORAGE_SECRET) {
        if caller.name().is_some_and(|principal| principal != SchedulerKind::APPS.name) {
            return Err(SecretError::StorageChange.into());
        }
        return Ok(caller.check(Action::RegisterFrameworks, Some(role))?);
    }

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

/// Returns the role whose backup storage a framework's tasks in `role` may receive.
pub(crate) fn storage_role<'a>(framework: &FrameworkInfo, role: &'a str) -> Option<&'a str> {
    let principal = framework.principal.as_deref().unwrap_or(SchedulerKind::SERVICES.name);
    let (parent, _) = role.rsplit_once('/')?;
    (principal == SchedulerKind::SERVICES.name).then_some(parent)
}
