//! The operator retires the database's machine, and then the disk of its next machine dies.

use std::fs;

use anyhow::{Result, ensure};
use mezzo_tests_harness::{BackupTools, S3Server, retry};

use crate::shop::fixture::{Shop, apply};
use crate::shop::run_step;

#[test]
fn database_outlives_its_machine_and_then_its_disk() -> Result<()> {
    run_step(|shop| {
        let s3 = S3Server::start_on(&BackupTools::install()?, &shop.machines.laptop)?;
        shop.machines.laptop.script(&s3.storage_command("shop"))?;
        shop.machines
            .laptop
            .script("mezzo app update shop/db --backup '30 2 * * *' --keep 7d,4w")?;

        // The pipeline's file names no schedule.
        apply(&shop.pipeline)?;
        let definition = shop.json("app show db --definition")?;
        ensure!(definition["mezzo"]["backup"]["cron"] == "30 2 * * *", "{definition:#}");

        retire_machine(shop)?;
        recover_from_dead_disk(shop)
    })
}

/// Follows `docs/operate/maintenance.md`. Orders fail while the database is stopped.
fn retire_machine(shop: &mut Shop) -> Result<()> {
    let visitors = shop.start_visitors(shop.machines.routers())?;
    let agent = shop.agent_of_database()?;
    let host = shop.machines.agents[agent].ip().to_string();

    shop.machines.operator().run(&["drain", &host, "--graceful", "--move-volumes"])?;
    shop.machines.wait_for_rows("agents", "drained", 1)?;
    shop.machines.operator().remove_member(&shop.machines.agents[agent])?;
    destroy(shop, agent)?;

    shop.check_orders()?;
    visitors.check_no_failure()
}

/// Follows `docs/operate/failures.md`. Only the orders after the last backup are lost.
fn recover_from_dead_disk(shop: &mut Shop) -> Result<()> {
    // A pause only delays the orders.
    let backup = shop.customers.wait_until_served()?;
    shop.run("app backup shop/db --wait")?;
    shop.customers.check_no_failure_since(backup)?;

    let agent = shop.agent_of_database()?;
    let host = shop.machines.agents[agent].ip().to_string();
    destroy(shop, agent)?;
    shop.machines.operator().run(&["mark-agent-gone", &host, "--delete-data"])?;

    shop.run("app restore shop/db --wait")?;
    shop.customers.write_off_since(backup);

    shop.run("app volumes rm shop --force")?;
    let volumes = shop.machines.laptop.rows(&["app", "volumes", "ls"])?;
    ensure!(volumes.len() == 1, "{volumes:#?}");

    shop.run("app backup shop/db --wait")?;
    shop.finding("backups", "ok")?;
    retry("the apps", || shop.finding("apps", "ok")).map(drop)
}

/// Switches an agent's machine off, and erases its volumes.
fn destroy(shop: &mut Shop, agent: usize) -> Result<()> {
    let machine = &mut shop.machines.agents[agent];
    machine.power_off()?;
    Ok(fs::remove_dir_all(machine.agent_work_dir().join("volumes"))?)
}
