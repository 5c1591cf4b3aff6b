//! The package `kafka`, with confluent-kafka as the client.
//!
//! Untested are upgrades, power loss and large amounts of data.
//!
//! # Behaviour of the package
//! - A broker stops only if each of its partitions keeps `min.insync.replicas`. A partition without
//!   a spare replica needs all its other replicas in sync, and rejects writes during the stop.
//! - A replacement also needs each partition in sync on another broker. A removal needs enough
//!   brokers for each replication factor, and must fill no volume beyond 90%.
//! - A controller stops only if a majority remains in sync. A single controller can restart, but
//!   cannot be replaced or drained.
//! - After a start, the plan waits until the broker has caught up, and makes it the leader of its
//!   partitions again.
//! - A rebalance puts each partition into as many racks as possible. It then evens out the numbers
//!   of replicas and leaders, regardless of their sizes.
//! - Scaling removes the broker with the highest id, once the data would have fit on the other
//!   brokers at three quarters of `autoscale_percent` for `autoscale_delay`. Any change of the
//!   brokers restarts that time. The first broker's output `spare_broker` says why none is removed.
//! - Clients from before TLS can continue unencrypted on the port `peer` until they restart.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{Mirror, ServiceCluster, ServiceOptions, ServiceTestbed, output, python};
use serde_json::Value;

use super::ledger::Ledger;
use super::{certificates, faults, leader, nodes, waits_because};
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

/// Starts two brokers on one agent.
fn start_small(flags: &str) -> Result<(ServiceCluster, Ledger)> {
    let options = ServiceOptions { agents: 1, packages: vec!["kafka"], ..Default::default() };
    let cluster = ServiceCluster::start(options)?;
    cluster.create("kafka", "events", &format!("--set brokers=2 {flags}"))?;
    let ledger = Ledger::start(&cluster, "events", &interpreter()?, CLIENT)?;
    Ok((cluster, ledger))
}

/// Returns whether the first broker answers the request ApiVersions without TLS.
fn answers_plain_text(cluster: &ServiceCluster) -> Result<bool> {
    let port = &nodes(&cluster.status("events")?, "broker")[0]["ports"]["kafka"];
    let mut stream = TcpStream::connect(format!("127.0.0.1:{port}"))?;
    stream.write_all(b"\0\0\0\x0a\0\x12\0\0ping\0\0")?;
    let mut header = [0; 8];
    Ok(stream.read_exact(&mut header).is_ok() && header.ends_with(b"ping"))
}

/// Runs the plan `autoscale` without waiting for its schedule, and returns the brokers.
fn autoscale(cluster: &ServiceCluster, ledger: &mut Ledger, flags: &str) -> Result<Vec<Value>> {
    cluster.mezzo(&format!("service update events {flags}"))?;
    ledger.operate(cluster, "run events autoscale")?;
    Ok(nodes(&cluster.status("events")?, "broker"))
}

/// Returns the id and the rack of each replica, for each partition of the client's topic.
fn partitions(endpoints: &str) -> Result<Vec<Vec<(u32, String)>>> {
    let output =
        output(Command::new(interpreter()?).args(["-B", CLIENT, endpoints]).current_dir(SCRIPTS))?;
    ensure!(output.status.success(), "the client failed: {output:?}");
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// Checks that the topic uses exactly the `brokers`, and that each partition is in as many racks as
/// possible.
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

/// Returns the directory in `/proc` of the thread with which the first broker follows the
/// controllers.
fn raft_thread(cluster: &ServiceCluster, status: &Value) -> Option<PathBuf> {
    let pids = cluster.processes(nodes(status, "broker").first()?).ok()?;
    let threads = pids.into_iter().flat_map(|pid| fs::read_dir(format!("/proc/{pid}/task")));
    let mut paths = threads.flatten().flatten().map(|thread| thread.path());
    paths.find(|path| fs::read(path.join("comm")).is_ok_and(|name| name == b"kafka-0-raft-io\n"))
}

mod suite {
    use super::*;

    #[test]
    fn runs_on_mezzo_dev() -> Result<()> {
        let mirror = Mirror::serve(&Mirror::download(&["kafka"])?, [127, 0, 0, 1].into())?;
        let directory = tempfile::tempdir()?;
        fs::set_permissions(directory.path(), Permissions::from_mode(0o755))?;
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
    fn broker_is_idle_while_it_waits_for_a_controller() -> Result<()> {
        let options = ServiceOptions { agents: 1, packages: vec!["kafka"], ..Default::default() };
        let cluster = ServiceCluster::start(options)?;
        cluster.mezzo(&format!(
            "service create {} --profile dev --set runtime=host --set mirror={} --set brokers=1 --set replicas=1 \
             --set settings=controller.quorum.bootstrap.servers=127.0.0.1:1",
            Mirror::packages().join("kafka").display(),
            cluster.mirror.url()
        ))?;
        let status = cluster.wait_for("kafka", |status| raft_thread(&cluster, status).is_some())?;
        let thread = raft_thread(&cluster, &status).context("the broker has exited")?;

        // The broker logs this text ten times a second.
        cluster.wait_for("kafka", |_| {
            let log = fs::read_to_string(thread.join("cwd/stdout")).unwrap_or_default();
            log.matches("still catching up").count() >= 150
        })?;
        let statistics = fs::read_to_string(thread.join("schedstat"))?;
        let (cpu_ns, _) = statistics.split_once(' ').context("invalid schedstat")?;
        let cpu_time = Duration::from_nanos(cpu_ns.parse()?);
        assert!(cpu_time < Duration::from_secs(2), "{cpu_time:?}");
        Ok(())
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
    fn shrinks_only_if_the_data_fits() -> Result<()> {
        let (cluster, mut ledger) = start_small("--set replicas=1 --set autoscale_max=2")?;
        ledger.operate(&cluster, "run events rebalance --set replicas=2")?;
        for (flags, reason) in [
            ("--set autoscale_min=1", "of 1440 minutes"),
            ("--set autoscale_delay=1 --set autoscale_percent=2", "the limit is 1 %"),
            ("--set autoscale_percent=70", "needs 2 brokers"),
        ] {
            let brokers = autoscale(&cluster, &mut ledger, flags)?;
            assert_eq!(brokers.len(), 2);
            assert!(brokers[0]["outputs"].to_string().contains(reason), "{brokers:?}");
        }

        // High usage resets the count of checks, so the next check asks Kafka again.
        autoscale(&cluster, &mut ledger, "--set autoscale_percent=2")?;
        ledger.operate(&cluster, "run events rebalance --set replicas=1")?;
        cluster.mezzo("service update events --set autoscale_percent=70")?;
        cluster.wait_for("events", |status| nodes(status, "broker").len() == 1)?;
        ledger.progress(&cluster)?;
        ledger.verify(&cluster)
    }

    #[test]
    fn changes_the_password_and_turns_tls_on() -> Result<()> {
        let (cluster, mut ledger) =
            start_small("--set replicas=2 --set certificate_for=addresses")?;
        let old = cluster.endpoints("events")?.to_string();
        ledger.operate(&cluster, "update events --generate password")?;
        partitions(&old)?;
        partitions(&cluster.endpoints("events")?.to_string())?;
        ledger.operate(&cluster, "update events --retire password")?;
        let error = partitions(&old).unwrap_err().to_string();
        assert!(error.contains("Invalid username or password"), "{error}");

        // The restarts also make the running peers log in with the new password.
        assert!(answers_plain_text(&cluster)?);
        certificates::store(&cluster, "events")?;
        ledger.operate(&cluster, "update events --set certificate=tls")?;
        assert!(!answers_plain_text(&cluster)?);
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
            let before = nodes(&before, kind);
            let after = nodes(&cluster.status("events")?, kind);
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
