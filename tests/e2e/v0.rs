//! The v0 protocol, spoken by the tests themselves. The suite `drivers` runs real drivers.

mod executors;
mod peer;
mod scheduler;
mod schedulers;
mod security;

use mezzo_tests_harness::{Cluster, Daemon};

fn until_logged(cluster: &mut Cluster, daemon: Daemon, text: &str) -> anyhow::Result<()> {
    cluster.wait(text, |cluster| (cluster.count_log_lines(daemon, text) > 0).then_some(()))
}

/// Waits until the master's `/state` has `expected` at the JSON pointer `path`.
pub(crate) fn until_state(
    cluster: &mut Cluster,
    path: &str,
    expected: serde_json::Value,
) -> anyhow::Result<()> {
    cluster.wait(&format!("{path} to be {expected}"), |cluster| {
        let state: serde_json::Value =
            cluster.get(cluster.address(), "/state").ok()?.parse().ok()?;
        (*state.pointer(path)? == expected).then_some(())
    })
}
