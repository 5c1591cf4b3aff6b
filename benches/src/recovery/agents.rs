//! The loss of agents. A failed request fails the benchmark.

use std::panic::resume_unwind;
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use mezzo_tests_harness::{Site, SiteOptions};

use super::outage::{HEARTBEAT_INTERVAL, Outage, Workload, resolve_app};
use super::series::{Phase, Series, range};
use super::{REPLICAS, nomad};
use crate::launch::Sizes;
use crate::result::{Baseline, Measurement};
use crate::rivals;

/// The factor by which Mezzo must be faster than Nomad.
const SPEEDUP_GOAL: f64 = 3.0;
const CAPACITY_GOAL_S: f64 = 5.0;

/// The times after the loss of one agent.
#[derive(Debug)]
struct Times {
    routers: Duration,
    suspect: Duration,
    dns: Duration,
    replacement: Duration,
    capacity: Duration,
    /// Counts from the following loss of the spare's agent.
    capacity_again: Duration,
}

/// Runs `recovery/agent`. Mezzo and Nomad take turns.
pub fn one(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let prefix = rivals::install()?.join("nomad");
    let series = Series::measure(sizes, |phase| {
        let mezzo = Site::with(SiteOptions::default(), |site| lose_one(site, phase))?;
        Ok((mezzo, nomad::lose_client(&prefix, REPLICAS, phase).context("cannot measure Nomad")?))
    })?;
    let note = |event: &str| format!("time from the power loss of 1 of 3 agents until {event}");

    let nomad_s = series.seconds(|(_, nomad)| *nomad);
    let baseline = Baseline::paired(&series.seconds(|(mezzo, _)| mezzo.replacement), &nomad_s);
    let goal_s = (baseline.value / SPEEDUP_GOAL * 100.0).round() / 100.0;
    let started = note("the command of a new instance runs");
    let mut comparison =
        series.row("recovery/replacement-nomad", |(mezzo, _)| mezzo.replacement, goal_s, &started);
    comparison.note += &format!(
        "; baseline: Nomad 1.11, {}; the goal is 1/{SPEEDUP_GOAL} of the baseline",
        range(&nomad_s)
    );
    report(Measurement { baseline: Some(baseline), ..comparison });

    let mut row = |name, time: fn(&Times) -> Duration, goal_s, note: &str| {
        report(series.row(name, |(mezzo, _)| time(mezzo), goal_s, note));
    };
    row("recovery/routers", |times| times.routers, 2.0, &note("the last delayed request ends"));
    row("recovery/suspect", |times| times.suspect, 2.5, &note("its instance is shown as unknown"));
    row("recovery/dns", |times| times.dns, 4.5, &note("another agent's DNS server leaves it out"));
    let serving = note("3 instances answer through the routers again; no request failed");
    row("recovery/capacity", |times| times.capacity, CAPACITY_GOAL_S, &serving);
    let again = "as recovery/capacity, when the spare's agent then loses power too";
    row("recovery/capacity-spare-lost", |times| times.capacity_again, CAPACITY_GOAL_S, again);
    Ok(())
}

/// Runs `recovery/stopped-agent`.
pub fn stopped(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let series = capacity_after(sizes, |site| {
        let agent = site.agents[0];
        site.machine_mut(agent).stop()?;
        Outage::begin(site, &[agent])
    })?;
    let note = "as recovery/capacity, when SIGTERM has stopped the agent just before";
    report(series.row("recovery/capacity-stopped-agent", |time| *time, CAPACITY_GOAL_S, note));
    Ok(())
}

/// Runs `recovery/two-agents`.
pub fn two(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let series = capacity_after(sizes, |site| Outage::begin(site, &site.agents[..2]))?;
    let note = "as recovery/capacity, when 2 of 3 agents lose power together";
    report(series.row("recovery/capacity-two-agents", |time| *time, CAPACITY_GOAL_S, note));
    Ok(())
}

fn capacity_after(
    sizes: &Sizes,
    fault: fn(&mut Site) -> Result<Outage>,
) -> Result<Series<Duration>> {
    Series::measure(sizes, |phase| {
        Site::with(SiteOptions::default(), |site| {
            let workload = Workload::start(site, &site.masters, phase)?;
            let capacity = fault(site)?.until_capacity(&workload.visitors)?;
            workload.visitors.check_no_failure()?;
            Ok(capacity)
        })
    })
}

fn lose_one(site: &Site, phase: Phase) -> Result<Times> {
    let lost = site.agents[0];
    let survivor = site.agents[1];
    let Workload { probe, visitors } = Workload::start(site, &site.masters, phase)?;
    // Fill the agent's cache, as the app's clients would.
    resolve_app(site.machine(survivor))?;

    let outage = Outage::begin(site, &[lost])?;
    let [replacement, suspect, dns] = thread::scope(|scope| {
        let observers = [
            scope.spawn(|| outage.until_started(&probe)),
            scope.spawn(|| outage.until_unknown(site)),
            scope.spawn(|| outage.until_unlisted(site.machine(survivor))),
        ];
        observers.map(|observer| observer.join().unwrap_or_else(|panic| resume_unwind(panic)))
    });
    let replacement = replacement?;
    let suspect = suspect?;
    let dns = dns?;

    let capacity = outage.until_capacity(&visitors)?;
    visitors.check_no_failure()?;
    let routers = outage.last_slow_request(&visitors);

    let with_spare = site.agents.iter().find(|agent| site.machine(**agent).inits().len() == 2);
    let with_spare = *with_spare.context("no agent runs a spare")?;
    phase.wait(HEARTBEAT_INTERVAL);
    let capacity_again = Outage::begin(site, &[with_spare])?.until_capacity(&visitors)?;
    visitors.check_no_failure()?;
    Ok(Times { routers, suspect, dns, replacement, capacity, capacity_again })
}
