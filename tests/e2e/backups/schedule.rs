//! Backups on a schedule, and the reports about them.

use anyhow::{Context, Result, ensure};
use mezzo_apps_model::backup::{Operation, OperationPhase};
use mezzo_backups::{Kind, SnapshotId};
use mezzo_tests_harness::retry;
use serde_json::Value;

use super::fixture::{Fixture, SMALL_LEDGERS};
use crate::clients::json::parse_as_api;

#[test]
fn schedule_survives_an_apply_and_expires_only_its_own_snapshots() -> Result<()> {
    Fixture::with(1, |fixture| {
        let ledgers = fixture.deploy(SMALL_LEDGERS)?;
        let finding = backups_finding(fixture)?;
        ensure!(finding.to_string().contains("/shop/books"), "{finding:#}");

        fixture.set_storage()?;
        let (manual, _) = fixture.back_up("books", &ledgers)?;
        fixture.run("app update books --backup '*/10 * * * * *' --keep 1y --wait")?;
        let first = next_backup(fixture, std::slice::from_ref(&manual.id))?;

        ensure!(fixture.deploy(SMALL_LEDGERS)? == ledgers, "the ledgers have restarted");
        let known = backup_ids(fixture)?;
        next_backup(fixture, &known)?;
        fixture.run("app update books --backup @yearly --wait")?;
        retry("the end of the last backup", || {
            let operations = operations(fixture)?;
            ensure!(operations.iter().all(|operation| operation.phase.has_ended()));
            Ok(())
        })?;

        let snapshots = fixture.snapshots()?;
        ensure!(snapshots[0].id == manual.id, "{snapshots:#?}");
        ensure!(snapshots[1].origin.kind == Kind::Scheduled, "{snapshots:#?}");
        ensure!(snapshots.iter().all(|snapshot| snapshot.id != first), "{snapshots:#?}");

        let finding = backups_finding(fixture)?;
        ensure!(finding["level"] == "ok" && finding.to_string().contains("ago"), "{finding:#}");
        let events = fixture.run("events books")?;
        ensure!(events.contains("backup"), "{events}");
        Ok(())
    })
}

#[test]
fn mode_stop_restarts_the_set_and_gives_its_last_state() -> Result<()> {
    Fixture::with(1, |fixture| {
        fixture.set_storage()?;
        let first = fixture.deploy(SMALL_LEDGERS)?;
        fixture.run("app update books --backup @yearly --backup-mode stop --wait")?;

        fixture.complete("app backup books")?;
        let second = first.continued(&fixture.agents)?;
        ensure!(second != first, "the ledgers have not stopped");

        fixture.complete("app restore books")?;
        second.restored(&fixture.agents, &second.start()?).map(drop)
    })
}

/// Returns the finding about backups of the developer's `mezzo status`, which must succeed.
fn backups_finding(fixture: &Fixture) -> Result<Value> {
    let findings = fixture.laptop.rows(&["status"])?;
    let finding = findings.iter().find(|finding| finding["check"] == "backups");
    finding.cloned().with_context(|| format!("{findings:#?}"))
}

/// Waits for a backup that is not among the `known` backups.
fn next_backup(fixture: &Fixture, known: &[SnapshotId]) -> Result<SnapshotId> {
    retry("a scheduled backup", || {
        backup_ids(fixture)?.into_iter().find(|id| !known.contains(id)).context("found none")
    })
}

/// Returns the snapshots of the recent operations that have succeeded.
fn backup_ids(fixture: &Fixture) -> Result<Vec<SnapshotId>> {
    let mut operations = operations(fixture)?;
    operations.retain(|operation| operation.phase == OperationPhase::Succeeded);
    Ok(operations.into_iter().filter_map(|operation| Some(operation.backup?.id)).collect())
}

fn operations(fixture: &Fixture) -> Result<Vec<Operation>> {
    let stdout = fixture.run("app operations books --output json")?;
    Ok(serde_json::from_value(parse_as_api(stdout.as_bytes())?)?)
}
