//! Prometheus metric families for eBPF counters, per task and summed over all tasks.
//!
//! After a restart of the agent, the sums lack the tasks that ended before the restart, which
//! Prometheus treats as a counter reset. Under `--ports-policy=protect`, the counters of denials
//! include harmless binds that only `enforce` would block, so alert on them only with `enforce`.

use std::collections::BTreeSet;

use mezzo_agent_accounting::{Counters, DELAY_BUCKETS, Feature, Flow, Usage, delay_bound_ns};
use mezzo_telemetry::{Families, Labels};

/// The scope of a metric, which determines its name prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MetricScope {
    /// A metric of a single task, with the prefix `mezzo_task_`.
    Task,
    /// A sum over all tasks, with the prefix `mezzo_tasks_`.
    AllTasks,
}

/// The two names of a Prometheus metric family: for a single task, and for the sum over all tasks.
#[derive(Clone, Copy, Debug)]
struct Name {
    task: &'static str,
    all: &'static str,
}

macro_rules! name {
    ($name:literal) => {
        Name { task: concat!("task_", $name), all: concat!("tasks_", $name) }
    };
}

impl Name {
    fn for_scope(self, scope: MetricScope) -> &'static str {
        match scope {
            MetricScope::Task => self.task,
            MetricScope::AllTasks => self.all,
        }
    }
}

/// Selects the traffic counters of one address family, protocol and direction.
type FlowSelector = fn(&Counters) -> &Flow;

const FLOWS: [([&str; 3], FlowSelector); 12] = [
    (["ipv4", "tcp", "in"], |counters| &counters.ipv4.tcp_in),
    (["ipv4", "tcp", "out"], |counters| &counters.ipv4.tcp_out),
    (["ipv4", "udp", "in"], |counters| &counters.ipv4.udp_in),
    (["ipv4", "udp", "out"], |counters| &counters.ipv4.udp_out),
    (["ipv4", "other", "in"], |counters| &counters.ipv4.other_in),
    (["ipv4", "other", "out"], |counters| &counters.ipv4.other_out),
    (["ipv6", "tcp", "in"], |counters| &counters.ipv6.tcp_in),
    (["ipv6", "tcp", "out"], |counters| &counters.ipv6.tcp_out),
    (["ipv6", "udp", "in"], |counters| &counters.ipv6.udp_in),
    (["ipv6", "udp", "out"], |counters| &counters.ipv6.udp_out),
    (["ipv6", "other", "in"], |counters| &counters.ipv6.other_in),
    (["ipv6", "other", "out"], |counters| &counters.ipv6.other_out),
];

const NETWORK_BYTES: Name = name!("network_bytes");
const NETWORK_PACKETS: Name = name!("network_packets");

/// Unit of a raw counter: a plain number, nanoseconds or microseconds.
#[derive(Clone, Copy, Debug)]
enum Unit {
    Count,
    Ns,
    Us,
}

/// Definition of a metric other than network traffic: the eBPF feature that it needs, its name, an
/// optional label (name and value), its unit, and the function that reads its value.
type Counter = (Feature, Name, Option<(&'static str, &'static str)>, Unit, fn(&Counters) -> u64);

const READ: Option<(&str, &str)> = Some(("operation", "read"));
const WRITE: Option<(&str, &str)> = Some(("operation", "write"));
const VOLUNTARY: Option<(&str, &str)> = Some(("kind", "voluntary"));
const INVOLUNTARY: Option<(&str, &str)> = Some(("kind", "involuntary"));
const PORT: Option<(&str, &str)> = Some(("kind", "port"));
const DEVICE: Option<(&str, &str)> = Some(("kind", "device"));
const BLOCK_BYTES: Name = name!("block_bytes");
const BLOCK_OPERATIONS: Name = name!("block_operations");
const SWITCHES: Name = name!("context_switches");
const DENIALS: Name = name!("denials");

const COUNTERS: [Counter; 19] = [
    (Feature::Network, name!("tcp_rtt_samples"), None, Unit::Count, |c| c.tcp_rtt_samples),
    (Feature::Network, name!("tcp_rtt_sum_seconds"), None, Unit::Us, |c| c.tcp_rtt_sum_us),
    (Feature::Retransmits, name!("tcp_retransmits"), None, Unit::Count, |c| c.tcp_retransmits),
    (Feature::Scheduler, name!("cpu_witness_seconds"), None, Unit::Ns, |c| c.on_cpu_ns),
    (Feature::Scheduler, name!("cpu_wait_seconds"), None, Unit::Ns, |c| c.run_delay_ns),
    (Feature::Scheduler, SWITCHES, VOLUNTARY, Unit::Count, |c| c.voluntary_switches),
    (Feature::Scheduler, SWITCHES, INVOLUNTARY, Unit::Count, |c| c.involuntary_switches),
    (Feature::Block, BLOCK_BYTES, READ, Unit::Count, |c| c.read_bytes),
    (Feature::Block, BLOCK_BYTES, WRITE, Unit::Count, |c| c.written_bytes),
    (Feature::Block, BLOCK_OPERATIONS, READ, Unit::Count, |c| c.read_operations),
    (Feature::Block, BLOCK_OPERATIONS, WRITE, Unit::Count, |c| c.write_operations),
    (Feature::Processes, name!("forks"), None, Unit::Count, |c| c.forks),
    (Feature::Processes, name!("execs"), None, Unit::Count, |c| c.execs),
    (Feature::Processes, name!("exits"), None, Unit::Count, |c| c.exits),
    (Feature::OomKills, name!("oom_kills"), None, Unit::Count, |c| c.oom_kills),
    (Feature::Ports, DENIALS, PORT, Unit::Count, |c| c.port_denials),
    (Feature::Devices, DENIALS, DEVICE, Unit::Count, |c| c.device_denials),
    (Feature::Ports, name!("listen_drops"), None, Unit::Count, |c| c.listen_drops),
    (Feature::Ports, name!("udp_unassigned"), None, Unit::Count, |c| c.udp_unassigned),
];

/// Metric for the port and device denials that were only counted, because they exceeded the rate
/// limit for reports.
const UNREPORTED: Name = name!("unreported_denials");

const RUN_QUEUE_DELAY: Name = name!("run_queue_delay_seconds");

/// Number of adjacent eBPF histogram buckets that are merged into one Prometheus bucket. Merging
/// them in pairs saves half of the time series. Each Prometheus bucket's upper bound is then four
/// times the previous bound.
const MERGED_BUCKETS: usize = 2;

/// Adds the metrics of the features that are on.
pub(super) fn add(
    families: &mut Families,
    scope: MetricScope,
    labels: &Labels,
    usage: &Usage,
    enabled: &BTreeSet<Feature>,
) {
    let counters = &usage.counters;
    if enabled.contains(&Feature::Network) {
        for ([family, protocol, direction], select_flow) in FLOWS {
            let flow_labels =
                [("family", family), ("protocol", protocol), ("direction", direction)];
            let labels = labels.with(flow_labels);
            let flow = select_flow(counters);
            families.counter(NETWORK_BYTES.for_scope(scope), &labels, flow.bytes as f64);
            families.counter(NETWORK_PACKETS.for_scope(scope), &labels, flow.packets as f64);
        }
    }

    for (feature, name, extra_label, unit, read_value) in COUNTERS {
        if enabled.contains(&feature) {
            let value = read_value(counters) as f64;
            let value = match unit {
                Unit::Count => value,
                Unit::Ns => value / 1e9,
                Unit::Us => value / 1e6,
            };
            families.counter(name.for_scope(scope), &labels.with(extra_label), value);
        }
    }

    if enabled.contains(&Feature::Ports) || enabled.contains(&Feature::Devices) {
        let unreported = counters.unreported_denials as f64;
        families.counter(UNREPORTED.for_scope(scope), labels, unreported);
    }

    // All buckets are empty if the histogram is disabled.
    let has_samples = usage.delays.buckets.iter().any(|count| *count > 0);
    if enabled.contains(&Feature::Scheduler) && has_samples {
        let sum = counters.run_delay_ns as f64 / 1e9;
        families.histogram(RUN_QUEUE_DELAY.for_scope(scope), labels, sum, delays(usage));
    }
}

/// Returns the buckets with their upper bounds in seconds; the last bound is infinite.
fn delays(usage: &Usage) -> Vec<(f64, u64)> {
    let groups = usage.delays.buckets.chunks(MERGED_BUCKETS).enumerate();
    let bucket = |(index, group): (usize, &[u64])| {
        let last = index * MERGED_BUCKETS + group.len() - 1;
        let bound = match last + 1 {
            DELAY_BUCKETS => f64::INFINITY,
            _ => delay_bound_ns(last) as f64 / 1e9,
        };
        (bound, group.iter().sum())
    };
    groups.map(bucket).collect()
}

#[cfg(test)]
mod tests {
    use mezzo_telemetry::Metrics;

    use super::*;

    fn render(
        scope: MetricScope,
        labels: Labels,
        usage: Usage,
        enabled: BTreeSet<Feature>,
    ) -> String {
        let metrics = Metrics::new();
        metrics.family_source(move |families| add(families, scope, &labels, &usage, &enabled));
        metrics.render_prometheus()
    }

    #[test]
    fn counters_are_in_seconds_and_bytes_under_stable_labels() {
        let mut usage = Usage::default();
        usage.counters.ipv6.udp_out = Flow { bytes: 76, packets: 2 };
        usage.counters.tcp_rtt_sum_us = 1500;
        usage.counters.run_delay_ns = 2_000_000_000;
        usage.counters.written_bytes = 4096;
        usage.counters.device_denials = 3;
        usage.delays.buckets[0] = 1;
        usage.delays.buckets[1] = 2;
        usage.delays.buckets[DELAY_BUCKETS - 1] = 4;
        let labels = Labels::new([("task", "web")]);
        let all = BTreeSet::from(Feature::ALL);

        let rendered = render(MetricScope::Task, labels, usage, all.clone());
        for line in [
            r#"mezzo_task_network_bytes_total{task="web",family="ipv6",protocol="udp",direction="out"} 76.0"#,
            r#"mezzo_task_network_packets_total{task="web",family="ipv4",protocol="tcp",direction="in"} 0.0"#,
            r#"mezzo_task_tcp_rtt_sum_seconds_total{task="web"} 0.0015"#,
            r#"mezzo_task_cpu_wait_seconds_total{task="web"} 2.0"#,
            r#"mezzo_task_block_bytes_total{task="web",operation="write"} 4096.0"#,
            r#"mezzo_task_denials_total{task="web",kind="device"} 3.0"#,
            r#"mezzo_task_run_queue_delay_seconds_sum{task="web"} 2.0"#,
            r#"mezzo_task_run_queue_delay_seconds_bucket{le="0.000002048",task="web"} 3"#,
            r#"mezzo_task_run_queue_delay_seconds_bucket{le="+Inf",task="web"} 7"#,
        ] {
            assert!(rendered.lines().any(|actual| actual == line), "{line} is not in:\n{rendered}");
        }
        assert_eq!(rendered.matches("run_queue_delay_seconds_bucket").count(), DELAY_BUCKETS / 2);

        let rendered = render(MetricScope::AllTasks, Labels::default(), usage, all);
        assert!(rendered.contains("\nmezzo_tasks_cpu_wait_seconds_total 2.0\n"), "{rendered}");
    }

    #[test]
    fn omits_disabled_features_and_empty_histograms() {
        let usage = Usage::default();
        let without_features = render(MetricScope::Task, Labels::default(), usage, BTreeSet::new());
        assert_eq!(without_features.lines().count(), 1, "{without_features}");
        let scheduler = render(
            MetricScope::Task,
            Labels::default(),
            usage,
            BTreeSet::from([Feature::Scheduler]),
        );
        assert!(scheduler.contains("context_switches") && !scheduler.contains("bucket"));
        assert!(!scheduler.contains("network"), "{scheduler}");
    }
}
