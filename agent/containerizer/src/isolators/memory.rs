//! The `memory` isolator. It sets the cgroup's soft limit to the requested memory, and the hard
//! limit to the container's memory limit. An OOM kill ends the whole container.
//!
//! # Known risks
//! - A task can use more than its allocation: its limit may exceed its request, every task may use
//!   32 MB, and an executor may keep the memory of ended tasks. The kernel kills those first.
//! - `leftover_memory` misses a holder in another role, and a restart of the agent resets its
//!   count.
//! - A task can lower its OOM score if the agent lacks `CAP_SYS_RESOURCE`, as it may in a
//!   container.
//! - Files in a world-writable tmpfs, such as `/tmp` on Debian 13, outlive their task. Operators
//!   should mount it with `size=`.
//! - A task can pin page cache that is charged to another cgroup, with mlock(2) or splice(2).
//! - No cgroup is charged for some kernel memory, such as unread netlink messages. The kernel then
//!   kills other tasks.
//! - On cgroup v1, thousands of TCP connections can exceed the limit for socket buffers.
//! - A task can keep a child of the launcher from calling exec, and so hold a copy of the
//!   launcher's memory: the child of its own check with FUSE, or the child of another task of its
//!   user with SIGSTOP in the host's pid namespace.

use std::sync::{Arc, LazyLock};

use async_trait::async_trait;
use mezzo_agent_container::Limitation;
use mezzo_proto::v1;
use parking_lot::Mutex;

use super::leftover_memory::LeftoverMemory;
use super::{BoxError, Breach, ContainerDemand, IsolationPlan, Isolator};
use crate::Container;
use crate::cgroups::{
    ContainerCgroup, Controller, MIN_MEMORY_BYTES, MemoryLimits, OomReport, Usage,
};
use crate::host::memory::memory_mb;

#[derive(Debug, Default)]
pub struct MemoryIsolator {
    leftovers: Mutex<LeftoverMemory<ContainerCgroup>>,
}

/// A container's use of memory, compared with its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryRank {
    Within,
    Above,
    /// No other container exceeds its request by more bytes.
    FarthestAbove,
}

/// The highest OOM score adjustment. The kernel kills processes with this score before all other
/// processes.
const OOM_SCORE_ADJ_MAX: u32 = 1000;

/// Margin in bytes: a hard memory limit is never lowered below the container's current usage plus
/// this margin.
const SPARE_BYTES: u64 = 16 << 20;

impl MemoryIsolator {
    fn limits(demand: &ContainerDemand) -> MemoryLimits {
        MemoryLimits {
            soft_bytes: demand.memory_bytes().max(MIN_MEMORY_BYTES),
            hard_bytes: demand.memory_limit_bytes().map(|bytes| bytes.max(MIN_MEMORY_BYTES)),
        }
    }

    fn add(&self, Container { tenant, id, cgroup, .. }: &Container) {
        self.leftovers.lock().add(tenant, id, cgroup.clone());
    }

    /// Returns the OOM score adjustment of a running container with this hard limit.
    fn score(&self, container: &Container, limit: Option<u64>, rank: Option<MemoryRank>) -> u32 {
        let requested = container.demand.memory_bytes().max(MIN_MEMORY_BYTES);
        if container.cgroup.is_revocable() || self.may_hold_leftovers(container) {
            return OOM_SCORE_ADJ_MAX;
        }
        if limit.is_some_and(|limit| limit <= requested) {
            return 0;
        }

        // The kernel adds the size of a process, in thousandths of the machine. With half the usual
        // score, the sum for a process within its request stays below the highest rank.
        let usual = oom_score_adj(requested, machine_bytes());
        match rank {
            None => usual,
            Some(MemoryRank::Within) => usual / 2,
            Some(MemoryRank::Above) => usual * 3 / 4,
            Some(MemoryRank::FarthestAbove) => OOM_SCORE_ADJ_MAX - 1,
        }
    }

    /// Returns whether ended containers of this container's tenant have left more shared memory
    /// allocated than is tolerated. If so, this container is suspected of keeping that memory
    /// alive.
    fn may_hold_leftovers(&self, Container { tenant, cgroup, .. }: &Container) -> bool {
        self.leftovers.lock().is_over_limit(tenant) && {
            let total = cgroup.total_shared_memory().unwrap_or(u64::MAX);
            let mut leftovers = self.leftovers.lock();
            leftovers.cap(tenant, total);
            leftovers.is_over_limit(tenant)
        }
    }
}

#[async_trait]
impl Isolator for MemoryIsolator {
    fn name(&self) -> &'static str {
        "memory"
    }

    fn controllers(&self) -> &'static [Controller] {
        &[Controller::Memory]
    }

    /// Raises the OOM score of a container whose memory limit exceeds its requested memory, because
    /// the master may allocate the difference to other tasks.
    fn prepare(&self, demand: &ContainerDemand, plan: &mut IsolationPlan) -> Result<(), BoxError> {
        let requested = demand.memory_bytes();
        if Self::limits(demand).hard_bytes.is_none_or(|limit| limit > requested) {
            plan.process.oom_score_adj = oom_score_adj(requested, machine_bytes());
        }
        Ok(())
    }

    async fn isolate(
        &self,
        container: &Container,
        plan: &mut IsolationPlan,
    ) -> Result<(), BoxError> {
        self.add(container);
        if container.cgroup.is_revocable() || self.may_hold_leftovers(container) {
            plan.process.oom_score_adj = OOM_SCORE_ADJ_MAX;
        }
        Ok(container.cgroup.set_memory(&Self::limits(&container.demand))?)
    }

    fn watch(&self, container: &Container) -> Result<Option<Breach>, BoxError> {
        let mut oom_watch = container.cgroup.watch_oom()?;
        let cgroup = container.cgroup.clone();
        Ok(Some(Box::pin(async move {
            oom_watch.next().await?;
            // This may block briefly to read the statistics and the kernel's log, which is
            // acceptable because OOM kills are rare.
            let report = cgroup.oom_report()?;
            Ok(limitation(&report))
        })))
    }

    fn breached(&self, container: &Container) -> Result<Option<Limitation>, BoxError> {
        if container.cgroup.oom_kills()? == 0 {
            return Ok(None);
        }
        let report = container.cgroup.oom_report()?;
        Ok(Some(limitation(&report)))
    }

    fn shrink(&self, container: &Container) -> Result<(), BoxError> {
        Ok(container.cgroup.shrink_memory(&Self::limits(&container.demand))?)
    }

    /// Applies the container's new memory limits. A lowered hard limit stays above the current
    /// usage, because an executor may not have freed the memory of its last task yet.
    ///
    /// While the hard limit exceeds the requested memory, the container gets a higher OOM score,
    /// because the master may allocate the difference to other tasks.
    async fn update(&self, container: &Container) -> Result<(), BoxError> {
        let Container { demand, cgroup, .. } = container;
        let mut limits = Self::limits(demand);
        let current_limit = cgroup.memory_limit()?;
        limits.hard_bytes = match (limits.hard_bytes, current_limit) {
            (Some(wanted), Some(current_limit)) if wanted < current_limit => {
                let in_use = cgroup.memory_in_use()?;
                Some(wanted.max(current_limit.min(in_use + SPARE_BYTES)))
            }
            (Some(wanted), Some(_)) => Some(wanted),
            _ => None,
        };

        let result = cgroup.set_memory(&limits);
        if result.is_err() && limits.hard_bytes < current_limit {
            // Lowering the hard limit failed: usage has grown since it was read, and the kernel
            // rejects a limit below the usage. Keep the current hard limit.
            limits.hard_bytes = current_limit;
            cgroup.set_memory(&limits)?;
        } else {
            result?;
        }

        set_oom_score(cgroup, self.score(container, limits.hard_bytes, None));
        Ok(())
    }

    fn rank(&self, container: &Container, rank: Option<MemoryRank>) {
        // The limit is read from the cgroup, because the demand of a recovered container lacks it.
        if let Ok(limit_bytes) = container.cgroup.memory_limit() {
            set_oom_score(&container.cgroup, self.score(container, limit_bytes, rank));
        }
    }

    fn usage(&self, container: &Container, usage: &mut Usage) -> Result<(), BoxError> {
        Ok(container.cgroup.read_memory(usage)?)
    }

    async fn recover(&self, containers: &[Arc<Container>]) -> Result<(), BoxError> {
        for container in containers {
            self.add(container);
        }
        Ok(())
    }

    /// Records the shared memory that outlives the container. If its tenant has left too much, the
    /// tenant's other containers become the first victims of the OOM killer.
    async fn cleanup(&self, container: &Container) -> Result<(), BoxError> {
        let Container { tenant, id, cgroup, .. } = container;
        // A launch that failed early may have no memory cgroup.
        let bytes = cgroup.shared_memory().unwrap_or(0);
        self.leftovers.lock().remove(tenant, id, bytes);
        if bytes == 0 || !self.may_hold_leftovers(container) {
            return Ok(());
        }

        let suspects = self.leftovers.lock().take_suspects(tenant);
        if !suspects.is_empty() {
            tracing::warn!(
                principal = %tenant.principal,
                role = %tenant.role,
                containers = suspects.len(),
                "ended tasks left shared memory behind; the other tasks of their principal and role \
                 will be killed first if the machine runs out of memory"
            );
        }
        for cgroup in &suspects {
            set_oom_score(cgroup, OOM_SCORE_ADJ_MAX);
        }
        Ok(())
    }
}

/// Sets the OOM score of a container. A failure is only logged, because a wrong score is no reason
/// to fail a container.
fn set_oom_score(cgroup: &ContainerCgroup, score: u32) {
    if let Err(error) = cgroup.set_oom_score(score) {
        tracing::warn!(container = cgroup.id(), %error, "could not set the OOM score of a container");
    }
}

/// Returns the machine's memory in bytes, or 0 if unknown.
fn machine_bytes() -> u64 {
    static BYTES: LazyLock<u64> = LazyLock::new(|| {
        let meminfo = std::fs::read_to_string("/proc/meminfo").ok();
        meminfo.and_then(|meminfo| memory_mb(&meminfo)).unwrap_or(0) << 20
    });
    *BYTES
}

/// Computes a container's `oom_score_adj`: the less memory it requests, the sooner the OOM killer
/// chooses it. The formula is that of Mesos (`MemorySubsystemProcess`) and Kubernetes ("burstable"
/// pods). As in Kubernetes, the result stays within 2 to 999: above protected processes, and below
/// the processes to kill first (1000).
fn oom_score_adj(requested_bytes: u64, machine_bytes: u64) -> u32 {
    let per_mille = requested_bytes.saturating_mul(1000) / machine_bytes.max(1);
    u32::try_from(1000_u64.saturating_sub(per_mille)).unwrap_or(0).clamp(2, 999)
}

fn limitation(report: &OomReport) -> Limitation {
    let used = v1::Resource {
        name: "mem".to_owned(),
        r#type: v1::value::Type::Scalar as i32,
        scalar: Some(v1::value::Scalar { value: (report.peak_bytes >> 20) as f64 }),
        ..Default::default()
    };
    Limitation {
        reason: v1::task_status::Reason::ContainerLimitationMemory,
        message: report.to_string(),
        resources: vec![used],
        memory_limit_bytes: report.limit_bytes,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use mezzo_types::Resources;

    use super::*;

    #[test]
    fn raises_oom_score_of_burstable_containers() {
        let score = |resources: &str, limit: Option<f64>| {
            let limits = limit.map(|value| ("mem".to_owned(), v1::value::Scalar { value }));
            let resources = Resources::parse(resources, "*").expect("valid");
            let demand =
                ContainerDemand::new(resources, &BTreeMap::from_iter(limits)).expect("valid");
            let mut plan = IsolationPlan::default();
            MemoryIsolator::default()
                .prepare(&demand, &mut plan)
                .expect("the plan should be prepared");
            plan.process.oom_score_adj
        };

        assert_eq!(score("cpus:1;mem:64", None), 0);
        assert!(score("cpus:1;mem:64", Some(f64::INFINITY)) > 900);
        // A container that requests no memory is scored as if it had requested the minimum.
        assert_eq!(score("disk:1", None), 999);
        assert_eq!(oom_score_adj(1 << 30, 4 << 30), 750);
        assert_eq!(oom_score_adj(8 << 30, 4 << 30), 2);
    }
}
