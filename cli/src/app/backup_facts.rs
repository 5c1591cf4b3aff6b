//! The state of the backups in `mezzo app show` and `mezzo app volumes ls`.

use mezzo_apps_model::PathId;
use mezzo_apps_model::api::PREFIX;
use mezzo_apps_model::backup::SetBackups;
use mezzo_health::backups::{State, remedy};

use super::client::{Client, RequestError};
use super::list::relative;

/// Returns the sets of an app or group.
pub(crate) async fn fetch(client: &Client, id: &PathId) -> Result<Vec<SetBackups>, RequestError> {
    client.get(&format!("{PREFIX}/backups{id}")).await
}

/// Returns the labelled lines that describe the sets.
pub(super) fn facts(sets: &[SetBackups]) -> Vec<(&'static str, String)> {
    let mut facts = Vec::new();
    for set in sets {
        facts.push(("Last backup:", format!("{}: {}", set.set, times(set))));

        let state = State::of(set);
        if !matches!(state, State::Good | State::Pending | State::Unscheduled) {
            facts.push(("Problem:", format!("{state}: {}", remedy(set))));
        }
        if let Some(operation) = &set.operation {
            let wait = operation.waiting.as_ref().map(|reason| format!("; {reason}"));
            let progress = format!("{}{}", operation.phase, wait.unwrap_or_default());
            facts.push(("Operation:", format!("{}: {progress}", operation.kind)));
        }
    }
    facts
}

/// Returns `7h12m ago, 250.0 MiB; next in 16h47m`.
fn times(set: &SetBackups) -> String {
    let last = match &set.last_backup {
        Some(backup) => format!("{}, {}", relative(backup.time), mezzo_text::bytes(backup.bytes)),
        None => "none".to_owned(),
    };
    match set.next_backup_at {
        Some(time) => format!("{last}; next {}", relative(time)),
        None => format!("{last}; not scheduled"),
    }
}
