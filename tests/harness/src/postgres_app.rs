//! An app that reaches PostgreSQL only through `DATABASE_URL`: [`PostgresApp`].

use std::fs;
use std::net::Ipv4Addr;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::marathon::send;
use crate::{JoinedServiceCluster, PostgresTools, ServiceTestbed, http_request, retry};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/postgres_app.py");

/// One instance of `postgres_app.py` on the cluster network.
pub struct PostgresApp {
    name: String,
    address: String,
    task: Value,
}

impl PostgresApp {
    /// Deploys the app `name` with further `flags`, which may set `DATABASE_URL`. The app runs on
    /// an agent without a server of the service `db`, so that it outlives each server's machine.
    pub fn create(
        cluster: &JoinedServiceCluster,
        tools: &PostgresTools,
        name: &str,
        flags: &str,
    ) -> Result<Self> {
        // The app's user may have no access to the target directory.
        let python = fs::canonicalize(tools.python())?;
        let code = cluster.directory().join(name);
        cluster.laptop.script(&format!(
            "cp --recursive '{}'/lib/*/site-packages '{1}' && cp '{SCRIPT}' '{1}/__main__.py'",
            tools.environment().display(),
            code.display()
        ))?;

        let host = agent_without_server(cluster)?;
        cluster.mezzo(&format!(
            "app create {name} --network cluster -p 8000 --mem 128 --constraint hostname:IS:{host} \
             {flags} --wait -- {} {}",
            python.display(),
            code.display()
        ))?;
        Self::find(cluster, name)
    }

    /// Returns the current instance of the app `name`, as soon as that instance answers.
    pub fn find(cluster: &JoinedServiceCluster, name: &str) -> Result<Self> {
        let instance = instance(cluster, name)?;
        let host = instance["host"].as_str().context("the instance has no host")?;
        let address = format!("{host}:{}", instance["ports"][0]);

        cluster.as_client(|| retry(name, || http_request(&address, "app", "GET", "/", "")))?;
        Ok(Self { name: name.to_owned(), address, task: instance["task_id"].clone() })
    }

    /// Lets the app execute and commit `sql`. An error contains the driver's message.
    pub fn execute(&self, cluster: &JoinedServiceCluster, sql: &str) -> Result<()> {
        self.post(cluster, "/", sql)
    }

    /// Like [`execute`](Self::execute), but the app opens a further connection, as a pool would.
    pub fn execute_on_new_connection(
        &self,
        cluster: &JoinedServiceCluster,
        sql: &str,
    ) -> Result<()> {
        self.post(cluster, "/new-connection", sql)
    }

    /// Like [`execute`](Self::execute), but does not wait. Later statements queue up behind `sql`.
    pub fn begin(&self, cluster: &JoinedServiceCluster, sql: &str) -> Result<()> {
        cluster.as_client(|| send(&self.address, "app", "POST", "/", sql)).map(drop)
    }

    /// Fails unless the app still has its first task.
    pub fn check_never_restarted(&self, cluster: &JoinedServiceCluster) -> Result<()> {
        let instance = instance(cluster, &self.name)?;
        ensure!(instance["task_id"] == self.task, "{} has restarted: {instance}", self.name);
        Ok(())
    }

    fn post(&self, cluster: &JoinedServiceCluster, path: &str, sql: &str) -> Result<()> {
        let reply = cluster.as_client(|| http_request(&self.address, "app", "POST", path, sql))?;
        ensure!(reply.status == 200, "{sql}: {}", reply.body);
        Ok(())
    }
}

fn agent_without_server(cluster: &JoinedServiceCluster) -> Result<Ipv4Addr> {
    let status = cluster.status("db")?;
    let nodes = status["nodes"].as_array().context("the status has no nodes")?;
    let has_server = |ip: &Ipv4Addr| {
        nodes.iter().any(|node| node["type"] == "server" && node["agent"] == ip.to_string())
    };

    let mut addresses = cluster.agents.iter().map(|agent| agent.ip());
    addresses.find(|ip| !has_server(ip)).context("each agent has a server")
}

fn instance(cluster: &JoinedServiceCluster, app: &str) -> Result<Value> {
    let mut status: Value =
        serde_json::from_str(&cluster.mezzo(&format!("app show {app} --output json"))?)?;
    Ok(status["instances"][0].take())
}
