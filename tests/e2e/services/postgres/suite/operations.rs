//! Changes of a running service.

use anyhow::Result;
use mezzo_tests_harness::ServiceTestbed;

use crate::enrollment::assert_contains;
use crate::services::postgres::{create_and_write, query, start};
use crate::services::{faults, leader, nodes, text, waits_because};

#[test]
fn single_server_grows_to_three_and_back() -> Result<()> {
    let cluster = start(3)?;
    let mut ledger = create_and_write(&cluster, "--set servers=1")?;
    assert_eq!(nodes(&cluster.status("db")?, "etcd").len(), 0);

    let refusal = cluster.mezzo("service update db --set version=18").unwrap_err();
    assert_contains(&refusal.to_string(), "pg_dump");

    let buffers = query(&cluster, "db", "SHOW shared_buffers")?;
    ledger.operate(&cluster, "update db --set memory=512 --set disk=1536")?;
    assert_ne!(query(&cluster, "db", "SHOW shared_buffers")?, buffers);

    ledger.operate(&cluster, "update db --set servers=3")?;
    let status = cluster.status("db")?;
    assert_eq!(nodes(&status, "etcd").len(), 3);
    faults::kill(&cluster, &mut ledger, &[leader(&status, "server")])?;

    let primary = leader(&cluster.status("db")?, "server");
    ledger.operate(&cluster, &format!("node remove db {}", text(&primary["name"])))?;
    ledger.operate(&cluster, "update db --set servers=1")?;
    let status = cluster.status("db")?;
    assert_eq!((nodes(&status, "server").len(), nodes(&status, "etcd").len()), (1, 0));
    ledger.verify(&cluster)
}

#[test]
fn replacements_wait_at_gates_and_keep_commits() -> Result<()> {
    let cluster = start(4)?;
    let mut ledger = create_and_write(&cluster, "")?;

    // Two of three members are the least that etcd needs.
    ledger.operate(&cluster, "node stop db etcd-1")?;
    cluster.mezzo("service node replace db etcd-0")?;
    cluster.wait_for("db", |status| waits_because(status, "etcd-1"))?;
    ledger.operate(&cluster, "node start db etcd-1")?;
    for member in ["etcd-1", "etcd-2"] {
        ledger.operate(&cluster, &format!("node replace db {member}"))?;
    }

    // The primary has the only current copy while its replica is stopped.
    let servers = nodes(&cluster.status("db")?, "server");
    let (primary, replica) = if servers[0]["leader"] == true { (0, 1) } else { (1, 0) };
    let [primary, replica] = [primary, replica].map(|index| text(&servers[index]["name"]));
    ledger.operate(&cluster, &format!("node stop db {replica}"))?;
    cluster.mezzo(&format!("service node replace db {primary}"))?;
    cluster.wait_for("db", |status| waits_because(status, "replica"))?;
    ledger.operate(&cluster, &format!("node start db {replica}"))?;

    // The failover needs the new members of etcd, and the new server's copy.
    let status = cluster.status("db")?;
    assert_eq!(leader(&status, "server")["name"], replica);
    faults::partition_leader(&cluster, &mut ledger, "server")?;
    ledger.verify(&cluster)
}
