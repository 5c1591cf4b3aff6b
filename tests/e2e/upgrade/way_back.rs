//! The return to the previous release: the masters from a backup, and the agents through a reset.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{JoinedCluster, eventually, retry};

use super::fixture::Fixture;
use super::release::Release;
use super::run;

#[test]
fn masters_return_from_a_backup_and_restart_no_task() -> Result<()> {
    Fixture::with_workloads(|fixture| {
        let backup = fixture.machines.back_up_masters()?;
        upgrade_agents_then_masters(fixture)?;

        // The backup lacks these changes.
        fixture.check()?;
        fixture.machines.laptop.run_with_input(&["secret", "set", "later"], "lost")?;
        fixture.deploy(|machines| run(&machines.laptop, "app restart web --wait").map(drop))?;

        restore_masters(fixture, &backup)?;
        let visitors = fixture.visit(&fixture.masters())?;
        fixture.check()?;
        let secrets = run(&fixture.machines.laptop, "secret ls")?;
        ensure!(secrets.contains("password") && !secrets.contains("later"), "{secrets}");

        retry("the hold of the restarted app", || {
            let status = run(&fixture.machines.laptop, "status")?;
            ensure!(status.contains("1 held (/shop/web)"), "{status}");
            Ok(())
        })?;
        fixture.deploy(|machines| run(&machines.laptop, "app adopt web --wait").map(drop))?;
        visitors.check_no_failure()
    })
}

#[test]
fn agent_returns_through_a_reset_and_its_app_moves() -> Result<()> {
    let previous = Release::Previous.program()?;
    let mut cluster = JoinedCluster::init_with_program(&previous, &[], &[])?;
    let mut agent = cluster.add_agent()?;
    retry("the scheduler", || run(&cluster.first, "app ls"))?;
    run(&cluster.first, "app create nap --wait -- exec sleep 1d")?;
    Release::Current.install(&mut agent)?;
    let other = cluster.add_agent()?;

    retry("the drain", || run(&cluster.first, &format!("drain --graceful {}", agent.ip())))?;
    eventually("the app to move", || {
        (agent.inits().is_empty() && !other.inits().is_empty()).then_some(())
    })
    .with_context(|| cluster.first.diagnosis([&cluster.first, &agent, &other]))?;

    agent.stop()?;
    run(&agent, "cluster reset --yes")?;
    agent.set_program(&previous);
    agent.start(&["cluster", "join", &cluster.token(&["agent"])?])?;

    let flags = format!("--constraint hostname:IS:{} --wait", agent.ip());
    run(&cluster.first, &format!("job create probe {flags} -- true")).map(drop)
}

#[test]
fn previous_scheduler_cannot_lead_on_migrated_records() -> Result<()> {
    let mut cluster = JoinedCluster::init_with_program(&Release::Previous.program()?, &[], &[])?;
    let agent = cluster.add_agent()?;
    let master = &mut cluster.first;
    retry("the scheduler", || run(master, "app create nap --wait -- exec sleep 1d"))?;
    let tasks = agent.inits();
    Release::Current.install(master)?;
    retry("the migration", || run(master, "app create later --instances 0 --wait -- true"))?;

    master.stop()?;
    master.set_program(&Release::Previous.program()?);
    master.launch_again()?;
    eventually("the refusal", || master.log().contains("'framework:format'").then_some(()))
        .with_context(|| master.log())?;

    master.kill();
    master.set_program(&Release::Current.program()?);
    master.start_again()?;
    retry("the records", || run(master, "app show later"))?;
    run(master, "exec nap -- true")?;
    ensure!(agent.inits() == tasks, "{tasks:#?} became {:#?}", agent.inits());
    Ok(())
}

/// Uses the opposite of the documented order, which must work too. The laptop keeps its release.
fn upgrade_agents_then_masters(fixture: &mut Fixture) -> Result<()> {
    for agent in &mut fixture.machines.agents {
        Release::Current.install(agent)?;
    }
    fixture.wait_for_machines()?;

    for ip in fixture.masters() {
        Release::Current.install(fixture.machines.master(ip)?)?;
        fixture.wait_for_machines()?;
    }
    Ok(())
}

/// Gives the masters the previous release, and only the registry that this release has written.
fn restore_masters(fixture: &mut Fixture, backup: &Path) -> Result<()> {
    let previous = Release::Previous.program()?;
    for ip in fixture.masters() {
        let master = fixture.machines.master(ip)?;
        master.stop()?;
        master.set_program(&previous);
        let work_dir = master.master_work_dir();
        fs::rename(&work_dir, work_dir.with_extension("after-upgrade"))?;
    }

    let first = fixture.machines.operator();
    let work_dir = first.master_work_dir();
    run(first, &format!("log restore {} --work-dir {}", backup.display(), work_dir.display()))?;

    // The machine with the backup comes first.
    for ip in fixture.masters() {
        fixture.machines.master(ip)?.start_again()?;
    }
    Ok(())
}
