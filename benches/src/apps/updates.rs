//! Measures a rolling update and the replacement of a killed instance, in Mezzo and in Nomad.
//!
//! Neither system is asked for the times. Each instance connects to the benchmark when it starts,
//! and kills itself when the benchmark closes that connection.
//!
//! Restart delays and minimum healthy times are zero in both systems. Nomad restarts a killed task
//! on its node, without its scheduler, and keeps its state in memory. Mezzo stores and launches a
//! new task, for which the master syncs its log twice: for the scheduler's record, and for the
//! placement.

use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use mezzo_tests_harness::Cluster;
use nix::sys::socket::{setsockopt, sockopt};
use nix::sys::time::TimeVal;
use serde_json::{Value, json};

use super::deployer::Deployer;
use super::{compare, time_ms};
use crate::conditions::Conditions;
use crate::launch::{self, Sizes};
use crate::result::Measurement;
use crate::rivals::nomad::{self, Nomad};
use crate::rivals::system::TIMEOUT;
use crate::rivals::{self, network};

/// Pause before each kill, in which a system finishes the work of the previous step.
const PAUSE: Duration = Duration::from_millis(300);

/// Runs `apps/updates`.
pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let count = if sizes.quick { 4 } else { 20 };
    let prefix = rivals::install()?.join("nomad");
    let conditions = Conditions::now()?;

    let (ours, theirs) = network::isolated(|| {
        let mut ours = Service::new(count)?;
        let mut theirs = Service::new(count)?;
        let cluster = Cluster::start(launch::options())?;
        let mut deployer = Deployer::start(&cluster)?;
        let nomad = Nomad::start(&prefix)?;

        // One update is enough: it has `count` equal steps, and takes Nomad more than half a
        // minute.
        for version in 0..=1 {
            ours.round(version, |script| deployer.deploy([app(script, count)]))?;
            theirs.round(version, |script| nomad.deploy_service(script, count, version))?;
        }
        Ok((ours, theirs))
    })?;

    let baseline = format!("all waiting times are zero; baseline: {}", nomad::SETUP);
    let note = format!(
        "{count} instances, one at a time, from the request to the start of the last new instance; {baseline}"
    );
    report(compare(
        "apps/rolling-update",
        &[ours.updates_ms, theirs.updates_ms],
        0.1,
        &conditions,
        &note,
    ));

    let note = format!("from SIGKILL to the start of the next process; {baseline}");
    report(compare(
        "apps/replacement",
        &[ours.replacements_ms, theirs.replacements_ms],
        0.1,
        &conditions,
        &note,
    ));
    Ok(())
}

/// Returns an app that is updated as in Nomad: one instance stops, then its successor starts.
fn app(script: &str, count: usize) -> Value {
    let capacity = (count - 1) as f64 / count as f64;
    let mut app = rivals::apps::definition("/service", script, count);
    app["backoffSeconds"] = json!(0);
    app["upgradeStrategy"] = json!({"minimumHealthCapacity": capacity, "maximumOverCapacity": 0});
    app
}

/// The instances of one system, and the times measured so far.
struct Service {
    listener: TcpListener,
    count: usize,
    instances: Vec<TcpStream>,
    updates_ms: Vec<f64>,
    replacements_ms: Vec<f64>,
}

impl Service {
    fn new(count: usize) -> Result<Service> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        setsockopt(
            &listener,
            sockopt::ReceiveTimeout,
            &TimeVal::new(TIMEOUT.as_secs().cast_signed(), 0),
        )?;
        Ok(Service {
            listener,
            count,
            instances: Vec::new(),
            updates_ms: Vec::new(),
            replacements_ms: Vec::new(),
        })
    }

    /// Deploys a version, and then kills each instance once. Version 0 creates the service, and is
    /// not measured.
    fn round(&mut self, version: usize, deploy: impl FnOnce(&str) -> Result<()>) -> Result<()> {
        let port = self.listener.local_addr()?.port();
        let script = format!("read < /dev/tcp/127.0.0.1/{port}; kill -KILL $$ # version {version}");

        let begin = Instant::now();
        let (instances, elapsed) = std::thread::scope(|scope| {
            let starts = scope.spawn(|| (self.accept(self.count), begin.elapsed()));
            deploy(&script)?;
            starts.join().ok().context("the thread that accepts connections panicked")
        })?;
        self.instances = instances?;
        if version == 0 {
            return Ok(());
        }
        self.updates_ms.push(elapsed.as_secs_f64() * 1e3);

        for _ in 0..self.count {
            std::thread::sleep(PAUSE);
            let elapsed_ms = time_ms(|| {
                drop(self.instances.remove(0));
                let successor = self.accept(1)?;
                self.instances.extend(successor);
                Ok(())
            })?;
            self.replacements_ms.push(elapsed_ms);
        }
        Ok(())
    }

    fn accept(&self, count: usize) -> Result<Vec<TcpStream>> {
        let connections = self.listener.incoming().take(count);
        connections.collect::<Result<_, _>>().context("an instance did not start in time")
    }
}
