//! The time for which the clients of an app fail after the failure of one of its machines.
//!
//! A *request* goes through a router. A *call* goes from a task to the app's stable address.
//!
//! Both are sent every 50 ms for 25 s, each on a new connection, and fail after 2 s. A row gives
//! the time until the start of the last failed attempt, or 0 if no attempt has failed. A freeze
//! stops the machine's daemons and tasks with SIGSTOP. A boot without the agent returns the machine
//! to the network 5 s after its power loss. The goals are 6 s for a freeze, and 3 s otherwise.

use std::net::SocketAddr;
use std::panic::resume_unwind;
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use mezzo_tests_harness::{Machine, Site, SiteOptions, retry};

use super::REPLICAS;
use super::outage::HEARTBEAT_INTERVAL;
use super::series::{Phase, Series};
use crate::launch::Sizes;
use crate::page::{HOST, TIMEOUT, get_page};
use crate::result::Measurement;

/// Time between the starts of two requests or calls.
const INTERVAL: Duration = Duration::from_millis(50);
/// Time for which the clients run before the failure.
const WARM_UP: Duration = Duration::from_secs(3);
/// Time for which the clients run in all. It includes the start of the spare in every experiment.
const OBSERVATION: Duration = Duration::from_secs(28);
/// Time from a power loss until the machine's kernel answers again.
const BOOT_TIME: Duration = Duration::from_secs(5);

/// A way in which a machine fails.
struct Failure {
    inject: fn(&mut Machine) -> Result<()>,
    description: &'static str,
    goal_s: f64,
    calls_row: &'static str,
    requests_row: &'static str,
}

/// The times from the failure until the start of the last attempt that has failed.
#[derive(Debug)]
struct Times {
    calls: Duration,
    requests: Duration,
}

/// Runs `recovery/power-loss`.
pub fn power_loss(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let failure = Failure {
        inject: Machine::power_off,
        description: "loses power",
        goal_s: 3.0,
        calls_row: "recovery/power-loss-calls",
        requests_row: "recovery/power-loss-requests",
    };
    failure.measure(sizes, report)
}

/// Runs `recovery/freeze`.
pub fn freeze(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let failure = Failure {
        inject: |machine| {
            machine.freeze();
            Ok(())
        },
        description: "freezes",
        goal_s: 6.0,
        calls_row: "recovery/freeze-calls",
        requests_row: "recovery/freeze-requests",
    };
    failure.measure(sizes, report)
}

/// Runs `recovery/boot-without-agent`.
pub fn boot_without_agent(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let failure = Failure {
        inject: |machine| {
            machine.power_off()?;
            machine.host().shell("ip link delete mezzovx100")?;
            thread::sleep(BOOT_TIME);
            machine.reconnect()
        },
        description: "loses power, and boots without its agent",
        goal_s: 3.0,
        calls_row: "recovery/boot-without-agent-calls",
        requests_row: "recovery/boot-without-agent-requests",
    };
    failure.measure(sizes, report)
}

impl Failure {
    fn measure(&self, sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
        let series = Series::measure(sizes, |phase| {
            Site::with(SiteOptions::default(), |site| self.observe(site, phase))
        })?;

        let note = |attempt| {
            let event = self.description;
            format!("1 of 3 machines {event}: time until the start of the last failed {attempt}")
        };
        let call = note("call of a stable address");
        report(series.row(self.calls_row, |times| times.calls, self.goal_s, &call));
        let request = note("request through a router");
        report(series.row(self.requests_row, |times| times.requests, self.goal_s, &request));
        Ok(())
    }

    fn observe(&self, site: &mut Site, phase: Phase) -> Result<Times> {
        let caller = deploy(site)?;
        let router = site.machine(site.masters[0]).router_address().parse()?;
        for address in [caller, router] {
            retry("the first page", || site.laptop.host().run(|| get_page(address, TIMEOUT)))?;
        }

        thread::scope(|scope| {
            // A thread inherits the network namespace of its parent.
            let [calls, requests] = [caller, router].map(|address| {
                site.laptop.host().run(|| scope.spawn(move || last_failed_start(address)))
            });
            thread::sleep(WARM_UP);
            phase.wait(HEARTBEAT_INTERVAL);

            let failed = site.agents[0];
            let begin = Instant::now();
            (self.inject)(site.machine_mut(failed))?;

            let [calls, requests] = [calls, requests]
                .map(|client| join(client).unwrap_or(begin).saturating_duration_since(begin));
            Ok(Times { calls, requests })
        })
    }
}

/// Creates the app `web` on all agents, and a task on the second agent that passes each connection
/// on to the stable address of `web`. Returns the published port of that task.
fn deploy(site: &Site) -> Result<SocketAddr> {
    let create = |flags: String, script| {
        let command = format!("app create {flags} --network cluster -p 8000 --wait -- sh -c");
        site.laptop.run(&Vec::from_iter(command.split(' ').chain([script])))
    };

    let server = "echo page > index.html; exec busybox httpd -f -p 8000";
    create(format!("web --instances {REPLICAS} --route {HOST}"), server)?;
    let is_spread = site.agents.iter().all(|agent| site.machine(*agent).inits().len() == 1);
    ensure!(is_spread, "the instances are not spread over the agents");

    let host = site.agents[1];
    let forwarder = "exec busybox nc -ll -p 8000 -e busybox nc web 8000";
    create(format!("caller --mem 256 --constraint hostname:IS:{host}"), forwarder)?;
    let instances = site.instances("caller")?;
    Ok(format!("{host}:{}", instances[0]["ports"][0]).parse()?)
}

/// Gets the page at a steady rate, also while earlier attempts hang.
fn last_failed_start(address: SocketAddr) -> Option<Instant> {
    let end = Instant::now() + OBSERVATION;
    thread::scope(|scope| {
        let mut attempts = Vec::new();
        while Instant::now() < end {
            let start = Instant::now();
            let attempt = move || get_page(address, TIMEOUT).is_err().then_some(start);
            attempts.push(scope.spawn(attempt));
            thread::sleep(INTERVAL);
        }
        attempts.into_iter().filter_map(join).max()
    })
}

fn join<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| resume_unwind(panic))
}
