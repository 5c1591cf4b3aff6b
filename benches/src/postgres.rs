//! `postgres`: the package `postgres` with its default settings, on a joined cluster.
//!
//! - `failover`: the time until an app writes again after the primary's power loss.
//! - `throughput`: pgbench, compared with the same Patroni started by hand.

pub mod failover;
pub mod throughput;

use anyhow::Result;
use mezzo_tests_harness::{JoinedServiceCluster, PostgresTools, ServiceTestbed};

/// Each agent has a member of etcd, and two agents have a server.
const AGENT_COUNT: usize = 3;

/// Creates the service `db`, and waits until it is ready.
fn create(cluster: &JoinedServiceCluster) -> Result<()> {
    let software = PostgresTools::software_flags(cluster);
    cluster.mezzo(&format!("service create postgres --name db {software}"))?;
    cluster.wait_until_ready("db").map(drop)
}
