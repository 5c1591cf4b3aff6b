//! The scheduler with its store, a cluster and a clock.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use mezzo_proto::v1::TaskState::*;
use mezzo_services_core::api::{
    Changes, NodeAction, NodeSelection, NodeState, NodeStatus, PackageSource, PlanAction,
    PlanState, ServiceState, ServiceStatus,
};
use mezzo_services_core::{
    Command, Config, Effect, Error, Files, Input, Scheduler, StorageVersion,
};
use mezzo_types::Now;
use serde_json::Value;

use crate::checker::Checker;
use crate::cluster::{Cluster, Condition};

pub const MANIFEST: &str = include_str!("package.yaml");

/// The version whose servers never become ready.
pub const BROKEN: u64 = 0;

/// The version whose servers exit at their start.
pub const CRASHING: u64 = 9;

pub type Store = BTreeMap<String, Vec<u8>>;

pub struct World {
    pub scheduler: Scheduler,
    pub cluster: Cluster,
    pub checker: Checker,
    pub names: BTreeMap<String, Option<IpAddr>>,
    /// The exit codes of hooks that do not succeed.
    pub exit_codes: BTreeMap<&'static str, i32>,
    /// Probability with which the scheduler crashes between a write and its calls.
    pub failover_percent: u64,
    /// The backup storage of each role.
    pub storage: Option<StorageVersion>,
    /// The package with which the service was created.
    pub manifest: String,
    pub now: Now,
    pub store: Store,
    /// The store after each write, if a test asks for it.
    pub snapshots: Option<Vec<Store>>,
    seed: u64,
}

pub fn files(manifest: &str) -> Files {
    [("package.yaml", manifest), ("software.lock", "")]
        .map(|(name, text)| (name.to_owned(), text.to_owned()))
        .into()
}

pub fn creation(manifest: &str) -> Changes {
    Changes { package: Some(PackageSource::Files(files(manifest))), ..Changes::default() }
}

fn config() -> Config {
    Config { packages: [("model".to_owned(), files(MANIFEST))].into(), ..Config::default() }
}

impl World {
    /// Creates the service `db`.
    pub fn new(seed: u64, manifest: &str) -> World {
        let now = Now { mono_ns: 1, unix_ns: 1 };
        let store = BTreeMap::new();
        let scheduler = Scheduler::restore(config(), now, &store).unwrap();
        let mut world = World {
            scheduler,
            cluster: Cluster::new(),
            checker: Checker::default(),
            names: [].into(),
            exit_codes: [].into(),
            failover_percent: 0,
            storage: Some(StorageVersion(1)),
            manifest: manifest.to_owned(),
            now,
            store,
            snapshots: None,
            seed,
        };

        world.cluster.subscribe();
        world.tick();
        world.command(Command::Create(creation(manifest))).unwrap();
        world
    }

    pub fn deployed() -> World {
        let mut world = World::new(0, MANIFEST);
        world.finish();
        world
    }

    /// Returns a pseudo-random number below `bound`.
    pub fn random(&mut self, bound: u64) -> u64 {
        self.seed = self
            .seed
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.seed >> 33) % bound
    }

    pub fn command(&mut self, command: Command) -> Result<(), Error> {
        let description = format!("{command:?}");
        let draft = self.scheduler.draft("db", command, &mut || u128::MAX / 7)?;
        // The output of a failed test shows the order of commands and events.
        println!("after {:?}: {description:.150}", self.checker.history.last());
        if let Some(status) = self.scheduler.status_of(self.now, "db") {
            self.checker.observe(&status);
        }
        self.checker.announce(&self.scheduler.preview(&draft));
        self.scheduler.commit(self.now, draft);
        self.flush();
        Ok(())
    }

    pub fn set(&mut self, name: &str, value: impl Into<Value>) -> Result<(), Error> {
        self.command(Command::Update(Changes {
            parameters: [(name.to_owned(), value.into())].into(),
            ..Changes::default()
        }))
    }

    pub fn act(&mut self, action: NodeAction, node: &str) -> Result<(), Error> {
        let selection = NodeSelection { nodes: vec![node.to_owned()], ..NodeSelection::default() };
        self.command(Command::Nodes { action, selection, force: false })
    }

    pub fn plans(&mut self, action: PlanAction) {
        self.command(Command::Plan { action, plan: None, force: false }).unwrap();
    }

    pub fn set_condition(&mut self, agent: usize, condition: Condition) {
        if condition == Condition::Draining {
            self.checker.drained.insert(agent);
        }
        self.cluster.set_condition(agent, condition);
    }

    pub fn status(&self) -> ServiceStatus {
        self.scheduler.status(self.scheduler.service("db").unwrap())
    }

    /// Returns the stored keys, except those of the journal.
    pub fn keys(&self) -> Vec<&String> {
        self.store.keys().filter(|key| !key.starts_with(mezzo_journal::KEY_PREFIX)).collect()
    }

    pub fn agent_of(&self, name: &str) -> usize {
        self.status()
            .nodes
            .into_iter()
            .find(|node| node.name == name)
            .unwrap()
            .agent
            .unwrap()
            .parse()
            .unwrap()
    }

    /// Returns the version of each server.
    pub fn versions(&self) -> Vec<u64> {
        let servers = self.cluster.tasks.values().filter(|task| task.command == "server");
        servers.map(|task| task.env["VERSION"].parse().unwrap()).collect()
    }

    pub fn crash(&mut self, node: &str) {
        let id = self.cluster.find("server", node).unwrap();
        self.cluster.exit(&id, 1, "crashed");
    }

    /// Ends the next `count` servers of a node before they are ready.
    pub fn crash_times(&mut self, node: &str, count: usize) {
        for _ in 0..count {
            if self.version(node).is_none() {
                self.run_until(|world| world.version(node).is_some());
            }
            self.crash(node);
        }
    }

    /// Returns the version of a node's server.
    pub fn version(&self, node: &str) -> Option<u64> {
        let id = self.cluster.find("server", node)?;
        self.cluster.tasks[&id].env["VERSION"].parse().ok()
    }

    #[track_caller]
    pub fn expect_ready(&self, name: &str) {
        let status = self.status();
        let node = status.nodes.iter().find(|node| node.name == name).unwrap();
        assert_eq!(node.state, NodeState::Ready, "{:?}", status.reasons);
    }

    pub fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.tick();
        }
    }

    #[track_caller]
    pub fn wait_for_failure(&mut self) {
        self.run_until(|world| {
            world.status().plans.iter().any(|plan| plan.state == PlanState::Failed)
        });
    }

    pub fn fail_over(&mut self) {
        self.scheduler = Scheduler::restore(config(), self.now, &self.store).unwrap();
        self.subscribe();
    }

    /// Restores the masters from a backup.
    pub fn restore(&mut self, backup: &Store) {
        self.store.clone_from(backup);
        self.names.clear();
        self.scheduler = Scheduler::restore(config(), self.now, &self.store).unwrap();
        self.scheduler.hold_after_restore();
        self.subscribe();
    }

    pub fn adopt(&mut self, force: bool) -> Result<(), Error> {
        let executors = self.cluster.pods.values().cloned().collect();
        self.command(Command::Adopt { executors, force })
    }

    fn subscribe(&mut self) {
        self.cluster.subscribe();
        self.scheduler.handle(self.now, self.cluster.events.pop_front().unwrap());
        self.flush();
    }

    /// Lets a second pass. Events arrive after the tasks have moved on, so the scheduler acts on
    /// old news.
    pub fn tick(&mut self) {
        self.now = self.now.advanced(Duration::from_secs(1));
        self.scheduler.handle_timeout(self.now);
        let roles = self.scheduler.storage_roles().into_iter();
        let storages = roles.map(|role| (role.to_owned(), self.storage)).collect();
        self.scheduler.handle(self.now, Input::Storages(storages));
        self.flush();

        self.cluster.allocate();
        for id in Vec::from_iter(self.cluster.tasks.keys().cloned()) {
            self.advance_task(&id);
        }

        for _ in 0..self.cluster.events.len() {
            let Some(input) = self.cluster.events.pop_front() else { break };
            match &input {
                Input::Update(status) => self.checker.update(status),
                Input::AgentConditions(event) => self.checker.conditions(event),
                _ => {}
            }
            self.scheduler.handle(self.now, input);
            self.flush();
        }
    }

    #[track_caller]
    pub fn run_until(&mut self, condition: impl Fn(&World) -> bool) {
        for _ in 0..3000 {
            self.tick();
            if condition(self) {
                return;
            }
        }
        panic!("stuck: {:?}", self.status().reasons);
    }

    #[track_caller]
    pub fn wait_because(&mut self, text: &str) {
        self.run_until(|world| world.status().reasons.iter().any(|reason| reason.contains(text)));
    }

    pub fn is_done(&self) -> bool {
        if !self.cluster.events.is_empty() {
            return false;
        }
        let status = self.status();
        let is_ready = |node: &NodeStatus| node.state == NodeState::Ready;
        status.state == ServiceState::Ready
            && status.reasons.is_empty()
            && status.nodes.iter().all(is_ready)
    }

    /// Runs until nothing is left to do, and returns the history since the last call.
    #[track_caller]
    pub fn finish(&mut self) -> String {
        self.run_until(World::is_done);
        std::mem::take(&mut self.checker.history).join(", ")
    }

    fn advance_task(&mut self, id: &str) {
        let is_slow = self.random(4) == 0;
        let task = &self.cluster.tasks[id];
        match (task.status.state(), task.command.as_str()) {
            _ if is_slow || !self.cluster.is_reachable(task) => {}
            (TaskKilling, _) if self.cluster.is_cleanup_stuck => {}
            (TaskKilling, _) => self.cluster.report(id, TaskKilled),
            (TaskStaging, "server" | "sidecar") => self.cluster.report(id, TaskRunning),
            (_, "sidecar") => {}
            (_, "server") if task.env["VERSION"] == CRASHING.to_string() => {
                self.cluster.exit(id, 1, "bad setting");
            }
            (_, "server")
                if task.status.check_status.is_some()
                    || task.env["VERSION"] == BROKEN.to_string() => {}
            (_, "server") => {
                self.cluster.check(id, if task.env["NODE_NAME"] == "data-0" { 10 } else { 0 });
            }
            (_, hook) => match self.exit_codes.get(hook) {
                Some(code) => self.cluster.exit(id, *code, "not now"),
                None => self.cluster.exit(id, 0, r#"{"percent": 90}"#),
            },
        }
    }

    fn flush(&mut self) {
        let mut has_crashed = false;
        while let Some(effect) = self.scheduler.poll_effect() {
            match effect {
                Effect::Persist(batch) => {
                    has_crashed |= self.random(100) < self.failover_percent;
                    for (key, value) in batch {
                        self.store.remove(&key);
                        self.store.extend(value.map(|value| (key, value)));
                    }
                    if let Some(snapshots) = &mut self.snapshots {
                        snapshots.push(self.store.clone());
                    }
                }
                Effect::Call(call) => {
                    if (call.kill.is_some() || call.accept.is_some())
                        && let Some(status) = self.scheduler.status_of(self.now, "db")
                    {
                        self.checker.observe(&status);
                    }
                    self.checker.call(&call);
                    if !has_crashed {
                        self.cluster.call(call);
                    }
                }
                Effect::Roles { suppressed, .. } => {
                    self.cluster.is_suppressed = !suppressed.is_empty();
                }
                Effect::CheckLaunch(check) => {
                    let mut agents = self.cluster.agents.iter();
                    let agent = agents.find(|agent| agent.id.value == check.agent.as_str());
                    let refusal = agent.and_then(|agent| agent.refusal).map(str::to_owned);
                    self.cluster.events.push_back(Input::LaunchChecked(check, refusal));
                }
                Effect::KeepNames(_) => {}
                Effect::Name(name, ip) => {
                    self.names.insert(name, ip);
                }
            }
        }

        if has_crashed {
            self.fail_over();
        }
    }
}
