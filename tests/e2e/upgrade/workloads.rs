//! The workloads that must keep running. Their commands work with both releases.
//!
//! | Name | Kind |
//! |---|---|
//! | `web` | An app on the cluster network of each agent, which serves a secret through an HTTPS route |
//! | `db` | An app with a persistent volume |
//! | `batch` | A job that runs until the test creates a file |
//! | `probe` | A job that checks the secret, and ends at once |
//! | `notes` | A stateful service with two nodes |

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{HttpsSite, Machine, retry};
use serde_json::Value;

use super::run;
use crate::services::EXAMPLE;
use crate::shop::machines::Machines;

/// The route of `web`.
pub(super) const HOST: &str = "web.example.org";
/// Serves `$PAGE` on port 80.
const SERVER: &str = "echo -n $PAGE >index.html; exec httpd -f -p 80";
/// Number of tasks that keep running.
pub(super) const TASK_COUNT: usize = 7;
/// The text in the volumes of `db` and `notes`.
const NOTE: &str = "remember";
/// The value of the secret `password`, and the page of `web`.
const PASSWORD: &str = "sesame";

pub(super) fn create(machines: &Machines, image: &str, site: &HttpsSite) -> Result<()> {
    let laptop = &machines.laptop;
    laptop.run_with_input(&["secret", "set", "certificate"], site.pem())?;
    laptop.run_with_input(&["secret", "set", "password"], PASSWORD)?;

    for line in [
        format!(
            "app create web --image {image} --instances 3 --constraint hostname:GROUP_BY:3 \
             --network cluster -p 80 --secret PAGE=password --route https://{HOST} \
             --certificate certificate --health-http / --wait -- {SERVER}"
        ),
        format!(
            "app create db --image {image} --persistent-volume /data:32M --wait -- exec sleep 1d"
        ),
        format!("exec db.shop -- echo {NOTE} >/data/note"),
        "job create batch -- until test -e finish; do sleep 1; done".to_owned(),
        format!(
            "job create probe --image {image} --secret PAGE=password --wait -- \
             test $PAGE = {PASSWORD}"
        ),
    ] {
        run(laptop, &line)?;
    }

    let operator = machines.operator();
    operator.run(&["service", "create", EXAMPLE, "--set=runtime=host", "--wait"])?;
    run(operator, &format!("service run notes write --set text={NOTE} --wait")).map(drop)
}

/// Fails unless the volumes have their data, each agent resolves and reaches the stable address of
/// `web`, the job runs, and the service is ready.
pub(super) fn check(machines: &Machines) -> Result<()> {
    let Machines { laptop, agents, .. } = machines;
    run(laptop, &format!("exec db.shop -- grep {NOTE} /data/note"))?;

    let fetch =
        format!("timeout 5 wget -Y off -qO- http://web.shop.mezzo.internal | grep {PASSWORD}");
    for container in agents.iter().flat_map(Machine::inits) {
        if container.task.starts_with("shop_web") {
            run(laptop, &format!("exec {} -- {fetch}", container.task))?;
        }
    }
    run(laptop, "exec batch.shop -- true")?;

    let operator = machines.operator();
    let status: Value =
        serde_json::from_str(&run(operator, "service status notes --output json")?)?;
    ensure!(status["state"] == "ready", "{status:#}");
    let list: Value =
        serde_json::from_str(&run(operator, "service endpoints notes --output json")?)?;
    for url in list["endpoints"]["urls"].as_str().context("found no URLs")?.split_whitespace() {
        laptop.host().shell(&format!("busybox wget -Y off -qO- {url}/note.txt | grep {NOTE}"))?;
    }
    Ok(())
}

/// Runs a new task to its end.
pub(super) fn launch_task(machines: &Machines) -> Result<()> {
    run(&machines.laptop, "job run probe --wait").map(drop)
}

/// Lets the job finish and run again, and updates the apps and the service.
pub(super) fn replace_tasks(machines: &Machines) -> Result<()> {
    let laptop = &machines.laptop;
    // The end of the task can kill this command.
    let _ = run(laptop, "exec batch.shop -- touch finish");
    retry("the end of the job", || {
        let runs = laptop.rows(&["job", "runs", "batch"])?;
        ensure!(runs.iter().all(|run| run["state"] == "succeeded"), "{runs:#?}");
        Ok(())
    })?;

    for line in ["job run batch", "app restart web --wait", "app restart db --wait"] {
        run(laptop, line)?;
    }
    let version = run(laptop, "--version")?;
    let title = format!("--set=title={}", version.trim());
    machines.operator().run(&["service", "update", "notes", &title, "--wait"]).map(drop)
}
