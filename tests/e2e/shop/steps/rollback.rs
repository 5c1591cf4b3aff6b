//! The developer deploys the web app with a wrong password for the database.

use anyhow::{Result, ensure};

use crate::shop::fixture::set_password;
use crate::shop::run_step;

/// Like every update that replaces the instances, this update takes the latest version of the password.
const BROKEN_UPDATE: &str = "app update web -e RELEASE=3 --wait";

#[test]
fn broken_update_is_rolled_back_without_a_failed_order() -> Result<()> {
    run_step(|shop| {
        let mark = shop.customers.wait_until_served()?;
        let first_release = shop.json("app show web --definition")?;
        shop.run("app update web -e RELEASE=2 --wait")?;
        let working = shop.json("app show web --definition")?;
        let (database, web) = (shop.task_ids("db")?, shop.task_ids("web")?);
        let check_unchanged = || {
            let definition = shop.json("app show web --definition")?;
            ensure!(definition == working, "{definition:#} differs from {working:#}");
            ensure!(shop.task_ids("web")? == web, "working instances were replaced");
            ensure!(shop.task_ids("db")? == database, "the database has restarted");
            shop.customers.check_no_failure_since(mark)
        };

        set_password(&shop.machines.laptop, "wrong")?;
        check_unchanged()?;

        let error = shop.error_of(BROKEN_UPDATE)?;
        ensure!(error.contains("failed and was rolled back"), "{error}");
        check_unchanged()?;

        let error = shop.error_of(&format!("{BROKEN_UPDATE} --on-failure pause"))?;
        ensure!(error.contains("the deployment is paused"), "{error}");
        shop.run("app rollback web --wait")?;
        check_unchanged()?;

        // The broken configurations are newer than the first release, but have never worked. The new instances start
        // only if the rollback also restores the password.
        shop.run("app rollback web --wait")?;
        let definition = shop.json("app show web --definition")?;
        ensure!(definition == first_release, "{definition:#} differs from {first_release:#}");
        shop.customers.check_no_failure_since(mark)
    })
}
