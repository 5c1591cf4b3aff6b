//! Machines lose power. Orders can fail meanwhile, because a router never repeats a POST; a static
//! page must not fail.

use anyhow::{Result, ensure};
use mezzo_tests_harness::retry;

use crate::shop::fixture::Shop;
use crate::shop::run_step;

#[test]
fn power_loss_of_agents_fails_no_page_and_loses_no_order() -> Result<()> {
    run_step(|shop| {
        let visitors = shop.start_visitors(shop.machines.routers())?;
        let database = shop.task_ids("db")?;
        let with_database = shop.agent_of_database()?;
        let without_database = (with_database + 1) % shop.machines.agents.len();

        shop.machines.agents[without_database].power_off()?;
        wait_for_counts(shop, "web", Counts { ready: 3, unknown: 1 })?;
        shop.check_orders()?;
        shop.machines.agents[without_database].power_on()?;
        wait_for_counts(shop, "web", Counts { ready: 3, unknown: 0 })?;

        // The database waits for the machine that has its volume.
        shop.machines.agents[with_database].power_off()?;
        wait_for_counts(shop, "db", Counts { ready: 0, unknown: 1 })?;
        visitors.check_no_failure()?;
        ensure!(shop.task_ids("db")? == database, "a second database has started");
        shop.machines.agents[with_database].power_on()?;
        wait_for_counts(shop, "db", Counts { ready: 1, unknown: 0 })?;
        wait_for_counts(shop, "web", Counts { ready: 3, unknown: 0 })?;
        visitors.check_no_failure()
    })
}

#[test]
fn power_loss_of_leader_fails_no_page_and_no_order() -> Result<()> {
    run_step(|shop| {
        let database = shop.task_ids("db")?;
        let web = shop.task_ids("web")?;
        let mut routers = shop.machines.routers();
        let leader = shop.machines.laptop.leading_master()?;
        let lost_router = shop.machines.master(leader)?.https_address();
        routers.retain(|router| *router != lost_router);
        shop.customers.switch_to(routers.clone())?;
        let mark = shop.customers.wait_until_served()?;
        let visitors = shop.start_visitors(routers)?;

        shop.machines.master(leader)?.power_off()?;
        shop.run("app scale web 4 --wait")?;
        shop.machines.master(leader)?.power_on()?;
        shop.machines.wait_for_rows("masters", "following", 2)?;

        let running = shop.task_ids("web")?;
        ensure!(running.len() == 4 && running.is_superset(&web), "{running:#?} run after {web:#?}");
        ensure!(shop.task_ids("db")? == database, "the database has restarted");
        shop.customers.check_no_failure_since(mark)?;
        visitors.check_no_failure()
    })
}

/// Numbers of instances in `mezzo app show`.
struct Counts {
    ready: u64,
    unknown: u64,
}

fn wait_for_counts(shop: &Shop, app: &str, Counts { ready, unknown }: Counts) -> Result<()> {
    retry(&format!("{ready} ready and {unknown} unknown instances of {app}"), || {
        let status = shop.json(&format!("app show {app}"))?;
        ensure!(
            status["ready"] == ready && status["unknown"] == unknown,
            "{:#}",
            status["instances"]
        );
        Ok(())
    })
}
