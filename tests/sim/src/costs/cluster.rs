//! A cluster of cores without faults or delays.
//!
//! [`World`](crate::World) cannot serve here: it draws delays and failures, and visits all agents
//! after each step to check its invariants.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use mezzo_agent_container::{CommandExit, ContainerEvent};
use mezzo_agent_core as agent;
use mezzo_apps_core::{self as apps, Scheduler};
use mezzo_apps_model::{Definitions, Parser, Settings};
use mezzo_master_allocator::{AllocatorConfig, HierarchicalAllocator};
use mezzo_master_core::{self as master, Master, Registry, RequestId, StreamId};
use mezzo_proto::v1;
use mezzo_proto::v1::scheduler::Call;
use mezzo_tests_budgets::Counts;
use mezzo_types::{ContainerId, Now, Resources};
use prost::Message;
use serde_json::json;

use super::meter::Meter;
use crate::apps::scheduler::{
    SchedulerId, app_input, framework_info, now, subscribe_call, update_call,
};
use crate::world::MS;

const RESOURCES: &str = "cpus:8;mem:16384;disk:65536;ports:[31000-32000]";
const STREAM: StreamId = StreamId(1);

/// Resolution of the cores' timers.
const TICK_NS: u64 = 100 * MS;
/// Virtual time of one operation, which includes the end of its deployment.
const OPERATION_NS: u64 = 3_000 * MS;

/// An input on its way to a core.
enum Delivery {
    Master(master::Input),
    Scheduler(apps::Input),
    Agent(usize, agent::Input),
}

/// A master, its agents, and the app scheduler with one app.
pub(super) struct Cluster {
    now: Now,
    master: Master,
    scheduler: Scheduler,
    /// An agent's index is also the id of its link.
    agents: Vec<agent::Core>,
    /// The agents that ever had a task. Only their timers belong to an operation.
    used_agents: BTreeSet<usize>,
    /// The running containers with their agents, the oldest first.
    containers: VecDeque<(usize, ContainerId)>,
    instance_count: usize,
    request_count: u64,
    deliveries: VecDeque<Delivery>,
    meter: Meter,
}

impl Cluster {
    /// Returns a cluster in which the app has one instance.
    pub(super) fn start(agent_count: usize) -> Result<Self> {
        let now = now(0);
        let info = v1::MasterInfo { id: "c".to_owned(), ..v1::MasterInfo::default() };
        let mut master_config = master::Config::new(info);
        // Pings go to all agents, and belong to no operation.
        master_config.agent_ping_timeout = Duration::from_hours(24);
        let allocator = Box::new(HierarchicalAllocator::new(AllocatorConfig::default()));
        let apps_config = apps::Config::default();
        let roles = vec![apps_config.default_role.clone()];

        let mut cluster = Self {
            now,
            master: Master::recover(master_config, 1, &Registry::default(), allocator, now),
            scheduler: Scheduler::restore(apps_config, now, [1, 2], BTreeMap::new(), false)?,
            agents: Vec::new(),
            used_agents: BTreeSet::new(),
            containers: VecDeque::new(),
            instance_count: 0,
            request_count: 0,
            deliveries: VecDeque::new(),
            meter: Meter::default(),
        };
        let resources = Resources::parse(RESOURCES, "*")?;
        for _ in 0..agent_count {
            cluster.add_agent(&resources)?;
        }

        let call = Box::new(subscribe_call(framework_info(SchedulerId::Apps, None, roles)));
        let subscribe = master::Input::Subscribe { stream: STREAM, call, principal: None };
        cluster.deliveries.push_back(Delivery::Master(subscribe));
        cluster.finish_operation()?;
        cluster.add_instance()?;
        Ok(cluster)
    }

    /// Scales the app up by one instance, and returns the costs.
    pub(super) fn add_instance(&mut self) -> Result<Counts> {
        self.instance_count += 1;
        let app = json!({
            "id": "/web", "cmd": "serve", "cpus": 0.1, "mem": 128,
            "instances": self.instance_count, "backoffSeconds": 0,
        });
        let app = Parser::new(&Settings::default(), &self.scheduler).update(None, app).unwrap();
        let change =
            apps::Change::Define(Definitions { apps: vec![app], ..Definitions::default() });

        self.meter.run("scheduler", || {
            let plan = self.scheduler.plan(self.now, change)?;
            self.scheduler.deploy(self.now, plan, false)
        })?;
        self.poll_scheduler();
        self.finish_operation()
    }

    /// Lets the oldest instance fail, and returns the costs of its replacement.
    pub(super) fn fail_instance(&mut self) -> Result<Counts> {
        let (index, container) = self.containers.pop_front().context("no instance runs")?;
        self.report(index, ContainerEvent::Exited { container, exit: CommandExit::Status(1 << 8) });
        self.finish_operation()
    }

    fn add_agent(&mut self, resources: &Resources) -> Result<()> {
        let index = self.agents.len();
        let info = v1::AgentInfo {
            hostname: format!("host-{index:04}"),
            resources: resources.to_proto(),
            ..v1::AgentInfo::default()
        };
        let config = agent::Config::new(info, "sim", "boot", "10.0.0.1");
        let checkpoint = agent::Checkpoint::default();
        let seed = [index as u64, 1];
        self.agents.push(agent::Core::recover(
            self.now,
            config,
            checkpoint,
            &BTreeMap::new(),
            seed,
        )?);

        let link = agent::LinkId(index as u64);
        self.deliveries.push_back(Delivery::Agent(index, agent::Input::LinkUp { link }));
        self.deliver_all();
        let is_registered = self.agents[index].info().is_some_and(|info| info.id.is_some());
        ensure!(is_registered, "agent {index} did not register");
        Ok(())
    }

    fn finish_operation(&mut self) -> Result<Counts> {
        self.deliver_all();
        for _ in 0..OPERATION_NS / TICK_NS {
            self.now = now(self.now.mono_ns + TICK_NS);
            self.fire_timers();
            self.deliver_all();
        }

        let running = self.containers.len();
        ensure!(
            running == self.instance_count,
            "{running} of {} instances run",
            self.instance_count
        );
        Ok(self.meter.take())
    }

    fn fire_timers(&mut self) {
        let now = self.now;
        let is_due = |timeout: Option<u64>| timeout.is_some_and(|due| due <= now.mono_ns);

        if is_due(self.meter.run("master", || self.master.poll_timeout())) {
            self.meter.run("master", || self.master.handle_timeout(now));
            self.poll_master();
        }
        if is_due(self.meter.run("scheduler", || self.scheduler.poll_timeout())) {
            self.meter.run("scheduler", || self.scheduler.handle_timeout(now));
            self.poll_scheduler();
        }
        for index in self.used_agents.clone() {
            if is_due(self.agents[index].poll_timeout()) {
                self.meter.run("agent", || self.agents[index].handle_timeout(now));
                self.poll_agent(index);
            }
        }
    }

    fn deliver_all(&mut self) {
        while let Some(delivery) = self.deliveries.pop_front() {
            match delivery {
                Delivery::Master(input) => {
                    self.meter.run("master", || self.master.handle(self.now, input));
                    self.poll_master();
                }
                Delivery::Scheduler(input) => {
                    self.meter.run("scheduler", || self.scheduler.handle(self.now, input));
                    self.poll_scheduler();
                }
                Delivery::Agent(index, input) => {
                    self.meter.run("agent", || self.agents[index].handle(self.now, input));
                    self.poll_agent(index);
                }
            }
        }
    }

    fn poll_master(&mut self) {
        while let Some(effect) = self.meter.poll("master", || self.master.poll_effect()) {
            match effect {
                master::Effect::Persist(command) => {
                    self.meter.add("master.writes", 1);
                    self.meter.add("master.written_bytes", command.encoded_len());
                }
                master::Effect::Event { event, .. } => {
                    self.meter.add_message("master", &event);
                    if let Some(offers) = &event.offers {
                        self.meter.add("master.offers", offers.offers.len());
                    }
                    self.deliveries.extend(app_input(*event).map(Delivery::Scheduler));
                }
                master::Effect::Agent { link, message, .. } => {
                    self.meter.add_message("master", &message);
                    let input = agent::Input::Master { link: agent::LinkId(link.0), message };
                    self.deliveries.push_back(Delivery::Agent(link.0 as usize, input));
                }
                _ => {}
            }
        }
    }

    fn poll_scheduler(&mut self) {
        let early_calls = self.meter.run("scheduler", || self.scheduler.take_early_calls());
        for call in early_calls.unwrap_or_default() {
            self.call(call);
        }

        while let Some(effect) = self.meter.poll("scheduler", || self.scheduler.poll_effect()) {
            match effect {
                apps::Effect::Persist(batch) => {
                    self.meter.add("scheduler.writes", 1);
                    for (key, value) in batch {
                        let bytes = key.len() + value.map_or(0, |value| value.len());
                        self.meter.add("scheduler.written_bytes", bytes);
                    }
                }
                apps::Effect::Call(call) => self.call(call),
                apps::Effect::Roles { roles, suppressed } => {
                    let info =
                        framework_info(SchedulerId::Apps, self.scheduler.framework_id(), roles);
                    self.call(update_call(info, suppressed));
                }
                _ => {}
            }
        }
    }

    fn call(&mut self, mut call: Call) {
        call.framework_id = self.scheduler.framework_id().map(Into::into);
        self.meter.add_message("scheduler", &call);

        self.request_count += 1;
        self.deliveries.push_back(Delivery::Master(master::Input::Call {
            request: RequestId(self.request_count),
            stream: Some(STREAM),
            call: Box::new(call),
            task_infos: Vec::new(),
        }));
    }

    fn poll_agent(&mut self, index: usize) {
        while let Some(effect) = self.meter.poll("agent", || self.agents[index].poll_effect()) {
            match effect {
                agent::Effect::Persist(persist) => {
                    self.meter.add("agent.writes", 1);
                    self.meter.add("agent.syncs", persist.synced.into());
                }
                agent::Effect::Send { link, message, .. } => {
                    self.meter.add_message("agent", &message);
                    self.deliveries.push_back(Delivery::Master(master::Input::AgentMessage {
                        link: master::LinkId(link.0),
                        peer: None,
                        principal: None,
                        message,
                    }));
                }
                agent::Effect::Launch { spec, .. } => {
                    let container = spec.container_id.clone();
                    self.used_agents.insert(index);
                    self.containers.push_back((index, container.clone()));
                    let event = ContainerEvent::Started { container, pid: 2, start_time_ticks: 1 };
                    self.report(index, event);
                }
                agent::Effect::Destroy { container, .. } => {
                    self.report(index, ContainerEvent::Destroyed { container });
                }
                _ => {}
            }
        }
    }

    fn report(&mut self, index: usize, event: ContainerEvent) {
        self.deliveries.push_back(Delivery::Agent(index, agent::Input::Container(event)));
    }
}
