//! Asks the app scheduler about the role and the secrets of apps.

use std::collections::BTreeSet;

use hyper::Method;
use mezzo_access::SchedulerKind;
use mezzo_apps_model::PathId;
use mezzo_apps_model::api::{Defaults, PREFIX, SecretUse};
use mezzo_harms::name_list;
use mezzo_sdk::Master;
use serde::de::IgnoredAny;

use crate::app::client::{Client, SchedulerFlag};
use crate::app::deploy::DeployFlags;
use crate::app::domains::percent_encoded;
use crate::arguments::Global;
use crate::output::failure::Failure;

/// Returns `None` if the cluster has no app scheduler. A scheduler that is only disconnected still
/// has apps.
pub(in crate::app) async fn find_scheduler(
    global: &Global,
    master: &Master,
    flag: &SchedulerFlag,
) -> Result<Option<Client>, Failure> {
    if flag.scheduler.is_none() {
        let frameworks = master.frameworks().await?.frameworks;
        if frameworks.iter().all(|known| known.framework_info.name != SchedulerKind::APPS.name) {
            return Ok(None);
        }
    }
    Ok(Some(Client::for_apps(global, flag.clone()).await?))
}

/// Returns the role of apps that name no role.
pub(crate) async fn default_role_of_apps(client: &Client) -> Result<String, Failure> {
    Ok(client.get::<Defaults>(&format!("{PREFIX}/defaults")).await?.role)
}

/// Like [`default_role_of_apps`], if the cluster has an app scheduler that answers.
pub(crate) async fn role_of_apps(global: &Global, master: &Master) -> Option<String> {
    let flag = SchedulerFlag::from_environment();
    let client = find_scheduler(global, master, &flag).await.ok()??;
    default_role_of_apps(&client).await.ok()
}

/// Returns the uses of all secrets of a role.
pub(super) async fn of_role(client: &Client, role: &str) -> Result<Vec<SecretUse>, Failure> {
    Ok(client.get(&format!("{PREFIX}/secrets?role={}", percent_encoded(role))).await?)
}

/// Returns the uses of all versions of a secret.
pub(super) async fn of_secret(
    client: &Client,
    role: &str,
    name: &str,
) -> Result<Vec<SecretUse>, Failure> {
    let mut uses = of_role(client, role).await?;
    uses.retain(|entry| entry.name == name);
    Ok(uses)
}

/// Asks the scheduler to check the latest version of a secret, and to give that version to the
/// routes that use the secret.
pub(super) async fn reload_certificate(
    client: &Client,
    role: &str,
    name: &str,
    flags: &DeployFlags,
) -> Result<(), Failure> {
    let DeployFlags { dry_run, force, .. } = flags;
    let role = percent_encoded(role);
    let path =
        format!("{PREFIX}/certificates?role={role}&secret={name}&dryRun={dry_run}&force={force}");
    client.call::<()>(Method::POST, &path, None).await?;
    // The scheduler answers this request once the routers have caught up.
    client.get::<IgnoredAny>(&format!("{PREFIX}/certificates")).await?;
    Ok(())
}

/// Names the apps of `uses`, if there are any.
pub(super) fn app_names<'a>(uses: impl IntoIterator<Item = &'a SecretUse>) -> Option<String> {
    let name = |entry: &'a SecretUse| {
        entry.app.as_ref().map_or("apps that you may not view", PathId::as_str)
    };
    name_list(BTreeSet::from_iter(uses.into_iter().map(name)))
}
