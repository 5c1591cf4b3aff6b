//! Each outage of a developer's workload gives one message and one end.

use std::fs;

use anyhow::Result;
use mezzo_tests_harness::{JoinedCluster, Machine, Webhook};

/// A package whose backup fails the first time.
const PACKAGE: &str = r#"
name: store
nodes: {main: {count: 1, resources: {cpus: 0.1, mem: 64, volume: 64, hook_mem: 32}, run: exec sleep 3600}}
plans: {backup: {phases: [{any: main, run: 'if mkdir "$DATA/tried"; then fail "no bucket"; fi'}]}}
"#;

/// A developer with the role `shop`, and a target with the default settings.
struct Team {
    cluster: JoinedCluster,
    agent: Machine,
    ann: Machine,
    chat: Webhook,
}

impl Team {
    fn start() -> Result<Self> {
        let mut cluster = JoinedCluster::init(&[])?;
        let agent = cluster.add_agent()?;
        let ann = cluster.add_user("ann", &["--role", "shop"])?;
        let chat = Webhook::subscribe(&cluster.first, &ann, &["chat"])?;
        Ok(Self { cluster, agent, ann, chat })
    }

    /// Starts the app `db`, which runs `script` with the volume `data`.
    fn create_database(&self, script: &str) -> Result<String> {
        let create = ["app", "create", "db", "--persistent-volume=data:16M", "--wait"];
        self.ann.run(&[&create[..], &["--", "sh", "-c", script]].concat())
    }

    /// Waits for the end, and checks that the target got nothing but the problem and its end.
    fn assert_one_problem_and_its_end(&self, name: &str) -> Result<()> {
        self.chat.wait_for(&["RESOLVED", name])?;
        let entries = self.chat.entries();
        assert_eq!((self.chat.requests().len(), entries.len()), (2, 2), "{entries:#?}");
        assert_eq!(entries[0]["id"], entries[1]["id"]);
        Ok(())
    }
}

#[test]
fn drained_database_gives_one_message_and_one_end() -> Result<()> {
    let team = Team::start()?;
    team.create_database("exec sleep 3600")?;

    let agent = team.agent.ip().to_string();
    team.cluster.first.run(&["drain", &agent, "--allow-downtime"])?;
    team.chat.wait_for(&["PROBLEM /shop/db", &agent, "drain", "Run `mezzo app"])?;

    team.cluster.first.run(&["reactivate", &agent])?;
    team.assert_one_problem_and_its_end("/shop/db")
}

#[test]
fn crash_loop_gives_one_message_and_one_end() -> Result<()> {
    let team = Team::start()?;
    // Each directory in the volume causes one crash.
    team.create_database(
        "while sleep 0.2; do for c in data/crash*; do rmdir $c && exit 3; done; done 2> /dev/null",
    )?;

    // The first crash may end this command too.
    let crashes = "for n in 1 2 3 4 5 6; do echo data/crash$n; done | xargs mkdir";
    team.ann.mezzo(&["exec", "db.shop", "--", "sh", "-c", crashes])?;
    team.chat.wait_for(&["PROBLEM /shop/db", "status 3", "Run `mezzo app"])?;
    team.assert_one_problem_and_its_end("/shop/db")
}

#[test]
fn failed_job_gives_one_message_and_one_end() -> Result<()> {
    let team = Team::start()?;
    let create = ["job", "create", "report", "--retries=1", "--wait", "--", "sh", "-c"];
    team.ann.error_of(&[&create[..], &["test $MEZZO_JOB_RUN = 3"]].concat())?;
    team.chat.wait_for(&["PROBLEM /shop/report", "failed", "Run `mezzo job logs"])?;

    team.ann.error_of(&["job", "run", "report", "--wait"])?;
    team.ann.run(&["job", "run", "report", "--wait"])?;
    team.assert_one_problem_and_its_end("/shop/report")
}

#[test]
fn failed_backup_of_service_gives_one_message_and_one_end() -> Result<()> {
    let team = Team::start()?;
    let package = team.cluster.first.directory().join("store");
    fs::create_dir(&package)?;
    fs::write(package.join("package.yaml"), PACKAGE)?;
    fs::write(package.join("software.lock"), "")?;

    // Only an administrator may bring a package.
    let package = package.to_string_lossy();
    let create = ["service", "create", &package, "--set=role=shop", "--set=runtime=host", "--wait"];
    team.cluster.first.run(&create)?;

    let backup = ["service", "run", "store", "backup", "--wait"];
    team.ann.error_of(&backup)?;
    team.chat.wait_for(&["PROBLEM store", "backup", "Run `mezzo service"])?;

    team.ann.run(&backup)?;
    team.assert_one_problem_and_its_end("store")
}
