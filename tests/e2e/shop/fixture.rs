//! The apps of the shop, and the commands of its developer.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{BackupTools, BuildTools, HttpsSite, JoinedCluster, Machine, Visitors};
use serde_json::Value;

use super::customers::{Customers, HOST};
use super::images::Images;
use super::machines::Machines;
use crate::cluster_network::check_is_private;

/// The path of the database's volume in its container.
pub(super) const DATA_DIR: &str = "/var/lib/postgresql/data";
/// The initial size of the database's volume.
pub(super) const VOLUME_MB: u64 = 256;
const DATABASE_PORT: u16 = 5432;
pub(super) const PASSWORD: &str = "sesame";
pub(super) const COMPOSE_FILE: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/shop/compose.yaml");

/// A cluster with the apps `db`, `orders` and `web`, and customers who place orders.
pub(super) struct Shop {
    pub(super) customers: Customers,
    /// The machine that applies the Compose file, with a CI login and an empty home directory.
    pub(super) pipeline: Machine,
    pub(super) machines: Machines,
    site: HttpsSite,
    _images: Images,
}

impl Shop {
    /// Returns when all routers confirm orders.
    pub(super) fn open() -> Result<Self> {
        let images = Images::publish()?;
        let mut cluster = JoinedCluster::init(&[])?;
        BackupTools::install()?.supply(&mut cluster);
        BuildTools::install()?.supply(&mut cluster);
        let mirror = images.registry.mirror_docker_hub_on(&cluster.first)?;
        cluster.set_variable("MEZZO_REGISTRY_HOSTS_DIR", &mirror);

        let mut machines = Machines::join(cluster)?;
        for agent in &machines.agents {
            images.registry.serve_to(agent)?;
        }

        let site = HttpsSite::generate(HOST)?;
        machines.laptop.run_with_input(&words("secret set web/certificate"), site.pem())?;

        let mut pipeline = machines.add_pipeline()?;
        export_variables(&mut pipeline, &images);
        apply(&pipeline).with_context(|| machines.diagnosis())?;
        pipeline.check_has_no_files()?;

        let customers = Customers::start(&machines.laptop, site.clone(), machines.routers());
        customers.wait_until_served().with_context(|| machines.diagnosis())?;
        Ok(Self { customers, pipeline, machines, site, _images: images })
    }

    /// Starts to request a static page from each of the `routers`.
    pub(super) fn start_visitors(&self, routers: Vec<String>) -> Result<Visitors> {
        let site = self.site.clone();
        Visitors::start_with(&self.machines.laptop, routers, move |router| {
            site.request(router, "GET", "/health")
        })
    }

    /// Returns the body of the page at `path`.
    pub(super) fn page(&self, path: &str) -> Result<String> {
        let router = &self.machines.routers()[0];
        Ok(self.machines.laptop.host().run(|| self.site.request(router, "GET", path))?.body)
    }

    /// Runs a `mezzo` command as the developer, and returns its stdout. Spaces separate the
    /// arguments.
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

    /// Returns the rows of `mezzo ps` for the running tasks of an app. The master knows them even
    /// if the scheduler does not.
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

    /// Returns the position of the database's machine among the agents.
    pub(super) fn agent_of_database(&self) -> Result<usize> {
        let database = self.task_ids("db")?;
        let runs_database =
            |agent: &Machine| agent.inits().iter().any(|init| database.contains(&init.task));
        self.machines.agents.iter().position(runs_database).context("no agent runs the database")
    }

    /// Returns the finding of the developer's `mezzo status` for `check` that has this `level`.
    pub(super) fn finding(&self, check: &str, level: &str) -> Result<Value> {
        let findings = self.machines.laptop.rows(&["status"])?;
        let found = findings.iter().find(|row| row["check"] == check && row["level"] == level);
        found.cloned().with_context(|| format!("found no {level} for {check} in {findings:#?}"))
    }

    /// Fails if the laptop can connect to the database.
    pub(super) fn check_database_is_private(&self) -> Result<()> {
        let task = self.tasks("db")?.pop().context("the database is not running")?;
        check_is_private(&self.machines.laptop, &task, DATABASE_PORT)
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

/// Sets the variables of the Compose file.
fn export_variables(pipeline: &mut Machine, images: &Images) {
    pipeline.set_variable("DB_IMAGE", &images.database);
    pipeline.set_variable("DB_PASSWORD", PASSWORD);
    pipeline.set_variable("DB_SIZE", &format!("{VOLUME_MB}M"));
    pipeline.set_variable("WEB_IMAGE", &images.web);
    pipeline.set_variable("SHOP_HOST", HOST);
    pipeline.set_variable("SHOP_PROTOCOL", "https");
    pipeline.set_variable("SHOP_CERTIFICATE", "web/certificate");
}

/// Applies the Compose file, and returns the plan.
pub(super) fn apply(pipeline: &Machine) -> Result<String> {
    pipeline.run(&["app", "apply", "-f", COMPOSE_FILE, "--wait"])
}

/// Runs an SQL statement in the database's container. Returns one line for each row.
fn query(laptop: &Machine, statement: &str) -> Result<String> {
    laptop.run(&[words("exec db.shop -- psql -U postgres -Atc"), vec![statement]].concat())
}

fn words(command: &str) -> Vec<&str> {
    command.split(' ').collect()
}
