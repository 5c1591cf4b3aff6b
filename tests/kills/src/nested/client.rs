//! A client that launches, awaits and removes containers, and checks every answer of the agent.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use mezzo_tests_harness::eventually;
use mezzo_tests_load::Random;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::Ledger;
use super::api::Api;
use super::container::{Container, Plan};

/// Number of containers that a client launches together, so that a crash finds containers in
/// different states.
const SIBLINGS: usize = 3;

pub(super) struct Client {
    pub(super) api: Api,
    pub(super) ledger: Arc<Mutex<Ledger>>,
    pub(super) random: Random,
    pub(super) witnesses: PathBuf,
}

impl Client {
    /// Nests containers in `task` until the test kills its init, and from then on in standalone
    /// containers.
    pub(super) fn run(mut self, task: Option<String>) -> Result<()> {
        if let Some(task) = task {
            let outcome = self.run_in_task(&task);
            self.unless_killed(&task, outcome)?;
        }

        while !self.ledger.lock().is_stopping {
            let Some(parent) = self.launch(None, Plan::IsKilled)? else { continue };
            if parent.is_confirmed {
                let outcome = self.run_in_standalone(&parent.id());
                self.unless_killed(&parent.name, outcome)?;
            }
            self.finish(&[parent])?;
        }
        Ok(())
    }

    /// Ignores a failure in a parent whose init the test has killed, because children vanish with
    /// their parent.
    fn unless_killed(&self, parent: &str, outcome: Result<()>) -> Result<()> {
        if self.ledger.lock().killed_inits.contains(parent) { Ok(()) } else { outcome }
    }

    fn run_in_task(&mut self, task: &str) -> Result<()> {
        let parent = eventually("the parent task to run", || self.container_of(task).transpose())??;
        while !self.ledger.lock().is_stopping {
            let completed = self.run_siblings(&parent)?;
            self.ledger.lock().tally.completed_in_task += completed;
        }
        Ok(())
    }

    /// Returns the container id of a task, if the task is running.
    fn container_of(&self, task: &str) -> Result<Option<Value>> {
        let answer = self.api.call("GET_CONTAINERS", &json!({}), &[200])?;
        let response: Value = serde_json::from_str(&answer.body)?;
        let mut containers =
            response["get_containers"]["containers"].as_array().into_iter().flatten();
        let found = containers.find(|container| {
            container["executor_id"]["value"] == task
                && container["container_status"]["executor_pid"].is_number()
        });
        Ok(found.map(|container| container["container_id"].clone()))
    }

    fn run_in_standalone(&mut self, parent: &Value) -> Result<()> {
        // This container must end with its parent. Otherwise the test finds it among the leaks.
        self.launch(Some(parent), Plan::IsKilled)?;
        self.run_siblings(parent)?;
        Ok(())
    }

    /// Returns the number of containers that ended as planned.
    fn run_siblings(&mut self, parent: &Value) -> Result<usize> {
        let mut siblings = Vec::new();
        for _ in 0..SIBLINGS {
            let plan = if self.random.percent(30) {
                Plan::IsKilled
            } else {
                Plan::Exits {
                    after_ms: self.random.between(0, 300),
                    code: self.random.between(0, 8),
                }
            };
            siblings.extend(self.launch(Some(parent), plan)?);
        }
        self.finish(&siblings)
    }

    /// Returns `None` if the launch has failed, and so has left no container.
    fn launch(&self, parent: Option<&Value>, plan: Plan) -> Result<Option<Container>> {
        let mut ledger = self.ledger.lock();
        ledger.tally.launched += 1;
        let name = format!("n{:07}", ledger.tally.launched);
        let launcher_kills = ledger.launcher_kills;
        drop(ledger);

        let witness = self.witnesses.join(&name);
        let container =
            Container { name, parent: parent.cloned(), plan, witness, ..Container::default() };
        let answer = self.api.call("LAUNCH_CONTAINER", &container.launch(), &[200, 202, 400])?;

        let ledger = self.ledger.lock();
        if answer.code == 400 {
            // Launches may fail once the kills have begun, which is after the first container has
            // completed.
            ensure!(ledger.tally.completed > 0, "{container:?} could not start: {}", answer.body);
            return Ok(None);
        }

        Ok(Some(Container {
            is_confirmed: answer.code == 200,
            may_start_again: ledger.launcher_kills != launcher_kills,
            agent_kills: ledger.agent_kills,
            ..container
        }))
    }

    /// Awaits all containers, and only then removes them, so that the agent has to keep their exit
    /// statuses for a while. Returns the number of containers that ended as planned.
    fn finish(&self, containers: &[Container]) -> Result<usize> {
        let mut ends = Vec::new();
        for container in containers {
            // A repeated launch must find the container, and start nothing.
            self.api.call("LAUNCH_CONTAINER", &container.launch(), &[202])?;
            if container.plan == Plan::IsKilled {
                self.api.call("KILL_CONTAINER", &container.target(), &[200])?;
            }
            ends.push(self.wait(container)?);
        }

        let mut completed = 0;
        for (container, end) in containers.iter().zip(ends) {
            let is_completed = self
                .check(container, &end)
                .with_context(|| format!("{container:?} ended with {end}"))?;
            completed += usize::from(is_completed);
            self.remove(container)?;
        }
        Ok(completed)
    }

    fn wait(&self, container: &Container) -> Result<Value> {
        let answer = self.api.call("WAIT_CONTAINER", &container.target(), &[200])?;
        Ok(serde_json::from_str::<Value>(&answer.body)?["wait_container"].take())
    }

    fn check(&self, container: &Container, end: &Value) -> Result<bool> {
        let again = self.wait(container)?;
        ensure!(again == *end, "the agent later reported {again}");

        let starts =
            std::fs::read_to_string(&container.witness).unwrap_or_default().lines().count();
        let mut ledger = self.ledger.lock();
        let is_completed = container.check(end, starts, &ledger)?;
        if is_completed {
            ledger.tally.completed += 1;
            if container.parent.is_some() && container.agent_kills < ledger.agent_kills {
                ledger.tally.survivors += 1;
            }
        }
        Ok(is_completed)
    }

    fn remove(&self, container: &Container) -> Result<()> {
        let target = container.target();
        // A restarted agent answers 409 until it has cleaned up after the container again.
        while self.api.call("REMOVE_CONTAINER", &target, &[200, 409])?.code == 409 {
            self.wait(container)?;
        }
        self.api.call("WAIT_CONTAINER", &target, &[404])?;
        Ok(())
    }
}
