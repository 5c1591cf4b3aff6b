//! The package `yarn`, with a client of its REST API.

mod suite {
    use std::path::Path;

    use anyhow::Result;
    use mezzo_tests::{ServiceCluster, ServiceOptions};

    use crate::services::ledger::Ledger;
    use crate::services::{faults, nodes};

    /// Keeps ZooKeeper and a minimal HDFS on an agent that the faults spare.
    fn start(nodemanagers: usize) -> Result<(ServiceCluster, Ledger)> {
        let cluster = ServiceCluster::start(ServiceOptions {
            agents: 5,
            separate_hosts: true,
            packages: vec!["zookeeper", "hdfs", "yarn"],
            ..Default::default()
        })?;
        let spared = "--set placement=@hostname:IS:agent0";
        cluster.create("zookeeper", "zk", spared)?;
        let minimal = "--set journalnodes=1 --set datanodes=1 --set replication=1";
        cluster.create("hdfs", "files", &format!("--set zookeeper=zk {minimal} {spared}"))?;
        let flags = format!(
            "--set zookeeper=zk --set hdfs=files --set nodemanagers={nodemanagers} \
             --set placement=@agent:UNIQUE;@hostname:UNLIKE:agent0"
        );
        cluster.create("yarn", "jobs", &flags)?;
        let ledger = Ledger::start(&cluster, "jobs", Path::new("python3"), "yarn_client.py")?;
        Ok((cluster, ledger))
    }

    #[test]
    fn operations_keep_accepted_jobs() -> Result<()> {
        let (cluster, mut ledger) = start(1)?;
        ledger.operate(&cluster, "node add jobs nodemanager --set mem=2048")?;
        ledger.operate(&cluster, "node restart jobs nodemanager-1")?;
        ledger.operate(&cluster, "node remove jobs nodemanager-0")?;
        ledger.operate(&cluster, "run jobs smoke-test")?;
        let status = cluster.status("jobs")?;
        assert!(status["last_success"]["smoke-test"].is_number(), "{status}");
        assert_eq!(nodes(&status, "nodemanager").len(), 1);
        ledger.verify(&cluster)
    }

    #[test]
    fn faults_keep_accepted_jobs() -> Result<()> {
        let (mut cluster, mut ledger) = start(2)?;
        let setting = "resourcemanager_heap=136";
        faults::survive_all(&mut cluster, &mut ledger, "resourcemanager", setting)?;
        ledger.verify(&cluster)
    }
}
