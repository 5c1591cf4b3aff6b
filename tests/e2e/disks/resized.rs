//! An agent whose disk changes its size, or loses a volume.

use std::fs;

use anyhow::Result;
use mezzo_sdk::Master;
use mezzo_sdk::resource::{reserved, scalar, volume};
use mezzo_tests_harness::{Cluster, Disk, Options};
use mezzo_types::Resources;

use super::faults::{assert_expected_exit, create_go_file, script_until_go_file};
use super::fixture::ROLE;
use crate::framework::{Probe, task};

const GIB_IN_MIB: u64 = 1024;

#[tokio::test]
async fn agent_keeps_id_tasks_and_volumes_when_its_disk_is_resized() -> Result<()> {
    let resources = "cpus:4;mem:1024".to_owned();
    let mut cluster = Cluster::prepare(Options { resources, ..Options::default() })?;
    let disk = Disk::tmpfs(&cluster.agent_work_dir(), 20 * GIB_IN_MIB)?;
    cluster.start_master()?;
    cluster.start_agent()?;

    let master = Master::connect(cluster.address()).await?;
    let id = master.agents().await?.agents.remove(0).agent_info.id.unwrap_or_default();
    let space = reserved(scalar("disk", 4096.0), ROLE, None);
    let data = volume(space.clone(), "v1", "data");
    master.reserve_resources(id.clone(), [], [space]).await?;
    master.create_volumes(id.clone(), [data.clone()]).await?;

    let mut probe = Probe::connect_in_role(&cluster, ROLE).await;
    probe.launch(task("db").disk(8192.0).resource(data).shell(script_until_go_file(&cluster)));
    probe.until_running("db").await;

    // The second size is less than the task holds.
    for (size_gib, offered_mb) in [(30, 25_600.0), (10, 5120.0)] {
        cluster.kill_agent()?;
        disk.resize_tmpfs(size_gib * GIB_IN_MIB)?;
        cluster.start_agent()?;

        let agents = master.agents().await?.agents;
        let [agent] = &agents[..] else { panic!("the agent should keep its id: {agents:?}") };
        let total = Resources::from_proto(&agent.total_resources)?;
        assert_eq!(agent.agent_info.id.as_ref(), Some(&id));
        assert_eq!(total.scalar("disk").unwrap_or_default().to_f64(), offered_mb);
        assert!(!total.persistent_volumes().is_empty(), "{total}");
    }

    // The disk is too small for the volume, so the agent needs an explicit size to start.
    cluster.kill_agent()?;
    disk.resize_tmpfs(6 * GIB_IN_MIB)?;
    let error = cluster.start_agent_alone().expect_err("the volume should not fit").to_string();
    assert!(error.contains("its former resources (disk:5120)"), "{error}");

    cluster.options().resources += ";disk:5120";
    cluster.start_agent()?;
    create_go_file(&cluster);
    assert_expected_exit(&mut probe, "db").await;

    // The agent also refuses to start while the volume's directory is missing.
    cluster.kill_agent()?;
    let path = cluster.agent_work_dir().join("volumes/roles/db/v1");
    fs::rename(&path, path.with_file_name("elsewhere"))?;
    let error = cluster.start_agent_alone().expect_err("the volume is missing").to_string();
    assert!(error.contains("roles/db/v1") && error.contains("mount their disk"), "{error}");

    fs::create_dir(&path)?;
    cluster.start_agent()
}
