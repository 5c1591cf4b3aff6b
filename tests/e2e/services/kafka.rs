//! The package `kafka`, with confluent-kafka as the client.

use std::collections::BTreeSet;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use mezzo_tests_harness::{Mirror, ServiceCluster, ServiceOptions, output, python};

use super::ledger::Ledger;
use super::{faults, leader, nodes, waits_because};
use crate::apps::dev::{Dev, mezzo};
use crate::images::succeeded;

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/services");
const CLIENT: &str = "kafka_client.py";

fn interpreter() -> Result<PathBuf> {
    python("confluent-kafka", &Path::new(SCRIPTS).join("kafka_install.sh"))
}

fn start(flags: &str) -> Result<(ServiceCluster, Ledger)> {
    let python = interpreter()?;
    let cluster = ServiceCluster::start(ServiceOptions {
        agents: 5,
        separate_hosts: true,
        packages: vec!["kafka"],
        ..Default::default()
    })?;
    cluster.create("kafka", "events", flags)?;
    let ledger = Ledger::start(&cluster, "events", &python, CLIENT)?;
    Ok((cluster, ledger))
}

/// Returns the id and the rack of each replica, for each partition of the client's topic.
fn partitions(endpoints: &str) -> Result<Vec<Vec<(u32, String)>>> {
    let output =
        output(Command::new(interpreter()?).args(["-B", CLIENT, endpoints]).current_dir(SCRIPTS))?;
    ensure!(output.status.success(), "the client failed: {output:?}");
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// Checks that the topic uses exactly the `brokers`, and that each partition is in as many racks as possible.
fn assert_placement(cluster: &ServiceCluster, brokers: &[u32], replicas: usize) -> Result<()> {
    let endpoints = cluster.endpoints("events")?.to_string();
    let partitions = cluster.as_client(|| partitions(&endpoints))?;
    let (ids, racks): (BTreeSet<u32>, BTreeSet<String>) = partitions.concat().into_iter().unzip();
    assert_eq!(Vec::from_iter(ids), brokers);
    assert!(racks.len() > 1, "{racks:?}");
    for partition in &partitions {
        let used = BTreeSet::from_iter(partition.iter().map(|(_, rack)| rack));
        assert_eq!(
            (partition.len(), used.len()),
            (replicas, replicas.min(racks.len())),
            "{partitions:?}"
        );
    }
    Ok(())
}

mod suite {
    use super::*;

    #[test]
    fn runs_on_mezzo_dev() -> Result<()> {
        let mirror = Mirror::serve(&Mirror::download(&["kafka"])?, [127, 0, 0, 1].into())?;
        let directory = tempfile::tempdir()?;
        std::fs::set_permissions(directory.path(), Permissions::from_mode(0o755))?;
        let _dev = Dev::start(&directory.path().join("data"));
        let run = |line: &str| {
            output(&mut mezzo(&Vec::from_iter(line.split(' ')))).map(|output| succeeded(&output))
        };
        let create = "service create kafka --name events --set brokers=3 --wait";
        run(&format!("{create} --profile dev --set runtime=host --set mirror={}", mirror.url()))?;
        assert_eq!(mirror.requests("kafka-clients")?, 1);

        let masked = run("service endpoints events --output json")?;
        let error = partitions(&masked).unwrap_err().to_string();
        assert!(error.contains("Invalid username or password"), "{error}");
        assert_eq!(
            partitions(&run("service endpoints events --secrets --output json")?)?[0].len(),
            3
        );

        // Brokers whose controller has stopped before them would exceed the command's timeout.
        run("service delete events --data --wait").map(drop)
    }

    #[test]
    fn scales_and_moves_replicas() -> Result<()> {
        let (cluster, mut ledger) = start("")?;
        ledger.operate(&cluster, "update events --set port=9093")?;
        ledger.operate(&cluster, "node add events broker 1000..1000")?;
        ledger.operate(&cluster, "run events rebalance --set topics=records --set replicas=4")?;
        assert_placement(&cluster, &[0, 1, 2, 1000], 4)?;

        cluster.mezzo("service node remove events broker-1")?;
        cluster.wait_for("events", |status| waits_because(status, "needs 4 brokers"))?;
        ledger.operate(&cluster, "run events rebalance --set replicas=3")?;
        assert_placement(&cluster, &[0, 2, 1000], 3)?;

        cluster.mezzo("service update events --set autoscale_max=4 --set autoscale_percent=1")?;
        cluster.wait_for("events", |status| {
            status["state"] == "ready" && nodes(status, "broker").len() == 4
        })?;
        assert_placement(&cluster, &[0, 2, 1000, 1001], 3)?;
        ledger.operate(&cluster, "run events rebalance --set brokers=0,2,1001")?;
        assert_placement(&cluster, &[0, 2, 1001], 3)?;
        ledger.verify(&cluster)
    }

    #[test]
    fn stops_and_replaces_nodes_safely() -> Result<()> {
        let (cluster, mut ledger) = start("--set controllers=3")?;
        for (kind, change, reason) in [
            (
                "broker",
                "update events broker-1 --set settings=num.io.threads=3",
                "in-sync replicas",
            ),
            ("controller", "replace events controller-1", "majority"),
        ] {
            ledger.operate(&cluster, &format!("node stop events {kind}-0"))?;
            cluster.mezzo(&format!("service node {change}"))?;
            let before = cluster.wait_for("events", |status| waits_because(status, reason))?;
            ledger.operate(&cluster, &format!("node start events {kind}-0"))?;
            let (before, after) = (nodes(&before, kind), nodes(&cluster.status("events")?, kind));
            assert_ne!(before[1]["task"], after[1]["task"]);
            assert_eq!(before[2]["task"], after[2]["task"]);
        }
        ledger.operate(&cluster, "node replace events broker-2")?;

        let first = leader(&cluster.status("events")?, "controller");
        assert_eq!(first["leader"], true);
        faults::kill(&cluster, &mut ledger, &[first])?;
        let second = leader(&cluster.status("events")?, "controller");
        cluster.isolate(&second, true)?;
        cluster.wait_for("events", |status| {
            nodes(status, "controller")
                .iter()
                .any(|node| node["leader"] == true && node["name"] != second["name"])
        })?;
        ledger.progress(&cluster)?;
        cluster.isolate(&second, false)?;
        ledger.verify(&cluster)
    }

    #[test]
    fn keeps_acknowledged_writes() -> Result<()> {
        let (mut cluster, mut ledger) = start("--set controllers=3")?;
        faults::survive_all(&mut cluster, &mut ledger, "broker", "heap=144")?;
        ledger.verify(&cluster)
    }
}
