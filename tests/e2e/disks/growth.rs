//! A project's volume has no size unless one is given.

use anyhow::Result;

use super::teams::{Teams, sparse_disk};

#[test]
fn volume_grows_beyond_2_gib_under_a_task_that_survives_its_agent() -> Result<()> {
    let flags = ["--container-disk-watch-interval=300ms"];
    let mut teams = Teams::start(32_000, &flags, |path| sparse_disk(path, 32_768))?;
    let task = teams.deploy("shop", None)?;
    teams.restart_agent()?;

    teams.exec(&task, "fallocate -l 2100M data/large")?;
    teams.until_printed(&["volumes"], "2.1 GiB")?;
    let status = teams.stdout(&["status"])?;
    assert!(status.contains("1 persistent, none above 85%"), "{status}");

    assert_eq!(teams.until_volume("shop", "sizeMb", 2100)?, 3150);
    assert_eq!(teams.task("shop")?, task);
    Ok(())
}
