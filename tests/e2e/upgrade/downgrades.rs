//! The way back to the previous release, and the two changes that close it.

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{JoinedCluster, Machine, eventually, retry};

use super::fixture::Fixture;
use super::release::Release;
use super::{run, workloads};

#[test]
fn downgrade_restarts_no_task_while_the_format_is_held() -> Result<()> {
    Fixture::with_workloads(|fixture| {
        let first = fixture.machines.operator().ip();
        Release::Previous.hold_format(fixture.machines.master(first)?);
        // The opposite of the documented order must work too.
        fixture.install_on_agents(Release::Current)?;
        fixture.install_on_masters(Release::Current)?;
        // The previous release must take over the records and containers of the current release.
        fixture.deploy(|machines, _| workloads::replace_tasks(machines))?;

        fixture.install_on_agents(Release::Previous)?;
        fixture.install_on_masters(Release::Previous)
    })
}

#[test]
fn previous_master_refuses_the_raised_format() -> Result<()> {
    let mut machine = single_machine()?;
    Release::Current.install(&mut machine)?;
    Release::Current.wait_for_format(&machine)?;
    check_downgrade_fails(&mut machine, "written by a newer Mezzo")
}

#[test]
fn previous_scheduler_refuses_a_new_field_even_of_a_removed_app() -> Result<()> {
    let mut machine = single_machine()?;
    Release::Previous.hold_format(&mut machine);
    Release::Current.install(&mut machine)?;
    retry("the scheduler", || run(&machine, "app ls"))?;
    run(&machine, "app create api --instances 0 --route example.org/api --wait -- true")?;
    run(&machine, "app rm api --wait")?;
    check_downgrade_fails(&mut machine, "could not read the record")
}

/// Returns a master of the previous release, whose own agent runs the app `old`.
fn single_machine() -> Result<Machine> {
    let program = Release::Previous.program()?;
    let machine = JoinedCluster::init_with_program(&program, &["--agent"], &[])?.first;
    retry("the scheduler", || run(&machine, "app ls"))?;
    run(&machine, "app create old --wait -- exec sleep 1d")?;
    Ok(machine)
}

/// Checks that the previous release logs `error`, and that the current release then recovers all tasks.
fn check_downgrade_fails(machine: &mut Machine, error: &str) -> Result<()> {
    let containers = machine.inits();
    machine.stop()?;
    machine.set_program(&Release::Previous.program()?);
    machine.launch_again()?;
    eventually(error, || machine.log().find(error)).with_context(|| machine.log())?;

    machine.kill();
    machine.set_program(&Release::Current.program()?);
    machine.start_again()?;
    retry("a new task", || run(machine, "app scale old 2 --wait"))?;
    let running = machine.inits();
    ensure!(containers.iter().all(|container| running.contains(container)), "a task has restarted");
    Ok(())
}
