//! The package `cassandra`, with cassandra-driver as the client.
//!
//! Untested are upgrades, a ring across two clusters, and the plan `resume`, which checks a joining
//! node every five minutes and continues a failed join.
//!
//! # Behaviour of the package
//! - A node stops only if every other node sees all remaining nodes as up and normal, and the nodes
//!   agree on the schema. A replacement waits if a keyspace has only one replica.
//! - A node that crashes during its removal joins again, and repeats the decommission. If it had
//!   already left, it lacks the latest writes until a repair.
//! - A node's rack is the attribute `rack` of its first agent, also after a replacement. The oldest
//!   three nodes are the seeds.
//! - In the service that creates the ring, `cassandra` has the superuser's password. A higher
//!   `credentials_validity` delays a new password by that time.
//! - Each data center has its own superuser, password, certificate and ports. `replicate` gives a
//!   keyspace as many replicas as it has elsewhere, at most one per node; `keyspaces` limits it.
//! - While a data center is cut off, both sides keep their logins, `LOCAL_QUORUM`, restarts and
//!   password changes. Repairs wait, and changes of roles with CQL fail.
//! - With a wrong `gossip_secret`, a node reports "Unable to gossip with any peers".
//! - A certificate needs an RSA or ECDSA key. `runtime=host` needs JDK 17 and `openssl`.

mod suite {
    use std::path::{Path, PathBuf};
    use std::process::Command;

    use anyhow::{Context, Result, ensure};
    use mezzo_tests_harness::{ServiceCluster, ServiceOptions, ServiceTestbed, output, python};
    use serde_json::Value;

    use crate::services::ledger::Ledger;
    use crate::services::{certificates, faults, nodes, run_on_schedule, waits_because};

    const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/services");
    const CLIENT: &str = "cassandra_client.py";
    /// The fixed port gives each node its own agent. Without hints, only a repair delivers missed
    /// writes.
    const DATACENTER: &str = "--set cql_port=9042 --set settings=hinted_handoff_enabled=false";

    fn interpreter() -> Result<PathBuf> {
        python("cassandra-driver", &Path::new(DIRECTORY).join("cassandra_install.sh"))
    }

    fn start() -> Result<(ServiceCluster, Ledger)> {
        start_with(5, "--set nodes=3")
    }

    fn start_with(agents: usize, flags: &str) -> Result<(ServiceCluster, Ledger)> {
        let python = interpreter()?;
        let cluster = ServiceCluster::start(ServiceOptions {
            agents,
            separate_hosts: agents > 1,
            packages: vec!["cassandra"],
            agent_flags: vec!["--ports-policy=enforce".to_owned()],
            ..Default::default()
        })?;
        cluster.create("cassandra", "ring", flags)?;
        let ledger = Ledger::start(&cluster, "ring", &python, CLIENT)?;
        Ok((cluster, ledger))
    }

    /// Logs in, and returns the sorted records of the endpoints' data center.
    fn read(cluster: &ServiceCluster, endpoints: &Value) -> Result<Vec<u64>> {
        let mut command = Command::new(interpreter()?);
        command.arg("-B").arg(Path::new(DIRECTORY).join(CLIENT)).arg(endpoints.to_string());
        command.env("TRUSTED_FILE", certificates::trusted_file(cluster));
        let result = cluster.as_client(|| output(&mut command))?;
        ensure!(result.status.success(), "{}", String::from_utf8_lossy(&result.stderr));
        Ok(serde_json::from_slice(&result.stdout)?)
    }

    fn records(cluster: &ServiceCluster, service: &str) -> Result<Vec<u64>> {
        read(cluster, &cluster.endpoints(service)?)
    }

    fn changed(endpoints: &Value, name: &str, value: &str) -> Value {
        let mut changed = endpoints.clone();
        changed["endpoints"][name] = value.into();
        changed
    }

    #[test]
    fn data_center_works_while_the_other_is_cut_off_or_deleted() -> Result<()> {
        let (cluster, mut ledger) = start_with(2, DATACENTER)?;
        let early = records(&cluster, "ring")?;
        let flags = format!("{DATACENTER} --set join=ring --set datacenter=west");
        let west = &nodes(&cluster.create("cassandra", "west", &flags)?, "server")[0];
        assert!(records(&cluster, "west")?.starts_with(&early));

        cluster.isolate(west, true)?;
        ledger.progress(&cluster)?;
        ledger.operate(&cluster, "update ring --generate password")?;
        // The restart needs a gate, and the client must log in again.
        ledger.operate(&cluster, "node restart ring server")?;
        ledger.verify(&cluster)?;

        cluster.isolate(west, false)?;
        let all = records(&cluster, "ring")?;
        cluster.wait_until_ready("west")?;
        assert_ne!(records(&cluster, "west")?, all);
        run_on_schedule(&cluster, "west", "repair")?;
        assert_eq!(records(&cluster, "west")?, all);

        cluster.mezzo("service update west --set join=")?;
        cluster.wait_until_ready("west")?;
        cluster.mezzo("service delete ring --data")?;
        cluster.wait_for("west", |_| cluster.status("ring").is_err())?;
        // A repair needs all replicas, so its success shows that the ring has forgotten them.
        for plan in ["forget --set datacenter=datacenter1", "repair"] {
            cluster.mezzo(&format!("service run west {plan}"))?;
            cluster.wait_until_ready("west")?;
        }
        assert_eq!(records(&cluster, "west")?, all);
        Ok(())
    }

    #[test]
    fn data_center_joins_by_seeds() -> Result<()> {
        let (cluster, ledger) = start_with(3, DATACENTER)?;
        assert_eq!(cluster.endpoints("ring")?["endpoints"]["gossip_secret"], "");

        cluster.mezzo("service update ring --set publish_secret=true")?;
        let ring = cluster.endpoints("ring")?;
        let mut flags =
            format!("{DATACENTER} --set datacenter=west --set nodes=2 --set keyspaces=");
        for name in ["join_seeds", "cluster_name", "gossip_secret"] {
            let value = ring["endpoints"][name].as_str().context(name)?;
            flags += &format!(" --set {name}={value}");
        }
        cluster.create("cassandra", "west", &flags)?;

        cluster.mezzo("service run west forget --set datacenter=datacenter1")?;
        cluster.wait_for("west", |status| waits_because(status, "ledger has replicas only in"))?;
        for line in ["plan cancel west", "update west --set keyspaces=ledger", "run west replicate"]
        {
            cluster.mezzo(&format!("service {line}"))?;
            cluster.wait_until_ready("west")?;
        }

        ledger.verify(&cluster)?;
        let all = read(&cluster, &ring)?;
        assert_eq!(records(&cluster, "west")?, all);

        // The gate counts the replicas and the nodes of its own data center.
        cluster.mezzo("service update west --set nodes=1")?;
        cluster.wait_for("west", |status| waits_because(status, "needs 2 nodes")).map(drop)
    }

    #[test]
    fn changes_the_password_and_requires_tls() -> Result<()> {
        let (cluster, mut ledger) = start_with(1, "")?;
        certificates::store(&cluster, "ring")?;
        ledger.operate(&cluster, "update ring --set certificate=tls")?;
        let old = cluster.endpoints("ring")?;
        assert!(read(&cluster, &changed(&old, "tls", "false")).is_err());

        ledger.operate(&cluster, r"update ring --set password=it's\new")?;
        let new = cluster.endpoints("ring")?;
        for user in ["cassandra", "cassandra_datacenter1"] {
            read(&cluster, &changed(&new, "user", user))?;
            let error = read(&cluster, &changed(&old, "user", user)).unwrap_err().to_string();
            assert!(error.contains("Bad credentials"), "{error}");
        }
        ledger.verify(&cluster)
    }

    #[test]
    fn operations_keep_quorum_writes() -> Result<()> {
        let (cluster, mut ledger) = start()?;
        ledger.operate(&cluster, "update ring --set nodes=4")?;
        cluster.mezzo("service node remove ring server-0")?;
        let status = cluster.wait_for("ring", |status| waits_because(status, "decommission"))?;
        faults::kill(&cluster, &mut ledger, &nodes(&status, "server")[..1])?;
        ledger.operate(&cluster, "run ring repair")?;
        let status = cluster.status("ring")?;
        assert!(status["last_success_at"]["cleanup"].is_string(), "{status}");
        assert_eq!(nodes(&status, "server").len(), 3);

        cluster.mezzo("service update ring --set nodes=2")?;
        cluster.wait_for("ring", |status| waits_because(status, "needs 3 nodes"))?;
        ledger.operate(&cluster, "plan cancel ring")?;
        ledger.verify(&cluster)
    }

    #[test]
    fn change_of_the_client_port_keeps_quorum_writes() -> Result<()> {
        let (cluster, mut ledger) = start()?;
        ledger.operate(&cluster, "update ring --set cql_port=9043")?;
        ledger.verify(&cluster)
    }

    #[test]
    fn faults_keep_quorum_writes() -> Result<()> {
        let (mut cluster, mut ledger) = start()?;
        faults::survive_all(&mut cluster, &mut ledger, "server", "heap=272")?;
        ledger.verify(&cluster)
    }
}
