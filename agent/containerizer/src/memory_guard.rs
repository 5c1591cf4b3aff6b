//! Directs the OOM killer to the containers above their requests while memory is short.
//!
//! The kernel kills the process with the highest sum of size and score. The score of the launch
//! thus finds one large process, but not a container with many small processes or a full tmpfs. The
//! guard compares whole containers. It only changes scores, and never kills.
//!
//! The order is: revocable containers, the container that is farthest above its request, the other
//! containers, and the daemons. All memory counts except caches. A limit on `--cgroups-root`, or on
//! a cgroup above it, counts like the size of the machine. If memory runs out between two
//! measurements, the scores of the launch decide.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use mezzo_types::{ContainerId, ProblemKind};

use crate::cgroups::MIN_MEMORY_BYTES;
use crate::host::memory::MemoryPool;
use crate::isolators::MemoryRank;
use crate::shared::Shared;
use crate::{Container, blocking};

/// Memory is short when less than a tenth is available, and less than this amount.
const SHORTAGE_BYTES_MAX: u64 = 2 << 30;

/// The kernel reports a shortage only after it has begun to stall tasks, so the guard measures. It
/// sleeps for as long as tasks that allocate at this rate would need to cause a shortage.
const GROWTH_BYTES_PER_SECOND: f64 = 2e9;
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(5);

const REMEDY: &str = "reserve more memory for the tasks above their reservation, limit them, or \
                      move them; `mezzo status` names them";

#[derive(Default)]
struct MemoryGuard {
    is_short: bool,
    ranks: HashMap<ContainerId, MemoryRank>,
}

/// Runs until the agent stops.
pub(crate) async fn watch(shared: Arc<Shared>) {
    // An earlier run of the agent may have ended during a shortage. The first check replaces any
    // rank that the recovered containers still have.
    let recovered = shared.containers.running().into_iter();
    let ranks = recovered.map(|container| (container.id.clone(), MemoryRank::FarthestAbove));
    let mut guard = MemoryGuard { is_short: false, ranks: ranks.collect() };
    let mut pause = PAUSE_MIN;
    loop {
        tokio::time::sleep(pause).await;
        let containers = shared.containers.running();
        if containers.is_empty() && !guard.is_short {
            pause = PAUSE_MAX;
            continue;
        }

        let shared = Arc::clone(&shared);
        let check = blocking::spawn(move || (guard.check(&shared, &containers), guard));
        let Ok(checked) = check.await else { return };
        (pause, guard) = checked;
    }
}

impl MemoryGuard {
    /// Returns the time until the next check. Blocks.
    fn check(&mut self, shared: &Shared, containers: &[Arc<Container>]) -> Duration {
        let pools = shared.cgroups.memory_pools().into_iter().chain(MemoryPool::of_machine());
        let margin_bytes = pools.map(|pool| self.margin_bytes(pool)).min().unwrap_or(u64::MAX);
        self.is_short = margin_bytes == 0;

        let mut ranks = HashMap::new();
        if self.is_short {
            ranks = rank(containers.iter().filter_map(|container| excess(container)).collect());
        }
        for container in containers {
            let new = ranks.get(&container.id);
            // A resize resets the score, so the rank that matters most is always written.
            if new != self.ranks.get(&container.id) || new == Some(&MemoryRank::FarthestAbove) {
                shared.isolators.rank(container, new.copied());
            }
        }

        // The problem lasts as long as the shortage, even if a task hovers around its request.
        if !self.is_short {
            shared.problems.set(ProblemKind::Memory, None);
        } else if !ranks.is_empty() {
            shared.problems.set(ProblemKind::Memory, Some(REMEDY.to_owned()));
        }
        self.ranks = ranks;

        let seconds = margin_bytes as f64 / GROWTH_BYTES_PER_SECOND;
        Duration::from_secs_f64(seconds).clamp(PAUSE_MIN, PAUSE_MAX)
    }

    /// Returns the bytes that can be used before a shortage. Its end needs half as much again.
    fn margin_bytes(&self, pool: MemoryPool) -> u64 {
        let beginning = (pool.total_bytes / 10).min(SHORTAGE_BYTES_MAX);
        let threshold = if self.is_short { beginning * 3 / 2 } else { beginning };
        pool.available_bytes.saturating_sub(threshold)
    }
}

/// Returns a container's bytes beyond its request, or `None` if they cannot be measured.
fn excess(container: &Container) -> Option<(ContainerId, u64)> {
    let requested = container.demand.memory_bytes().max(MIN_MEMORY_BYTES);
    let used = container.cgroup.unreclaimable_memory().ok()?;
    Some((container.id.clone(), used.saturating_sub(requested)))
}

/// Returns no ranks if all containers are within their requests.
fn rank(excesses: Vec<(ContainerId, u64)>) -> HashMap<ContainerId, MemoryRank> {
    let largest = excesses.iter().map(|(_, bytes)| *bytes).max().unwrap_or(0);
    if largest == 0 {
        return HashMap::new();
    }

    let rank_of = |bytes| match bytes {
        0 => MemoryRank::Within,
        _ if bytes == largest => MemoryRank::FarthestAbove,
        _ => MemoryRank::Above,
    };
    excesses.into_iter().map(|(id, bytes)| (id, rank_of(bytes))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranks_containers_only_if_some_exceed_their_requests() {
        let ranks = rank(vec![("a".into(), 0), ("b".into(), 9), ("c".into(), 1)]);
        assert_eq!(
            ["a", "b", "c"].map(|id| ranks[&ContainerId::from(id)]),
            [MemoryRank::Within, MemoryRank::FarthestAbove, MemoryRank::Above]
        );
        assert!(rank(vec![("a".into(), 0)]).is_empty());
    }

    #[test]
    fn shortage_ends_later_than_it_begins() {
        let pool = MemoryPool { total_bytes: 1000, available_bytes: 120 };
        assert_eq!(MemoryGuard::default().margin_bytes(pool), 20);
        assert_eq!(MemoryGuard { is_short: true, ..MemoryGuard::default() }.margin_bytes(pool), 0);
    }
}
