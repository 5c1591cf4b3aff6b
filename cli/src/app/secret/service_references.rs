//! Names the apps that a change of a service affects. The change has succeeded, so failed lookups
//! are ignored.

use std::collections::BTreeMap;

use mezzo_apps_model::api::{SecretUse, SecretUseKind};
use mezzo_apps_model::{referenced_service, role_flag};
use mezzo_sdk::Master;
use mezzo_services_core::api::ServiceStatus;

use super::role::outdated;
use super::uses::{self, app_names, find_scheduler};
use crate::app::client::SchedulerFlag;
use crate::arguments::Global;
use crate::output::failure::{Failure, warn};
use crate::output::findings::in_time;

/// Names the apps that were deployed with an older password or address of a service.
pub(crate) async fn note_outdated_apps(global: &Global, service: &ServiceStatus) {
    let role = role_of_apps(service);
    let lookup = async {
        let master = global.connect().await?;
        let mut uses_by_name = BTreeMap::<String, Vec<SecretUse>>::new();
        for entry in references(global, &master, service).await? {
            uses_by_name.entry(entry.name.clone()).or_default().push(entry);
        }
        if uses_by_name.is_empty() {
            return Ok(Vec::new());
        }

        let names = Vec::from_iter(uses_by_name.keys().cloned());
        let versions = master.find_secrets(role, &names).await?.versions;
        Ok(Vec::from_iter(uses_by_name.into_iter().zip(versions)))
    };

    for ((name, uses), latest) in in_time("the app scheduler", lookup).await.unwrap_or_default() {
        if let Some(apps) = app_names(outdated(&uses, SecretUseKind::Pinned, latest)) {
            let value = if name.ends_with("/password") { "password" } else { "value" };
            let command = format!("mezzo secret deploy {name} {}", role_flag(role));
            warn(&format!("{apps} may still use an older {value}; run `{command}`"));
        }
    }
}

async fn references(
    global: &Global,
    master: &Master,
    service: &ServiceStatus,
) -> Result<Vec<SecretUse>, Failure> {
    let flag = SchedulerFlag::from_environment();
    let Some(client) = find_scheduler(global, master, &flag).await? else { return Ok(Vec::new()) };
    let mut uses = uses::of_role(&client, role_of_apps(service)).await?;
    uses.retain(|entry| referenced_service(&entry.name).as_ref() == Some(&service.name));
    Ok(uses)
}

pub(crate) fn role_of_apps(service: &ServiceStatus) -> &str {
    service.role.rsplit_once('/').map_or(&service.role, |(parent, _)| parent)
}
