//! The upgrade in the documented order: followers, leader, agents.

use std::net::Ipv4Addr;

use anyhow::Result;
use mezzo_tests_harness::retry;

use super::fixture::Fixture;
use super::release::Release;
use super::{run, workloads};
use crate::shop::machines::Machines;

#[test]
fn upgrade_restarts_no_task_and_fails_no_request() -> Result<()> {
    Fixture::with_workloads(|fixture| {
        fixture.deploy(begin_updates)?;
        upgrade_masters(fixture)?;
        fixture.machines.laptop.set_program(&Release::Current.program()?);
        upgrade_agents(fixture)?;

        // The current release must be able to change the workloads that it has taken over.
        fixture.deploy(finish_updates)?;
        fixture.deploy(workloads::replace_tasks)
    })
}

/// Leaves one update waiting for its promotion, and another update with an instance that is not
/// available yet.
fn begin_updates(Machines { laptop, .. }: &Machines) -> Result<()> {
    for line in [
        "app create canary --wait -- exec sleep 1d",
        "app create slow --wait -- exec sleep 1d",
        "app update slow -e A=1 --min-healthy-time 1h --progress-deadline 2h",
        "app update canary -e A=1 --min-healthy-time 1s --canary 1 --wait",
    ] {
        run(laptop, line)?;
    }
    Ok(())
}

fn finish_updates(Machines { laptop, .. }: &Machines) -> Result<()> {
    run(laptop, "app promote canary --wait")?;
    run(laptop, "app rollback slow --wait").map(drop)
}

fn upgrade_masters(fixture: &mut Fixture) -> Result<()> {
    let leader = fixture.machines.operator().leading_master()?;
    for follower in fixture.masters_except(leader) {
        upgrade_master(fixture, follower)?;
    }

    let visitors = fixture.visit(&fixture.masters())?;
    retry("the handover", || run(fixture.machines.operator(), "master hand-over"))?;
    fixture.check()?;
    visitors.check_no_failure()?;
    drop(visitors);

    upgrade_master(fixture, leader)
}

/// With `--foreground`, a machine's router stops with its other daemons. The routers of the other
/// masters must fail no request meanwhile.
fn upgrade_master(fixture: &mut Fixture, ip: Ipv4Addr) -> Result<()> {
    let others = fixture.visit(&fixture.masters_except(ip))?;
    Release::Current.install(fixture.machines.master(ip)?)?;

    let upgraded = fixture.visit(&[ip])?;
    fixture.check()?;
    upgraded.check_no_failure()?;
    others.check_no_failure()
}

fn upgrade_agents(fixture: &mut Fixture) -> Result<()> {
    let visitors = fixture.visit(&fixture.masters())?;
    for index in 0..fixture.machines.agents.len() {
        Release::Current.install(&mut fixture.machines.agents[index])?;
        fixture.check()?;
    }
    visitors.check_no_failure()
}
