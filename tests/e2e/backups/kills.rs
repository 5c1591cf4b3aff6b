//! restic, the agent and the scheduler die at each step.

use anyhow::{Context, Result, ensure};
use mezzo_apps_model::backup::Operation;
use mezzo_tests_harness::retry;
use nix::sys::signal::{Signal, kill};

use super::fixture::{ALL_LEDGERS, Client, Fixture, SMALL_LEDGERS};
use super::ledgers::Ledgers;
use super::running_step::StepKind::{Commit, Prefill, Restore, Snapshot, Upload};
use super::running_step::{RunningStep, StepKind};

#[test]
fn operations_survive_the_death_of_restic_at_each_step() -> Result<()> {
    check_operations_survive(|_, step| Ok(kill(step.restic, Signal::SIGKILL)?))
}

#[test]
fn operations_survive_the_death_of_the_agent_at_each_step() -> Result<()> {
    check_operations_survive(|_, step| {
        step.agent.restart_daemon("agent", Signal::SIGKILL)?;
        step.release()
    })
}

#[test]
fn operations_survive_the_death_of_the_scheduler_at_each_step() -> Result<()> {
    check_operations_survive(|fixture, step| {
        fixture.operator().restart_daemon("app-scheduler", Signal::SIGKILL)?;
        step.release()
    })
}

#[test]
fn pause_ends_when_its_agent_dies_or_hangs() -> Result<()> {
    Fixture::with(1, |fixture| {
        fixture.set_storage()?;
        let ledgers = fixture.deploy(SMALL_LEDGERS)?;

        let client = begin_pause(fixture)?;
        fixture.agents[0].kill();
        wait_for_thaw(fixture, &ledgers)?;
        fixture.agents[0].start_again()?;
        let backup = client.success()?.backup.context("the operation names no snapshot")?;

        fixture.run("app update books --backup @yearly --backup-max-pause 5s --wait")?;
        let client = begin_pause(fixture)?;
        let agent = fixture.agents[0].pid("agent").context("the agent is not running")?;
        kill(agent, Signal::SIGSTOP)?;
        wait_for_thaw(fixture, &ledgers)?;
        kill(agent, Signal::SIGCONT)?;
        client.failure("longest pause")?;

        // The two interrupted passes have left no snapshot.
        ensure!(fixture.snapshot_ids()? == [backup.id]);
        ledgers.wait_for_commits().map(drop)
    })
}

/// Starts a backup whose restic hangs while the ledgers are frozen.
fn begin_pause(fixture: &Fixture) -> Result<Client> {
    let client = fixture.begin("app backup books")?;
    let step = RunningStep::hold(Snapshot, &fixture.agents)?;
    ensure!(!step.agent.frozen_cgroups().is_empty(), "the ledgers are not frozen");
    Ok(client)
}

fn wait_for_thaw(fixture: &Fixture, ledgers: &Ledgers) -> Result<()> {
    retry("the thaw", || fixture.check_nothing_is_frozen())?;
    ledgers.wait_for_commits().map(drop)
}

/// Acts on a step that is [held](RunningStep::hold).
type Fault = fn(&Fixture, RunningStep<'_>) -> Result<()>;

/// Runs a backup, a restore and a move, with the `fault` in each of their steps.
fn check_operations_survive(fault: Fault) -> Result<()> {
    Fixture::with(2, |fixture| {
        fixture.set_storage()?;
        let ledgers = fixture.deploy(ALL_LEDGERS)?;
        let run = |command: &str, steps: &[StepKind]| {
            run_with_faults(fixture, command, steps, fault)
                .with_context(|| format!("mezzo {command}"))
        };

        let (_, window) =
            ledgers.during(|| run("app backup books", &[Upload, Snapshot, Commit]))?;
        fixture.check_nothing_is_frozen()?;
        ensure!(fixture.snapshots()?.len() == 1, "{:#?}", fixture.snapshots()?);

        run("app restore books", &[Restore])?;
        let restored = ledgers.restored(&fixture.agents, &window)?;

        run("app move books", &[Upload, Prefill, Snapshot, Commit, Restore])?;
        ensure!(restored.continued(&fixture.agents)?.host() != restored.host());
        Ok(())
    })
}

fn run_with_faults(
    fixture: &Fixture,
    command: &str,
    steps: &[StepKind],
    fault: Fault,
) -> Result<Operation> {
    let client = fixture.begin(command)?;
    for kind in steps {
        fault(fixture, RunningStep::hold(*kind, &fixture.agents)?)?;
    }
    client.success()
}
