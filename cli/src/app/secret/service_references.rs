//! Names the apps that a change of a service affects. The change has succeeded, so failed lookups
//! are ignored.

use mezzo_apps_model::api::{SecretUse, SecretUseKind};
use mezzo_apps_model::{referenced_service, role_flag};
use mezzo_sdk::Master;
use mezzo_services_core::api::ServiceStatus;
use mezzo_types::SERVICE_SCHEME;

use super::role::outdated;
use super::uses::{self, app_names, find_scheduler};
use crate::app::client::SchedulerFlag;
use crate::arguments::Global;
use crate::output::failure::{Failure, note, warn};
use crate::output::findings::in_time;

/// Warns of the apps that refer to a deleted service.
pub(crate) async fn warn_of_deletion(global: &Global, service: &ServiceStatus) {
    let lookup = async { references(global, &global.connect().await?, service).await };
    if let Some(apps) = app_names(&in_time("the app scheduler", lookup).await.unwrap_or_default()) {
        warn(&format!("{} is still used by {apps}; change or remove these apps", service.name));
    }
}

/// Names the apps that were deployed with an older password of a service.
pub(crate) async fn note_outdated_apps(global: &Global, service: &ServiceStatus) {
    let role = role_of_apps(service);
    let name = format!("{SERVICE_SCHEME}{}/password", service.name);

    let lookup = async {
        let master = global.connect().await?;
        let mut uses = references(global, &master, service).await?;
        uses.retain(|entry| entry.name == name);
        if uses.is_empty() {
            return Ok(None);
        }

        let latest = master.find_secrets(role, std::slice::from_ref(&name)).await?.versions.pop();
        Ok(latest.and_then(|latest| app_names(outdated(&uses, SecretUseKind::Pinned, latest))))
    };

    if let Ok(Some(apps)) = in_time("the app scheduler", lookup).await {
        let command = format!("mezzo secret deploy {name} {}", role_flag(role));
        note(&format!("{apps} may still use an older password; run `{command}`"));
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

fn role_of_apps(service: &ServiceStatus) -> &str {
    service.role.rsplit_once('/').map_or(&service.role, |(parent, _)| parent)
}
