//! The pipeline deploys a changed line of code, and a release with a migration, a broken web server
//! and a good worker.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::retry;
use nix::sys::signal::Signal;

use crate::shop::fixture::{COMPOSE_FILE, Shop};
use crate::shop::run_step;

#[test]
fn changed_line_is_built_and_deployed_without_a_failed_order() -> Result<()> {
    run_step(|shop| {
        let mark = shop.customers.wait_until_served()?;
        let untouched = [shop.task_ids("web")?, shop.task_ids("db")?];

        let checkout = copy_example(shop)?;
        let server = checkout.join("orders/server.py");
        fs::write(&server, fs::read_to_string(&server)?.replace("We are open.", "Sale!"))?;
        let file = checkout.join("compose.yaml").display().to_string();
        shop.pipeline.run(&["app", "apply", "-f", &file, "--wait"])?;
        ensure!(shop.page("/orders")? == "Sale!", "the old code answers");

        shop.run("app rollback shop --wait")?;
        ensure!(shop.page("/orders")? == "We are open.", "the new code answers");
        ensure!([shop.task_ids("web")?, shop.task_ids("db")?] == untouched, "tasks were replaced");
        shop.customers.check_no_failure_since(mark)
    })
}

#[test]
fn broken_release_returns_as_a_whole_also_across_a_failover() -> Result<()> {
    run_step(|shop| {
        let mark = shop.customers.wait_until_served()?;
        let visitors = shop.start_visitors(shop.machines.routers())?;
        let orders = shop.json("app show orders --definition")?;
        let untouched = [shop.task_ids("web")?, shop.task_ids("db")?];

        let file = write_broken_release(&copy_example(shop)?)?;
        let apply = ["app", "apply", "-f", &file, "-m", "new checkout", "--wait"];
        check_return(shop, &shop.pipeline.mezzo(&apply)?, 2)?;

        let leader = shop.machines.laptop.leading_scheduler()?;
        let pipeline = shop.pipeline.spawn(&apply)?;
        retry("the second return", || {
            let last = &shop.json("app versions shop")?[0];
            ensure!(last["number"] == 5 && last["outcome"] == "running", "{last:#}");
            Ok(())
        })?;
        shop.machines.master(leader)?.restart_daemon("app-scheduler", Signal::SIGKILL)?;
        check_return(shop, &pipeline.wait_with_output()?, 4)?;

        ensure!(shop.json("app show orders --definition")? == orders, "orders has not returned");
        ensure!([shop.task_ids("web")?, shop.task_ids("db")?] == untouched, "tasks were replaced");
        ensure!(shop.json("job runs migrate")?[2].is_null(), "the migration was repeated");
        shop.finding("projects", "ok")?;
        visitors.check_no_failure()?;
        shop.customers.check_no_failure_since(mark)
    })
}

/// Returns a directory with the example's files.
fn copy_example(shop: &Shop) -> Result<PathBuf> {
    let example = Path::new(COMPOSE_FILE).parent().context("the example has no directory")?;
    let directory = shop.machines.laptop.directory().join("release");
    ensure!(Command::new("cp").arg("-r").arg(example).arg(&directory).status()?.success());
    Ok(directory)
}

/// Changes a copy of the example, and returns the path of its Compose file. The schema is in the
/// image of both the migration and the worker.
fn write_broken_release(directory: &Path) -> Result<String> {
    fs::write(directory.join("orders/schema.sql"), "create table coupons (code text);")?;
    fs::write(directory.join("nginx.conf"), "broken")?;
    Ok(directory.join("compose.yaml").display().to_string())
}

fn check_return(shop: &Shop, apply: &Output, number: u64) -> Result<()> {
    let error = String::from_utf8_lossy(&apply.stderr);
    let outcome = format!("release {number} of /shop failed and was rolled back: /shop/web");
    ensure!(apply.status.code() == Some(1) && error.contains(&outcome), "{error}");

    let releases = shop.json("app versions shop")?;
    let failed = &releases[1];
    ensure!(failed["outcome"] == "returned" && failed["message"] == "new checkout", "{failed:#}");
    ensure!(failed["author"].is_string(), "{failed:#}");
    ensure!(
        failed["apps"]["/shop/orders"]["images"].to_string().contains("@sha256:"),
        "{failed:#}"
    );
    ensure!(releases[0]["outcome"] == "succeeded", "{releases:#}");
    Ok(())
}
