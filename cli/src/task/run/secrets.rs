//! Checks the secrets of `mezzo run` before it waits for offers.

use mezzo_apps_model::{MissingSecret, referenced_service};
use mezzo_sdk::Master;

use super::RunArguments;
use crate::app::role_of_apps;
use crate::arguments::Global;
use crate::output::failure::{Failure, note, warn};

/// Refuses secrets that no agent can get. May choose the role, if the user has chosen no role.
pub(super) async fn check(global: &Global, arguments: &mut RunArguments) -> Result<(), Failure> {
    let references = arguments.secret_references();
    if references.is_empty() {
        return Ok(());
    }
    if let Some(reference) = references.iter().find(|name| referenced_service(name).is_some()) {
        let failure = Failure::new(format!("only apps and jobs can refer to '{reference}'"));
        return Err(failure.hint("run the command with `mezzo job create`"));
    }

    let master = global.connect().await?;
    let role = arguments.role(global).to_owned();
    // The subscription or the launch reports the cause, and the agents' own secrets need no store.
    let Ok(found) = master.find_secrets(&role, &references).await else { return Ok(()) };
    let mut missing = Vec::new();
    for (reference, version) in references.iter().zip(found.versions) {
        if version == 0 {
            missing.push(MissingSecret { role: &role, reference }.to_string());
        }
    }

    if missing.len() == references.len()
        && !arguments.has_role(global)
        && let Some(role) = role_of_apps_with(global, &master, &references).await
    {
        note(&format!("using the role {role}, which has the secrets"));
        arguments.role = Some(role);
        return Ok(());
    }

    if !missing.is_empty() && !found.agents_may_resolve {
        return Err(Failure::new(missing.join("\n")));
    }
    for problem in missing {
        warn(&format!("the task relies on the agents' --secrets: {problem}"));
    }
    Ok(())
}

/// Returns the default role of apps if that role has all the secrets, because `mezzo secret set`
/// defaults to that role.
async fn role_of_apps_with(
    global: &Global,
    master: &Master,
    references: &[String],
) -> Option<String> {
    let role = role_of_apps(global, master).await?;
    let found = master.find_secrets(&role, references).await.ok()?;
    (!found.versions.contains(&0)).then_some(role)
}
