//! The package `zookeeper`, with kazoo as the client.

use std::path::Path;

use anyhow::Result;
use mezzo_tests_harness::{ServiceCluster, ServiceOptions, installed, python};

use super::faults;
use super::ledger::Ledger;

/// `images` is a directory with the image `java`. Without it, the servers use the host's Java.
fn start(agents: usize, images: Option<&Path>) -> Result<(ServiceCluster, Ledger)> {
    let install = Path::new(env!("CARGO_MANIFEST_DIR")).join("zookeeper/install.sh");
    let python = python("kazoo-2.11.0", &install)?;
    let packages = vec!["zookeeper"];
    let cluster = ServiceCluster::start(ServiceOptions {
        agents,
        separate_hosts: agents > 1,
        packages,
        agent_flags: Vec::from_iter(
            images.map(|path| format!("--docker-registry={}", path.display())),
        ),
        ..Default::default()
    })?;

    let runtime = if images.is_some() { "--set runtime=image --set image=java" } else { "" };
    cluster.create("zookeeper", "zk", &format!("--set servers=3 {runtime}"))?;
    let ledger = Ledger::start(&cluster, "zk", &python, "zookeeper_client.py")?;
    Ok((cluster, ledger))
}

#[test]
fn update_survives_a_crash_of_the_scheduler() -> Result<()> {
    let (mut cluster, mut ledger) = start(1, None)?;
    faults::kill_scheduler_during_update(&mut cluster, &mut ledger, "server", "heap=40")?;
    assert_eq!(cluster.mirror.requests("zookeeper-jute")?, 1);
    ledger.verify(&cluster)
}

mod suite {
    use super::*;

    #[test]
    fn keeps_acknowledged_writes() -> Result<()> {
        survive_faults(None)
    }

    #[test]
    fn keeps_acknowledged_writes_in_an_image() -> Result<()> {
        let build = Path::new(env!("CARGO_MANIFEST_DIR")).join("services/java_image.sh");
        survive_faults(Some(&installed("java-image", &build)?))
    }

    fn survive_faults(images: Option<&Path>) -> Result<()> {
        let (mut cluster, mut ledger) = start(5, images)?;
        ledger.operate(&cluster, "node replace zk server-2")?;
        faults::survive_all(&mut cluster, &mut ledger, "server", "heap=40")?;
        ledger.verify(&cluster)
    }
}
