//! Revocable CPU loops beside a service.

use std::fs;
use std::time::Instant;

use anyhow::{Result, bail};
use mezzo_tests_harness::Cluster;
use nix::sched::{CpuSet, sched_getaffinity};
use nix::unistd::Pid;

use super::client::{Client, borrower, task};
use super::service::Service;
use super::{Rounds, figure, start_cluster};
use crate::allocator::plot::{self, Line};
use crate::launch::Sizes;
use crate::result::{Goal, Measurement, median};

const LOOP: &str = "while :; do :; done";
/// Number of the agent's samples, one per second, within which a harmful borrower should be
/// evicted.
const SAMPLES_MAX: u8 = 6;

/// A service that has requested all CPUs of an agent with `--lend unused`.
pub struct Oversubscription {
    service: Service,
    cluster: Cluster,
    cpus: Vec<usize>,
}

impl Oversubscription {
    pub async fn start() -> Result<Self> {
        let cpus = usable_cpus()?;
        // Throttling would hide the harm that this experiment measures.
        let cluster = start_cluster(cpus.len(), "--lend=unused --qos-max-delay=0")?;
        Ok(Oversubscription { service: Service::start(&cluster, &cpus).await?, cluster, cpus })
    }

    pub async fn run(mut self, sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
        let mut latency = Rounds::default();
        let mut idle = Rounds::default();
        let mut busy = Rounds::default();
        let cpu_loop = task(0.5, LOOP).cpu_limit(f64::INFINITY).revocable();
        for _ in 0..sizes.batches {
            let batch =
                Client::launch(&self.cluster, borrower(), &cpu_loop, Some(self.cpus.len())).await?;
            let (shared_ms, shared_idle) = self.measure().await?;

            batch.calls.teardown().await?;
            self.cluster.wait("the loops to end", |cluster| {
                let metrics = cluster.get(cluster.agent_address(), "/metrics/snapshot").ok()?;
                let metrics: serde_json::Value = serde_json::from_str(&metrics).ok()?;
                (metrics["slave/cpus_revocable_used"] == 0.0).then_some(())
            })?;
            let (alone_ms, alone_idle) = self.measure().await?;

            latency.add(shared_ms, alone_ms);
            idle.add(shared_idle, alone_idle);
            busy.add(100.0 - shared_idle, 100.0 - alone_idle);
        }

        let note = "mean latency of a service that requests all CPUs and uses 20 %, with and without revocable loops";
        report(latency.ratio("scheduling/service-latency", Goal::AtMost(1.5), "ms", note)?);
        let note = "idle CPU time in the same rounds; meaningless on a host with other load";
        report(idle.ratio("scheduling/idle-time", Goal::AtMost(0.4), "%", note)?);

        if !sizes.quick {
            draw("lending-utilisation.svg", "CPU utilisation", "%", &busy)?;
            draw("lending-latency.svg", "Mean latency of the service", "ms", &latency)?;
        }
        Ok(())
    }

    /// Returns the service's latency in milliseconds and the idle percentage of the CPUs, during
    /// one second.
    async fn measure(&mut self) -> Result<(f64, f64)> {
        let (idle_before, total_before) = cpu_ticks(&self.cpus)?;
        let latency_ms = self.service.work(1).await?;
        let (idle, total) = cpu_ticks(&self.cpus)?;
        // Count at least one tick, so that a ratio exists.
        Ok((latency_ms, 100.0 * (idle - idle_before).max(1.0) / (total - total_before)))
    }
}

fn draw(file: &str, title: &str, unit: &str, rounds: &Rounds) -> Result<()> {
    let line = |name: &str, side: usize| Line {
        name: name.to_owned(),
        points: (0..u32::MAX).map(f64::from).zip(rounds.0.iter().map(|pair| pair[side])).collect(),
    };
    let lines = [line("without lending", 1), line("with lending", 0)];
    plot::linear(file, title, ("round", unit), &lines)
}

/// Runs a guilty and an innocent borrower at the same time, each with its own agent, service and
/// CPU.
pub async fn evictions(sizes: &Sizes, report: &mut dyn FnMut(Measurement)) -> Result<()> {
    let [first, second, ..] = usable_cpus()?[..] else { bail!("this benchmark needs two CPUs") };

    let mut samples = Vec::new();
    let mut mistakes = 0.0;
    for _ in 0..sizes.batches {
        let clusters = [cluster_without_idle()?, cluster_without_idle()?];
        outrank_host(&clusters[0])?;
        let mut outsider = tokio::process::Command::new("taskset")
            .args(["-c", &second.to_string(), "sh", "-c", LOOP])
            .kill_on_drop(true)
            .spawn()?;

        let (guilty, innocent) = tokio::try_join!(
            samples_until_eviction(&clusters[0], first, 1.0),
            samples_until_eviction(&clusters[1], second, 0.03),
        )?;
        outsider.kill().await?;

        samples.push(guilty.unwrap_or(f64::from(SAMPLES_MAX + 1)));
        mistakes += f64::from(innocent.is_some());
    }

    let note = format!(
        "samples until a loop on a service's CPU is evicted, without cpu.idle; median of {samples:?}, where {} means no \
         eviction in time",
        SAMPLES_MAX + 1
    );
    report(figure(
        "scheduling/qos-eviction",
        median(&samples),
        "samples",
        Goal::AtMost(SAMPLES_MAX.into()),
        note,
    )?);

    let note = format!(
        "rounds of {} in which a loop outside Mezzo gets a small borrower evicted",
        sizes.batches
    );
    report(figure("scheduling/qos-mistakes", mistakes, "rounds", Goal::AtMost(2.0), note)?);
    Ok(())
}

/// Starts a cluster whose borrowers have a normal priority.
fn cluster_without_idle() -> Result<Cluster> {
    let cluster = start_cluster(2, "--lend=unallocated")?;
    let root = format!("{}-revocable/cpu.idle", cluster.cgroup());
    for path in
        cluster.cgroups().iter().map(|path| path.with_file_name(&root)).filter(|path| path.exists())
    {
        fs::write(path, "0")?;
    }
    Ok(cluster)
}

/// Gives the agent's two root cgroups the same high weight, so that other load on the host causes
/// little delay.
fn outrank_host(cluster: &Cluster) -> Result<()> {
    for hierarchy in cluster.cgroups() {
        for suffix in ["", "-revocable"] {
            let root = hierarchy.with_file_name(format!("{}{suffix}", cluster.cgroup()));
            for (name, weight) in [("cpu.shares", "102400"), ("cpu.weight", "10000")] {
                if root.join(name).exists() {
                    fs::write(root.join(name), weight)?;
                }
            }
        }
    }
    Ok(())
}

async fn samples_until_eviction(
    cluster: &Cluster,
    cpu: usize,
    borrowed_cpus: f64,
) -> Result<Option<f64>> {
    let mut service = Service::start(cluster, &[cpu]).await?;
    let cpu_loop =
        task(borrowed_cpus, &format!("exec taskset -c {cpu} sh -c '{LOOP}'")).revocable();
    let mut batch = Client::launch(cluster, borrower(), &cpu_loop, Some(1)).await?;
    let begin = Instant::now();
    tokio::select! {
        result = batch.eviction() => result.map(|()| Some(begin.elapsed().as_secs_f64().round())),
        result = service.work(SAMPLES_MAX + 1) => result.map(|_| None),
    }
}

fn usable_cpus() -> Result<Vec<usize>> {
    let set = sched_getaffinity(Pid::from_raw(0))?;
    Ok((0..CpuSet::count()).filter(|cpu| set.is_set(*cpu) == Ok(true)).collect())
}

/// Returns the idle and the total time of `cpus` since the boot.
fn cpu_ticks(cpus: &[usize]) -> Result<(f64, f64)> {
    let mut idle = 0.0;
    let mut total = 0.0;
    let stat = fs::read_to_string("/proc/stat")?;
    for (name, rest) in stat.lines().filter_map(|line| line.strip_prefix("cpu")?.split_once(' ')) {
        if name.parse::<usize>().is_ok_and(|cpu| cpus.contains(&cpu)) {
            // The columns are user, nice, system, idle, iowait, irq, softirq and steal.
            let ticks = Vec::from_iter(rest.split(' ').take(8).flat_map(str::parse::<f64>));
            idle += ticks.iter().skip(3).take(2).sum::<f64>();
            total += ticks.iter().sum::<f64>();
        }
    }
    Ok((idle, total))
}
