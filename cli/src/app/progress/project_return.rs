//! `--wait` for a release that returns as a whole.

use mezzo_apps_model::PathId;
use mezzo_apps_model::api::{DeploymentState, Progress};
use mezzo_apps_model::project::{Outcome, Release, ReleaseId};

use super::{Lines, follow};
use crate::app::client::Client;
use crate::app::tasks::instance_of;
use crate::output::failure::Failure;

/// Follows the return of a release, and then fails with its outcome. Succeeds if the release has
/// not returned. The project's records decide, because they outlast a leader.
pub(super) async fn report(
    client: &Client,
    id: &ReleaseId,
    lines: &mut Lines,
) -> Result<(), Failure> {
    let read = async |client: &Client| Ok(Some(client.project(&id.project).await?));
    let project = super::watch(client, read).await?.unwrap_or_default();
    let Some(failed) = project.release(id.number) else { return Ok(()) };
    let Some(back) = failed.returned_by.and_then(|number| project.release(number)) else {
        return Ok(());
    };

    let reason = failed.reason.as_deref().unwrap_or("a user has asked for that");
    lines.print(&format!("rolling back: {reason}"));
    let releases = back.apps.iter().map(|(id, app)| (id.clone(), app.after)).collect();
    let (ended, _) = follow(client, Progress { releases, ..Progress::default() }, lines).await?;

    let outcome = match (ended.state, failed.outcome) {
        (DeploymentState::Succeeded, Outcome::Returned) => "failed and was rolled back",
        (DeploymentState::Succeeded, _) => "failed and was partly rolled back",
        _ => "failed, and its rollback did not finish",
    };
    let mut sentences = vec![format!("{id} {outcome}: {reason}")];
    sentences.extend(ended.reason);
    sentences.extend(back.stayed.values().map(|stay| stay.summary.clone()));
    sentences.extend(back.warnings.iter().cloned());

    let hint = match &failed.failed_task {
        Some(task) => {
            format!("see `mezzo app logs {} --failed`", kept_app(task, back).unwrap_or(&id.project))
        }
        None => format!("see `mezzo app show {}`", id.project),
    };
    Err(Failure::new(sentences.join("\n  ")).hint(hint))
}

/// Returns the app of a task, unless the return `back` removes that app.
fn kept_app<'a>(task_id: &str, back: &'a Release) -> Option<&'a PathId> {
    let (name, _) = instance_of(task_id)?;
    let returned = back.apps.iter().filter(|(_, app)| app.after.is_some()).map(|(id, _)| id);
    returned.chain(back.stayed.keys()).find(|id| id.safe_name() == name)
}
