//! The growth of volumes without project quotas, and its end. The tests need 20 GB of free space on
//! a disk of at least 50 GB.

use anyhow::Result;
use mezzo_tests_harness::{Registry, eventually, retry};

use crate::disks::teams::{Teams, sparse_disk};

const WRITE_5_GB: &str = "dd if=/dev/zero of=data/large bs=1M count=5000";
const REFUSED_START: &str = "this command has overfilled it";

fn assert_takes_5_gb(teams: &Teams) -> Result<()> {
    let task = teams.deploy("shop", None)?;
    teams.exec(&task, WRITE_5_GB)?;
    teams.until_volume("shop", "usedMb", 5000)?;
    teams.until_volume("shop", "sizeMb", 5000)?;
    assert_eq!(teams.task("shop")?, task);
    Ok(())
}

#[test]
fn volume_takes_5_gb_at_full_speed() -> Result<()> {
    assert_takes_5_gb(&Teams::start(65_536, &[], |_| Ok(None))?)
}

#[test]
fn team_that_fills_the_disk_is_warned_and_stopped_and_leaves_room() -> Result<()> {
    let teams = Teams::start(64_000, &[], |path| sparse_disk(path, 65_536))?;
    let task = teams.deploy("hog", None)?;

    // Each step stays within the overdraft.
    for used_mb in (6000..=36_000).step_by(6000) {
        teams.exec(&task, &format!("fallocate -l {used_mb}M data/large"))?;
        teams.until_volume("hog", "sizeMb", used_mb)?;
    }
    let warning = "the team 'hog' gets at most three quarters";
    teams.until_printed(&["status"], warning)?;
    teams.until_printed(&["events", "/hog"], warning)?;
    let is_refused = |line: &str| line.contains("growth_refused{") && line.contains("} 1");
    let metrics = teams.metrics()?;
    assert!(metrics.lines().any(is_refused), "{metrics}");
    assert_eq!(teams.task("hog")?, task);

    teams.try_exec(&task, "fallocate -l 55000M data/large")?;
    teams.until_printed(&["app", "explain", "/hog/db"], REFUSED_START)?;
    assert!(teams.until_volume("hog", "sizeMb", 45_000)? <= 48_000);
    assert_takes_5_gb(&teams)
}

#[test]
fn volume_beyond_its_fixed_size_is_exported_and_has_two_ways_back() -> Result<()> {
    let mut teams = Teams::start(4096, &["--container-disk-watch-interval=300ms"], |_| Ok(None))?;
    let registry = Registry::start()?;
    teams.image = Some(registry.push_busybox("busybox", "", &[])?);
    let task = teams.deploy("shop", Some(20))?;
    let overfill = |task: &str| {
        teams.try_exec(task, "fallocate -l 30M /data/large")?;
        teams.until_printed(&["app", "explain", "/shop/db"], REFUSED_START)
    };

    overfill(&task)?;
    teams.until_printed(&["status"], "of its fixed size of 20.0 MiB")?;
    let export = teams.cluster.mezzo(&["app", "volumes", "export", "/shop", "data", "--stop"])?;
    assert!(export.status.success(), "{}", String::from_utf8_lossy(&export.stderr));
    assert!(export.stdout.len() > 20 << 20);

    let cleanup = teams.cluster.mezzo(&["app", "run", "/shop/db", "--", "rm", "/data/large"])?;
    assert!(cleanup.status.success(), "{cleanup:?}");
    overfill(&retry("the app to return", || teams.task("shop"))?)?;

    let task = teams.deploy("shop", Some(100))?;
    teams.exec(&task, "test -s /data/large")?;

    // A restarted agent still limits the task, once it has measured the data that it found.
    teams.restart_agent()?;
    teams.until_printed(&["status"], "1 persistent")?;
    teams.try_exec(&task, "fallocate -l 100M /data/more")?;
    eventually("the task to be replaced", || (teams.task("shop").ok()? != task).then_some(()))
}
