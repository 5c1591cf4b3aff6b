//! The database outgrows its volume and its memory.

use anyhow::{Result, ensure};
use mezzo_tests_harness::retry;

use crate::shop::fixture::{DATA_DIR, Shop, VOLUME_MB};
use crate::shop::run_step;

#[test]
fn database_grows_and_keeps_its_orders() -> Result<()> {
    run_step(|shop| {
        let web = shop.task_ids("web")?;
        fill_volume(shop, "first", VOLUME_MB * 88 / 100)?;
        retry("the warning", || shop.finding("volumes", "warning"))?;

        let mount = format!("data:{DATA_DIR}:size={}M", 2 * VOLUME_MB);
        shop.run(&format!("app update db --mount {mount} --mem 512 --wait"))?;
        let mark = shop.customers.wait_until_served()?;
        let tasks = shop.tasks("db")?;
        ensure!(tasks.len() == 1 && tasks[0]["mem_mb"] == 512.0, "{tasks:#?}");

        // The agent would kill the database if the old size were still the limit.
        fill_volume(shop, "second", VOLUME_MB * 3 / 2)?;
        retry("the new usage", || {
            let volumes = shop.machines.laptop.rows(&["volumes"])?;
            let data = volumes.iter().find(|volume| volume["owner"] == "/shop");
            let used_bytes = data.and_then(|volume| volume["used_bytes"].as_u64());
            ensure!(used_bytes > Some(VOLUME_MB << 20), "{volumes:#?}");
            Ok(())
        })?;
        shop.finding("volumes", "ok")?;

        shop.customers.check_no_failure_since(mark)?;
        let mut starts = shop.machines.laptop.rows(&["ps", "--all"])?;
        starts.retain(|task| task["name"] == "db.shop");
        ensure!(starts.len() == 2, "the database must restart exactly once: {starts:#?}");
        ensure!(shop.task_ids("web")? == web, "the web app has restarted");
        Ok(())
    })
}

/// Adds the file `name` to the database's volume, which then holds `total_mb`.
fn fill_volume(shop: &Shop, name: &str, total_mb: u64) -> Result<()> {
    let usage = shop.run(&format!("exec db.shop -- du -sm {DATA_DIR}"))?;
    let used_mb: u64 = usage.split_whitespace().next().unwrap_or_default().parse()?;
    let bytes = total_mb.saturating_sub(used_mb) << 20;
    shop.run(&format!("exec db.shop -- fallocate -l {bytes} {DATA_DIR}/{name}")).map(drop)
}
