//! The recent usage of containers, so that a chart has a past when it opens.
//!
//! Each round measures a limited number of containers, which take turns. The CPU time and the
//! memory of the history therefore do not grow with the number of tasks.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::ops::Range;
use std::time::Duration;

use mezzo_proto::v1::agent::{ContainerUsage, UsageHistoryResponse, UsageSample};
use mezzo_types::ContainerId;

use super::{Features, Meter, MeterTarget, Reading};

const ROUND_INTERVAL: Duration = Duration::from_secs(10);
/// Number of rounds that are kept: 15 minutes. Longer histories belong in Prometheus.
const ROUNDS_MAX: u64 = 90;
/// Maximum number of containers that one round samples. More containers take turns.
const CONTAINERS_PER_ROUND_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct History {
    round: u64,
    /// The position of the task or executor whose turn is next.
    cursor: usize,
    containers: BTreeMap<ContainerId, Series>,
}

#[derive(Debug)]
struct Series {
    /// Decides who may read the samples, also after the container has ended.
    target: MeterTarget,
    /// The samples with their rounds, oldest first.
    samples: VecDeque<(u64, UsageSample)>,
}

impl Meter {
    /// Samples the running containers, until the future is dropped.
    pub(crate) async fn record_history(self) -> Infallible {
        loop {
            tokio::time::sleep(ROUND_INTERVAL).await;
            let workloads = self.view.workload_count();
            let due = self.history.lock().begin_round(workloads);
            if due.is_empty() {
                continue;
            }

            let meter = self.clone();
            if let Err(error) = tokio::task::spawn_blocking(move || meter.record_round(due)).await {
                tracing::warn!(%error, "could not sample the usage of tasks");
            }
        }
    }

    fn record_round(&self, due: Range<usize>) {
        let readings = self.measure_targets(self.view.meter_targets_in(due).into_iter());
        let mut history = self.history.lock();
        for reading in readings.tasks {
            history.record(sample(&reading, &readings.features), reading.target);
        }
    }

    /// Returns the recorded samples of the `wanted` containers unless `current_only` is set, and a
    /// new sample of each wanted container that runs. Blocks.
    pub(crate) fn usage_history(
        &self,
        current_only: bool,
        wanted: impl Fn(&MeterTarget) -> bool,
    ) -> UsageHistoryResponse {
        let mut containers =
            if current_only { BTreeMap::new() } else { self.history.lock().matching(&wanted) };
        let readings = self.measure_matching(wanted);
        for reading in &readings.tasks {
            let usage = containers.entry(reading.target.container.clone());
            let usage = usage.or_insert_with(|| container_usage(&reading.target, Vec::new()));
            usage.running = true;
            usage.samples.push(sample(reading, &readings.features));
        }

        UsageHistoryResponse {
            timestamp: self.clock.now().unix_secs_f64(),
            containers: containers.into_values().collect(),
        }
    }
}

impl History {
    /// Drops the oldest round, and returns the positions of the tasks and executors whose turn it
    /// is.
    fn begin_round(&mut self, workloads: usize) -> Range<usize> {
        self.round += 1;
        self.containers.retain(|_, series| {
            series.samples.retain(|(round, _)| round + ROUNDS_MAX > self.round);
            !series.samples.is_empty()
        });
        let start = if self.cursor < workloads { self.cursor } else { 0 };
        self.cursor = workloads.min(start + CONTAINERS_PER_ROUND_MAX);
        start..self.cursor
    }

    fn record(&mut self, sample: UsageSample, target: MeterTarget) {
        let series = self.containers.entry(target.container.clone()).or_insert_with(|| Series {
            // A framework chooses the size of these fields.
            target: MeterTarget {
                name: String::new(),
                source: String::new(),
                status: None,
                ..target
            },
            samples: VecDeque::new(),
        });
        series.samples.push_back((self.round, sample));
    }

    fn matching(
        &self,
        wanted: impl Fn(&MeterTarget) -> bool,
    ) -> BTreeMap<ContainerId, ContainerUsage> {
        let matches = self.containers.iter().filter(|(_, series)| wanted(&series.target));
        let usages = matches.map(|(id, series)| {
            let samples = series.samples.iter().map(|(_, sample)| *sample).collect();
            (id.clone(), container_usage(&series.target, samples))
        });
        usages.collect()
    }
}

fn container_usage(target: &MeterTarget, samples: Vec<UsageSample>) -> ContainerUsage {
    ContainerUsage {
        container_id: target.container.to_string(),
        task_id: target.task.to_string(),
        running: false,
        samples,
    }
}

fn sample(reading: &Reading, features: &Features) -> UsageSample {
    let statistics = &reading.statistics;
    let kernel = reading.kernel(features).unwrap_or_default();
    let block = kernel.block.unwrap_or_default();
    UsageSample {
        timestamp: statistics.timestamp,
        memory_bytes: statistics.mem_total_bytes(),
        cpu_ns: reading.usage.cpu.as_ref().map_or(0, |cpu| cpu.user_ns + cpu.system_ns),
        run_delay_ns: kernel.scheduler.as_ref().map_or(0, |scheduler| scheduler.run_delay_ns),
        bytes_in: statistics.net_rx_bytes(),
        bytes_out: statistics.net_tx_bytes(),
        tcp_retransmits: kernel.tcp_retransmits(),
        read_bytes: block.read_bytes,
        written_bytes: block.written_bytes,
        denied_connections: statistics.net_denied_connections(),
        denied_ports: kernel.ports.map_or(0, |ports| ports.denials),
        denied_devices: kernel.device_denials(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(number: usize) -> MeterTarget {
        MeterTarget {
            framework: "f".into(),
            task: "t".into(),
            name: String::new(),
            source: String::new(),
            role: format!("role-{number}"),
            container: number.to_string().as_str().into(),
            user: None,
            status: None,
            cpus: 1.0,
            cpus_limit: None,
            memory_bytes: 0,
            bandwidth: None,
        }
    }

    fn run(history: &mut History, rounds: u64, containers: usize) {
        for _ in 0..rounds {
            for due in history.begin_round(containers) {
                history.record(UsageSample::default(), target(due));
            }
        }
    }

    #[test]
    fn containers_of_a_full_agent_take_turns() {
        let mut history = History::default();
        let containers = CONTAINERS_PER_ROUND_MAX * 3 / 2;
        run(&mut history, 4, containers);
        let counts = history.containers.values().map(|series| series.samples.len());
        assert_eq!(Vec::from_iter(counts), vec![2; containers]);
    }

    #[test]
    fn ended_container_keeps_its_role_until_its_last_sample_expires() {
        let mut history = History::default();
        run(&mut history, 1, 2);
        run(&mut history, ROUNDS_MAX - 1, 1);
        assert_eq!(history.matching(|target| target.role == "role-1").len(), 1);
        run(&mut history, 1, 1);
        let counts = history.containers.values().map(|series| series.samples.len() as u64);
        assert_eq!(Vec::from_iter(counts), [ROUNDS_MAX]);
    }
}
