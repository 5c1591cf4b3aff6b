//! Every daemon of every machine restarts in turn.

use anyhow::{Result, ensure};
use mezzo_tests_harness::retry;
use nix::sys::signal::Signal;

use crate::shop::run_step;

#[test]
fn restart_of_every_daemon_fails_no_page_and_no_order() -> Result<()> {
    run_step(|shop| {
        let database = shop.task_ids("db")?;
        let web = shop.task_ids("web")?;
        let mark = shop.customers.wait_until_served()?;
        let visitors = shop.start_visitors(shop.machines.routers())?;
        let check_recovered = || {
            shop.machines.wait_for_rows("masters", "following", 2)?;
            shop.machines.wait_for_rows("agents", "active", shop.machines.agents.len())?;
            retry("the apps", || shop.finding("apps", "ok"))?;
            shop.customers.check_no_failure_since(mark)
        };

        for master in shop.machines.masters() {
            // Only the router carries requests, so the other daemons may even crash.
            master.restart_daemon("router", Signal::SIGTERM)?;
            for daemon in ["app-scheduler", "service-scheduler", "master"] {
                master.restart_daemon(daemon, Signal::SIGKILL)?;
                check_recovered()?;
            }
        }
        for agent in &shop.machines.agents {
            agent.restart_daemon("agent", Signal::SIGKILL)?;
            check_recovered()?;
        }

        ensure!(shop.task_ids("web")? == web, "the web app has restarted");
        ensure!(shop.task_ids("db")? == database, "the database has restarted");
        visitors.check_no_failure()
    })
}
