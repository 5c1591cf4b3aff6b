//! Sets, deploys and removes the secrets of one role.

use std::fmt;

use mezzo_apps_model::api::{Restart, SecretUse, SecretUseKind};
use mezzo_apps_model::{MissingSecret, role_flag};
use mezzo_harms::Action;
use mezzo_sdk::Master;
use mezzo_types::{SecretName, UNRESERVED_ROLE};
use serde::Serialize;

use super::uses::{self, app_names, default_role_of_apps, find_scheduler};
use crate::app::client::{Client, SchedulerFlag};
use crate::app::deploy::{self, DeployFlags};
use crate::arguments::Global;
use crate::client::impact::Schedulers;
use crate::output::failure::{Failure, note, warn};
use crate::output::findings::in_time;
use crate::output::{self, Format};

/// An item in the JSON of `mezzo secret rm`.
#[derive(Serialize)]
struct RemovedVersion<'a> {
    role: &'a str,
    name: &'a str,
    version: u64,
}

pub(super) struct RoleSecrets<'a> {
    global: &'a Global,
    scheduler: &'a SchedulerFlag,
    master: Master,
    pub(super) role: String,
}

/// The result of `set`, and its JSON form.
#[derive(Serialize)]
struct Stored {
    role: String,
    name: String,
    version: u64,
    changed: bool,
}

impl fmt::Display for Stored {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Stored { role, name, version, changed } = self;
        if *changed {
            write!(formatter, "stored {name}@{version} for the role {role}")
        } else {
            write!(formatter, "{name}@{version} of the role {role} already has this value")
        }
    }
}

impl<'a> RoleSecrets<'a> {
    /// Connects to the masters. Without `role`, chooses the role that `mezzo app create` would get.
    pub(super) async fn open(
        global: &'a Global,
        role: Option<&str>,
        scheduler: &'a SchedulerFlag,
    ) -> Result<Self, Failure> {
        let master = global.connect().await?;
        let default_role = async || match find_scheduler(global, &master, scheduler).await? {
            Some(client) => default_role_of_apps(&client).await,
            None => Ok(UNRESERVED_ROLE.to_owned()),
        };
        let role = match role.or(global.default_role.as_deref()) {
            Some(role) => role.to_owned(),
            None => default_role().await.map_err(|failure| {
                failure.hint("the default role comes from the app scheduler; pass --role ROLE")
            })?,
        };
        Ok(RoleSecrets { global, scheduler, master, role })
    }

    /// Stores a value, and names the apps that do not have it yet. Returns whether the secret is
    /// new.
    pub(super) async fn set(&self, name: &str, value: Vec<u8>) -> Result<bool, Failure> {
        let stored = self.store(name, value).await?;
        self.print(&stored.to_string(), &[&stored])?;

        match self.uses(name).await {
            Ok(uses) => {
                let mut older = outdated(&uses, SecretUseKind::Pinned, stored.version);
                older.extend(outdated(&uses, SecretUseKind::Certificate, stored.version));
                if let Some(apps) = app_names(older) {
                    let command = format!("mezzo secret deploy {name} {}", role_flag(&self.role));
                    note(&format!(
                        "an older value is still used by {apps}; `{command}` deploys the new value"
                    ));
                }
                self.warn_about_unpinned_apps(name, &uses, stored.version);
            }
            Err(failure) => {
                warn(&format!("apps may still use an older value: {}", failure.without_hint()));
            }
        }
        Ok(stored.changed && stored.version == 1)
    }

    pub(super) async fn set_and_deploy(
        &self,
        name: &str,
        value: Vec<u8>,
        flags: &DeployFlags,
    ) -> Result<(), Failure> {
        let stored = self.store(name, value).await?;
        // The plan is the only JSON document on stdout.
        match self.global.output {
            Format::Table => output::print_text(&format!("{stored}\n"))?,
            Format::Json => note(&stored.to_string()),
        }
        self.deploy(name, flags).await
    }

    /// Gives routes the latest version, and restarts the apps that are pinned to another version.
    pub(super) async fn deploy(&self, name: &str, flags: &DeployFlags) -> Result<(), Failure> {
        let latest = self.version(name).await?.ok_or_else(|| {
            Failure::new(MissingSecret { role: &self.role, reference: name }.to_string())
        })?;
        let client = Client::for_apps(self.global, self.scheduler.clone()).await?;
        let uses = uses::of_secret(&client, &self.role, name).await?;
        self.warn_about_unpinned_apps(name, &uses, latest);

        let routed = uses.iter().filter(|entry| entry.kind == SecretUseKind::Certificate);
        if let Some(apps) = app_names(routed) {
            uses::reload_certificate(&client, &self.role, name, flags).await?;
            let verb = if flags.dry_run { "would serve" } else { "now serve" };
            note(&format!("the routes of {apps} {verb} the certificate {name}@{latest}"));
        }

        let pinned = outdated(&uses, SecretUseKind::Pinned, latest);
        if pinned.is_empty() {
            note(&format!("no app needs a new deployment for {name}@{latest}"));
        } else if pinned.iter().any(|entry| entry.app.is_none()) {
            warn(
                "apps that you may not view keep an older value; ask their owners to restart them",
            );
        }

        let apps = pinned.iter().filter_map(|entry| entry.app.clone()).collect();
        let request = Restart { apps, ..Restart::default() };
        if let Err(failure) = deploy::restart(&client, request, flags).await {
            // A user cannot correct the endpoint of a service with `secret set`.
            if !name.starts_with(mezzo_types::SERVICE_SCHEME) {
                self.warn_about_remaining_apps(name, latest).await;
            }
            return Err(failure);
        }

        // An interrupted command can be repeated, and must not report success while its deployment
        // still runs.
        let unfinished = outdated(&uses, SecretUseKind::Earlier, latest);
        deploy::wait_for_apps(&client, unfinished.iter().flat_map(|entry| &entry.app), flags).await
    }

    pub(super) async fn remove(&self, secret: &SecretName, force: bool) -> Result<(), Failure> {
        let role = &self.role;
        let action = Action::RemoveSecret {
            role: role.clone(),
            name: secret.name.clone(),
            version: secret.version,
            latest: self.version(&secret.name).await?,
        };
        let schedulers = Schedulers::new(self.global, &self.master);
        schedulers.with_apps_at(self.scheduler.scheduler.clone()).confirm(&action, force).await?;

        let mut rows = Vec::new();
        for version in self.master.remove_secret(role, &secret.to_string()).await? {
            rows.push(RemovedVersion { role, name: &secret.name, version });
        }
        self.print(&format!("removed {secret} of the role {role}"), &rows)
    }

    async fn store(&self, name: &str, value: Vec<u8>) -> Result<Stored, Failure> {
        let answer = self.master.set_secret(&self.role, name, value).await?;
        Ok(Stored {
            role: self.role.clone(),
            name: name.to_owned(),
            version: answer.version,
            changed: answer.changed,
        })
    }

    /// Returns the latest version, if the secret exists.
    async fn version(&self, name: &str) -> Result<Option<u64>, Failure> {
        let found = self.master.find_secrets(&self.role, &[name.to_owned()]).await?;
        Ok(found.versions.into_iter().find(|version| *version != 0))
    }

    async fn uses(&self, name: &str) -> Result<Vec<SecretUse>, Failure> {
        let request = async {
            match find_scheduler(self.global, &self.master, self.scheduler).await? {
                Some(client) => uses::of_secret(&client, &self.role, name).await,
                None => Ok(Vec::new()),
            }
        };
        in_time("the app scheduler", request).await
    }

    /// Names the apps whose version does not change by deployments.
    fn warn_about_unpinned_apps(&self, name: &str, uses: &[SecretUse], latest: u64) {
        if let Some(apps) = app_names(outdated(uses, SecretUseKind::Explicit, latest)) {
            warn(&format!(
                "an older version is named with '@' by {apps}; change it with `mezzo app update`"
            ));
        }

        let unpinned = uses
            .iter()
            .filter(|entry| entry.kind == SecretUseKind::Pinned && entry.version.is_none());
        if let Some(apps) = app_names(unpinned) {
            let flag = role_flag(&self.role);
            warn(&format!(
                "the stored value replaces the agents' value in all new tasks of {apps}, even after a rollback; \
                 `mezzo secret rm {name} {flag} --force` and a restart return to the agents' value"
            ));
        }
    }

    /// Names the apps and jobs that keep a version after its deployment failed. Only the failed app
    /// is rolled back.
    async fn warn_about_remaining_apps(&self, name: &str, version: u64) {
        // The failure of the deployment matters more than a failure of this request.
        let mut uses = self.uses(name).await.unwrap_or_default();
        uses.retain(|entry| entry.kind == SecretUseKind::Pinned && entry.version == Some(version));
        if let Some(apps) = app_names(&uses) {
            warn(&format!(
                "{name}@{version} stays in use by {apps}; if the value is wrong, correct it with `mezzo secret set {name} {} --deploy`",
                role_flag(&self.role)
            ));
        }
    }

    fn print(&self, line: &str, rows: &[impl Serialize]) -> Result<(), Failure> {
        match self.global.output {
            Format::Table => output::print_text(&format!("{line}\n")),
            Format::Json => output::json::print(&rows),
        }
    }
}

pub(super) fn outdated(uses: &[SecretUse], kind: SecretUseKind, latest: u64) -> Vec<&SecretUse> {
    uses.iter().filter(|entry| entry.kind == kind && entry.version != Some(latest)).collect()
}
