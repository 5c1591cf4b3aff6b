//! Updates and restarts whose agent would refuse the new instance.

use anyhow::Result;
use mezzo_tests_harness::{Cluster, Disk, Marathon, Options, Registry};

use super::{Fixture, wait};
use crate::https::words;

fn run(fixture: &Fixture, line: &str) -> String {
    fixture.mezzo(&words(line))
}

/// Begins a change of `/db`, and checks that its instance keeps running for `reason`.
#[track_caller]
fn assert_waits(fixture: &Fixture, change: &str, reason: &str) {
    let old = fixture.task_ids("/db");
    run(fixture, change);

    wait(reason, || {
        let explanation = run(fixture, "app explain db");
        (explanation.contains("keeps running") && explanation.contains(reason)).then_some(())
    });
    assert_eq!(fixture.task_ids("/db"), old);
}

#[test]
fn update_on_a_full_disk_leaves_the_instance_running_until_space_is_free() -> Result<()> {
    let mut cluster = Cluster::prepare(Options::default())?;
    let disk = Disk::mount(&cluster.agent_work_dir(), 256)?;
    cluster.start_master()?;
    cluster.start_agent()?;
    let fixture = Fixture { marathon: Marathon::start(cluster.address(), &[])?, cluster };
    run(&fixture, "app create db --mount data:data:size=32M --wait -- sleep 9999");
    let old = fixture.task_ids("/db");

    // The agent gets no time to notice the disk by itself.
    disk.fill()?;
    assert_waits(&fixture, "app update db -e V=2", "new work is rejected");

    disk.free()?;
    fixture.wait_until_deployed();
    let new = fixture.task_ids("/db");
    assert!(new.len() == 1 && new != old, "{new:?}");
    Ok(())
}

#[test]
fn restart_leaves_the_instance_running_while_its_volume_is_missing() -> Result<()> {
    let fixture = Fixture::start();
    run(&fixture, "app create db --mount data:data --wait -- sleep 9999");
    run(&fixture, "app create other --mount files:files --wait -- sleep 9999");

    let volumes = fixture.cluster.agent_work_dir().join("volumes/roles/marathon");
    let mut paths = std::fs::read_dir(&volumes)?.flatten().map(|entry| entry.path());
    let volume = paths.find(|path| path.file_name().unwrap().to_str().unwrap().contains("data"));
    let volume = volume.unwrap();
    let away = volumes.with_file_name("away");
    std::fs::rename(&volume, &away)?;

    run(&fixture, "app restart other --wait");
    assert_waits(&fixture, "app restart db", "of the persistent volume is missing");

    std::fs::rename(&away, &volume)?;
    fixture.wait_until_deployed();
    Ok(())
}

#[test]
fn update_to_an_unknown_user_leaves_the_instance_running() {
    let fixture = Fixture::start();
    run(&fixture, "app create db --mount data:data --wait -- sleep 9999");
    assert_waits(&fixture, "app update db --user nosuchuser", "does not exist on this agent");
}

#[test]
fn update_to_an_unknown_network_or_user_of_an_image_leaves_the_instance_running() -> Result<()> {
    let fixture = Fixture::start();
    let registry = Registry::start()?;
    let image = registry.push_busybox("db", "", &[])?;
    run(
        &fixture,
        &format!("app create db --image {image} --mount data:/data --wait -- sleep 9999"),
    );

    assert_waits(&fixture, "app update db --user nosuchuser", "/etc/passwd");
    let change = "app update db --force --unset user --network nosuch";
    assert_waits(&fixture, change, "unknown network 'nosuch'");
    Ok(())
}

#[test]
fn restart_leaves_the_instance_running_if_its_host_path_is_no_longer_allowed() -> Result<()> {
    let shared = tempfile::tempdir()?;
    let path = shared.path().display();
    let mut cluster = Cluster::prepare(Options::default())?;
    cluster.set_agent_flags(&[&format!("--allowed-host-paths={path}")]);
    cluster.start_master()?;
    cluster.start_agent()?;
    let mut fixture = Fixture { marathon: Marathon::start(cluster.address(), &[])?, cluster };
    run(
        &fixture,
        &format!("app create db --mount data:data -v {path}:shared --wait -- sleep 9999"),
    );

    fixture.cluster.kill_agent()?;
    fixture.cluster.set_agent_flags(&[]);
    fixture.cluster.start_agent()?;
    assert_waits(&fixture, "app restart db", "--allowed-host-paths");
    Ok(())
}

#[test]
fn missing_device_command_or_host_path_leaves_the_instance_running() -> Result<()> {
    let shared = tempfile::tempdir()?;
    let path = shared.path().join("files");
    std::fs::create_dir(&path)?;
    std::fs::set_permissions(&shared, std::os::unix::fs::PermissionsExt::from_mode(0o755))?;

    let mut cluster = Cluster::prepare(Options::default())?;
    cluster.set_agent_flags(&[&format!("--allowed-host-paths={}", shared.path().display())]);
    cluster.start_master()?;
    cluster.start_agent()?;
    let fixture = Fixture { marathon: Marathon::start(cluster.address(), &[])?, cluster };
    let registry = Registry::start()?;
    let image = registry.push_busybox("db", "", &["--config.cmd=sleep", "--config.cmd=9999"])?;
    let bare = registry.push_busybox("bare", "", &[])?;

    let mounts = format!("--mount data:/data -v {}:/files", path.display());
    run(&fixture, &format!("app create db --image {image} --user app {mounts} --wait"));

    assert_waits(&fixture, &format!("app update db --image {bare}"), "has no default command");
    let device = "--docker-option device=/dev/kmsg";
    let change = format!("app update db --force --image {image} {device}");
    assert_waits(&fixture, &change, "--allowed-devices");

    run(&fixture, "app rollback db --force --wait");
    std::fs::remove_dir(&path)?;
    assert_waits(&fixture, "app restart db", "the task's user cannot create it");
    assert!(!path.exists());
    Ok(())
}
