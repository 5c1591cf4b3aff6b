//! Mezzo with its app scheduler, which stores and schedules each submission as Nomad does.

use anyhow::{Result, ensure};
use mezzo_tests_harness::{Cluster, Marathon, Options};
use serde_json::{Value, json};

use super::framework::AGENT_RESOURCES;
use super::system::{SHELL, System, TASK_MEMORY_MIB};

pub struct Apps {
    scheduler: Marathon,
    cluster: Cluster,
    app_count: usize,
}

impl Apps {
    pub fn start() -> Result<Apps> {
        let options = Options { resources: AGENT_RESOURCES.to_owned(), ..Options::default() };
        let cluster = Cluster::start(options)?;
        let scheduler = Marathon::start(cluster.address(), &[])?;
        Ok(Apps { scheduler, cluster, app_count: 0 })
    }
}

impl System for Apps {
    fn submit(&mut self, script: &str, count: usize) -> Result<()> {
        self.app_count += 1;
        let app = definition(&format!("/app-{}", self.app_count), script, count);

        let reply = self.scheduler.request("POST", "/v2/apps", &app)?;
        ensure!(reply.status < 300, "the app was refused: {reply:?}");
        Ok(())
    }

    fn logs(&self) -> String {
        self.cluster.logs() + &self.scheduler.logs()
    }
}

/// Returns an app whose `count` instances run `script` with the resources that Nomad's tasks get.
pub fn definition(id: &str, script: &str, count: usize) -> Value {
    json!({
        "id": id,
        "args": [SHELL, "-c", script],
        "instances": count,
        "cpus": 0.1,
        // Nomad does not throttle its tasks either.
        "resourceLimits": {"cpus": "unlimited"},
        "mem": TASK_MEMORY_MIB,
        "portDefinitions": [],
    })
}
