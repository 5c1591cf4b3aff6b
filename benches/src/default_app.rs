//! `default-app`: an app with an image on a cluster with default settings, through the command
//! line.
//!
//! - `service`: the interface that `mezzo`, `nomad` and `swarm` implement.
//!
//! The benchmark takes the path of users: `mezzo cluster init --agent`, TLS, the app scheduler, the
//! cluster network and the router. The image has BusyBox's web server, and is already on the
//! machine. Docker runs as a private daemon.
//!
//! - `first-answer`: from the command that scales the app until its only instance answers. The
//!   systems take turns for nine rounds.
//! - `cpu`: the CPU time of the whole machine to start and stop 100 instances, divided by 100. It
//!   includes kernel threads, so run it on an idle machine. Two runs of the same programs have
//!   differed by a third, for unknown reasons.
//! - `memory-idle`: the PSS of all of Mezzo's processes, after the first instance has ended.
//!
//! The rivals answer on a host port, without a router. Nomad uses Docker's bridge, has no TLS, and
//! keeps its state in memory. Swarm uses an overlay network without virtual addresses and routing
//! mesh. It sets that network up again for each first instance, while Mezzo keeps its network.
//!
//! # Where the cost is
//! The CPU profile is flat. The agent takes almost half of the processes' time, two thirds of that
//! in the kernel. Its largest items, each 4 to 5 %, are opening files, the network namespace, the
//! veth pair and nftables. Master and app scheduler together take a quarter.
//!
//! `pmap -X PID` shows a daemon's memory, of which three parts matter:
//!
//! - Code is the largest part. A page fault also maps the neighbouring pages, so unused code costs
//!   memory if it lies beside used code. Each daemon is therefore compiled in its own crate, and
//!   crates outside the hot paths are optimised for size. Directly after a build more code is
//!   mapped, because the page cache holds the file in larger folios. Folding identical functions
//!   saves nothing, and grouping functions by name saves about 2 MiB.
//! - The loader reads all relocations at each start, so `cli/build.rs` makes the linker pack them.
//! - The heap peaks when an agent parses the kernel's type information. Each daemon returns its
//!   free pages when it is ready, and an agent again when its eBPF programs have loaded. jemalloc's
//!   thread then returns free pages within about ten seconds.
//!
//! Transparent huge pages enlarge a small heap several times. The daemons use them only with
//! `MALLOC_CONF=thp:always`, or if the machine's setting is `always`.

mod mezzo;
mod nomad;
mod service;
mod swarm;

use std::path::Path;

use anyhow::Result;
use mezzo_tests_harness::{Docker, Registry, binary};

use self::mezzo::Mezzo;
use self::nomad::Nomad;
use self::service::{Service, first_answer_ms};
use self::swarm::Swarm;
use crate::conditions::Conditions;
use crate::launch::Sizes;
use crate::result::{Baseline, Goal, Measurement, Samples, median};
use crate::rivals;

const ROUNDS: usize = 9;
const CPU_ROW: &str = "default-app/cpu";
const CPU_NOTE: &str = "CPU time of the whole machine for the start and the stop of an instance";

/// Compares the time to the first answer with Nomad and Docker Swarm, and measures Mezzo's costs.
///
/// # Errors
/// A system cannot be installed or started, or an instance does not answer.
pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let rounds = if sizes.quick { 1 } else { ROUNDS };
    let nomad_prefix = rivals::install()?.join("nomad");
    let registry = Registry::start()?;
    let image = push_image(&registry)?;
    let mut mezzo = Mezzo::start(&binary("mezzo")?, &registry, &image)?;

    let conditions = Conditions::now()?;
    let row = |name, samples: &[f64], unit, note: &str| Measurement {
        name,
        value: median(samples),
        unit,
        goal: None,
        baseline: None,
        conditions: conditions.clone(),
        note: format!("{note}; median, n = {}", samples.len()),
    };

    let note = "memory (PSS) of master, agent, launcher, both schedulers and router, without tasks";
    report(row("default-app/memory-idle", &[mezzo.memory_mib()?], "MiB", note));
    let cpu_ms = (0..rounds).map(|_| mezzo.cpu_ms_per_instance()).collect::<Result<Vec<_>>>()?;
    report(row(CPU_ROW, &cpu_ms, "ms", CPU_NOTE));

    let machine = mezzo.unused_machine()?;
    registry.serve_to(&machine)?;
    let docker = Docker::start(machine)?;
    let nomad = Nomad::start(&nomad_prefix, &docker, &image)?;
    let swarm = Swarm::start(&docker, &image)?;

    let [mezzo_ms, nomad_ms, swarm_ms] = take_turns([&mezzo, &nomad, &swarm], rounds)?;
    for (name, rival_ms, rival) in [
        ("default-app/first-answer-nomad", nomad_ms, nomad::SETUP),
        ("default-app/first-answer-swarm", swarm_ms, swarm::SETUP),
    ] {
        let note = format!(
            "time from the command that scales an app from 0 to 1 until its first answer, for \
             Mezzo through the router; baseline: {rival}"
        );
        let baseline = Some(Baseline::paired(&mezzo_ms, &rival_ms));
        report(Measurement { baseline, ..row(name, &mezzo_ms, "ms", &note) });
    }
    Ok(())
}

/// Compares the CPU time of a launch with that of the program `other`. The builds take turns.
///
/// # Errors
/// A cluster cannot be started, or an instance does not become ready.
pub fn compare(other: &Path, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let registry = Registry::start()?;
    let image = push_image(&registry)?;
    let this_build = Mezzo::start(&binary("mezzo")?, &registry, &image)?;
    let other_build = Mezzo::start(other, &registry, &image)?;

    let mut samples = Samples::default();
    for _ in 0..ROUNDS {
        samples.with.push(this_build.cpu_ms_per_instance()?);
        samples.without.push(other_build.cpu_ms_per_instance()?);
    }

    let reference = format!("with {}", other.display());
    report(samples.ratio(CPU_ROW, Goal::AtMost(0.8), &format!("{CPU_NOTE}, in ms"), &reference)?);
    Ok(())
}

/// Returns the name of an image that serves a page on port 8000.
fn push_image(registry: &Registry) -> Result<String> {
    let command =
        ["httpd", "-f", "-p", "8000", "-h", "/"].map(|word| format!("--config.cmd={word}"));
    let config = command.each_ref().map(String::as_str);
    registry.push_busybox("web", "echo page > index.html", &config)
}

/// Returns the times to the first answer of each service, in milliseconds.
fn take_turns(services: [&dyn Service; 3], rounds: usize) -> Result<[Vec<f64>; 3]> {
    // The first instance pulls the image.
    for service in services {
        first_answer_ms(service)?;
    }

    let mut times_ms = [Vec::new(), Vec::new(), Vec::new()];
    for _ in 0..rounds {
        for (service, times_ms) in services.into_iter().zip(&mut times_ms) {
            times_ms.push(first_answer_ms(service)?);
        }
    }
    Ok(times_ms)
}
