//! Resource usage of one task: totals and rates.

use mezzo_apps_model::Timestamp;
use mezzo_sdk::v1::ResourceStatistics;
use mezzo_sdk::v1::agent::TaskStatistics;
use serde::Serialize;

use crate::output::task_names::TaskNames;
use crate::output::{Row, json};
use crate::task::usage::amount::{absent, bit_rate, bytes, cpus, short_bytes};
use crate::task::usage::disk::DiskSpace;
use crate::task::usage::kernel::Kernel;

/// Maximum width of a task id in `mezzo top`.
const ID_WIDTH: usize = 16;

/// The JSON form of a task's usage. Rates are null without an earlier measurement.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Figures {
    task_id: String,
    name: String,
    framework_id: String,
    role: String,
    agent_id: String,
    agent: String,
    #[serde(skip)]
    machine: String,
    container_id: String,
    /// Average number of CPUs used since the earlier measurement.
    cpus: Option<f64>,
    cpus_requested: Option<f64>,
    cpus_limit: Option<f64>,
    cpu_user_seconds: Option<f64>,
    cpu_system_seconds: Option<f64>,
    /// Fraction of CFS periods since the earlier measurement in which the task was throttled, 0
    /// to 1.
    throttled: Option<f64>,
    throttled_seconds: Option<f64>,
    mem_bytes: Option<u64>,
    mem_anon_bytes: Option<u64>,
    mem_cache_bytes: Option<u64>,
    mem_swap_bytes: Option<u64>,
    mem_limit_bytes: Option<u64>,
    threads: Option<u32>,
    #[serde(flatten)]
    disk: DiskSpace,
    ingress_limit_bits_per_second: Option<u64>,
    egress_limit_bits_per_second: Option<u64>,
    #[serde(flatten)]
    kernel: Kernel,
    /// Number of denied attempts to connect to the task; null if the task allows all clients.
    denied_connections: Option<u64>,
    /// Number of denied ports, devices and connections; null if the agent controls none of them.
    denials: Option<u64>,
    /// Time of the measurement, in seconds since 1970.
    #[serde(skip)]
    timestamp: f64,
    measured_at: Timestamp,
}

/// The agent that runs a task.
#[derive(Debug, Clone)]
pub(crate) struct AgentRef {
    pub(crate) agent_id: String,
    pub(crate) hostname: String,
    /// The name for tables and messages.
    pub(crate) name: String,
}

impl Figures {
    pub(crate) fn new(
        current: &TaskStatistics,
        before: Option<&TaskStatistics>,
        agent: &AgentRef,
    ) -> Self {
        let statistics = current.statistics.clone().unwrap_or_default();
        // Rates are computed from two measurements of the same container. Ignore `before` if it is
        // from an earlier container with the same task id, because the new container's counters
        // started again at zero.
        let earlier = before.filter(|before| before.container_id == current.container_id);
        let before = earlier.and_then(|before| before.statistics.as_ref());
        let elapsed = before.map(|before| statistics.timestamp - before.timestamp);
        let elapsed = elapsed.filter(|seconds| *seconds > 0.0);

        let cpus = before.zip(elapsed).and_then(|(before, elapsed)| {
            Some(((cpu_seconds(&statistics)? - cpu_seconds(before)?) / elapsed).max(0.0))
        });
        let throttled = before.and_then(|before| {
            let delta = |current: Option<u32>, before: Option<u32>| {
                current.unwrap_or_default().saturating_sub(before.unwrap_or_default())
            };
            let periods = delta(statistics.cpus_nr_periods, before.cpus_nr_periods);
            let throttled = delta(statistics.cpus_nr_throttled, before.cpus_nr_throttled);
            (periods > 0).then(|| f64::from(throttled) / f64::from(periods))
        });
        let kernel = current.kernel.as_ref().map_or_else(Kernel::default, |kernel| {
            let before = earlier.and_then(|before| before.kernel.as_ref());
            Kernel::new(kernel, before.zip(elapsed))
        });

        let bits = |bytes: u64| bytes.saturating_mul(8);
        let id = |id: Option<&str>| id.unwrap_or_default().to_owned();
        Figures {
            task_id: id(current.task_id.as_ref().map(|id| id.value.as_str())),
            name: current.name.clone(),
            framework_id: id(current.framework_id.as_ref().map(|id| id.value.as_str())),
            role: current.role.clone(),
            agent_id: agent.agent_id.clone(),
            agent: agent.hostname.clone(),
            machine: agent.name.clone(),
            container_id: id(current.container_id.as_ref().map(|id| id.value.as_str())),
            cpus,
            cpus_requested: statistics.cpus_soft_limit,
            cpus_limit: statistics.cpus_limit,
            cpu_user_seconds: statistics.cpus_user_time_secs,
            cpu_system_seconds: statistics.cpus_system_time_secs,
            throttled,
            throttled_seconds: statistics.cpus_throttled_time_secs,
            mem_bytes: statistics.mem_total_bytes,
            mem_anon_bytes: statistics.mem_anon_bytes,
            mem_cache_bytes: statistics.mem_cache_bytes,
            mem_swap_bytes: statistics.mem_swap_bytes,
            mem_limit_bytes: statistics.mem_limit_bytes,
            threads: statistics.threads,
            disk: DiskSpace::new(&statistics),
            ingress_limit_bits_per_second: statistics.net_rx_rate_limit.map(bits),
            egress_limit_bits_per_second: statistics.net_tx_rate_limit.map(bits),
            denied_connections: statistics.net_denied_connections,
            denials: kernel
                .denials()
                .into_iter()
                .chain(statistics.net_denied_connections)
                .reduce(u64::saturating_add),
            kernel,
            timestamp: statistics.timestamp,
            measured_at: json::time(statistics.timestamp),
        }
    }

    pub(crate) fn cpus(&self) -> f64 {
        self.cpus.unwrap_or_default()
    }

    pub(crate) fn mem_bytes(&self) -> u64 {
        self.mem_bytes.unwrap_or_default()
    }

    pub(crate) fn task_id(&self) -> &str {
        &self.task_id
    }

    pub(crate) fn kernel(&self) -> &Kernel {
        &self.kernel
    }

    pub(crate) fn denials(&self) -> u64 {
        self.denials.unwrap_or_default()
    }

    /// Returns the time of the measurement, in seconds since 1970, by the agent's clock.
    pub(crate) fn timestamp(&self) -> f64 {
        self.timestamp
    }

    /// Returns all values as lines for `mezzo stats`.
    pub(crate) fn lines(&self) -> Vec<Figure> {
        let limit = |limit: Option<f64>| limit.map_or_else(|| "none".to_owned(), cpus);
        let seconds = |seconds: Option<f64>| seconds.map(|seconds| format!("{seconds:.2} s"));
        let throttled = self.throttled_seconds.map(|seconds| {
            let share = self.throttled().unwrap_or_else(absent);
            format!("{share}, {seconds:.2} s in total")
        });
        let memory = self.mem_bytes.map(|used| match self.mem_limit_bytes {
            Some(limit) => format!("{} of {}", bytes(used), bytes(limit)),
            None => bytes(used),
        });

        let figures = [
            ("task", Some(self.task_id.clone())),
            ("name", Some(self.name.clone())),
            ("framework", Some(self.framework_id.clone())),
            ("role", Some(self.role.clone())),
            ("agent", Some(self.machine.clone())),
            ("container", Some(self.container_id.clone())),
            ("cpus used", Some(self.cpus.map_or_else(absent, cpus))),
            ("cpus requested", Some(limit(self.cpus_requested))),
            ("cpus limit", Some(limit(self.cpus_limit))),
            ("cpu time, user", seconds(self.cpu_user_seconds)),
            ("cpu time, system", seconds(self.cpu_system_seconds)),
            ("throttled", throttled),
            ("memory", memory),
            ("memory, anonymous", self.mem_anon_bytes.map(bytes)),
            ("memory, page cache", self.mem_cache_bytes.map(bytes)),
            ("memory, swapped", self.mem_swap_bytes.map(bytes)),
            ("threads", self.threads.map(|threads| threads.to_string())),
            ("ingress limit", self.ingress_limit_bits_per_second.map(bit_rate)),
            ("egress limit", self.egress_limit_bits_per_second.map(bit_rate)),
            ("denied connections", self.denied_connections.map(|count| count.to_string())),
        ];

        let line = |(name, value): (&str, Option<String>)| Some(Figure::new(name, value?));
        let mut lines = Vec::from_iter(figures.into_iter().filter_map(line));
        lines.extend(self.disk.lines());
        lines.extend(self.kernel.lines());
        lines
    }

    fn throttled(&self) -> Option<String> {
        self.throttled.map(|share| format!("{:.0}%", share * 100.0))
    }

    /// Formats memory usage and limit compactly.
    fn memory(&self) -> Option<String> {
        let used = short_bytes(self.mem_bytes? as f64);
        Some(match self.mem_limit_bytes {
            Some(limit) => format!("{used}/{}", short_bytes(limit as f64)),
            None => used,
        })
    }
}

impl Row for Figures {
    /// Column headings of `mezzo top`. All columns except the last fit into 100 characters. The
    /// least important column comes last, because a narrow terminal cuts it off.
    const HEADINGS: &'static [&'static str] = &[
        "TASK", "CPUS", "OF", "THROT", "RUNQ99", "MEMORY", "THR", "RX/s", "TX/s", "RD/s", "WR/s",
        "DENIED", "AGENT",
    ];

    fn cells(&self) -> Vec<String> {
        let [delay, rates @ ..] = self.kernel.cells();
        let mut cells = vec![
            shortened(&task_cell(&self.task_id)),
            self.cpus.map_or_else(absent, cpus),
            self.cpus_limit.or(self.cpus_requested).map_or_else(String::new, cpus),
            self.throttled().unwrap_or_else(absent),
            delay,
            self.memory().unwrap_or_else(absent),
            self.threads.map_or_else(absent, |threads| threads.to_string()),
        ];
        cells.extend(rates);
        cells.push(self.denials.map_or_else(absent, |denials| denials.to_string()));
        cells.push(self.machine.clone());
        cells
    }
}

/// Returns `web 1f0c3a9e` for an app's task, and any other id as it is.
fn task_cell(id: &str) -> String {
    let Some(names) = TaskNames::of_id(id) else { return id.to_owned() };
    format!("{} {}", names.app().segments().next_back().unwrap_or_default(), names.short_id())
}

/// Shortens an id by removing its middle, because ids usually differ at the ends.
fn shortened(id: &str) -> String {
    let characters = Vec::from_iter(id.chars());
    if characters.len() <= ID_WIDTH {
        return id.to_owned();
    }
    let kept = ID_WIDTH - 1;
    let head_end = kept / 2;
    let tail_start = characters.len() - (kept - kept / 2);
    let text = |part: &[char]| String::from_iter(part);
    format!("{}…{}", text(&characters[..head_end]), text(&characters[tail_start..]))
}

/// One line of `mezzo stats`.
#[derive(Debug, Serialize)]
pub(crate) struct Figure {
    name: String,
    value: String,
}

impl Figure {
    pub(crate) fn new(name: &str, value: String) -> Self {
        Figure { name: name.to_owned(), value }
    }
}

impl Row for Figure {
    const HEADINGS: &'static [&'static str] = &["FIGURE", "VALUE"];

    fn cells(&self) -> Vec<String> {
        vec![self.name.clone(), self.value.clone()]
    }
}

fn cpu_seconds(statistics: &ResourceStatistics) -> Option<f64> {
    Some(statistics.cpus_user_time_secs? + statistics.cpus_system_time_secs?)
}

#[cfg(test)]
mod tests {
    use mezzo_sdk::v1;
    use mezzo_sdk::v1::agent::{
        BlockStatistics, DelayBucket, FamilyTraffic, KernelStatistics, NetworkStatistics,
        SchedulerStatistics, Traffic,
    };

    use super::*;

    fn measurement(
        container: &str,
        timestamp: f64,
        cpu: f64,
        periods: u32,
        throttled: u32,
    ) -> TaskStatistics {
        TaskStatistics {
            task_id: Some(v1::TaskId { value: "web.1".to_owned() }),
            container_id: Some(v1::ContainerId {
                value: container.to_owned(),
                ..Default::default()
            }),
            statistics: Some(ResourceStatistics {
                timestamp,
                cpus_user_time_secs: Some(cpu),
                cpus_system_time_secs: Some(0.0),
                cpus_limit: Some(0.5),
                cpus_nr_periods: Some(periods),
                cpus_nr_throttled: Some(throttled),
                mem_total_bytes: Some(12 << 20),
                mem_limit_bytes: Some(32 << 20),
                threads: Some(3),
                ..Default::default()
            }),
            ..Default::default()
        }
    }

    fn cells(now: &TaskStatistics, before: Option<&TaskStatistics>) -> Vec<String> {
        let agent = AgentRef {
            agent_id: "S0".to_owned(),
            hostname: "node1".to_owned(),
            name: "node1".to_owned(),
        };
        Figures::new(now, before, &agent).cells()
    }

    #[test]
    fn rates_compare_only_same_container() {
        let before = measurement("c1", 10.0, 1.0, 100, 10);
        let now = measurement("c1", 12.0, 2.0, 120, 15);
        let memory = "12.0M/32.0M";
        let first_cells = |cells: Vec<String>| Vec::from_iter(cells.into_iter().take(7));
        assert_eq!(
            first_cells(cells(&now, Some(&before))),
            ["web.1", "0.50", "0.50", "25%", "-", memory, "3"]
        );
        assert_eq!(first_cells(cells(&now, None)), ["web.1", "-", "0.50", "-", "-", memory, "3"]);
        let restarted = measurement("c2", 12.0, 0.1, 1, 0);
        assert_eq!(cells(&restarted, Some(&before))[1], "-");
    }

    #[test]
    fn row_includes_kernel_counters() {
        let with_traffic = |timestamp, bytes_in| {
            let udp = Traffic { bytes_in, packets_in: 1, ..Traffic::default() };
            let ipv6 = FamilyTraffic { udp: Some(udp), ..FamilyTraffic::default() };
            let network = NetworkStatistics { ipv6: Some(ipv6), ..NetworkStatistics::default() };
            let kernel = KernelStatistics {
                network: Some(network),
                device_denials: Some(2),
                ..KernelStatistics::default()
            };
            TaskStatistics { kernel: Some(kernel), ..measurement("c1", timestamp, 1.0, 1, 0) }
        };

        let cells = cells(&with_traffic(12.0, 4096), Some(&with_traffic(10.0, 0)));
        assert_eq!(cells[7..], ["2.0K", "0", "-", "-", "2", "node1"]);
    }

    #[test]
    fn row_fits_100_columns() {
        let sample = |timestamp, amount: u64| {
            let traffic = Traffic { bytes_in: amount, bytes_out: amount, ..Traffic::default() };
            let ipv4 = FamilyTraffic { tcp: Some(traffic), ..FamilyTraffic::default() };
            let network = NetworkStatistics { ipv4: Some(ipv4), ..NetworkStatistics::default() };
            let run_delays = vec![DelayBucket { below_ns: Some(1 << 29), count: amount }];
            let kernel = KernelStatistics {
                network: Some(network),
                scheduler: Some(SchedulerStatistics { run_delays, ..Default::default() }),
                block: Some(BlockStatistics {
                    read_bytes: amount,
                    written_bytes: amount,
                    ..BlockStatistics::default()
                }),
                device_denials: Some(123_456),
                ..KernelStatistics::default()
            };

            let mut measured = measurement("c1", timestamp, timestamp, 100, 0);
            let statistics = measured.statistics.as_mut().expect("the fixture has statistics");
            statistics.mem_total_bytes = Some(1023 << 20);
            statistics.mem_limit_bytes = Some(1023 << 20);
            statistics.threads = Some(999);
            let task_id = Some(v1::TaskId { value: "a-long-name.of.the.task-0001".to_owned() });
            TaskStatistics { task_id, kernel: Some(kernel), ..measured }
        };

        let agent = AgentRef {
            agent_id: "S0".to_owned(),
            hostname: "node1".to_owned(),
            name: "node1".to_owned(),
        };
        let figures = Figures::new(&sample(12.0, 2046 << 20), Some(&sample(10.0, 0)), &agent);
        let table = crate::output::table(&[figures]);
        let line = table.lines().last().expect("a line");
        assert!(
            line.starts_with("a-long-…ask-0001  1.00  0.50  -      537ms   1023M/1023M"),
            "{line:?}"
        );
        let (line, _) = line.split_once("node1").expect("the agent is last");
        assert!(line.trim_end().chars().count() <= 100, "{line:?}");
    }
}
