//! Measures the resource usage of running tasks, from cgroup files and eBPF maps.

mod history;
mod kernel;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use mezzo_agent_accounting::{self as accounting, Feature, Status};
use mezzo_agent_containerizer::Containerizer;
use mezzo_agent_containerizer::accounts::Totals;
use mezzo_agent_containerizer::cgroups::Usage;
use mezzo_agent_containerizer::disks::DiskUsage;
use mezzo_clock::Clock;
use mezzo_proto::v1;
use mezzo_proto::v1::agent::{Denial, FeatureOff, KernelStatistics};
use mezzo_types::{ContainerId, FrameworkId, TaskId};
use parking_lot::Mutex;

use self::history::History;
use crate::view::View;

/// A running task or executor to measure.
#[derive(Clone, Debug)]
pub(crate) struct MeterTarget {
    pub(crate) framework: FrameworkId,
    pub(crate) task: TaskId,
    pub(crate) name: String,
    /// `ExecutorInfo.source`, which Mesos tools use to identify executors.
    pub(crate) source: String,
    pub(crate) role: String,
    pub(crate) container: ContainerId,
    /// The task's user, if it overrides the framework's user.
    pub(crate) user: Option<String>,
    pub(crate) status: Option<v1::ContainerStatus>,
    /// Requested CPUs. `cpus_limit` is the limit, or `None` if unlimited.
    pub(crate) cpus: f64,
    pub(crate) cpus_limit: Option<f64>,
    /// Memory requested, in bytes.
    pub(crate) memory_bytes: u64,
    pub(crate) bandwidth: Option<v1::BandwidthLimits>,
}

/// Resource usage of one task.
#[derive(Clone, Debug)]
pub(crate) struct Reading {
    pub(crate) target: MeterTarget,
    pub(crate) usage: Usage,
    /// The task's eBPF counters; `None` if eBPF does not track it.
    pub(crate) kernel: Option<accounting::Usage>,
    /// The task's resource usage in Mesos' format, built from its cgroup files and eBPF counters.
    pub(crate) statistics: v1::ResourceStatistics,
}

/// The enabled eBPF features, and the reason why each remaining feature is disabled.
#[derive(Clone, Debug, Default)]
pub(crate) struct Features {
    pub(crate) enabled: BTreeSet<Feature>,
    pub(crate) disabled: BTreeMap<Feature, String>,
}

/// Usage of several tasks, sorted by framework and task.
#[derive(Clone, Debug, Default)]
pub(crate) struct Readings {
    pub(crate) tasks: Vec<Reading>,
    pub(crate) features: Features,
}

impl Reading {
    /// Returns the task's eBPF statistics for the features that are on.
    pub(crate) fn kernel(&self, features: &Features) -> Option<KernelStatistics> {
        self.kernel.as_ref().map(|usage| kernel::statistics(usage, &features.enabled))
    }
}

impl Features {
    fn new(statuses: BTreeMap<Feature, Status>) -> Self {
        let mut features = Features::default();
        for (feature, status) in statuses {
            match status {
                Status::On => drop(features.enabled.insert(feature)),
                Status::Off(reason) => drop(features.disabled.insert(feature, reason)),
            }
        }
        features
    }

    /// Lists the eBPF features that are disabled, each with the reason and with the fallback that
    /// the agent uses instead.
    pub(crate) fn disabled(&self) -> Vec<FeatureOff> {
        let to_proto = |(feature, reason): (&Feature, &String)| FeatureOff {
            name: feature.name().to_owned(),
            reason: reason.clone(),
            instead: feature.fallback().to_owned(),
        };
        self.disabled.iter().map(to_proto).collect()
    }
}

/// Measures the resource usage of tasks. Clones share their state.
#[derive(Clone, Debug)]
pub(crate) struct Meter {
    view: View,
    containers: Option<Containerizer>,
    clock: Clock,
    /// Serializes measurements, so that concurrent callers do not multiply the load.
    measuring: Arc<Mutex<()>>,
    history: Arc<Mutex<History>>,
}

impl Meter {
    pub(crate) fn new(view: View, containers: Containerizer, clock: Clock) -> Self {
        Meter {
            view,
            containers: Some(containers),
            clock,
            measuring: Arc::default(),
            history: Arc::default(),
        }
    }

    /// Creates a meter for an agent without containers.
    #[cfg(test)]
    pub(crate) fn idle() -> Self {
        Meter {
            view: View::default(),
            containers: None,
            clock: Clock::start(),
            measuring: Arc::default(),
            history: Arc::default(),
        }
    }

    /// Measures all running tasks, and returns totals that include ended tasks. Skips a task that
    /// ends meanwhile. Blocks to read a few cgroup files per task and the eBPF maps.
    pub(crate) fn measure_all(&self) -> (Readings, Totals) {
        let Some(containers) = &self.containers else { return Default::default() };
        let _guard = self.measuring.lock();
        let features = Features::new(containers.features());
        let (mut kernel, totals) = containers.accounts().usage_snapshot();
        let tasks = self.view.meter_targets(None).into_iter();
        let read = |target: MeterTarget| {
            let kernel = kernel.remove(&target.container);
            self.measure_container(containers, target, kernel, &features)
        };
        let tasks = tasks.filter_map(read).collect();
        (Readings { tasks, features }, totals)
    }

    /// Measures only the running tasks that match `wanted`.
    pub(crate) fn measure_matching(&self, wanted: impl Fn(&MeterTarget) -> bool) -> Readings {
        self.measure_targets(self.view.meter_targets(None).into_iter().filter(wanted))
    }

    /// Measures containers that need not belong to tasks. Blocks.
    pub(crate) fn measure_targets(&self, tasks: impl Iterator<Item = MeterTarget>) -> Readings {
        let Some(containers) = &self.containers else { return Readings::default() };
        let _guard = self.measuring.lock();
        let features = Features::new(containers.features());
        let tasks = self.measure_each(containers, tasks, &features);
        Readings { tasks, features }
    }

    /// Measures one task, if it is running. Also returns the port and device accesses that eBPF
    /// recently denied to the task, oldest first.
    pub(crate) fn measure_task(&self, key: &(FrameworkId, TaskId)) -> (Readings, Vec<Denial>) {
        let Some(containers) = &self.containers else { return Default::default() };

        let _guard = self.measuring.lock();
        let features = Features::new(containers.features());
        let accounts = containers.accounts();
        let tasks = self.measure_each(
            containers,
            self.view.meter_targets(Some(key)).into_iter(),
            &features,
        );

        let denied_accesses =
            tasks.iter().flat_map(|task| accounts.denials(&task.target.container));
        let denials = denied_accesses.filter_map(|access| kernel::denial(&access)).collect();
        (Readings { tasks, features }, denials)
    }

    /// Measures the resource usage of `tasks`. Does a separate eBPF map lookup for each task, so
    /// use this only for a small number of tasks.
    fn measure_each(
        &self,
        containers: &Containerizer,
        tasks: impl Iterator<Item = MeterTarget>,
        features: &Features,
    ) -> Vec<Reading> {
        let read = |target: MeterTarget| {
            let kernel = containers.accounts().usage(&target.container);
            self.measure_container(containers, target, kernel, features)
        };
        tasks.filter_map(read).collect()
    }

    fn measure_container(
        &self,
        containers: &Containerizer,
        target: MeterTarget,
        kernel: Option<accounting::Usage>,
        features: &Features,
    ) -> Option<Reading> {
        let usage = containers.usage(&target.container)?;
        let mut statistics = statistics(&target, &usage, self.clock.now().unix_secs_f64());
        fill_disk_statistics(&mut statistics, containers.disks().usage(&target.container));
        statistics.net_denied_connections = containers.denied_connections(&target.container);
        if let Some(kernel) = &kernel {
            kernel::fill_mesos_statistics(&mut statistics, &kernel.counters, &features.enabled);
        }
        Some(Reading { target, usage, kernel, statistics })
    }
}

/// Adds the disk usage of a container, and of each of its persistent volumes.
fn fill_disk_statistics(statistics: &mut v1::ResourceStatistics, usage: DiskUsage) {
    statistics.disk_used_bytes = usage.used_bytes;
    statistics.disk_limit_bytes = usage.limit_bytes;
    statistics.disk_statistics.extend(usage.volumes.into_iter().filter_map(|volume| {
        let v1::resource::DiskInfo { source, persistence, .. } =
            *volume.resource?.to_proto().disk?;
        Some(v1::DiskStatistics {
            source,
            persistence,
            limit_bytes: volume.size_bytes,
            used_bytes: volume.used_bytes,
        })
    }));
}

/// Converts usage to Mesos' format. `timestamp` is in Unix seconds. Values that are not measured
/// stay unset.
fn statistics(target: &MeterTarget, usage: &Usage, timestamp: f64) -> v1::ResourceStatistics {
    let to_u32 = |count: u64| Some(u32::try_from(count).unwrap_or(u32::MAX));
    let bandwidth = target.bandwidth.unwrap_or_default();
    let mut statistics = v1::ResourceStatistics {
        timestamp,
        cpus_limit: target.cpus_limit,
        cpus_soft_limit: Some(target.cpus),
        threads: usage.pids.and_then(to_u32),
        net_rx_rate_limit: bandwidth.ingress_bits_per_second.map(|bits| bits / 8),
        net_tx_rate_limit: bandwidth.egress_bits_per_second.map(|bits| bits / 8),
        ..v1::ResourceStatistics::default()
    };

    if let Some(cpu) = &usage.cpu {
        let seconds = |ns: u64| Some(ns as f64 / 1e9);
        statistics.cpus_user_time_secs = seconds(cpu.user_ns);
        statistics.cpus_system_time_secs = seconds(cpu.system_ns);
        statistics.cpus_nr_periods = to_u32(cpu.periods);
        statistics.cpus_nr_throttled = to_u32(cpu.throttled_periods);
        statistics.cpus_throttled_time_secs = seconds(cpu.throttled_ns);
    }

    if let Some(memory) = &usage.memory {
        let limit = |bytes: u64| (bytes != u64::MAX).then_some(bytes);
        statistics.mem_total_bytes = Some(memory.bytes);
        statistics.mem_total_memsw_bytes = Some(memory.bytes.saturating_add(memory.swap_bytes));
        statistics.mem_limit_bytes = limit(memory.limit_bytes);
        statistics.mem_soft_limit_bytes =
            Some(limit(memory.soft_limit_bytes).unwrap_or(target.memory_bytes));
        // As in Mesos, RSS is anonymous memory, and "file" equals "cache".
        statistics.mem_rss_bytes = Some(memory.anon_bytes);
        statistics.mem_anon_bytes = Some(memory.anon_bytes);
        statistics.mem_file_bytes = Some(memory.cache_bytes);
        statistics.mem_cache_bytes = Some(memory.cache_bytes);
        statistics.mem_mapped_file_bytes = Some(memory.mapped_bytes);
        statistics.mem_unevictable_bytes = Some(memory.unevictable_bytes);
        statistics.mem_swap_bytes = Some(memory.swap_bytes);
        statistics.mem_kmem_tcp_usage_bytes = Some(memory.tcp_bytes);
    }

    statistics
}

#[cfg(test)]
mod tests {
    use mezzo_agent_containerizer::cgroups::{CpuUsage, MemoryUsage};

    use super::*;

    #[test]
    fn statistics_are_in_mesos_units() {
        let target = MeterTarget {
            framework: "f".into(),
            task: "t".into(),
            name: "t".to_owned(),
            source: String::new(),
            role: "*".to_owned(),
            container: "c".into(),
            user: None,
            status: None,
            cpus: 0.5,
            cpus_limit: None,
            memory_bytes: 48 << 20,
            bandwidth: None,
        };
        let cpu = CpuUsage {
            user_ns: 1_500_000_000,
            throttled_ns: 20_000_000,
            periods: 7,
            ..CpuUsage::default()
        };
        let memory = MemoryUsage {
            bytes: 10,
            swap_bytes: 5,
            anon_bytes: 4,
            limit_bytes: u64::MAX,
            soft_limit_bytes: 32 << 20,
            ..MemoryUsage::default()
        };
        let usage = Usage { cpu: Some(cpu), memory: Some(memory), pids: Some(3) };

        let reported = statistics(&target, &usage, 1.5);
        assert_eq!((reported.timestamp, reported.cpus_user_time_secs), (1.5, Some(1.5)));
        assert_eq!(
            (reported.cpus_throttled_time_secs, reported.cpus_nr_periods),
            (Some(0.02), Some(7))
        );
        assert_eq!((reported.cpus_limit, reported.cpus_soft_limit), (None, Some(0.5)));
        assert_eq!((reported.mem_total_memsw_bytes, reported.mem_rss_bytes), (Some(15), Some(4)));
        assert_eq!(
            (reported.mem_limit_bytes, reported.mem_soft_limit_bytes),
            (None, Some(32 << 20))
        );
        assert_eq!(reported.threads, Some(3));

        let memory = MemoryUsage { soft_limit_bytes: u64::MAX, ..MemoryUsage::default() };
        let usage = Usage { memory: Some(memory), ..Usage::default() };
        let requested = statistics(&target, &usage, 1.5).mem_soft_limit_bytes;
        assert_eq!(requested, Some(48 << 20), "the kernel has no soft limit");

        let unmeasured = statistics(&target, &Usage::default(), 1.5);
        assert_eq!((unmeasured.cpus_soft_limit, unmeasured.cpus_user_time_secs), (Some(0.5), None));
        assert_eq!((unmeasured.mem_total_bytes, unmeasured.threads), (None, None));
    }
}
