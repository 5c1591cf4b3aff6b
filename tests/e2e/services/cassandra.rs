//! The package `cassandra`, with cassandra-driver as the client.

mod suite {
    use std::path::Path;

    use anyhow::Result;
    use mezzo_tests_harness::{ServiceCluster, ServiceOptions, python};

    use crate::services::ledger::Ledger;
    use crate::services::{faults, nodes, waits_because};

    fn start() -> Result<(ServiceCluster, Ledger)> {
        let install = Path::new(env!("CARGO_MANIFEST_DIR")).join("services/cassandra_install.sh");
        let python = python("cassandra-driver", &install)?;
        let cluster = ServiceCluster::start(ServiceOptions {
            agents: 5,
            separate_hosts: true,
            packages: vec!["cassandra"],
            agent_flags: vec!["--ports-policy=enforce".to_owned()],
            ..Default::default()
        })?;
        cluster.create("cassandra", "ring", "--set nodes=3")?;
        let ledger = Ledger::start(&cluster, "ring", &python, "cassandra_client.py")?;
        Ok((cluster, ledger))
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
        assert!(status["last_success"]["cleanup"].is_number(), "{status}");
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
