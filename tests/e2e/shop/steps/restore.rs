//! All masters are lost, and the latest backup is older than the tasks of the web app.

use anyhow::{Result, ensure};
use mezzo_tests_harness::retry;

use crate::shop::run_step;

#[test]
fn restore_of_an_old_backup_kills_no_task() -> Result<()> {
    run_step(|shop| {
        let backup = shop.machines.back_up_masters()?;
        shop.run("app restart web --wait")?;
        let database = shop.task_ids("db")?;
        let web = shop.task_ids("web")?;

        // The routers run on the masters' machines, so orders fail until the restore.
        shop.machines.lose_masters()?;
        shop.machines.restore_masters(&backup)?;
        let mark = shop.customers.wait_until_served()?;
        let check_no_task_replaced = || {
            let running = shop.task_ids("web")?;
            ensure!(running == web, "the web app runs {running:#?} instead of {web:#?}");
            ensure!(shop.task_ids("db")? == database, "the database has restarted");
            Ok(())
        };
        check_no_task_replaced()?;

        // The other tasks match the backup, so only the web app stays held.
        retry("the hold of the web app", || {
            let warning = shop.finding("apps", "warning")?;
            ensure!(warning["message"] == "1 held (/shop/web), 2 running", "{warning}");
            Ok(())
        })?;
        let explanation = shop.run("app explain web")?;
        ensure!(explanation.contains("held"), "{explanation}");
        shop.run("app adopt web --dry-run")?;
        check_no_task_replaced()?;

        shop.run("app adopt web --wait")?;
        let adopted = shop.task_ids("web")?;
        ensure!(adopted.len() == web.len() && adopted.is_disjoint(&web), "{adopted:#?}");
        ensure!(shop.task_ids("db")? == database, "the database has restarted");
        shop.finding("apps", "ok")?;
        shop.customers.check_no_failure_since(mark)
    })
}
