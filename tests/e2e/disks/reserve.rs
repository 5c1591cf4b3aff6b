//! The agent keeps its reserve free, at the expense of the cheapest victim.

use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use mezzo_sdk::v1::TaskState;
use mezzo_sdk::{Image, Volume};
use mezzo_tests_harness::{Daemon, Disk, Registry};

use super::fixture::{Fixture, WAIT, assert_limited, writer};

const EVICTED: &str = "this task has grown most";
/// A grace period that outlasts a test.
const LONG_GRACE: Duration = Duration::from_secs(600);

/// Starts an agent on a disk of `mib` MiB, of which about three quarters are left for tasks.
async fn small_disk(mib: u64, flags: &[&str]) -> Result<Fixture> {
    Fixture::on_disk(flags, |work_dir| Disk::mount(work_dir, mib).map(Some)).await
}

#[tokio::test]
async fn frees_old_sandboxes_and_then_recent_images_instead_of_ending_a_task() -> Result<()> {
    let registry = Registry::start()?;
    let image = Image::named(registry.push_busybox("busybox", "", &[])?);
    let mut fixture = small_disk(512, &["--disk-reserve=150MB"]).await?;
    fixture.assert_succeeds(writer("pulls", "true").image(image)).await;
    fixture.assert_succeeds(writer("old", "fallocate -l 180M file")).await;
    let old_sandbox = fixture.sandbox("old");
    assert!(old_sandbox.exists());

    fixture.launch(writer("new", &format!("fallocate -l 150M file; {WAIT}; rm file"))).await;
    fixture.probe.until_seen("the sandbox to be removed", || !old_sandbox.exists()).await;
    fixture.until_gauge("task_disk_bytes", "new", 150).await;
    fixture.go("new")?;
    fixture.assert_finishes("new").await;

    fill(&fixture, "foreign", 100)?;
    until_refusing(&mut fixture, true).await;
    assert!(!fixture.mezzo(&["images"])?.contains("busybox"));
    Ok(())
}

#[tokio::test]
async fn recently_used_image_stays_while_the_reserve_is_free() -> Result<()> {
    let registry = Registry::start()?;
    // With this headroom, each pull ends with a garbage collection that cannot reach its target.
    let mut fixture = Fixture::start(&["--image-disk-headroom=1"]).await?;
    let [stopped, other] = ["stopped", "other"].map(|name| registry.push_busybox(name, "", &[]));
    fixture.assert_succeeds(writer("stopped", "true").image(Image::named(stopped?))).await;
    fixture.restart_agent()?;
    fixture.mezzo(&["images", "pull", &other?])?;
    assert!(fixture.mezzo(&["images"])?.contains("/stopped"));
    Ok(())
}

#[tokio::test]
async fn foreign_files_cost_logs_then_launches_then_only_a_growing_task() -> Result<()> {
    let mut fixture = small_disk(128, &["--disk-reserve=60MB"]).await?;
    let grows = format!(
        "trap 'sleep 1; exit 7' TERM; {WAIT}; for i in $(seq 15); do put 1 data/file; sleep 1; done"
    );
    for (id, script) in [
        ("logs", "head -c 12M /dev/zero; echo last; put 2 file; exec sleep 600"),
        ("idle", "put 8 data/file; put 2 file; exec sleep 600"),
        ("grows", &format!("put 2 file; {grows}")),
    ] {
        fixture
            .launch(writer(id, script).volume(Volume::named(id, "data")).kill_grace(LONG_GRACE))
            .await;
        fixture.until_gauge("task_disk_bytes", id, 2).await;
    }

    fill(&fixture, "journal", 56)?;
    until_logged(&mut fixture, "discarded a task's older output").await;
    let logs = fixture.cluster.mezzo(&["logs", "logs"])?.stdout;
    assert!(logs.ends_with(b"last\n") && logs.len() < 2 << 20, "{} bytes", logs.len());

    fill(&fixture, "docker", 44)?;
    until_refusing(&mut fixture, true).await;
    let refused = fixture.probe.run(writer("refused", "true")).await;
    assert_eq!(refused.state(), TaskState::TaskDropped, "{refused:?}");

    fixture.go("grows")?;
    let stopped = fixture.probe.until_ended("grows").await;
    assert_limited(&stopped, EVICTED);
    assert_eq!(stopped.termination.and_then(|termination| termination.exit_code), Some(7));

    for file in ["journal", "docker"] {
        std::fs::remove_file(fixture.cluster.agent_work_dir().join(file))?;
    }
    until_refusing(&mut fixture, false).await;
    fixture.assert_succeeds(writer("later", "true")).await;
    assert_eq!(["logs", "idle"].map(|id| fixture.probe.terminal_status(id)), [None, None]);
    Ok(())
}

#[tokio::test]
async fn ends_only_the_task_that_fills_the_disk_and_cuts_its_grace_period() -> Result<()> {
    let mut fixture = small_disk(128, &[]).await?;
    fixture.launch(writer("allocated", &format!("fallocate -l 50M file; {WAIT}")).disk(51.0)).await;
    fixture.launch(writer("modest", &format!("put 2 file; {WAIT}"))).await;
    fixture.until_gauge("task_disk_bytes", "allocated", 50).await;
    fixture.until_gauge("task_disk_bytes", "modest", 2).await;

    for (id, script) in [
        ("blocks", "trap '' TERM; while :; do put 1 file 2>&- || :; sleep 0.05; done"),
        ("inodes", "seq $(($(stat -f -c %d .) - 6000)) | xargs touch; exec sleep 600"),
    ] {
        assert_limited(
            &fixture.probe.run(writer(id, script).kill_grace(LONG_GRACE)).await,
            EVICTED,
        );
        until_refusing(&mut fixture, false).await;
    }

    fixture.assert_succeeds(writer("later", "put 1 file")).await;
    for id in ["allocated", "modest"] {
        fixture.go(id)?;
        fixture.assert_finishes(id).await;
    }
    Ok(())
}

#[tokio::test]
async fn victim_that_is_stuck_in_the_kernel_does_not_shield_other_tasks() -> Result<()> {
    let mut fixture = small_disk(128, &["--disk-reserve=70MB"]).await?;
    let directory = tempfile::tempdir()?;
    let mut frozen = Disk::mount(directory.path(), 16)?;
    frozen.freeze()?;

    fixture.launch(writer("other", &format!("{WAIT}; put 2 file; sleep 600"))).await;
    let script = format!(
        ": >{}/file & until grep -q 'disk sleep' /proc/$!/status; do sleep 0.1; done; {}; wait",
        frozen.path().display(),
        fill_command("file", 25)
    );
    fixture.launch(writer("stuck", &script)).await;
    until_logged(&mut fixture, "ending a container").await;

    fixture.go("other")?;
    assert_limited(&fixture.probe.until_ended("other").await, EVICTED);
    drop(frozen);
    assert_limited(&fixture.probe.until_ended("stuck").await, EVICTED);
    Ok(())
}

#[tokio::test]
async fn restarted_agent_spares_the_reader_of_a_growing_volume() -> Result<()> {
    let mut fixture = small_disk(128, &["--disk-reserve=70MB"]).await?;
    let volume = || Volume::named("notes", "notes");
    let script = format!("{WAIT}; put 2 notes/file; sleep 600");
    fixture.launch(writer("writes", &script).volume(volume())).await;
    fixture.launch(writer("reads", WAIT).volume(volume().read_only())).await;
    fixture.restart_agent()?;
    fixture.until_gauge("volume_used_bytes", "notes", 0).await;

    fill(&fixture, "foreign", 47)?;
    until_refusing(&mut fixture, true).await;

    fixture.go("writes")?;
    assert_limited(&fixture.probe.until_ended("writes").await, EVICTED);
    fixture.go("reads")?;
    fixture.assert_finishes("reads").await;
    Ok(())
}

/// Returns a shell command that creates a `file` so large that `free_mib` MiB stay free.
fn fill_command(file: &str, free_mib: u64) -> String {
    format!("fallocate -l $(($(stat -f -c '%a * %S' .) - {})) {file}", free_mib << 20)
}

/// Fills the agent's disk from outside.
fn fill(fixture: &Fixture, file: &str, free_mib: u64) -> Result<()> {
    let script = format!("sync -f . && {}", fill_command(file, free_mib));
    let work_dir = fixture.cluster.agent_work_dir();
    assert!(Command::new("sh").args(["-c", &script]).current_dir(work_dir).status()?.success());
    Ok(())
}

async fn until_logged(fixture: &mut Fixture, text: &str) {
    let is_logged = || fixture.cluster.count_log_lines(Daemon::Agent, text) > 0;
    fixture.probe.until_seen(text, is_logged).await;
}

/// Waits until `mezzo status` shows, or no longer shows, that the agent refuses new tasks.
async fn until_refusing(fixture: &mut Fixture, expected: bool) {
    let is_reached = || {
        fixture.cluster.mezzo(&["status"]).is_ok_and(|output| {
            String::from_utf8_lossy(&output.stdout).contains("--disk-reserve") == expected
        })
    };
    fixture.probe.until_seen(&format!("refusing to be {expected}"), is_reached).await;
}
