//! Kernel counters of a task. Values that its agent does not measure are absent.

use std::collections::BTreeMap;

use mezzo_sdk::v1::agent::{
    DelayBucket, FamilyTraffic, KernelStatistics, NetworkStatistics, Traffic,
};
use serde::Serialize;

use crate::task::usage::amount::{absent, bytes, short_bytes, short_duration};
use crate::task::usage::figures::Figure;

/// The JSON form of the counters. Totals count from the task's start. Rates cover the time since
/// the earlier measurement, and are null at the first measurement.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Kernel {
    net_in_bytes: Option<u64>,
    net_in_packets: Option<u64>,
    net_out_bytes: Option<u64>,
    net_out_packets: Option<u64>,
    net_in_bytes_per_second: Option<f64>,
    net_out_bytes_per_second: Option<f64>,
    /// Traffic counters by address family, protocol and direction, such as `net_ipv4_tcp_in_bytes`.
    #[serde(flatten)]
    flows: BTreeMap<String, Option<u64>>,
    tcp_retransmits: Option<u64>,
    tcp_rtt_mean_us: Option<u64>,
    on_cpu_seconds: Option<f64>,
    run_queue_delay_seconds: Option<f64>,
    /// Median and 99th percentile of the time that the task's threads waited for a CPU. Each value
    /// is the upper bound of a histogram bucket; the bounds are 1.024 µs times a power of two.
    run_queue_delay_p50_ns: Option<u64>,
    run_queue_delay_p99_ns: Option<u64>,
    /// The 99th percentile of the run-queue delay, counting only the time since the previous
    /// measurement.
    latest_run_queue_delay_p99_ns: Option<u64>,
    voluntary_switches: Option<u64>,
    involuntary_switches: Option<u64>,
    block_read_bytes: Option<u64>,
    block_read_operations: Option<u64>,
    block_written_bytes: Option<u64>,
    block_write_operations: Option<u64>,
    block_read_bytes_per_second: Option<f64>,
    block_written_bytes_per_second: Option<f64>,
    forks: Option<u64>,
    execs: Option<u64>,
    exits: Option<u64>,
    oom_kills: Option<u64>,
    port_denials: Option<u64>,
    listen_drops: Option<u64>,
    udp_unassigned: Option<u64>,
    device_denials: Option<u64>,
    unreported_denials: Option<u64>,
    #[serde(skip)]
    delays: Vec<DelayBucket>,
}

impl Kernel {
    /// Computes totals and rates. `before` is the earlier measurement and its age in seconds.
    pub(crate) fn new(
        current: &KernelStatistics,
        before: Option<(&KernelStatistics, f64)>,
    ) -> Self {
        let rate = |counter: fn(&KernelStatistics) -> Option<u64>| {
            let (before, seconds) = before?;
            Some(counter(current)?.saturating_sub(counter(before)?) as f64 / seconds)
        };

        let network = current.network.as_ref();
        let scheduler = current.scheduler.as_ref();
        let block = current.block.as_ref();
        let processes = current.processes.as_ref();
        let ports = current.ports.as_ref();

        let delays = scheduler.map_or_else(Vec::new, |scheduler| scheduler.run_delays.clone());
        let latest_p99_ns = before
            .and_then(|(before, _)| before.scheduler.as_ref())
            .and_then(|before| histogram_delta(&delays, &before.run_delays))
            .and_then(|delays| quantile_ns(&delays, 0.99));

        Kernel {
            net_in_bytes: received(current),
            net_in_packets: network.map(|network| sum(network, |traffic| traffic.packets_in)),
            net_out_bytes: sent(current),
            net_out_packets: network.map(|network| sum(network, |traffic| traffic.packets_out)),
            net_in_bytes_per_second: rate(received),
            net_out_bytes_per_second: rate(sent),
            flows: flows(network),
            tcp_retransmits: current.tcp_retransmits,
            tcp_rtt_mean_us: network.and_then(|network| network.tcp_rtt_mean_us),
            on_cpu_seconds: scheduler.map(|scheduler| scheduler.on_cpu_ns as f64 / 1e9),
            run_queue_delay_seconds: scheduler.map(|scheduler| scheduler.run_delay_ns as f64 / 1e9),
            run_queue_delay_p50_ns: scheduler.and_then(|scheduler| scheduler.run_delay_p50_ns),
            run_queue_delay_p99_ns: scheduler.and_then(|scheduler| scheduler.run_delay_p99_ns),
            latest_run_queue_delay_p99_ns: latest_p99_ns,
            voluntary_switches: scheduler.map(|scheduler| scheduler.voluntary_switches),
            involuntary_switches: scheduler.map(|scheduler| scheduler.involuntary_switches),
            block_read_bytes: block.map(|block| block.read_bytes),
            block_read_operations: block.map(|block| block.read_operations),
            block_written_bytes: block.map(|block| block.written_bytes),
            block_write_operations: block.map(|block| block.write_operations),
            block_read_bytes_per_second: rate(|statistics| {
                Some(statistics.block.as_ref()?.read_bytes)
            }),
            block_written_bytes_per_second: rate(|statistics| {
                Some(statistics.block.as_ref()?.written_bytes)
            }),
            forks: processes.map(|processes| processes.forks),
            execs: processes.map(|processes| processes.execs),
            exits: processes.map(|processes| processes.exits),
            oom_kills: current.oom_kills,
            port_denials: ports.map(|ports| ports.denials),
            listen_drops: ports.map(|ports| ports.listen_drops),
            udp_unassigned: ports.map(|ports| ports.udp_unassigned),
            device_denials: current.device_denials,
            unreported_denials: current.unreported_denials,
            delays,
        }
    }

    /// Returns the number of denied port and device accesses, or `None` if the agent controls
    /// neither ports nor devices.
    pub(crate) fn denials(&self) -> Option<u64> {
        match (self.port_denials, self.device_denials) {
            (None, None) => None,
            (ports, devices) => Some(ports.unwrap_or_default() + devices.unwrap_or_default()),
        }
    }

    pub(crate) fn net_per_second(&self) -> f64 {
        self.net_in_bytes_per_second.unwrap_or_default()
            + self.net_out_bytes_per_second.unwrap_or_default()
    }

    pub(crate) fn block_per_second(&self) -> f64 {
        self.block_read_bytes_per_second.unwrap_or_default()
            + self.block_written_bytes_per_second.unwrap_or_default()
    }

    /// Returns the cells for `mezzo top`: the recent p99 run-queue delay, then bytes per second
    /// received, sent, read and written.
    pub(crate) fn cells(&self) -> [String; 5] {
        let rate = |rate: Option<f64>| rate.map_or_else(absent, short_bytes);
        [
            self.latest_run_queue_delay_p99_ns.map_or_else(absent, short_duration),
            rate(self.net_in_bytes_per_second),
            rate(self.net_out_bytes_per_second),
            rate(self.block_read_bytes_per_second),
            rate(self.block_written_bytes_per_second),
        ]
    }

    /// Returns all measured values as lines for `mezzo stats`.
    pub(crate) fn lines(&self) -> Vec<Figure> {
        let mut lines = Lines::default();
        self.add_network_lines(&mut lines);
        self.add_block_lines(&mut lines);
        self.add_scheduler_lines(&mut lines);
        self.add_event_lines(&mut lines);
        lines.0
    }

    fn add_network_lines(&self, lines: &mut Lines) {
        lines.add(
            "network in",
            amount(self.net_in_bytes, self.net_in_packets, "packets", self.net_in_bytes_per_second),
        );
        lines.add(
            "network out",
            amount(
                self.net_out_bytes,
                self.net_out_packets,
                "packets",
                self.net_out_bytes_per_second,
            ),
        );

        for (name, packets) in &self.flows {
            // Skip each combination of address family, protocol and direction that has had no
            // packets.
            let Some(flow) = name.strip_suffix("_packets") else { continue };
            if packets.unwrap_or(0) == 0 {
                continue;
            }

            let flow_bytes = self.flows.get(&format!("{flow}_bytes")).copied().flatten();
            let name = flow.trim_start_matches("net_").replace('_', " ");
            lines.add(&format!("network, {name}"), amount(flow_bytes, *packets, "packets", None));
        }

        lines.add_count("tcp retransmits", self.tcp_retransmits);
        lines.add(
            "tcp round-trip time, mean",
            self.tcp_rtt_mean_us.map(|us| short_duration(us.saturating_mul(1000))),
        );
    }

    fn add_block_lines(&self, lines: &mut Lines) {
        lines.add(
            "block read",
            amount(
                self.block_read_bytes,
                self.block_read_operations,
                "operations",
                self.block_read_bytes_per_second,
            ),
        );
        lines.add(
            "block written",
            amount(
                self.block_written_bytes,
                self.block_write_operations,
                "operations",
                self.block_written_bytes_per_second,
            ),
        );
    }

    fn add_scheduler_lines(&self, lines: &mut Lines) {
        lines.add(
            "cpu time, from eBPF",
            self.on_cpu_seconds.map(|seconds| format!("{seconds:.2} s")),
        );
        lines.add(
            "run-queue delay",
            self.run_queue_delay_seconds.map(|seconds| {
                let bound = |name: &str, ns: Option<u64>| {
                    ns.map_or_else(String::new, |ns| format!(", {name} {}", short_duration(ns)))
                };
                let p50 = self.run_queue_delay_p50_ns;
                let p99 = self.run_queue_delay_p99_ns;
                let latest = bound("latest p99", self.latest_run_queue_delay_p99_ns);
                format!("{seconds:.3} s in total{}{}{latest}", bound("p50", p50), bound("p99", p99))
            }),
        );

        for (index, bucket) in self.delays.iter().enumerate() {
            let lower_bound = index.checked_sub(1).and_then(|index| self.delays[index].below_ns);
            let name = match bucket.below_ns {
                Some(bound) => format!("run-queue delays below {}", short_duration(bound)),
                None => {
                    format!(
                        "run-queue delays above {}",
                        short_duration(lower_bound.unwrap_or_default())
                    )
                }
            };
            lines.add(&name, (bucket.count > 0).then(|| bucket.count.to_string()));
        }

        lines.add(
            "context switches",
            self.voluntary_switches.zip(self.involuntary_switches).map(
                |(voluntary, involuntary)| {
                    format!("{voluntary} voluntary, {involuntary} involuntary")
                },
            ),
        );
    }

    fn add_event_lines(&self, lines: &mut Lines) {
        lines.add(
            "processes",
            self.forks.zip(self.execs).zip(self.exits).map(|((forks, execs), exits)| {
                format!("{forks} forked, {execs} programs started, {exits} ended")
            }),
        );
        lines.add_count("out-of-memory kills", self.oom_kills);
        lines.add_count("ports refused", self.port_denials);
        lines.add_count("connections to unallocated ports", self.listen_drops);
        lines.add_count("datagrams to unallocated ports", self.udp_unassigned);
        lines.add_count("devices refused", self.device_denials);
        lines.add_count("refusals not reported", self.unreported_denials);
    }
}

fn received(statistics: &KernelStatistics) -> Option<u64> {
    Some(sum(statistics.network.as_ref()?, |traffic| traffic.bytes_in))
}

fn sent(statistics: &KernelStatistics) -> Option<u64> {
    Some(sum(statistics.network.as_ref()?, |traffic| traffic.bytes_out))
}

fn sum(network: &NetworkStatistics, amount: fn(&Traffic) -> u64) -> u64 {
    let families = [&network.ipv4, &network.ipv6].into_iter().flatten();
    let protocols = families.flat_map(|family| [&family.tcp, &family.udp, &family.other]);
    protocols.flatten().map(amount).fold(0, u64::saturating_add)
}

fn flows(network: Option<&NetworkStatistics>) -> BTreeMap<String, Option<u64>> {
    type Protocol = fn(&FamilyTraffic) -> &Option<Traffic>;
    const PROTOCOLS: [(&str, Protocol); 3] = [
        ("tcp", |family| &family.tcp),
        ("udp", |family| &family.udp),
        ("other", |family| &family.other),
    ];
    type Amount = fn(&Traffic) -> u64;
    const AMOUNTS: [(&str, Amount); 4] = [
        ("in_bytes", |traffic| traffic.bytes_in),
        ("in_packets", |traffic| traffic.packets_in),
        ("out_bytes", |traffic| traffic.bytes_out),
        ("out_packets", |traffic| traffic.packets_out),
    ];

    let families = [
        ("ipv4", network.and_then(|network| network.ipv4.as_ref())),
        ("ipv6", network.and_then(|network| network.ipv6.as_ref())),
    ];

    let mut flows = BTreeMap::new();
    for (family, family_traffic) in families {
        for (protocol, select) in PROTOCOLS {
            let traffic = family_traffic.and_then(|family_traffic| select(family_traffic).as_ref());
            for (name, amount) in AMOUNTS {
                flows.insert(format!("net_{family}_{protocol}_{name}"), traffic.map(amount));
            }
        }
    }
    flows
}

/// Subtracts `before` from a histogram. Returns `None` if their buckets differ.
fn histogram_delta(current: &[DelayBucket], before: &[DelayBucket]) -> Option<Vec<DelayBucket>> {
    let has_same_buckets = current.len() == before.len()
        && current.iter().zip(before).all(|(now, before)| now.below_ns == before.below_ns);
    let bucket = |(now, before): (&DelayBucket, &DelayBucket)| DelayBucket {
        below_ns: now.below_ns,
        count: now.count.saturating_sub(before.count),
    };
    has_same_buckets.then(|| current.iter().zip(before).map(bucket).collect())
}

/// Returns the upper bound of the bucket that contains the quantile, or `None` for an empty
/// histogram.
fn quantile_ns(buckets: &[DelayBucket], quantile: f64) -> Option<u64> {
    let total: u64 = buckets.iter().map(|bucket| bucket.count).sum();
    if total == 0 {
        return None;
    }

    let rank = (total as f64 * quantile).ceil().max(1.0) as u64;
    let mut cumulative = 0;
    let mut bound = 0;
    for bucket in buckets {
        // The last bucket has no upper bound, so use twice the previous bucket's bound.
        bound = bucket.below_ns.unwrap_or(bound * 2);
        cumulative += bucket.count;
        if cumulative >= rank {
            break;
        }
    }
    Some(bound)
}

/// Lines for `mezzo stats`. A value that was not measured gets no line.
#[derive(Default)]
struct Lines(Vec<Figure>);

impl Lines {
    fn add(&mut self, name: &str, value: Option<String>) {
        if let Some(value) = value {
            self.0.push(Figure::new(name, value));
        }
    }

    fn add_count(&mut self, name: &str, count: Option<u64>) {
        self.add(name, count.map(|count| count.to_string()));
    }
}

/// Describes `total_bytes` that were transferred in `count` packets or operations.
fn amount(
    total_bytes: Option<u64>,
    count: Option<u64>,
    unit: &str,
    bytes_per_second: Option<f64>,
) -> Option<String> {
    let total = bytes(total_bytes?);
    let count = count?;
    let rate =
        bytes_per_second.map_or_else(String::new, |rate| format!(", {}/s", bytes(rate as u64)));
    Some(format!("{total} in {count} {unit}{rate}"))
}

#[cfg(test)]
mod tests {
    use mezzo_sdk::v1::agent::{BlockStatistics, PortStatistics, SchedulerStatistics};

    use super::*;
    use crate::output::Row;

    fn statistics(received: u64, read: u64, counts: [u64; 3]) -> KernelStatistics {
        let udp = Traffic { bytes_in: received, packets_in: 2, ..Traffic::default() };
        let family = FamilyTraffic { udp: Some(udp), ..FamilyTraffic::default() };
        let bounds = [Some(1024), Some(2048), None];
        let bucket = |(below_ns, count)| DelayBucket { below_ns, count };

        KernelStatistics {
            network: Some(NetworkStatistics { ipv4: Some(family), ..Default::default() }),
            scheduler: Some(SchedulerStatistics {
                run_delays: bounds.into_iter().zip(counts).map(bucket).collect(),
                run_delay_p99_ns: Some(2048),
                ..SchedulerStatistics::default()
            }),
            block: Some(BlockStatistics { read_bytes: read, ..BlockStatistics::default() }),
            ports: Some(PortStatistics { denials: 3, ..PortStatistics::default() }),
            ..KernelStatistics::default()
        }
    }

    #[test]
    fn rates_and_quantiles_cover_interval() {
        let before = statistics(1000, 0, [100, 0, 0]);
        let now = statistics(5096, 8192, [100, 99, 1]);
        let kernel = Kernel::new(&now, Some((&before, 2.0)));
        assert_eq!(kernel.cells(), ["2us", "2.0K", "0", "4.0K", "0"]);
        assert_eq!(kernel.denials(), Some(3));
        let first = Kernel::new(&now, None);
        assert_eq!(first.cells(), ["-", "-", "-", "-", "-"]);
        assert_eq!(first.net_in_bytes, Some(5096));
        assert_eq!(quantile_ns(&now.scheduler.expect("counted").run_delays, 1.0), Some(4096));
    }

    #[test]
    fn unmeasured_values_are_null_and_not_printed() {
        let nothing = Kernel::new(&KernelStatistics::default(), None);
        assert_eq!(nothing.lines().len(), 0);
        assert_eq!(nothing.denials(), None);
        let json = serde_json::to_value(&nothing).expect("json");
        assert!(json.as_object().expect("flat").values().all(serde_json::Value::is_null));
        assert_eq!(json.get("net_ipv6_tcp_out_bytes"), Some(&serde_json::Value::Null));
    }

    #[test]
    fn lines_show_measured_values() {
        let kernel = Kernel::new(&statistics(5096, 8192, [100, 0, 1]), None);
        let lines = Vec::from_iter(kernel.lines().iter().map(|line| line.cells().join(": ")));

        for line in [
            "network in: 5.0 KiB in 2 packets",
            "network, ipv4 udp in: 5.0 KiB in 2 packets",
            "block read: 8.0 KiB in 0 operations",
            "run-queue delays below 1us: 100",
            "run-queue delays above 2us: 1",
            "ports refused: 3",
        ] {
            assert!(lines.iter().any(|actual| actual == line), "{line} is not in {lines:#?}");
        }
    }
}
