//! The loss of the leading master's machine. A failed request through another router fails the
//! benchmark.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use mezzo_tests_harness::{Site, SiteOptions, retry};
use nix::sys::signal::{Signal, kill};

use super::REPLICAS;
use super::outage::{Outage, Workload};
use super::series::{Phase, Series};
use crate::launch::Sizes;
use crate::result::Measurement;

/// The machine on which the leading app scheduler runs.
#[derive(Clone, Copy, PartialEq)]
enum Scheduler {
    WithLeader,
    Elsewhere,
}

#[derive(Debug)]
struct Times {
    launch: Duration,
    launch_without_scheduler: Duration,
    capacity: Duration,
}

/// Runs `recovery/leader`.
pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let series = Series::measure(sizes, |phase| {
        Ok(Times {
            launch: until_launch(Scheduler::Elsewhere, phase)?,
            launch_without_scheduler: until_launch(Scheduler::WithLeader, phase)?,
            capacity: until_capacity(phase)?,
        })
    })?;

    let note = "time from the power loss of the leading master until `mezzo app scale` has started an instance";
    report(series.row("recovery/launch", |times| times.launch, 4.0, note));
    let note = "as recovery/launch, when that machine also ran the leading app scheduler";
    report(series.row(
        "recovery/launch-scheduler-lost",
        |times| times.launch_without_scheduler,
        5.0,
        note,
    ));
    let note =
        "as recovery/capacity, when that machine also ran the leading master and app scheduler";
    report(series.row("recovery/capacity-leader-lost", |times| times.capacity, 7.0, note));
    Ok(())
}

fn until_launch(scheduler: Scheduler, phase: Phase) -> Result<Duration> {
    Site::with(SiteOptions::default(), |site| {
        let (workload, outage) = lose_leader(site, scheduler, phase)?;
        site.run(&format!("app scale web {}", REPLICAS + 1))?;
        let time = outage.until_started(&workload.probe)?;
        workload.visitors.check_no_failure()?;
        Ok(time)
    })
}

fn until_capacity(phase: Phase) -> Result<Duration> {
    Site::with(SiteOptions { agents: 0, ..SiteOptions::default() }, |site| {
        let (workload, outage) = lose_leader(site, Scheduler::WithLeader, phase)?;
        let time = outage.until_capacity(&workload.visitors)?;
        workload.visitors.check_no_failure()?;
        Ok(time)
    })
}

fn lose_leader(site: &Site, scheduler: Scheduler, phase: Phase) -> Result<(Workload, Outage)> {
    let leader = retry("a leader on the right machine", || {
        site.wait_for_members()?;
        let leader = site.laptop.leading_master()?;
        let are_together = leader == site.laptop.leading_scheduler()?;
        if are_together == (scheduler == Scheduler::WithLeader) {
            return Ok(leader);
        }

        // Another master takes over, and the machine restarts this master.
        kill(site.machine(leader).pid("master").context("the master has ended")?, Signal::SIGKILL)?;
        bail!("the leader was on {leader}")
    })?;

    let others = Vec::from_iter(site.masters.iter().copied().filter(|master| *master != leader));
    let workload = Workload::start(site, &others, phase)?;
    ensure!(site.laptop.leading_master()? == leader, "the leader has changed without a fault");
    Ok((workload, Outage::begin(site, &[leader])?))
}
