//! `ebpf`: measures the overhead of eBPF accounting.
//!
//! The workloads run on one CPU: two worst cases (only packets, only context switches) and a
//! server-like mix. Each runs alternately with and without the eBPF programs. The comparison uses
//! CPU time, which does not depend on other load. The notes add the kernel's own run-time
//! statistics.
//!
//! Each result is a small difference between two noisy measurements, so only a dedicated machine
//! can show whether a goal is met. `switch` leaves out the histogram of `--run-queue-histogram`,
//! which agents record by default. `switch-with-histogram` includes it.

mod fixture;
mod work;

use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result};
use libbpf_rs::query::{LinkInfo, ProgInfoIter};
use mezzo_agent_accounting::{Accounting, Grant, Options, TaskId};
use mezzo_agent_sys::{bpf_open, bpf_run_time_statistics};
use nix::sys::resource::{UsageWho, getrusage};

use self::fixture::Fixture;
use self::work::WorkloadProcess;
pub use self::work::serve;
use crate::conditions::Conditions;
use crate::launch::Sizes;
use crate::result::{Baseline, Goal, Measurement, median};

/// Datagrams or round trips per measurement, which takes about 60 ms.
const EVENTS: u32 = 20_000;

/// Requests per measurement, which takes about 300 ms.
const REQUESTS: u32 = 1500;

/// # Errors
/// The benchmark does not run as root, or the programs do not load.
pub fn run(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let fixture = Fixture::make()?;
    packets(&fixture, sizes, report)?;
    switches(&fixture, sizes, report)?;
    requests(&fixture, sizes, report)?;
    snapshot(&fixture, sizes, report)
}

fn packets(fixture: &Fixture, sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let conditions = Conditions::now()?;
    let mut work = WorkloadProcess::start("datagrams", &fixture.task)?;
    let mut without_ebpf = Vec::new();
    let mut with_ebpf = Vec::new();
    for _ in 0..sizes.batches {
        without_ebpf.push(work.cpu_ns_per_event(EVENTS)?);
        let accounting = open(fixture, false)?;
        with_ebpf.push(work.cpu_ns_per_event(EVENTS)?);
        accounting.discard()?;
    }

    // Divide by two to get the cost per packet: the eBPF programs see each datagram when it is sent
    // and again when it is received.
    let costs = Vec::from_iter(
        with_ebpf.iter().zip(&without_ebpf).map(|(with, without)| (with - without) / 2.0),
    );
    let kernel_times = kernel_run_times(fixture, &mut work, false, &["egress", "ingress"])?;
    let spread = format_range(&costs);

    report(Measurement {
        name: "ebpf/packet",
        value: median(&costs),
        unit: "ns",
        goal: Some(Goal::AtMost(200.0)),
        baseline: None,
        conditions,
        note: format!(
            "CPU time that eBPF accounting adds to sending or to receiving a packet, median of {} rounds, range \
             {spread} ns; {kernel_times}",
            costs.len()
        ),
    });
    Ok(())
}

fn switches(fixture: &Fixture, sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    for (name, delays, goal) in
        [("ebpf/switch", false, 200.0), ("ebpf/switch-with-histogram", true, 350.0)]
    {
        let conditions = Conditions::now()?;
        let mut work = WorkloadProcess::start("switches", &fixture.task)?;
        let mut without_ebpf = Vec::new();
        let mut with_ebpf = Vec::new();
        for _ in 0..sizes.batches {
            without_ebpf.push(work.cpu_ns_per_event(EVENTS)?);
            let accounting = open(fixture, delays)?;
            with_ebpf.push(work.cpu_ns_per_event(EVENTS)?);
            accounting.discard()?;
        }

        // A round trip is two context switches.
        let costs = Vec::from_iter(
            with_ebpf.iter().zip(&without_ebpf).map(|(with, without)| (with - without) / 2.0),
        );
        let kernel_times = kernel_run_times(fixture, &mut work, delays, &["sched_switch"])?;
        let spread = format_range(&costs);

        report(Measurement {
            name,
            value: median(&costs),
            unit: "ns",
            goal: Some(Goal::AtMost(goal)),
            baseline: None,
            conditions,
            note: format!(
                "CPU time that eBPF accounting adds per context switch, median of {} rounds, range {spread} ns; a \
                 round trip between two threads (two switches) takes {:.0} ns without accounting and {:.0} ns with \
                 it; {kernel_times}",
                costs.len(),
                median(&without_ebpf),
                median(&with_ebpf)
            ),
        });
    }
    Ok(())
}

/// Measures the overhead of all features on a server that computes, uses TCP, writes files and
/// starts processes.
fn requests(fixture: &Fixture, sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let conditions = Conditions::now()?;
    let mut work = WorkloadProcess::start("requests", &fixture.task)?;
    // Warm up the caches.
    work.cpu_ns_per_event(REQUESTS)?;

    let mut without_ebpf = Vec::new();
    let mut with_ebpf = Vec::new();
    for round in 0..sizes.batches * 2 {
        // Alternate which run goes first, with or without eBPF, so that changing machine load
        // affects both alike.
        let measure = |work: &mut WorkloadProcess, with_ebpf: &mut Vec<f64>| -> Result<()> {
            let accounting = open(fixture, true)?;
            with_ebpf.push(work.cpu_ns_per_event(REQUESTS)?);
            accounting.discard()?;
            Ok(())
        };

        if round % 2 == 0 {
            without_ebpf.push(work.cpu_ns_per_event(REQUESTS)?);
            measure(&mut work, &mut with_ebpf)?;
        } else {
            measure(&mut work, &mut with_ebpf)?;
            without_ebpf.push(work.cpu_ns_per_event(REQUESTS)?);
        }
    }

    let overheads = Vec::from_iter(
        with_ebpf.iter().zip(&without_ebpf).map(|(with, without)| (with / without - 1.0) * 100.0),
    );
    let spread = format_range(&overheads);
    report(Measurement {
        name: "ebpf/mixed",
        value: median(&overheads),
        unit: "%",
        goal: Some(Goal::AtMost(1.0)),
        baseline: None,
        conditions,
        note: format!(
            "CPU time that eBPF accounting adds to a server's request, median of {} rounds, range {spread} %; the \
             server sorts {} numbers per TCP request, writes to a file every 8 requests, and starts a process every \
             64; a request takes {:.1} us without accounting and {:.1} us with it",
            overheads.len(),
            4096,
            median(&without_ebpf) / 1e3,
            median(&with_ebpf) / 1e3
        ),
    });
    Ok(())
}

/// Measures the time to read the eBPF counters of all tasks. The baseline reads each task's cgroup
/// files that hold comparable data. The reported value is elapsed time, but the comparison with the
/// baseline uses CPU time.
fn snapshot(fixture: &Fixture, sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let conditions = Conditions::now()?;
    let groups = fixture.create_cgroups(sizes.concurrent_tasks)?;
    let accounting = open(fixture, false)?;
    for group in &groups {
        accounting.admit(TaskId::of(group)?, &Grant::default())?;
    }

    let mut snapshot_cpu_ms = Vec::new();
    let mut baseline_cpu_ms = Vec::new();
    let mut times = Vec::new();
    for _ in 0..sizes.batches {
        let begin = Instant::now();
        let before = process_cpu_ns()?;
        // Repeat the snapshot and take the average, because one snapshot is too short for the CPU
        // clock's resolution.
        for _ in 0..REPEATS {
            let snapshot = accounting.snapshot()?;
            anyhow::ensure!(
                snapshot.len() > sizes.concurrent_tasks,
                "the eBPF counter snapshot has fewer tasks than were registered"
            );
        }
        snapshot_cpu_ms.push((process_cpu_ns()? - before) / REPEATS as f64 / 1e6);
        times.push(begin.elapsed().as_secs_f64() * 1e3 / REPEATS as f64);

        let before = process_cpu_ns()?;
        for group in &groups {
            read_files(group)?;
        }
        baseline_cpu_ms.push((process_cpu_ns()? - before) / 1e6);
    }
    accounting.discard()?;

    let baseline = Baseline::paired(&snapshot_cpu_ms, &baseline_cpu_ms);
    report(Measurement {
        name: "ebpf/snapshot",
        value: median(&times),
        unit: "ms",
        goal: Some(Goal::AtMost(1.0)),
        note: format!(
            "time to read the eBPF counters of {} tasks, median of {} rounds; the baseline reads {} cgroup files per \
             task",
            groups.len(),
            times.len(),
            FILES.len()
        ),
        baseline: Some(baseline),
        conditions,
    });
    Ok(())
}

const REPEATS: u32 = 20;

/// Cgroup files for CPU time, CPU and I/O pressure, and descendant counts.
const FILES: [&str; 4] = ["cpu.stat", "cpu.pressure", "io.pressure", "cgroup.stat"];

fn read_files(group: &Path) -> Result<()> {
    for file in FILES {
        std::fs::read_to_string(group.join(file)).context("cannot read a cgroup's file")?;
    }
    Ok(())
}

fn open(fixture: &Fixture, delays: bool) -> Result<Accounting> {
    let options = Options { delays, ..Options::new(&fixture.root, fixture.pins()) };
    let accounting = Accounting::open(&options, &[(fixture.task_id()?, Grant::default())])?;
    let warnings = accounting.state().warnings();
    anyhow::ensure!(warnings.is_empty(), "{}", warnings.join("; "));
    Ok(accounting)
}

/// Runs the workload, and returns a text with the mean run time of each eBPF program in `names`.
/// The times come from the kernel's eBPF statistics, and include the overhead of collecting those
/// statistics.
fn kernel_run_times(
    fixture: &Fixture,
    work: &mut WorkloadProcess,
    delays: bool,
    names: &[&str],
) -> Result<String> {
    let accounting = open(fixture, delays)?;
    let statistics =
        bpf_run_time_statistics().context("cannot enable the kernel's eBPF run-time statistics")?;
    work.cpu_ns_per_event(EVENTS)?;
    drop(statistics);

    let mut entries = Vec::new();
    for name in names {
        let path = fixture.pin_directory()?.join(format!("link_{name}"));
        let link = bpf_open(&path).with_context(|| format!("cannot open {path:?}"))?;
        let id = LinkInfo::from_fd(std::os::fd::AsFd::as_fd(&link))?.prog_id;
        let program = ProgInfoIter::default().find(|program| program.id == id);
        let program = program.with_context(|| format!("the eBPF program {name} is not loaded"))?;
        let mean_ns = program.run_time_ns as f64 / program.run_cnt.max(1) as f64;
        entries.push(format!("{name} {mean_ns:.0} ns"));
    }

    accounting.discard()?;
    Ok(format!(
        "run time of each eBPF program according to the kernel's statistics: {}",
        entries.join(", ")
    ))
}

/// Processor time of this process.
fn process_cpu_ns() -> Result<f64> {
    let usage =
        getrusage(UsageWho::RUSAGE_SELF).context("cannot read the CPU time of this process")?;
    let microseconds =
        |time: nix::sys::time::TimeVal| nix::sys::time::TimeValLike::num_microseconds(&time) as f64;
    Ok((microseconds(usage.user_time()) + microseconds(usage.system_time())) * 1e3)
}

fn format_range(values: &[f64]) -> String {
    let low = values.iter().copied().fold(f64::MAX, f64::min);
    let high = values.iter().copied().fold(f64::MIN, f64::max);
    format!("{low:.0} to {high:.0}")
}
