//! The memory of idle daemons.

use anyhow::Result;
use mezzo_tests_harness::{Cluster, Options};

/// Half of the memory that an agent frees after it has parsed the kernel's type information.
const MARGIN_KIB: u64 = 7 << 10;

/// Returns the anonymous resident memory of a process.
pub(crate) fn heap_kib(pid: i32) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    status.split_once("RssAnon:")?.1.split_whitespace().next()?.parse().ok()
}

#[test]
fn idle_agent_releases_the_memory_of_its_start() -> Result<()> {
    // The daemons inherit this setting. Huge pages would round their heaps up by more than the
    // margin.
    nix::sys::prctl::set_thp_disable(true)?;
    let mut cluster = Cluster::start(Options::default())?;
    cluster.wait("the agent's heap to shrink to the size of the master's heap", |cluster| {
        let agent_kib = heap_kib(cluster.agent_pid()?)?;
        let master_kib = heap_kib(cluster.master_pid()?)?;
        (agent_kib < master_kib + MARGIN_KIB).then_some(())
    })
}
