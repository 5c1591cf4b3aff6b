//! A developer's checkout of the project `shop`, and a joined cluster to apply it to.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{JoinedCluster, Machine, Registry, retry};

/// The beginning of each file. The image `$IMAGE` has `/srv/index.html`.
const HEADER: &str = "
name: shop
x-base: &base
  image: $IMAGE
  command: sleep 1000
  init: true
  restart: always
  mem_limit: 64m
  x-mezzo: {minHealthyTime: 0, preStop: {wait: 0}}
";

pub(crate) struct Checkout {
    pub(crate) laptop: Machine,
    pub(crate) agents: Vec<Machine>,
    pub(crate) cluster: JoinedCluster,
    pub(crate) registry: Registry,
}

impl Checkout {
    /// Runs `test` with one agent. An error describes the state of the cluster.
    pub(crate) fn with(file: &str, test: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let registry = Registry::start()?;
        let image = registry.push_busybox("base", "mkdir srv; echo image >srv/index.html", &[])?;
        let mut cluster = JoinedCluster::init(&[])?;
        let mut laptop = cluster.add_user("ann", &["--role", "shop"])?;
        laptop.set_variable("IMAGE", &image);

        let mut checkout = Self { laptop, agents: Vec::new(), cluster, registry };
        checkout.write("compose.yaml", &format!("{HEADER}{file}"))?;
        checkout.add_agent(&[])?;
        test(&mut checkout).with_context(|| checkout.laptop.diagnosis(&checkout.agents))
    }

    /// Joins an agent whose daemons have these variables.
    pub(crate) fn add_agent(&mut self, variables: &[(&str, &str)]) -> Result<()> {
        let mut agent = self.cluster.machine()?;
        for (name, value) in variables {
            agent.set_variable(name, value);
        }
        self.registry.serve_to(&agent)?;
        agent.start(&["cluster", "join", &self.cluster.token(&["agent"])?])?;
        self.agents.push(agent);

        retry("the agent and the scheduler", || {
            let rows = self.laptop.rows(&["agents"])?;
            let active = rows.iter().filter(|row| row["state"] == "active");
            ensure!(active.count() == self.agents.len(), "{rows:#?}");
            self.laptop.run(&["app", "ls"]).map(drop)
        })
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.laptop.directory().join("shop").join(name)
    }

    pub(crate) fn write(&self, name: &str, content: &str) -> Result<()> {
        let path = self.path(name);
        fs::create_dir_all(path.parent().context("no parent")?)?;
        Ok(fs::write(path, content)?)
    }

    /// Applies the file and waits. Returns the plan with all messages.
    pub(crate) fn apply(&self, flags: &[&str]) -> Result<String> {
        let file = format!("--file={}", self.path("compose.yaml").display());
        let output = self.laptop.mezzo(&[&["app", "apply", "--wait", &file], flags].concat())?;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        ensure!(output.status.success(), "{text}");
        println!("{text}");
        Ok(text)
    }

    /// Runs a script in a service. Returns the words of its output, separated by spaces.
    pub(crate) fn exec(&self, service: &str, script: &str) -> Result<String> {
        let text = self.laptop.run(&["exec", service, "--", "sh", "-ec", script])?;
        Ok(Vec::from_iter(text.split_whitespace()).join(" "))
    }
}
