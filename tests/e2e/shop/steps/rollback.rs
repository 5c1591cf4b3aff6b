//! The developer deploys the app `orders` with a wrong password for the database.

use anyhow::{Result, ensure};

use crate::shop::fixture::PASSWORD;
use crate::shop::run_step;

/// Like every update that replaces the instances, this update takes the latest version of the
/// password.
const BROKEN_UPDATE: &str = "app update orders -e RELEASE=3 --wait";

#[test]
fn broken_update_is_rolled_back_without_a_failed_order() -> Result<()> {
    run_step(|shop| {
        let mark = shop.customers.wait_until_served()?;

        // Only the Compose file changes the secrets that it has stored, so the app gets a secret of
        // its own.
        let set_password =
            |value| shop.machines.laptop.run_with_input(&["secret", "set", "db/password"], value);
        set_password(PASSWORD)?;
        shop.run("app update orders --secret-file db/password:/run/secrets/db_password --wait")?;

        let first_release = shop.json("app show orders --definition")?;
        shop.run("app update orders -e RELEASE=2 --wait")?;
        let working = shop.json("app show orders --definition")?;
        let database = shop.task_ids("db")?;
        let orders = shop.task_ids("orders")?;

        let check_unchanged = || {
            let definition = shop.json("app show orders --definition")?;
            ensure!(definition == working, "{definition:#} differs from {working:#}");
            ensure!(shop.task_ids("orders")? == orders, "working instances were replaced");
            ensure!(shop.task_ids("db")? == database, "the database has restarted");
            shop.customers.check_no_failure_since(mark)
        };

        set_password("wrong")?;
        check_unchanged()?;

        let error = shop.error_of(BROKEN_UPDATE)?;
        ensure!(error.contains("failed and was rolled back"), "{error}");
        check_unchanged()?;

        let error = shop.error_of(&format!("{BROKEN_UPDATE} --on-failure pause"))?;
        ensure!(error.contains("the deployment is paused"), "{error}");
        shop.run("app rollback orders --wait")?;
        // A rollback keeps the settings.
        shop.run("app update orders --on-failure rollback --wait")?;
        check_unchanged()?;

        // The broken configurations are newer than the first release, but have never worked. The
        // new instances start only if the rollback also restores the password.
        shop.run("app rollback orders --wait")?;
        let definition = shop.json("app show orders --definition")?;
        ensure!(definition == first_release, "{definition:#} differs from {first_release:#}");
        shop.customers.check_no_failure_since(mark)
    })
}
