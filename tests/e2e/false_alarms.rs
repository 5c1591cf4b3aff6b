//! The suite `false-alarms`: faults that resemble the loss of a machine must not harm an app.
//!
//! All timers have their defaults. The tests sleep only to give a fault its duration.

use std::net::Ipv4Addr;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{Machine, Site, SiteOptions, retry};
use nix::sys::signal::{Signal, kill};

/// Longer than the detection of a lost machine, and shorter than the 10 s after which a silent
/// daemon is suspect.
const PAUSE: Duration = Duration::from_secs(7);
/// Longer than any suspicion takes, and shorter than the 75 s after which an agent is unreachable.
const FAULT: Duration = Duration::from_secs(30);
const BUSY_LOOPS_PER_PROCESSOR: usize = 10;
const PARTITIONS: usize = 3;

#[test]
fn busy_processors_start_no_spare() -> Result<()> {
    check_no_spare(|site| {
        let loops = BUSY_LOOPS_PER_PROCESSOR * thread::available_parallelism()?.get();
        let end = Instant::now() + FAULT;
        thread::scope(|scope| {
            for _ in 0..loops {
                scope.spawn(|| while Instant::now() < end {});
            }
        });

        for agent in &site.agents {
            let log = site.machine(*agent).log();
            ensure!(!log.contains("avoiding a machine"), "{log}");
        }
        Ok(())
    })
}

#[test]
fn paused_agent_and_paused_leader_start_no_spare() -> Result<()> {
    check_no_spare(|site| {
        pause(site.machine(site.agents[0]), "agent")?;
        site.wait_for_members()?;
        pause(site.machine(site.laptop.leading_master()?), "master")
    })
}

#[test]
fn agent_upgrade_starts_no_spare_even_with_blocked_port() -> Result<()> {
    Site::with(SiteOptions::default(), |site| {
        let open = site.agents[0];
        let blocked = site.agents[1];

        // The master learns of a firewall when the agent registers.
        site.machine(blocked).drop_incoming(&["tcp dport 5051"])?;
        restart(site, blocked, Duration::ZERO)?;
        retry("the warning about the port", || {
            let report = String::from_utf8(site.laptop.mezzo(&["status"])?.stdout)?;
            ensure!(report.contains("5051"), "{report}");
            Ok(())
        })?;

        check_harmless(site, |site| {
            restart(site, open, PAUSE / 2)?;
            restart(site, blocked, PAUSE / 2)
        })?;
        check_launch_count(site, 3)
    })
}

#[test]
fn loss_of_one_percent_of_packets_starts_no_spare() -> Result<()> {
    check_no_spare(|site| {
        site.drop_incoming(&["numgen random mod 100 == 0"])?;
        thread::sleep(FAULT);
        site.drop_incoming(&[])
    })
}

#[test]
fn masters_that_lose_all_agents_kill_no_instance() -> Result<()> {
    let fault = |site: &mut Site| {
        site.cut_off_agents()?;
        thread::sleep(FAULT);
        site.wait_for_states(&["unknown"; 3])?;
        site.drop_incoming(&[])
    };
    Site::with(SiteOptions::default(), |site| check_harmless(site, fault))
}

#[test]
fn repeated_partitions_add_one_spare_and_run_nothing_else_twice() -> Result<()> {
    Site::with(SiteOptions::default(), |site| {
        site.deploy(Site::SERVER)?;
        let visitors = site.visit(&site.masters)?;
        site.run("app create single --spare false -- sleep 1000")?;
        site.run("app create store --instances 3 --persistent-volume data:16M -- sleep 1000")?;
        site.run("job create batch --completions 3 --parallelism 3 -- sleep 1000")?;

        let (agent, originals) = retry("an agent with a task of each kind", || {
            let originals = site.inits();
            let mut agents = site.agents.iter().map(|agent| site.machine(*agent));
            let agent = agents.find(|agent| {
                let inits = agent.inits();
                ["single", "store", "batch"]
                    .iter()
                    .all(|app| inits.iter().any(|init| init.task.contains(app)))
            });
            ensure!(originals.len() == 10, "{originals:#?}");
            Ok((agent.context("the tasks are not spread")?, originals))
        })?;

        for _ in 0..PARTITIONS {
            agent.disconnect()?;
            thread::sleep(FAULT);
            site.wait_for_states(&["ready", "ready", "ready", "unknown"])?;
            agent.reconnect()?;
            site.wait_for_states(&["ready"; 4])?;
        }

        site.wait_for_states(&["ready"; 3])?;
        let running = site.inits();
        ensure!(running == originals, "{running:#?} run instead of {originals:#?}");
        check_launch_count(site, originals.len() + 1)?;
        visitors.check_no_failure()
    })
}

/// Injects `fault` under steady requests. No request may fail, and the original instances must keep
/// their processes.
fn check_harmless(site: &mut Site, fault: impl FnOnce(&mut Site) -> Result<()>) -> Result<()> {
    site.deploy(Site::SERVER)?;
    let visitors = site.visit(&site.masters)?;
    let originals = site.inits();
    fault(site)?;
    site.wait_for_members()?;
    site.wait_for_states(&["ready"; 3])?;
    visitors.check_no_failure()?;
    let running = site.inits();
    ensure!(running == originals, "{running:#?} run instead of {originals:#?}");
    Ok(())
}

/// Runs [`check_harmless`] on a new site, on which no further task may start.
fn check_no_spare(fault: impl FnOnce(&mut Site) -> Result<()>) -> Result<()> {
    Site::with(SiteOptions::default(), |site| {
        check_harmless(site, fault)?;
        check_launch_count(site, 3)
    })
}

/// Fails unless the cluster has launched exactly `count` tasks, including those that have ended.
fn check_launch_count(site: &Site, count: usize) -> Result<()> {
    let launched = site.laptop.rows(&["ps", "--all"])?.len();
    ensure!(launched == count, "{launched} tasks were launched instead of {count}");
    Ok(())
}

fn pause(machine: &Machine, daemon: &str) -> Result<()> {
    let pid = machine.pid(daemon).with_context(|| format!("the {daemon} is not running"))?;
    kill(pid, Signal::SIGSTOP)?;
    thread::sleep(PAUSE);
    Ok(kill(pid, Signal::SIGCONT)?)
}

/// Restarts an agent as the upgrade of its package does.
fn restart(site: &mut Site, agent: Ipv4Addr, downtime: Duration) -> Result<()> {
    site.machine_mut(agent).stop()?;
    thread::sleep(downtime);
    site.machine_mut(agent).start_again()?;
    site.wait_for_members()
}
