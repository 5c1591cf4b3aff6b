//! The limits of volumes without project quotas, and `mezzo volumes`.

use anyhow::Result;
use mezzo_sdk::Volume;
use serde_json::json;

use super::fixture::{Fixture, ROLE, WAIT, assert_limited, data_volume, path_disk, writer};

#[tokio::test]
async fn limit_follows_the_size_and_allows_cleaning_up() -> Result<()> {
    let mut fixture = Fixture::start(&[]).await?;
    let (master, agent) = fixture.create_volume(4.0).await?;
    let user = |id, mb, script: &str| writer(id, script).disk(1.0).resource(data_volume(mb));
    let status = fixture.probe.run(user("fills", 4.0, "fallocate -l 6M data/a; sleep 600")).await;
    assert_limited(&status, "the volume 'v1' uses at least 6.1 MiB, but its limit is 4 MiB");

    master.grow_volume(agent.clone(), data_volume(4.0), path_disk(8.0)).await?;
    fixture.launch(user("grown", 12.0, &format!("put 4 data/b; {WAIT}"))).await;
    fixture.until_gauge("volume_used_bytes", "v1", 10).await;
    let stats = fixture.mezzo(&["stats", "grown", "--interval=10ms"])?;
    assert!(stats.contains("10.0 MiB of 12.0 MiB"), "{stats}");
    fixture.go("grown")?;
    fixture.assert_finishes("grown").await;

    master.shrink_volume(agent, data_volume(12.0), 10.0).await?;
    fixture.skip_rescinded_offers().await;
    let script = format!(
        "rm data/a; {WAIT}; rm data/b; {WAIT}; exec 3>data/c; rm data/c; put 3 /dev/fd/3; sleep 600"
    );
    fixture.launch(user("cleans", 2.0, &script)).await;
    for remaining_mib in [4, 0] {
        fixture.until_gauge("volume_used_bytes", "v1", remaining_mib).await;
        fixture.go("cleans")?;
    }
    assert_limited(&fixture.probe.until_ended("cleans").await, "its limit is 2 MiB");

    let listed = &fixture.volumes()?[0];
    assert_eq!(
        json!([listed["kind"], listed["role"], listed["size_bytes"]]),
        json!(["persistent", ROLE, 2 << 20])
    );
    let refusal = fixture.mezzo(&["volumes", "rm", "v1"]).expect_err("nothing is confirmed");
    assert!(refusal.to_string().contains("add --delete-data"), "{refusal}");
    fixture.mezzo(&["volumes", "rm", "v1", "--force"])?;
    let path = fixture.cluster.agent_work_dir().join("extra/volumes/roles/db/v1");
    fixture.probe.until_seen("the volume to be removed", || !path.exists()).await;
    assert_eq!(fixture.volumes()?, json!([]));
    Ok(())
}

#[tokio::test]
async fn named_volume_is_listed_and_removed_only_when_unused() -> Result<()> {
    let mut fixture = Fixture::start(&[]).await?;
    let user = writer("user", &format!("put 2 notes/file; {WAIT}"));
    fixture.launch(user.disk(1.0).volume(Volume::named("notes", "notes"))).await;

    for _ in ["before a restart", "after a restart"] {
        fixture.until_gauge("volume_used_bytes", "notes", 2).await;
        let table = fixture.mezzo(&["volumes"])?;
        let words = Vec::from_iter(table.split_whitespace()).join(" ");
        assert!(words.ends_with("notes named db - 127.0.0.1 - 2.0 MiB in use"), "{table}");

        let refusal = fixture
            .mezzo(&["volumes", "rm", "notes", "--force"])
            .expect_err("the volume is in use");
        assert!(refusal.to_string().contains("is in use"), "{refusal}");
        fixture.restart_agent()?;
    }

    fixture.go("user")?;
    fixture.assert_finishes("user").await;
    fixture.cluster.wait("the volume to be removed", |cluster| {
        cluster.mezzo(&["volumes", "rm", "notes", "--force"]).ok()?.status.success().then_some(())
    })?;
    assert!(!fixture.cluster.agent_work_dir().join("volumes/named/db/notes").exists());
    assert_eq!(fixture.volumes()?, json!([]));
    Ok(())
}

#[tokio::test]
async fn named_volume_keeps_its_agent_in_the_cluster() -> Result<()> {
    let mut fixture = Fixture::start(&[]).await?;
    let user = writer("user", "put 1 notes/file");
    fixture.assert_succeeds(user.disk(1.0).volume(Volume::named("notes", "notes"))).await;

    // After the restart, the command usually finds the agent still recovering.
    for _ in ["before an election", "after an election"] {
        let output = fixture.cluster.mezzo(&["mark-agent-gone", "127.0.0.1"])?;
        let refusal = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success(), "{refusal}");
        assert!(refusal.contains("named volumes 'notes' of role db"), "{refusal}");

        fixture.cluster.kill_master()?;
        fixture.cluster.start_master()?;
    }
    Ok(())
}
