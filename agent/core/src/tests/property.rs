//! Random launches, kills, exits, disconnections and crashes, against models of a host and a
//! framework. Every launched task must report its updates in order, end exactly once, and leave no
//! records. Some tasks run in an executor that loses its connection, resubscribes and crashes.

mod fake_executor;

use std::collections::{BTreeMap, BTreeSet};

use mezzo_agent_container::{CommandExit, ContainerEvent, LaunchStage, ObservedState, Workload};
use mezzo_types::{ContainerId, IdSource};
use proptest::prelude::*;

use self::fake_executor::{ExecutorModel, FakeExecutor};
use super::{World, config, framework, grace, sent_update, task};
use crate::{Effect, Input, LinkId};

/// A container as the host knows it.
#[derive(Clone, Debug, PartialEq)]
enum HostState {
    Launching,
    Running,
    Ended(i32),
}

struct Scenario {
    random: IdSource,
    world: World,
    link: LinkId,
    connected: bool,
    host: BTreeMap<ContainerId, HostState>,
    destroying: BTreeSet<ContainerId>,
    launch_count: u64,
    /// Ids of all tasks that were launched.
    task_ids: Vec<String>,
    executors: ExecutorModel,
    /// The uuid and state of each status update that the framework received, by task, in the order
    /// of first arrival.
    received: BTreeMap<String, Vec<(Vec<u8>, mezzo_proto::v1::TaskState)>>,
    to_acknowledge: Vec<(String, Vec<u8>)>,
}

impl Scenario {
    fn new(seed: u64) -> Self {
        let mut scenario = Scenario {
            random: IdSource::new([seed, 1]),
            world: World::new(),
            link: LinkId(1),
            connected: false,
            host: BTreeMap::new(),
            destroying: BTreeSet::new(),
            launch_count: 0,
            task_ids: Vec::new(),
            executors: ExecutorModel::default(),
            received: BTreeMap::new(),
            to_acknowledge: Vec::new(),
        };
        scenario.reconnect();
        scenario
    }

    fn random_below(&mut self, n: usize) -> usize {
        (self.random.next_u64() % n.max(1) as u64) as usize
    }

    fn reconnect(&mut self) {
        self.link = LinkId(self.link.0 + 1);
        self.connected = true;
        self.world.register(self.link, super::TERM);
        self.apply_effects();
    }

    /// Applies the core's effects to the models.
    fn apply_effects(&mut self) {
        for effect in std::mem::take(&mut self.world.effects) {
            match &effect {
                Effect::Launch { spec, .. } => {
                    if let Workload::Executor(_) = spec.workload {
                        let fake_executor = FakeExecutor::default();
                        self.executors.runs.insert(spec.container_id.clone(), fake_executor);
                    }
                    self.host.insert(spec.container_id.clone(), HostState::Launching);
                }
                Effect::Destroy { container, .. } => {
                    self.destroying.insert(container.clone());
                }
                Effect::Signal { container, .. } => {
                    if let Some(host @ HostState::Running) = self.host.get_mut(container) {
                        *host = HostState::Ended(15);
                    }
                }
                effect => {
                    if let Some(container) = self.executors.apply_effect(effect) {
                        // The executor obeys SHUTDOWN.
                        if let Some(host @ HostState::Running) = self.host.get_mut(&container) {
                            *host = HostState::Ended(0);
                        }
                    }
                }
            }

            if let Some(update) = sent_update(&effect) {
                self.receive(update.status.unwrap_or_default());
            }
        }
    }

    fn receive(&mut self, status: mezzo_proto::v1::TaskStatus) {
        // Ignore the status with which the agent answers the kill of an unknown task. It is sent
        // only once and is not one of the task's ordered updates.
        if status.reason() == mezzo_proto::v1::task_status::Reason::ExecutorTerminated
            && status.container_status.is_none()
            && status.executor_id.as_ref().is_some_and(|id| id.value == status.task_id.value)
        {
            return;
        }

        let uuid = status.uuid.as_deref().unwrap_or_default().to_vec();
        let id = status.task_id.value.clone();
        let received = self.received.entry(id.clone()).or_default();
        if !received.iter().any(|(received_uuid, _)| *received_uuid == uuid) {
            let has_ended =
                received.last().is_some_and(|(_, state)| mezzo_types::is_terminal(*state));
            assert!(!has_ended, "task {id}: {:?} after its ending", status.state());
            received.push((uuid.clone(), status.state()));
        }
        self.to_acknowledge.push((id, uuid));
    }

    fn random_container(&mut self, wanted: impl Fn(&HostState) -> bool) -> Option<ContainerId> {
        let ids: Vec<_> =
            self.host.iter().filter(|(_, host)| wanted(host)).map(|(id, _)| id.clone()).collect();
        let index = self.random_below(ids.len());
        ids.get(index).cloned()
    }

    fn step(&mut self) {
        match self.random_below(18) {
            0 | 1 if self.connected => {
                self.launch_count += 1;
                self.task_ids.push(format!("t{}", self.launch_count));
                self.world.sequence += 1;
                let info = task(&format!("t{}", self.launch_count));
                let run = mezzo_proto::internal::v1::RunTask {
                    position: Some(mezzo_proto::internal::v1::LaunchPosition {
                        term: super::TERM,
                        sequence: self.world.sequence,
                    }),
                    framework_info: Some(framework(&[])),
                    task_info: prost::Message::encode_to_vec(&info).into(),
                    launch_executor: false,
                    role: String::new(),
                    secrets_error: None,
                };
                let message =
                    mezzo_proto::internal::v1::master_to_agent::Message::RunTask(Box::new(run));
                self.world.send_as_master_on(self.link, message);
            }
            2 | 3 => self.advance_container(),
            4 => {
                if let Some(id) = self.random_container(|host| *host == HostState::Running) {
                    let status = self.random_below(3) as i32 * 256;
                    self.host.insert(id, HostState::Ended(status));
                }
            }
            5 if self.connected => {
                let index = self.random_below(self.task_ids.len());
                let id = self.task_ids.get(index).cloned().unwrap_or_default();
                let kill = mezzo_proto::internal::v1::KillTask {
                    framework_id: "f".into(),
                    task_id: id,
                    kill_policy: Some(grace(1.0)),
                };
                let message = mezzo_proto::internal::v1::master_to_agent::Message::KillTask(kill);
                self.world.send_as_master_on(self.link, message);
            }
            6 => {
                self.world.handle(Input::LinkDown { link: self.link });
                self.connected = false;
            }
            7 => self.reconnect(),
            8 => self.crash(),
            9 => self.finish_one_destroy(),
            10 => self.world.advance(0.7),
            12 | 13 if self.connected => self.launch_in_executor(),
            14 => self.subscribe(),
            15 | 16 => self.send_executor_update(),
            17 => self.complete_resize(),
            _ => self.acknowledge(),
        }

        self.apply_effects();
    }

    /// Advances a random container by one step of its lifecycle, and sends the resulting event to
    /// the core.
    fn advance_container(&mut self) {
        let Some(id) = self.random_container(|_| true) else { return };
        match self.host[&id].clone() {
            HostState::Launching if self.random_below(5) == 0 => {
                self.host.remove(&id);
                let message = "no luck".to_owned();
                self.world.handle(Input::Container(ContainerEvent::LaunchFailed {
                    stage: LaunchStage::Launch,
                    container: id,
                    message,
                }));
            }
            HostState::Launching => {
                self.host.insert(id.clone(), HostState::Running);
                self.world.started(&id);
            }
            HostState::Running
                if self.executors.runs.contains_key(&id) && self.random_below(4) == 0 =>
            {
                // The connection breaks, and events in transit are lost.
                if let Some(stream) = self.executors.disconnect(&id) {
                    self.world.handle(Input::ExecutorGone { stream });
                }
            }
            HostState::Running => {}
            HostState::Ended(status) => self.world.exited(&id, status),
        }
    }

    fn finish_one_destroy(&mut self) {
        let index = self.random_below(self.destroying.len());
        let Some(id) = self.destroying.iter().nth(index).cloned() else { return };
        self.destroying.remove(&id);
        match self.host.remove(&id) {
            Some(HostState::Running) => self.world.exited(&id, 9),
            Some(HostState::Ended(status)) => self.world.exited(&id, status),
            _ => {}
        }
        self.world.destroyed(&id);
    }

    /// Crashes and restarts the agent; containers keep running.
    fn crash(&mut self) {
        self.connected = false;
        self.destroying.clear();
        self.executors.agent_crashed();

        let observed: Vec<_> = self
            .host
            .iter()
            .map(|(id, host)| {
                let state = match host {
                    // A launch survives the agent's crash only if `mezzo-launcher` had already
                    // received it. The last character of the random container id serves as a coin
                    // toss, so that the test covers both cases.
                    HostState::Launching if id.as_str().ends_with(char::is_alphabetic) => {
                        ObservedState::Launching
                    }
                    HostState::Launching => ObservedState::NotStarted,
                    HostState::Running => {
                        ObservedState::Running { pid: 42, start_time_ticks: 4200, limitation: None }
                    }
                    HostState::Ended(status) => ObservedState::Ended {
                        exit: CommandExit::Status(*status),
                        limitation: None,
                    },
                };
                (id.clone(), state)
            })
            .collect();
        let observed: Vec<_> = observed.iter().map(|(id, state)| (id, state.clone())).collect();
        self.world.restart(config(), &observed);
    }

    fn acknowledge(&mut self) {
        for (id, uuid) in std::mem::take(&mut self.to_acknowledge) {
            if self.connected && self.random_below(3) > 0 {
                self.acknowledge_one(&id, uuid);
            }
        }
    }

    fn acknowledge_one(&mut self, id: &str, uuid: Vec<u8>) {
        let acknowledge = mezzo_proto::internal::v1::Acknowledge {
            framework_id: "f".into(),
            task_id: id.into(),
            uuid: uuid.into(),
        };
        let message = mezzo_proto::internal::v1::master_to_agent::Message::Acknowledge(acknowledge);
        self.world.send_as_master_on(self.link, message);
        self.apply_effects();
    }

    /// Crashes the agent one last time, then runs without faults until every task has ended.
    fn settle(&mut self) {
        self.crash();
        self.apply_effects();
        self.reconnect();

        for _ in 0..10_000 {
            while !self.destroying.is_empty() {
                self.finish_one_destroy();
                self.apply_effects();
            }

            for id in self.host.keys().cloned().collect::<Vec<_>>() {
                match self.host[&id].clone() {
                    HostState::Launching => {
                        self.host.insert(id.clone(), HostState::Running);
                        self.world.started(&id);
                    }
                    HostState::Running => {
                        self.host.insert(id, HostState::Ended(0));
                    }
                    HostState::Ended(status) => self.world.exited(&id, status),
                }
                self.apply_effects();
            }

            for (id, uuid) in std::mem::take(&mut self.to_acknowledge) {
                self.acknowledge_one(&id, uuid);
            }

            let records = &self.world.records;
            if records.tasks.is_empty()
                && records.containers.is_empty()
                && records.executors.is_empty()
            {
                self.check_settled();
                return;
            }
        }
        panic!("left over: {:?}", self.world.records);
    }

    fn check_settled(&self) {
        for task_id in &self.task_ids {
            let received = &self.received[task_id];
            let terminal_updates =
                received.iter().filter(|(_, state)| mezzo_types::is_terminal(*state));
            assert_eq!(terminal_updates.count(), 1, "task {task_id}: {received:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    #[test]
    fn every_task_reports_in_order_and_ends_once(seed: u64, steps in 1usize..300) {
        let mut scenario = Scenario::new(seed);
        for _ in 0..steps {
            scenario.step();
        }
        scenario.settle();
    }
}
