//! The power loss of the machine that runs an app's only instance.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{Site, SiteOptions};

use super::outage::{HEARTBEAT_INTERVAL, Outage};
use super::series::{Phase, Series, range};
use super::{instance_script, nomad};
use crate::launch::Sizes;
use crate::result::{Baseline, Measurement};
use crate::rivals;
use crate::rivals::probe::Probe;

/// The times until the command of a new instance runs.
#[derive(Debug)]
struct Times {
    agent: Duration,
    leader: Duration,
    nomad: Duration,
}

/// Runs `recovery/single`. Mezzo and Nomad take turns.
pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let prefix = rivals::install()?.join("nomad");
    let separate = SiteOptions::default();
    let shared = SiteOptions { agents: 0, ..separate };
    let series = Series::measure(sizes, |phase| {
        Ok(Times {
            agent: Site::with(separate, |site| lose(site, site.agents[0], phase))?,
            leader: Site::with(shared, |site| lose(site, site.laptop.leading_master()?, phase))?,
            nomad: nomad::lose_client(&prefix, 1, phase).context("cannot measure Nomad")?,
        })
    })?;

    let nomad_s = series.seconds(|times| times.nomad);
    let mut compare = |name, time: fn(&Times) -> Duration, note| {
        let baseline = Baseline::paired(&series.seconds(time), &nomad_s);
        let goal_s = (baseline.value * 100.0).round() / 100.0;
        let mut row = series.row(name, time, goal_s, note);
        row.note += &format!("; baseline and goal: Nomad 1.11 loses a client, {}", range(&nomad_s));
        report(Measurement { baseline: Some(baseline), ..row });
    };
    let note = "time from the power loss of an app's only instance until its command runs again";
    compare("recovery/single-nomad", |times| times.agent, note);
    let note = "as recovery/single-nomad, when that machine also ran the leading master";
    compare("recovery/single-leader-lost", |times| times.leader, note);
    Ok(())
}

fn lose(site: &Site, machine: Ipv4Addr, phase: Phase) -> Result<Duration> {
    let leader = site.laptop.leading_master()?;
    let probe = site.laptop.host().run(|| Probe::bind(site.laptop.ip()))?;
    site.deploy_single(machine, &instance_script(&probe)?)?;
    probe.wait_for(1)?;
    ensure!(site.laptop.leading_master()? == leader, "the leader has changed without a fault");

    phase.wait(HEARTBEAT_INTERVAL);
    Outage::begin(site, &[machine])?.until_started(&probe)
}
