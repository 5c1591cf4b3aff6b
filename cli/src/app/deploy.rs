//! The commands that start or continue a deployment.

use std::time::Duration;

use hyper::{Method, StatusCode};
use mezzo_apps_model::api::{Apply, ApplyMode, Deployment, PREFIX, PlanSummary, Remove, Restart};
use mezzo_apps_model::{AppChange, AppDefinition, ChangeKind, FieldChange, PathId, Route};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::builds::abbreviate_images;
use super::client::{Client, RequestError};
use super::{holds, progress, show, turn};
use crate::arguments::values::positive_duration;
use crate::output::failure::{Failure, note};

#[derive(Debug, clap::Args)]
pub(super) struct WaitFlags {
    /// Show the progress until the change is complete. Exit with 1 if it fails or is rolled back.
    #[arg(short, long)]
    wait: bool,

    /// Stop waiting after this time, and exit with 1. The change continues.
    #[arg(long, value_name = "TIME", requires = "wait", value_parser = positive_duration)]
    wait_timeout: Option<Duration>,
}

#[derive(Debug, clap::Args)]
pub(super) struct DeployFlags {
    #[command(flatten)]
    pub(super) wait: WaitFlags,

    /// Show the plan without changing anything.
    #[arg(long)]
    pub(super) dry_run: bool,

    /// Replace a release that is still making progress, and make the change even if it breaks an
    /// HTTPS site, isolates a project from its clients, or lets a Compose service wait for room.
    #[arg(long)]
    pub(super) force: bool,

    #[command(flatten)]
    pub(super) values: ValueFlags,
}

#[derive(Debug, Default, clap::Args)]
pub(super) struct ValueFlags {
    /// Print the values of changed variables, commands and files, which may contain passwords.
    #[arg(long)]
    pub(super) show_values: bool,
}

impl DeployFlags {
    pub(super) fn waits(&self) -> bool {
        self.wait.wait && !self.dry_run
    }
}

impl WaitFlags {
    pub(super) fn is_given(&self) -> bool {
        self.wait
    }

    pub(super) fn has_timeout(&self) -> bool {
        self.wait_timeout.is_some()
    }

    pub(super) fn limit(&self) -> Duration {
        self.wait_timeout.unwrap_or(Duration::MAX)
    }

    /// Runs `waiting` if the flags ask for that.
    pub(super) async fn run(
        &self,
        waiting: impl Future<Output = Result<(), Failure>>,
    ) -> Result<(), Failure> {
        if !self.wait {
            return Ok(());
        }
        let limit = self.limit();
        tokio::time::timeout(limit, waiting).await.unwrap_or_else(|_| {
            Err(Failure::new(format!("stopped waiting after {limit:?}; the change continues"))
                .hint("`mezzo app explain NAME` says why instances do not start, and `mezzo routes` why routes do not work"))
        })
    }
}

/// Sends definitions, and prints the plan.
pub(super) async fn apply(
    client: &Client,
    body: Apply,
    flags: &DeployFlags,
) -> Result<(), Failure> {
    let body = Apply { force: flags.force, dry_run: flags.dry_run, ..body };
    let path = format!("{PREFIX}/apply?showValues={}", flags.values.show_values);
    let plan = if flags.waits() {
        turn::submit(client, &path, body, flags.wait.limit()).await?
    } else {
        client.submit(&path, body).await?
    };
    report(client, plan, flags).await
}

/// Sends a request that is answered with a plan, and prints the plan.
pub(super) async fn request(
    client: &Client,
    path: &str,
    body: impl Serialize,
    flags: &DeployFlags,
) -> Result<(), Failure> {
    let path = format!("{path}?showValues={}", flags.values.show_values);
    report(client, client.submit(&path, body).await?, flags).await
}

/// Prints a plan, and waits for its deployment if the flags ask for that.
pub(super) async fn report(
    client: &Client,
    plan: PlanSummary,
    flags: &DeployFlags,
) -> Result<(), Failure> {
    show::print(client, &plan, &plan_text(client, &plan, flags))?;
    if let Some(release) = &plan.release {
        note(&format!("this is {release}"));
    }
    finish(flags, progress::plan(client, plan)).await
}

/// Returns the lines of a plan. Harms that have already happened go to stderr.
pub(super) fn plan_text(client: &Client, plan: &PlanSummary, flags: &DeployFlags) -> String {
    let effects = plan.effects.iter().map(|effect| format!("{effect}\n"));
    let text = String::from_iter(plan.changes.iter().map(describe).chain(effects));
    if flags.dry_run {
        return text + &client.global.consent.preview(&plan.harms, flags.force);
    }

    client.global.consent.report(&plan.harms);
    text
}

pub(super) async fn scale(
    client: &Client,
    id: &PathId,
    instances: u32,
    flags: &DeployFlags,
) -> Result<(), Failure> {
    let settings = client.status(id).await?.app.mezzo;
    if settings.job.is_some() {
        return Err(Failure::new(format!("{id} is a job"))
            .hint(format!("use `mezzo job update {id} --parallelism N`")));
    }
    if settings.instances.is_some() && instances > 1 {
        return Err(Failure::new(format!("{id} runs one instance on each agent"))
            .hint("0 stops the app, and 1 starts it again"));
    }

    let changes = AppDefinition { instances: Some(instances), ..AppDefinition::new(id.clone()) };
    let body = Apply { definition: changes.to_json(), mode: ApplyMode::Update, ..Apply::default() };
    apply(client, body, flags).await
}

/// Restarts apps in one deployment, and prints the plan.
pub(super) async fn restart(
    client: &Client,
    body: Restart,
    flags: &DeployFlags,
) -> Result<(), Failure> {
    let body = Restart { force: flags.force, dry_run: flags.dry_run, ..body };
    request(client, &format!("{PREFIX}/restart"), body, flags).await
}

/// Waits for the running deployments of apps, if the flags ask for that.
pub(super) async fn wait_for_apps(
    client: &Client,
    apps: impl Iterator<Item = &PathId>,
    flags: &DeployFlags,
) -> Result<(), Failure> {
    let waiting = async {
        for id in apps {
            if let Some(running) = client.status(id).await?.deployment {
                progress::deployment(client, &running.id).await?;
            }
        }
        Ok(())
    };
    if flags.dry_run { Ok(()) } else { flags.wait.run(waiting).await }
}

/// Removes an app, a job or a project.
pub(super) async fn remove(
    client: &Client,
    id: &PathId,
    flags: &DeployFlags,
) -> Result<(), Failure> {
    let consent = &client.global.consent;
    if !flags.force && !flags.dry_run {
        consent.ask_in_spite_of_flag();
    }

    let body =
        Remove { delete_data: consent.delete_data, force: flags.force, dry_run: flags.dry_run };
    match client.submit(&format!("{PREFIX}/remove{id}"), body).await {
        Ok(plan) => report(client, plan, flags).await,
        Err(mut error) => {
            if let RequestError::Refused(StatusCode::NOT_FOUND, refusal) = &mut error {
                refusal.unknown_app = Some(id.clone());
            }
            holds::discard(client, &holds::undefined(client, id, error).await?, flags).await
        }
    }
}

pub(super) async fn promote(
    client: &Client,
    id: &PathId,
    flags: &WaitFlags,
) -> Result<(), Failure> {
    let deployment: Deployment =
        client.call(Method::POST, &format!("{PREFIX}/promote{id}"), None).await?;
    show::print(client, &deployment, &format!("{id}: continue the deployment\n"))?;
    flags.run(progress::deployment(client, &deployment.id)).await
}

/// Ends a dry run, or runs `waiting` if the flags ask for that.
pub(super) async fn finish(
    flags: &DeployFlags,
    waiting: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    if flags.dry_run {
        note("dry run: nothing was changed");
        return Ok(());
    }
    flags.wait.run(waiting).await
}

fn describe(change: &AppChange) -> String {
    let action = match change.kind {
        ChangeKind::Create => "create",
        ChangeKind::Restart => "replace all instances",
        ChangeKind::Revert => "undo the update, and keep the instances that it has not replaced",
        ChangeKind::Resize => "resize all instances in place",
        ChangeKind::Scale => "scale",
        ChangeKind::Configure if change.is_job => "change the job",
        ChangeKind::Configure => "change settings, without a restart",
        ChangeKind::Unchanged => "unchanged",
    };

    // The digest of a replaced image adds nothing to the change of its name.
    let relevant = change
        .fields
        .iter()
        .filter(|field| !(field.path.starts_with("imageDigests.") && field.new.is_null()));
    let fields = Vec::from_iter(relevant.map(|field| format!("  {}\n", describe_field(field))));
    format!("{}: {action}\n{}", change.id, fields.concat())
}

pub(super) fn describe_field(change: &FieldChange) -> String {
    let FieldChange { path, old, new } = change;
    let is_reference = path
        .strip_prefix("secretVersions.")
        .is_some_and(|name| name.starts_with(mezzo_types::SERVICE_SCHEME));

    if path == "mezzo.routes"
        && let (Some(old), Some(new)) = (describe_routes(old), describe_routes(new))
    {
        return format!("~ {path}: {old} -> {new}");
    }

    let line = match (old, new) {
        (Value::Null, _) if change.is_hidden() => format!("+ {path}"),
        (_, Value::Null) if change.is_hidden() => format!("- {path}"),
        _ if change.is_hidden() => format!("~ {path}"),
        (Value::Null, _) => format!("+ {path}: {new}"),
        (_, Value::Null) => format!("- {path}: {old}"),
        // A rollback cannot bring back an earlier value of a service.
        _ if is_reference && new.as_u64() < old.as_u64() => {
            format!("~ {path}: new tasks get the current value")
        }
        _ => format!("~ {path}: {old} -> {new}"),
    };
    abbreviate_images(&line)
}

/// Returns the URLs of a list of routes. Returns `None` for routes of a later release.
fn describe_routes(list: &Value) -> Option<String> {
    let routes = Option::<Vec<Route>>::deserialize(list).ok()?.unwrap_or_default();
    if routes.is_empty() {
        return Some("none".to_owned());
    }

    let descriptions = routes.iter().map(|route| {
        let mut text = route.to_string();
        if route.port_index > 0 {
            text += &format!("?portIndex={}", route.port_index);
        }
        text.extend(route.certificate.as_ref().map(|secret| format!(" (certificate {secret})")));
        text.extend(route.timeout.map(|time| format!(" (timeout {:?})", time.0)));
        text.extend(route.remembered.then_some(" (from --route)"));
        text
    });
    Some(Vec::from_iter(descriptions).join(", "))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn routes_appear_as_urls() {
        let new = json!([
            { "host": "a.test", "protocol": "https", "certificate": "tls" },
            { "protocol": "tcp", "port": 5432, "portIndex": 1 },
        ]);
        let change = FieldChange { path: "mezzo.routes".to_owned(), old: Value::Null, new };
        assert_eq!(
            describe_field(&change),
            "~ mezzo.routes: none -> https://a.test (certificate tls), tcp://:5432?portIndex=1"
        );
    }

    #[test]
    fn route_that_moves_into_the_file_shows_its_change() {
        let old = json!([{ "host": "a.test", "remembered": true }]);
        let new = json!([{ "host": "a.test" }]);
        assert_eq!(
            describe_field(&FieldChange { path: "mezzo.routes".to_owned(), old, new }),
            "~ mezzo.routes: http://a.test (from --route) -> http://a.test"
        );
    }

    #[test]
    fn rollback_promises_no_earlier_password_of_a_service() {
        for (name, expected) in [("service://db/password", "current value"), ("key", "2 -> 1")] {
            let path = format!("secretVersions.{name}");
            let line = describe_field(&FieldChange { path, old: 2.into(), new: 1.into() });
            assert!(line.ends_with(expected), "{line}");
        }
    }
}
