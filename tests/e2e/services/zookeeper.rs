//! The package `zookeeper`, with kazoo as the client.

use std::path::Path;

use anyhow::Result;
use mezzo_tests_harness::{ServiceCluster, ServiceOptions, python};

use super::faults;
use super::ledger::Ledger;

fn start(agents: usize) -> Result<(ServiceCluster, Ledger)> {
    let install = Path::new(env!("CARGO_MANIFEST_DIR")).join("zookeeper/install.sh");
    let python = python("kazoo-2.11.0", &install)?;
    let packages = vec!["zookeeper"];
    let cluster = ServiceCluster::start(ServiceOptions {
        agents,
        separate_hosts: agents > 1,
        packages,
        ..Default::default()
    })?;
    cluster.create("zookeeper", "zk", "--set servers=3")?;
    let ledger = Ledger::start(&cluster, "zk", &python, "zookeeper_client.py")?;
    Ok((cluster, ledger))
}

#[test]
fn update_survives_a_crash_of_the_scheduler() -> Result<()> {
    let (mut cluster, mut ledger) = start(1)?;
    faults::kill_scheduler_during_update(&mut cluster, &mut ledger, "server", "heap=40")?;
    assert_eq!(cluster.mirror.requests("zookeeper-jute")?, 1);
    ledger.verify(&cluster)
}

mod suite {
    use super::*;

    #[test]
    fn keeps_acknowledged_writes() -> Result<()> {
        let (mut cluster, mut ledger) = start(5)?;
        ledger.operate(&cluster, "node replace zk server-2")?;
        faults::survive_all(&mut cluster, &mut ledger, "server", "heap=40")?;
        ledger.verify(&cluster)
    }
}
