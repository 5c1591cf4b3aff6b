//! The pipeline applies the unchanged Compose file again.

use anyhow::{Result, ensure};

use crate::shop::fixture::apply;
use crate::shop::run_step;

#[test]
fn second_apply_restarts_nothing() -> Result<()> {
    run_step(|shop| {
        let mark = shop.customers.wait_until_served()?;
        let tasks =
            || Result::<Vec<_>>::from_iter(["db", "orders", "web"].map(|app| shop.task_ids(app)));
        let before = tasks()?;

        let plan = apply(&shop.pipeline)?;
        ensure!(plan.matches(": unchanged\n").count() == 4, "{plan}");
        ensure!(tasks()? == before, "tasks were replaced");
        let runs = shop.machines.laptop.rows(&["job", "runs", "migrate"])?;
        ensure!(runs.len() == 1, "{runs:#?}");
        shop.customers.check_no_failure_since(mark)
    })
}
