//! The apps of the shop, and the commands of its developer.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{Machine, retry};
use serde_json::Value;

use super::customers::{Customers, HOST};
use super::images::Images;
use super::machines::Machines;

/// The path of the database's volume in its container.
pub(super) const DATA_DIR: &str = "/var/lib/postgresql/data";
/// The initial size of the database's volume.
pub(super) const VOLUME_MB: u64 = 256;
/// The database's port, in its container and on its agent. Its DNS name leads to either address.
const DATABASE_PORT: u16 = 31432;
const PASSWORD: &str = "sesame";

/// A cluster with the apps `db` and `web`, and customers who place orders.
pub(super) struct Shop {
    pub(super) customers: Customers,
    pub(super) machines: Machines,
    _images: Images,
}

impl Shop {
    /// Returns when all routers confirm orders.
    pub(super) fn open() -> Result<Self> {
        let images = Images::publish()?;
        let machines = Machines::start()?;
        machines.agents.iter().try_for_each(|agent| images.serve_to(agent))?;
        deploy(&machines.laptop, &images).with_context(|| machines.diagnosis())?;
        let customers = Customers::start(&machines.laptop, machines.routers());
        customers.wait_until_served().with_context(|| machines.diagnosis())?;
        Ok(Self { customers, machines, _images: images })
    }

    /// Runs a `mezzo` command as the developer, and returns its stdout. Spaces separate the arguments.
    pub(super) fn run(&self, command: &str) -> Result<String> {
        self.machines.laptop.run(&words(command))
    }

    /// Like [`run`](Self::run), for a command that must fail. Returns its stderr.
    pub(super) fn error_of(&self, command: &str) -> Result<String> {
        self.machines.laptop.error_of(&words(command))
    }

    /// Like [`run`](Self::run), with `--output json`.
    pub(super) fn json(&self, command: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.run(&format!("{command} --output json"))?)?)
    }

    /// Returns the rows of `mezzo ps` for the running tasks of an app. The master knows them even if the scheduler
    /// does not.
    pub(super) fn tasks(&self, app: &str) -> Result<Vec<Value>> {
        let mut rows = self.machines.laptop.rows(&["ps"])?;
        rows.retain(|row| row["name"] == format!("{app}.shop") && row["state"] == "TASK_RUNNING");
        Ok(rows)
    }

    /// Returns the ids of the [running tasks](Self::tasks) of an app.
    pub(super) fn task_ids(&self, app: &str) -> Result<BTreeSet<String>> {
        let rows = self.tasks(app)?;
        Ok(rows.iter().filter_map(|row| row["task_id"].as_str()).map(str::to_owned).collect())
    }

    /// Returns the finding of the developer's `mezzo status` for `check` that has this `level`.
    pub(super) fn finding(&self, check: &str, level: &str) -> Result<Value> {
        let findings = self.machines.laptop.rows(&["status"])?;
        let found = findings.iter().find(|row| row["check"] == check && row["level"] == level);
        found.cloned().with_context(|| format!("found no {level} for {check} in {findings:#?}"))
    }

    /// Fails unless the shop takes orders, and the database contains all confirmed orders.
    pub(super) fn check_orders(&self) -> Result<()> {
        self.customers.wait_until_served()?;
        let mut missing = BTreeSet::from_iter(self.customers.confirmed());
        let count = missing.len();
        for line in query(&self.machines.laptop, "select number from orders")?.lines() {
            missing.remove(&line.parse()?);
        }
        ensure!(missing.is_empty(), "confirmed orders are lost: {missing:?}");
        println!("the database contains all {count} confirmed orders");
        Ok(())
    }
}

fn deploy(laptop: &Machine, images: &Images) -> Result<()> {
    let Images { database, web, .. } = images;
    laptop.run(&words(&format!(
        "app create db --image {database} --mem 256 --persistent-volume {DATA_DIR}:{VOLUME_MB}M \
         -p {DATABASE_PORT}:{DATABASE_PORT} -e SERVER_PORT={DATABASE_PORT} \
         -e POSTGRES_PASSWORD={PASSWORD} --wait"
    )))?;
    // PostgreSQL opens its port before it accepts queries.
    let schema = "create table if not exists orders (number bigint primary key)";
    retry("the table of orders", || query(laptop, schema))?;
    laptop.run(&words(&format!(
        "app create web --image {web} --instances 3 -p 8000 --route {HOST} --health-http /health \
         -e PGHOST=db-shop.marathon.mesos -e PGPORT={DATABASE_PORT} -e PGUSER=postgres \
         -e PGPASSWORD={PASSWORD} --wait"
    )))?;
    Ok(())
}

/// Runs an SQL statement in the database's container. Returns one line for each row.
fn query(laptop: &Machine, statement: &str) -> Result<String> {
    let psql = format!("exec db.shop -- psql -U postgres -p {DATABASE_PORT} -Atc");
    laptop.run(&[words(&psql), vec![statement]].concat())
}

fn words(command: &str) -> Vec<&str> {
    command.split(' ').collect()
}
