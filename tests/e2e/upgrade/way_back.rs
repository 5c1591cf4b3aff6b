//! The return to the previous release: the masters from a backup, and the agents through a reset.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{JoinedCluster, Machine, eventually, retry};

use super::fixture::Fixture;
use super::release::Release;
use super::run;

#[test]
fn masters_return_from_a_backup_and_restart_no_task() -> Result<()> {
    Fixture::with_workloads(|fixture| {
        let backup = fixture.machines.back_up_masters()?;
        let config_copy = copy_config_dir(fixture.machines.operator())?;
        upgrade_agents_then_masters(fixture)?;

        // The backup lacks these changes.
        fixture.check()?;
        fixture.machines.laptop.run_with_input(&["secret", "set", "later"], "lost")?;
        fixture.deploy(|machines| run(&machines.laptop, "app restart web --wait").map(drop))?;

        restore_masters(fixture, &backup, &config_copy)?;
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

/// Copies a machine's `/etc/mezzo`, and returns the copy.
fn copy_config_dir(machine: &Machine) -> Result<PathBuf> {
    let copy = machine.directory().join("etc-before-upgrade");
    let command = format!("cp -a '{}' '{}'", machine.config_dir().display(), copy.display());
    machine.host().shell(&command)?;
    Ok(copy)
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

/// Gives the masters' machines the previous release, and only data that this release has written.
fn restore_masters(fixture: &mut Fixture, backup: &Path, config_copy: &Path) -> Result<()> {
    let previous = Release::Previous.program()?;
    let first_ip = fixture.machines.operator().ip();
    for ip in fixture.masters() {
        fixture.machines.master(ip)?.stop()?;
    }

    for ip in fixture.masters_except(first_ip) {
        let master = fixture.machines.master(ip)?;
        run(master, "cluster reset --yes --force")?;
        master.set_program(&previous);
    }

    let first = fixture.machines.master(first_ip)?;
    fs::rename(first.master_work_dir(), first.directory().join("master-after-upgrade"))?;
    fs::rename(first.config_dir(), first.directory().join("etc-after-upgrade"))?;
    fs::rename(config_copy, first.config_dir())?;
    first.set_program(&previous);

    fixture.machines.restore_masters(backup)
}
