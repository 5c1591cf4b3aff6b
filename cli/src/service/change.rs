//! Sends a change, and follows its plans.

use std::fmt::Display;
use std::time::Duration;

use futures::FutureExt;
use hyper::{Method, StatusCode};
use mezzo_services_core::BACKUP_PLAN;
use mezzo_services_core::api::{
    PlanState, PlanStatus, ServiceSecrets, ServiceState, ServiceStatus,
};
use serde_json::Value;
use tokio::time::{sleep, timeout};

use super::flags::Target;
use super::{last_error, show};
use crate::client::scheduler::{Client, RequestError};
use crate::output::failure::{Failure, note, warn};
use crate::output::{Format, print_text};

/// Pause before the next attempt to reach a scheduler.
const RECONNECT_PAUSE: Duration = Duration::from_secs(2);

/// Pause after a change, so that a burst of changes causes one request.
const MERGE_PAUSE: Duration = Duration::from_millis(100);

/// Maximum time for which `--wait` waits until apps can refer to the new endpoints.
const COPY_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Change {
    target: Target,
    method: Method,
    uri: String,
    body: Value,
    /// The plan of the package that the request starts.
    plan: Option<String>,
    /// True if the request can start or continue a backup.
    covers_backup: bool,
}

impl Change {
    pub(super) fn new(target: Target, method: Method, path: &str, body: Value) -> Change {
        let uri =
            format!("/v1/services/{}{path}?dry_run={}", target.name.service, target.mode.dry_run);
        Change { target, method, uri, body, plan: None, covers_backup: false }
    }

    /// Makes `--wait` report the result of a plan of the package.
    pub(super) fn starting(self, plan: String) -> Change {
        Change { covers_backup: plan == BACKUP_PLAN, plan: Some(plan), ..self }
    }

    /// Makes `--wait` follow backups too.
    pub(super) fn covering_backup(self) -> Change {
        Change { covers_backup: true, ..self }
    }

    /// Returns whether `--wait` follows backups. A backup that merely runs beside the change must
    /// neither delay nor fail the command.
    fn awaits_backup(&self, status: &ServiceStatus) -> bool {
        let switch = status.backups.as_ref().and_then(|backups| backups.storage_parameter.as_ref());
        self.covers_backup || switch.is_some_and(|name| self.body["parameters"].get(name).is_some())
    }

    /// Adds a query parameter.
    pub(super) fn with(self, name: &str, value: impl Display) -> Change {
        Change { uri: format!("{}&{name}={value}", self.uri), ..self }
    }

    /// Sends the request, and prints nothing.
    pub(super) async fn submit(&self, client: &Client) -> Result<ServiceStatus, RequestError> {
        client.call(self.method.clone(), &self.uri, Some(self.body.clone())).await
    }

    /// Sends the request, and reports its result. Returns the latest status.
    pub(super) async fn send(self, client: &Client) -> Result<ServiceStatus, Failure> {
        let name = &self.target.name.service;
        let mode = &self.target.mode;
        let is_deletion = self.method == Method::DELETE;
        let mut status = self.submit(client).await?;

        if mode.wait {
            let started = status.plans.iter().find(|plan| Some(&plan.name) == self.plan.as_ref());
            let started = started.map(|plan| plan.id);
            let awaits_backup = self.awaits_backup(&status);
            wait(client, &mut status, is_deletion, awaits_backup).await?;
            // The change has succeeded in any case, and the endpoints warn of a missing copy.
            let _ = timeout(COPY_TIMEOUT, wait_for_copy(client, name)).await;

            match status.plans.iter().find(|plan| Some(plan.id) == started) {
                Some(plan) if plan.state == PlanState::Cancelled => {
                    return Err(Failure::new(format!("{} was cancelled", plan.name)));
                }
                Some(plan) if client.global.output == Format::Table => {
                    note(&format!("{} has succeeded", plan.name));
                }
                _ => {}
            }
        }

        match client.global.output {
            Format::Json => show::print_json(&status)?,
            Format::Table if mode.wait => note(&format!("{name} is {}", status.state)),
            Format::Table if mode.dry_run => {
                for effect in &status.effects {
                    print_text(&format!("{effect}\n"))?;
                }
                print_text(&client.global.consent.preview(&status.harms, false))?;
                print_text(&show::steps(&status))?;
                note("the request is valid; nothing was changed");
            }
            Format::Table => {
                note(&format!("accepted; `mezzo service status {name}` shows the progress"));
            }
        }
        Ok(status)
    }
}

/// Updates `status` until its plans have ended. Plans that had failed or were paused before do not
/// count.
async fn wait(
    client: &Client,
    status: &mut ServiceStatus,
    is_deletion: bool,
    awaits_backup: bool,
) -> Result<(), Failure> {
    let ignored = status
        .plans
        .iter()
        .filter(|plan| matches!(plan.state, PlanState::Failed | PlanState::Paused));
    let ignored = Vec::from_iter(ignored.map(|plan| plan.id));
    let counts = |plan: &PlanStatus| {
        !ignored.contains(&plan.id) && (awaits_backup || plan.name != BACKUP_PLAN)
    };
    let has = |status: &ServiceStatus, states: &[PlanState]| {
        status.plans.iter().any(|plan| counts(plan) && states.contains(&plan.state))
    };
    let is_over = |status: &ServiceStatus| {
        if is_deletion {
            status.state != ServiceState::Busy
        } else {
            status.held
                || has(status, &[PlanState::Failed])
                || !has(status, &[PlanState::Waiting, PlanState::Running, PlanState::Paused])
        }
    };

    // `follow` prints only the reasons that `status` does not have yet.
    status.reasons.clear();
    while let Err(error) = follow(client, status, is_over).await {
        if is_deletion && matches!(error, RequestError::Refused(StatusCode::NOT_FOUND, _)) {
            status.state = ServiceState::Deleted;
            break;
        }
        if !error.is_temporary() {
            return Err(error.into());
        }

        warn(&format!("{}; trying again", Failure::from(error)));
        sleep(RECONNECT_PAUSE).await;
        client.relocate().await;
    }

    if status.held && has(status, &[PlanState::Waiting, PlanState::Running]) {
        return Err(Failure::new(format!("the change waits, because {} is held", status.name))
            .hint(format!("continue with `mezzo service adopt {}`", status.name)));
    }
    let failed = status.plans.iter().find(|plan| counts(plan) && plan.state == PlanState::Failed);
    if let Some(plan) = failed {
        for line in last_error::of_nodes(client, status).await {
            note(&line);
        }
        let hint = remedy(&status.name, &plan.name);
        return Err(Failure::new(format!("a step of {} has failed", status.name)).hint(hint));
    }
    Ok(())
}

/// Names the ways out of a failed plan.
fn remedy(service: &str, plan: &str) -> String {
    let retry = format!("remove the cause and run `mezzo service plan retry {service}`");
    match plan {
        BACKUP_PLAN => retry,
        "deploy" => format!(
            "{retry}; to change a fixed parameter, run `mezzo service delete {service} --delete-data`, \
             and create the service again"
        ),
        _ => format!("{retry}, or undo an update with `mezzo service rollback {service}`"),
    }
}

/// Waits until the scheduler has copied the service's endpoints into the secret store.
async fn wait_for_copy(client: &Client, name: &str) -> Result<(), RequestError> {
    let mut changes = client.events("/v1/changes").await?;
    loop {
        let all: Vec<ServiceSecrets> = client.get("/v1/secrets").await?;
        if !all.iter().any(|secrets| secrets.service == name && secrets.copying) {
            return Ok(());
        }
        changes.next().await?;
    }
}

async fn follow(
    client: &Client,
    status: &mut ServiceStatus,
    is_over: impl Fn(&ServiceStatus) -> bool,
) -> Result<(), RequestError> {
    // Subscribe first, so that no change is missed.
    let mut changes = client.events("/v1/changes").await?;
    loop {
        let latest = show::fetch(client, &status.name).await?;
        for reason in &latest.reasons {
            if !status.reasons.contains(reason) {
                note(reason);
            }
        }
        *status = latest;
        if is_over(status) {
            return Ok(());
        }

        changes.next().await?;
        sleep(MERGE_PAUSE).await;
        while let Some(queued) = changes.next().now_or_never() {
            queued?;
        }
    }
}
