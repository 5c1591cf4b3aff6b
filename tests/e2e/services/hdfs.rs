//! The package `hdfs`, with hdfs-native as the client.
//!
//! The suite checks closed files. Untested are power loss, and moves of blocks by the balancer.
//!
//! # Behaviour of the package
//! - A `journalnode` stops only if all its peers have written a new segment. With `journalnodes=1`,
//!   its restart can stop the active `namenode`.
//! - A `namenode` stops only if its peer has left safe mode, and has taken over.
//! - A `datanode` stops only if all its peers are ready, and no block is missing or down to its
//!   last copy. Except in a drain, it also enters the maintenance state.
//! - A task of another package with `software: PARAMETER` can call `hdfs_dfs "$USES/PARAMETER" -put
//!   FILE /PATH`.

mod suite {
    use std::path::Path;

    use anyhow::Result;
    use mezzo_tests_harness::{ServiceCluster, ServiceOptions, ServiceTestbed, python};

    use crate::services::ledger::Ledger;
    use crate::services::{faults, nodes, waits_because};

    fn start(zookeeper_servers: usize) -> Result<(ServiceCluster, Ledger)> {
        let install = Path::new(env!("CARGO_MANIFEST_DIR")).join("services/hdfs_install.sh");
        let python = python("hdfs-native-0.14.7", &install)?;
        let cluster = ServiceCluster::start(ServiceOptions {
            agents: 5,
            separate_hosts: true,
            packages: vec!["zookeeper", "hdfs"],
            ..Default::default()
        })?;

        cluster.create("zookeeper", "zk", &format!("--set servers={zookeeper_servers}"))?;
        cluster.create("hdfs", "files", "--set zookeeper=zk")?;
        let ledger = Ledger::start(&cluster, "files", &python, "hdfs_client.py")?;
        Ok((cluster, ledger))
    }

    #[test]
    fn operations_keep_closed_files() -> Result<()> {
        let (cluster, mut ledger) = start(1)?;
        let refusal = cluster.mezzo("service node remove files datanode-0").unwrap_err();
        assert!(refusal.to_string().contains("less than replication"), "{refusal}");
        ledger.operate(&cluster, "update files --set datanodes=4")?;
        ledger.operate(&cluster, "node remove files datanode-0")?;
        let status = cluster.status("files")?;
        assert!(status["last_success_at"]["balance"].is_string(), "{status}");
        assert_eq!(nodes(&status, "datanode").len(), 3);

        for (kind, reason) in [("journalnode", "does not answer"), ("datanode", "is not ready")] {
            ledger.operate(&cluster, &format!("node stop files {kind}-1"))?;
            cluster.mezzo(&format!("service node replace files {kind}-2"))?;
            let reason = format!("{kind}-1 {reason}");
            cluster.wait_for("files", |status| waits_because(status, &reason))?;
            ledger.operate(&cluster, &format!("node start files {kind}-1"))?;
        }
        ledger.verify(&cluster)
    }

    #[test]
    fn faults_keep_closed_files() -> Result<()> {
        let (mut cluster, mut ledger) = start(3)?;
        faults::survive_all(&mut cluster, &mut ledger, "namenode", "namenode_heap=136")?;
        ledger.verify(&cluster)
    }
}
