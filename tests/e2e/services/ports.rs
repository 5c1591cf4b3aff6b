//! The ports of services on a joined cluster.

use anyhow::Result;
use mezzo_tests_harness::{JoinedServiceCluster, ServiceTestbed};

use crate::enrollment::assert_contains;

#[test]
fn port_that_no_agent_offers_is_refused_at_once() -> Result<()> {
    let cluster = JoinedServiceCluster::start(1, &[])?;

    let create = ["service", "create", "mysql", "--name", "db", "--set", "port=3306"];
    let refusal = cluster.laptop.error_of(&create)?;
    assert_contains(&refusal, "has only the ports [31000-32000]");
    assert_contains(&refusal, "--set port=same");

    for package in ["mysql", "cassandra"] {
        cluster.mezzo(&format!("service create {package} --dry-run"))?;
    }
    Ok(())
}
