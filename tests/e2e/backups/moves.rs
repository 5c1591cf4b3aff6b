//! Moves by command and during drains.

use std::net::Ipv4Addr;

use anyhow::{Result, ensure};
use mezzo_tests_harness::{output_of, retry};

use super::fixture::{ALL_LEDGERS, Fixture, SMALL_LEDGERS, check_failure};
use super::running_step::{RunningStep, StepKind};

#[test]
fn move_and_drain_lose_no_commit() -> Result<()> {
    Fixture::with(2, |fixture| {
        fixture.set_storage()?;
        let first = fixture.deploy(ALL_LEDGERS)?;
        fixture.exec("touch /data/temporary")?;
        let target = fixture.agents[1 - fixture.index_of(first.host())?].ip();

        // The set runs while the bulk of its data travels.
        let client = fixture.begin(&format!("app move books --to {target}"))?;
        let prefill = RunningStep::hold(StepKind::Prefill, &fixture.agents)?;
        fixture.exec("rm /data/temporary")?;
        first.wait_for_commits()?;
        prefill.release()?;

        client.success()?;
        let second = first.continued(&fixture.agents)?;
        ensure!(second.host() == target);
        fixture.exec("test ! -e /data/temporary")?;

        // The first agent still has the old volumes, to which the set must not return.
        fixture.operator().run(&["drain", &target.to_string(), "--graceful", "--move-volumes"])?;
        ensure!(second.continued(&fixture.agents)?.host() == first.host());
        wait_for_state(fixture, target, "drained")
    })
}

#[test]
fn set_leaves_a_drained_agent_without_a_storage() -> Result<()> {
    Fixture::with(2, |fixture| {
        let ledgers = fixture.deploy(ALL_LEDGERS)?;
        let host = ledgers.host().to_string();
        fixture.operator().run(&["drain", &host, "--now", "--allow-downtime"])?;
        wait_for_state(fixture, ledgers.host(), "drained")?;

        fixture.operator().run(&["drain", &host, "--graceful", "--move-volumes"])?;
        ensure!(ledgers.continued(&fixture.agents)?.host() != ledgers.host());
        wait_for_state(fixture, ledgers.host(), "drained")
    })
}

#[test]
fn failed_move_ends_the_drain_and_restarts_the_set_on_its_old_volumes() -> Result<()> {
    Fixture::with(2, |fixture| {
        fixture.set_storage()?;
        let ledgers = fixture.deploy(SMALL_LEDGERS)?;
        let volumes = fixture.volumes()?;
        let host = ledgers.host().to_string();
        let drain = ["drain", &host, "--graceful", "--move-volumes"];

        // The storage fails in the last step, for which the set has stopped.
        let client = fixture.operator().spawn(&drain)?;
        let restore = RunningStep::hold(StepKind::Restore, &fixture.agents)?;
        fixture.s3_machine.disconnect()?;
        restore.release()?;

        check_failure(&output_of(client)?, "could not reach the backup storage")?;
        let restarted = ledgers.continued(&fixture.agents)?;
        ensure!(restarted.host() == ledgers.host());
        fixture.wait_for_only(&volumes)?;
        wait_for_state(fixture, ledgers.host(), "active")?;

        fixture.s3_machine.reconnect()?;
        fixture.operator().run(&drain)?;
        ensure!(restarted.continued(&fixture.agents)?.host() != ledgers.host());
        Ok(())
    })
}

#[test]
fn cancelled_move_changes_nothing() -> Result<()> {
    Fixture::with(2, |fixture| {
        fixture.set_storage()?;
        let ledgers = fixture.deploy(SMALL_LEDGERS)?;
        let volumes = fixture.volumes()?;

        let client = fixture.begin("app move books")?;
        RunningStep::hold(StepKind::Prefill, &fixture.agents)?;
        fixture.run("app cancel books")?;

        client.failure("cancel")?;
        fixture.wait_for_only(&volumes)?;
        ensure!(fixture.snapshots()?.is_empty(), "the copy of running ledgers is offered");
        ledgers.wait_for_commits().map(drop)
    })
}

fn wait_for_state(fixture: &Fixture, host: Ipv4Addr, state: &str) -> Result<()> {
    retry(&format!("{host} to be {state}"), || {
        let agents = fixture.operator().rows(&["agents"])?;
        let agent = agents.iter().find(|agent| agent["hostname"] == host.to_string());
        ensure!(agent.is_some_and(|agent| agent["state"] == state), "{agents:#?}");
        Ok(())
    })
}
