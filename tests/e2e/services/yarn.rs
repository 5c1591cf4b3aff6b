//! The package `yarn`, with a client of its REST API.
//!
//! The suite checks accepted jobs. Untested are faults of HDFS and of its ensemble, the replacement
//! of a `nodemanager`, reaching `decommission_timeout`, and jobs that run during a fault.
//!
//! A `resourcemanager` stops only if its peer is active or standby. A `nodemanager` offers its
//! `cpus` and `mem`, minus its own needs. `settings` sets properties of `yarn-site.xml` and
//! `capacity-scheduler.xml`.

mod suite {
    use std::path::Path;
    use std::process::Command;

    use anyhow::{Context, Result, ensure};
    use mezzo_tests_harness::{ServiceCluster, ServiceOptions, ServiceTestbed, output};
    use serde_json::{Value, json};

    use crate::services::ledger::Ledger;
    use crate::services::{faults, leader, nodes, waits_because};

    /// The memory that a NodeManager of the profile `dev` keeps for itself.
    const NODEMANAGER_MB: u64 = 384;

    fn start_cluster() -> Result<ServiceCluster> {
        ServiceCluster::start(ServiceOptions {
            agents: 5,
            separate_hosts: true,
            packages: vec!["zookeeper", "hdfs", "yarn"],
            ..Default::default()
        })
    }

    fn start_yarn(cluster: &ServiceCluster, flags: &str) -> Result<Ledger> {
        cluster.create("yarn", "jobs", flags)?;
        Ledger::start(cluster, "jobs", Path::new("python3"), "yarn_client.py")
    }

    /// Calls the active ResourceManager.
    fn rest(
        cluster: &ServiceCluster,
        method: &str,
        path: &str,
        body: Option<Value>,
    ) -> Result<Value> {
        let node = leader(&cluster.status("jobs")?, "resourcemanager");
        let address = node["address"].as_str().context("no address")?;
        let port = &node["ports"]["http"];
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--fail-with-body", "--noproxy", address, "--request", method]);
        curl.args(["-H", "Accept: application/json", "-H", "Content-Type: application/json"]);
        curl.args(body.map(|body| format!("-d{body}")));
        curl.arg(format!("http://{address}:{port}/ws/v1/cluster/{path}?user.name=test"));
        let reply = cluster.as_client(|| output(&mut curl))?;
        ensure!(reply.status.success(), "{method} {path}: {reply:?}");
        Ok(serde_json::from_slice(&reply.stdout).unwrap_or_default())
    }

    fn await_number(
        cluster: &ServiceCluster,
        path: &str,
        pointer: &str,
        number: u64,
    ) -> Result<()> {
        let matches = |reply: Value| reply.pointer(pointer) == Some(&json!(number));
        cluster
            .wait_for("jobs", |_| rest(cluster, "GET", path, None).is_ok_and(matches))
            .with_context(|| format!("{pointer} did not become {number}"))?;
        Ok(())
    }

    /// Waits until YARN has the memory of NodeManagers with these sizes.
    fn await_capacity(cluster: &ServiceCluster, sizes_mb: &[u64]) -> Result<()> {
        let total_mb = sizes_mb.iter().map(|size_mb| size_mb - NODEMANAGER_MB).sum();
        let pointer = "/clusterMetrics/totalClusterResourcesAcrossPartition/memory";
        await_number(cluster, "metrics", pointer, total_mb)
    }

    /// Returns the job's path in the API, once the job has a container.
    fn start_endless_job(cluster: &ServiceCluster) -> Result<String> {
        let reply = rest(cluster, "POST", "apps/new-application", None)?;
        let id = reply["application-id"].as_str().context("no application id")?;
        let job = json!({
            "application-id": id,
            "am-container-spec": {"commands": {"command": "sleep infinity"}},
            "resource": {"memory": 128, "vCores": 1},
        });
        rest(cluster, "POST", "apps", Some(job))?;
        let path = format!("apps/{id}");
        await_number(cluster, &path, "/app/runningContainers", 1)?;
        Ok(path)
    }

    #[test]
    fn operations_keep_accepted_jobs() -> Result<()> {
        let cluster = start_cluster()?;
        // The profile creates ZooKeeper and HDFS. The endless job sends no heartbeats.
        let mut ledger = start_yarn(&cluster, "--set mem=1536 --set liveness_timeout=3600")?;
        let job = start_endless_job(&cluster)?;
        ledger.operate(&cluster, "node add jobs nodemanager --set mem=2048")?;
        ledger.operate(&cluster, "node restart jobs nodemanager-1")?;
        await_capacity(&cluster, &[1536, 2048])?;

        let begin_removal = || {
            cluster.mezzo("service node remove jobs nodemanager-0")?;
            cluster.wait_for("jobs", |status| waits_because(status, "still uses nodemanager-0"))
        };
        begin_removal()?;
        await_capacity(&cluster, &[2048])?;
        ledger.operate(&cluster, "plan cancel jobs --force")?;
        await_capacity(&cluster, &[1536, 2048])?;
        begin_removal()?;
        rest(&cluster, "PUT", &format!("{job}/state"), Some(json!({"state": "KILLED"})))?;
        assert_eq!(nodes(&cluster.wait_until_ready("jobs")?, "nodemanager").len(), 1);

        ledger.operate(&cluster, "run jobs smoke-test")?;
        let status = cluster.status("jobs")?;
        assert!(status["last_success_at"]["smoke-test"].is_string(), "{status}");
        ledger.verify(&cluster)
    }

    #[test]
    fn faults_keep_accepted_jobs() -> Result<()> {
        let mut cluster = start_cluster()?;
        // ZooKeeper and a minimal HDFS stay on an agent that the faults spare.
        let spared = "--set placement=@hostname:IS:agent0";
        cluster.create("zookeeper", "zk", spared)?;
        let minimal = "--set journalnodes=1 --set datanodes=1 --set replication=1";
        cluster.create("hdfs", "files", &format!("--set zookeeper=zk {minimal} {spared}"))?;
        let flags = "--set zookeeper=zk --set hdfs=files --set nodemanagers=2 \
                     --set placement=@agent:UNIQUE;@hostname:UNLIKE:agent0";
        let mut ledger = start_yarn(&cluster, flags)?;

        let setting = "resourcemanager_heap=136";
        faults::survive_all(&mut cluster, &mut ledger, "resourcemanager", setting)?;
        ledger.verify(&cluster)
    }
}
