//! A master, small agents, and the laptop of a developer with the role `shop`.

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::{JoinedCluster, Machine, retry};
use serde_json::Value;

const RESOURCES: &str = "cpus:3;mem:4096;disk:65536;ports:[31000-31999]";
/// The flag of a task that leaves no room for a second such task on its agent.
pub(super) const MOST_OF_AN_AGENT: &str = "--cpus 2";

pub(super) struct Testbed {
    pub(super) developer: Developer,
    pub(super) agents: Vec<Machine>,
    pub(super) cluster: JoinedCluster,
}

impl Testbed {
    /// Runs `test` on a cluster whose daemons have these further environment `variables`. An error
    /// describes the state of the cluster.
    pub(super) fn start(
        agent_count: usize,
        variables: &[(&str, &str)],
        test: impl FnOnce(&mut Self) -> Result<()>,
    ) -> Result<()> {
        let mut cluster = JoinedCluster::init_with(&[], variables)?;
        let developer = Developer::add(&mut cluster, "ann", "shop")?;

        cluster.set_variable("MEZZO_RESOURCES", RESOURCES);
        for (name, value) in variables {
            cluster.set_variable(name, value);
        }
        let agents = (0..agent_count).map(|_| cluster.add_agent()).collect::<Result<_>>()?;

        let mut bed = Self { developer, agents, cluster };
        test(&mut bed).with_context(|| bed.diagnosis())
    }

    /// Returns the agent that runs a `task` of `mezzo job show`.
    pub(super) fn agent_of(&mut self, task: &Value) -> Result<&mut Machine> {
        let agent = self.agents.iter_mut().find(|agent| task["host"] == agent.ip().to_string());
        agent.with_context(|| format!("found no agent of {task:#}"))
    }

    fn diagnosis(&self) -> String {
        let master = &self.cluster.first;
        let mut text = master.diagnosis([master].into_iter().chain(&self.agents));
        for command in [&["job", "ls"][..], &["app", "logs", "/shop", "--all"]] {
            let output =
                master.mezzo(command).map(|output| [output.stdout, output.stderr].concat());
            text += &String::from_utf8_lossy(&output.unwrap_or_default());
        }
        text
    }
}

/// The command line of a user with one role.
pub(super) struct Developer {
    laptop: Machine,
}

impl Developer {
    /// Adds the user `name`, and waits until the app scheduler answers that user.
    pub(super) fn add(cluster: &mut JoinedCluster, name: &str, role: &str) -> Result<Self> {
        let developer = Self { laptop: cluster.add_user(name, &["--role", role])? };
        retry("the app scheduler", || developer.run("job ls"))?;
        Ok(developer)
    }

    /// Runs `mezzo` with the words of `line`, and returns its stdout and stderr. Text after ` -- `
    /// is a shell script for the task.
    pub(super) fn run(&self, line: &str) -> Result<String> {
        let output = self.laptop.mezzo(&arguments(line))?;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        ensure!(output.status.success(), "`mezzo {line}` failed: {text}");
        Ok(text)
    }

    /// Like [`run`](Self::run), for a command that must fail.
    pub(super) fn error_of(&self, line: &str) -> Result<String> {
        self.laptop.error_of(&arguments(line))
    }

    /// Like [`run`](Self::run), with `--output json`.
    pub(super) fn json(&self, line: &str) -> Result<Value> {
        let stdout = self.laptop.run(&arguments(&format!("{line} --output json")))?;
        Ok(serde_json::from_str(&stdout)?)
    }

    /// Waits until all ranks of this `attempt` of the last run of `job` are ready. Returns their
    /// tasks, ordered by rank.
    pub(super) fn wait_for_attempt(&self, job: &str, attempt: u32) -> Result<Vec<Value>> {
        retry(&format!("attempt {attempt} of {job}"), || {
            let status = self.json(&format!("job show {job}"))?;
            let tasks = status["instances"].as_array().into_iter().flatten();
            let ready = Vec::from_iter(tasks.filter(|task| task["state"] == "ready").cloned());

            let is_whole = status["app"]["mezzo"]["job"]["gang"]["size"] == ready.len();
            ensure!(is_whole && status["last_run"]["attempt"] == attempt, "{status:#}");
            Ok(ready)
        })
    }

    /// Waits until the last run of `job` has ended, and returns that run. Fails unless the run has
    /// succeeded.
    pub(super) fn wait_for_success(&self, job: &str) -> Result<Value> {
        let run = retry(&format!("the end of {job}"), || {
            let run = self.json(&format!("job show {job}"))?["last_run"].take();
            ensure!(run["state"] != "active", "{run:#}");
            Ok(run)
        })?;
        ensure!(run["state"] == "succeeded", "the run of {job} is {run:#}");
        Ok(run)
    }
}

pub(super) fn check_contains(text: &str, fragment: &str) -> Result<()> {
    ensure!(text.contains(fragment), "found no '{fragment}' in: {text}");
    Ok(())
}

fn arguments(line: &str) -> Vec<&str> {
    let (flags, script) = line.split_once(" -- ").unwrap_or((line, ""));
    let mut arguments = Vec::from_iter(flags.split_whitespace());
    if !script.is_empty() {
        arguments.extend(["--", "sh", "-c", script]);
    }
    arguments
}
