//! Tasks without `disk` cannot take the space that the agent needs.

use std::process::Command;

use anyhow::Result;
use mezzo_sdk::{Image, Volume};
use mezzo_tests::{Daemon, Disk, Registry};

use super::fixture::{Fixture, WAIT, assert_limited, writer};

const EVICTED: &str = "this task exceeds its allocation most";

/// Starts an agent on a disk of `mib` MiB, of which about three quarters are left for tasks.
async fn small_disk(mib: u64, flags: &[&str]) -> Result<Fixture> {
    Fixture::on_disk(flags, |work_dir| Disk::mount(work_dir, mib).map(Some)).await
}

#[tokio::test]
async fn frees_images_and_old_sandboxes_before_it_ends_a_task() -> Result<()> {
    let registry = Registry::start()?;
    let image = Image::named(registry.push_busybox("busybox", "", &[])?);
    let mut fixture = small_disk(512, &["--disk-reserve=150MB"]).await?;
    fixture.assert_succeeds(writer("pulls", "true").image(image)).await;
    fixture.assert_succeeds(writer("old", "fallocate -l 180M file")).await;
    let old_sandbox = fixture.sandbox("old");
    assert!(old_sandbox.exists());

    fixture.launch(writer("new", &format!("fallocate -l 150M file; {WAIT}"))).await;
    fixture.cluster.wait("the image and the sandbox to be removed", |cluster| {
        let images = String::from_utf8(cluster.mezzo(&["images"]).ok()?.stdout).ok()?;
        (!images.contains("busybox") && !old_sandbox.exists()).then_some(())
    })?;
    fixture.until_gauge("task_disk_bytes", "new", 150).await;
    fixture.go("new")?;
    fixture.assert_finishes("new").await;
    Ok(())
}

#[tokio::test]
async fn ends_the_task_that_fills_a_named_volume_but_not_its_next_user() -> Result<()> {
    let mut fixture = small_disk(128, &["--disk-reserve=50MB"]).await?;
    let user = |id, script: &str| writer(id, script).volume(Volume::named("notes", "notes"));
    let status = fixture.probe.run(user("fills", "fallocate -l 50M notes/file; sleep 600")).await;
    assert_limited(&status, EVICTED);
    fixture.launch(user("cleans", &format!("{WAIT}; rm notes/file"))).await;
    assert_limited(&fixture.probe.run(writer("other", "put 2 file; sleep 600")).await, EVICTED);
    fixture.go("cleans")?;
    fixture.assert_finishes("cleans").await;
    Ok(())
}

#[tokio::test]
async fn ends_only_the_task_that_exceeds_its_allocation_most() -> Result<()> {
    let mut fixture = small_disk(128, &[]).await?;
    fixture.launch(writer("allocated", &format!("fallocate -l 50M file; {WAIT}")).disk(51.0)).await;
    fixture.launch(writer("modest", &format!("put 2 file; {WAIT}"))).await;
    fixture.until_gauge("task_disk_bytes", "allocated", 50).await;
    fixture.until_gauge("task_disk_bytes", "modest", 2).await;
    for (id, script) in [
        ("blocks", "while :; do put 1 file 2>&- || sleep 0.1; done"),
        ("inodes", "seq $(($(stat -f -c %d .) - 6000)) | xargs touch; sleep 600"),
    ] {
        assert_limited(&fixture.probe.run(writer(id, script)).await, EVICTED);
        let (cluster, sandbox) = (&fixture.cluster, fixture.sandbox(id));
        let has_recovered = || {
            let metrics =
                cluster.get(cluster.agent_address(), "/metrics/snapshot").unwrap_or_default();
            !sandbox.exists()
                && metrics.contains("removals_pending\":0")
                && metrics.contains("store_refusing\":0")
        };
        fixture.probe.until_seen("the space to be freed", has_recovered).await;
    }
    fixture.assert_succeeds(writer("later", "put 1 file")).await;
    for id in ["allocated", "modest"] {
        fixture.go(id)?;
        fixture.assert_finishes(id).await;
    }
    Ok(())
}

#[tokio::test]
async fn ends_only_growing_tasks_if_something_else_fills_the_disk() -> Result<()> {
    let mut fixture = small_disk(128, &["--disk-reserve=70MB"]).await?;
    for id in ["idle", "grows"] {
        fixture.launch(writer(id, &format!("put 2 file; {WAIT}; put 2 file; sleep 600"))).await;
        fixture.until_gauge("task_disk_bytes", id, 2).await;
    }
    fill_until_agent_gives_up(&mut fixture, "foreign").await?;
    fixture.go("grows")?;
    assert_limited(&fixture.probe.until_ended("grows").await, EVICTED);
    assert_eq!(fixture.probe.terminal_status("idle"), None);
    Ok(())
}

#[tokio::test]
async fn victim_that_is_stuck_in_the_kernel_does_not_shield_other_tasks() -> Result<()> {
    let mut fixture = small_disk(128, &["--disk-reserve=70MB"]).await?;
    let directory = tempfile::tempdir()?;
    let mut frozen = Disk::mount(directory.path(), 16)?;
    frozen.freeze()?;
    let script = format!(
        ": >{}/file & until grep -q 'disk sleep' /proc/$!/status; do sleep 0.1; done; fallocate -l 50M file; wait",
        frozen.path().display()
    );
    fixture.launch(writer("stuck", &script)).await;
    let has_given_up = || fixture.cluster.count_log_lines(Daemon::Agent, "not ended in time") > 0;
    fixture.probe.until_seen("the agent to give up on its victim", has_given_up).await;

    assert_limited(&fixture.probe.run(writer("other", "put 2 file; sleep 600")).await, EVICTED);
    assert_eq!(fixture.cluster.count_log_lines(Daemon::Agent, "ending a container"), 2);
    drop(frozen);
    assert_limited(&fixture.probe.until_ended("stuck").await, EVICTED);
    Ok(())
}

#[tokio::test]
async fn restarted_agent_spares_the_reader_of_a_growing_volume() -> Result<()> {
    let mut fixture = small_disk(128, &["--disk-reserve=70MB"]).await?;
    fixture.launch(writer("reads", WAIT).volume(Volume::named("notes", "notes").read_only())).await;
    fixture.restart_agent()?;
    fixture.until_gauge("volume_used_bytes", "notes", 0).await;
    fill_until_agent_gives_up(&mut fixture, "volumes/named/db/notes/file").await
}

/// Creates a file of 50 MiB in the work directory, and checks that the agent ends no task for it.
async fn fill_until_agent_gives_up(fixture: &mut Fixture, file: &str) -> Result<()> {
    let path = fixture.cluster.agent_work_dir().join(file);
    assert!(Command::new("fallocate").arg("-l50M").arg(path).status()?.success());
    let logged = |text| fixture.cluster.count_log_lines(Daemon::Agent, text);
    fixture
        .probe
        .until_seen("the agent to notice", || logged("less than --disk-reserve") > 0)
        .await;
    assert_eq!(logged("ending a container"), 0);
    Ok(())
}
