//! Runs the app scheduler, and deploys apps through `/v2`.

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{Cluster, Marathon, retry};
use serde_json::{Value, json};

use super::time_ms;

pub struct Deployer {
    marathon: Marathon,
    successes: Box<dyn Iterator<Item = Value>>,
}

impl Deployer {
    pub fn start(cluster: &Cluster) -> Result<Deployer> {
        // The default range keeps its last service ports for small groups.
        let marathon = Marathon::start(cluster.address(), &["--local-port-max=30000"])?;
        let successes =
            marathon.events("/v2/events?event_type=deployment_success&plan-format=light")?;
        Ok(Deployer { marathon, successes: Box::new(successes) })
    }

    pub fn pid(&self) -> i32 {
        self.marathon.pid()
    }

    pub fn router_address(&self) -> &str {
        self.marathon.router_address()
    }

    pub fn wait_for_no_task(&self) -> Result<()> {
        retry("the end of all tasks", || {
            let tasks = self.marathon.request("GET", "/v2/tasks", &Value::Null)?.json();
            ensure!(tasks["tasks"].as_array().is_some_and(Vec::is_empty), "tasks still run");
            Ok(())
        })
    }

    /// Kills a task, and returns the time until another task runs.
    pub fn time_replacement_ms(&self) -> Result<f64> {
        let tasks = self.marathon.request("GET", "/v2/tasks", &Value::Null)?.json();
        let id = &tasks["tasks"][0]["id"];
        let mut updates = self.marathon.events("/v2/events?event_type=status_update_event")?;

        time_ms(|| {
            let reply = self.marathon.request("POST", "/v2/tasks/delete", &json!({"ids": [id]}))?;
            ensure!(reply.status < 300, "the kill was refused: {reply:?}");
            updates
                .find(|event| event["taskStatus"] == "TASK_RUNNING" && event["taskId"] != *id)
                .context("the task was not replaced")
        })
    }

    /// Creates or updates apps, and waits until their deployment has succeeded.
    pub fn deploy(&mut self, apps: impl IntoIterator<Item = Value>) -> Result<()> {
        let reply = self.marathon.request("PUT", "/v2/apps", &Value::from_iter(apps))?;
        ensure!(reply.status < 300, "the apps were refused: {reply:?}");
        let id = &reply.json()["deploymentId"];
        let success = self.successes.find(|event| event["id"] == *id);
        success
            .map(drop)
            .with_context(|| format!("logs: {}\nthe deployment did not end", self.marathon.logs()))
    }
}
