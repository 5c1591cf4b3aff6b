//! Reports the age of the last good backups of services, and the databases that have no backups.
//! The service scheduler records the problems in its own journal.

use mezzo_services_core::api::{BackupState, BackupStatus, ServiceStatus};
use mezzo_text::age;

use crate::backups::{CHECK, State};
use crate::listing::first_of;
use crate::{Facts, Finding};

/// The name of a service, and its backups.
type Entry<'a> = (&'a str, &'a BackupStatus);

pub(crate) fn check(facts: &Facts<'_>) -> Option<Vec<Finding>> {
    Some(findings(facts.services, facts.now.unix_ms() as f64 / 1e3))
}

/// Returns one finding for each state that a service has, the worst first. Only failed and overdue
/// backups are errors. `now` is in Unix seconds.
fn findings(services: &[ServiceStatus], now: f64) -> Vec<Finding> {
    let entries =
        services.iter().filter_map(|status| Some((&*status.name, status.backups.as_ref()?)));
    let mut entries = Vec::from_iter(entries);
    entries.sort_by_key(|(_, backups)| (backups.state, backups.last_success));

    let groups = entries.chunk_by(|(_, left), (_, right)| left.state == right.state);
    groups.filter_map(|group| summarize(group, now)).collect()
}

/// Returns `up to date (last good backup 7h12m ago)`.
pub fn describe(backups: &BackupStatus, now: f64) -> String {
    format!("{} ({})", state_of(backups), last_backup(backups, now))
}

/// Describes services that have the same state. The first service has the oldest backup.
fn summarize(entries: &[Entry], now: f64) -> Option<Finding> {
    let &(first, backups) = entries.first()?;
    let state = state_of(backups);
    let names = entries
        .iter()
        .map(|(name, backups)| format!("the service {name} ({})", last_backup(backups, now)));
    let message = format!("{state}: {}", first_of(names.collect(), "; "));

    Some(match (state, &backups.storage_parameter) {
        (State::Good, _) => CHECK.ok(message),
        (State::Failed | State::Overdue, _) => CHECK.error(
            message,
            format!("`mezzo service explain {first}` gives the reason; then run `mezzo service run {first} backup`"),
        ),
        (State::Unscheduled, Some(parameter)) if backups.storage_role.is_none() => CHECK
            .warning(message, format!("run `mezzo service update {first} --set {parameter}=true`")),
        (State::Unscheduled, _) => {
            CHECK.warning(message, "`mezzo service packages PACKAGE` lists the settings of backups")
        }
        _ => CHECK.warning(message, format!("wait, or run `mezzo service run {first} backup`")),
    })
}

fn state_of(backups: &BackupStatus) -> State {
    match backups.state {
        BackupState::Failed => State::Failed,
        BackupState::Overdue => State::Overdue,
        BackupState::Unscheduled => State::Unscheduled,
        BackupState::Pending => State::Pending,
        BackupState::Good => State::Good,
    }
}

fn last_backup(backups: &BackupStatus, now: f64) -> String {
    match backups.last_success {
        Some(time) => format!("last good backup {} ago", age((now - time as f64).max(0.0))),
        None => "no backup".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::Level;

    fn service(name: &str, state: &str, last_success: Option<i64>) -> ServiceStatus {
        let backups =
            json!({"state": state, "last_success": last_success, "storage_parameter": "backups"});
        let status = json!({
            "name": name, "package": "postgres", "version": "17", "role": "shop", "state": "ready",
            "reasons": [], "parameters": {}, "nodes": [], "plans": [], "last_success": {},
            "backups": backups,
        });
        from_value(status).unwrap()
    }

    #[test]
    fn only_a_broken_schedule_is_an_error() {
        let services = [
            service("new", "good", Some(3600)),
            service("bare", "unscheduled", None),
            service("db", "failed", Some(0)),
            ServiceStatus { backups: None, ..service("queue", "good", None) },
        ];

        let report = findings(&services, 7200.0);

        assert_eq!(
            Vec::from_iter(report.iter().map(|finding| (finding.level, finding.message.as_str()))),
            [
                (
                    Level::Error,
                    "the latest backup failed: the service db (last good backup 2h00m ago)"
                ),
                (Level::Warning, "no schedule of backups: the service bare (no backup)"),
                (Level::Ok, "up to date: the service new (last good backup 1h00m ago)"),
            ]
        );
        assert_eq!(
            report[1].remedy.as_deref(),
            Some("run `mezzo service update bare --set backups=true`")
        );
    }
}
