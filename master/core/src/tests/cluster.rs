//! A test harness that drives a master with scripted agents and frameworks, and checks the
//! invariants after every input.

use std::collections::BTreeMap;
use std::time::Duration;

use mezzo_master_allocator::{AllocatorConfig, HierarchicalAllocator, Subject};
use mezzo_proto::internal::v1::agent_to_master::Message as ToMaster;
use mezzo_proto::internal::v1::master_to_agent::Message as ToAgent;
use mezzo_proto::internal::v1::{
    AgentOperation, AgentTask, AgentToMaster, LaunchPosition, OperationUpdate, Register,
    StatusUpdate,
};
use mezzo_proto::storage::v1::{Command, Counters, agent_record};
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::framework_info::Capability;
use mezzo_proto::v1::framework_info::capability::Type as CapabilityType;
use mezzo_proto::v1::scheduler::{Call, Event, call, event};
use mezzo_types::{Now, Position, Resources};

use crate::{
    Answer, AuditRecord, Config, Effect, Input, LinkId, Master, Refusal, Registry, RequestId,
    Standby, StreamId, ViewChange,
};

pub(crate) struct Cluster {
    pub(crate) master: Master,
    pub(crate) now: Now,
    /// The registry that results from all committed commands.
    pub(crate) registry: Registry,
    pub(crate) log: Vec<Command>,
    pub(crate) events: BTreeMap<StreamId, Vec<Event>>,
    /// For each stream, the log position that must be committed before the stream's latest event is
    /// sent.
    pub(crate) latest_after: BTreeMap<StreamId, Position>,
    pub(crate) closed_streams: Vec<StreamId>,
    pub(crate) to_agents: BTreeMap<LinkId, Vec<(ToAgent, Position)>>,
    pub(crate) closed_links: Vec<LinkId>,
    pub(crate) replies: BTreeMap<RequestId, Result<Answer, Refusal>>,
    /// The tasks of removed frameworks that the view lists.
    pub(crate) orphan_tasks: Vec<v1::Task>,
    /// The completed tasks that the master accepted from agents.
    pub(crate) completed_tasks: Vec<v1::Task>,
    /// Audit records.
    pub(crate) decisions: Vec<AuditRecord>,
    /// The reason for halting, if the master halted.
    pub(crate) halted: Option<String>,
    /// A follower that receives every committed command and becomes the leader in `fail_over`.
    standby: Standby,
    config: Config,
    last_id: u64,
    term: u64,
}

pub(crate) const PREEMPT_AFTER: Duration = Duration::from_secs(2);

const START: Now = Now { mono_ns: 1_000_000_000, unix_ns: 1_700_000_000_000_000_000 };

pub(crate) fn config() -> Config {
    Config::new(v1::MasterInfo { id: "m".to_owned(), ..v1::MasterInfo::default() })
}

pub(crate) fn framework_info(partition_aware: bool) -> v1::FrameworkInfo {
    let capabilities = if partition_aware { vec![CapabilityType::PartitionAware] } else { vec![] };
    v1::FrameworkInfo {
        user: "nobody".to_owned(),
        name: "test".to_owned(),
        failover_timeout: Some(60.0),
        capabilities: capabilities
            .into_iter()
            .map(|c| Capability { r#type: Some(c as i32) })
            .collect(),
        ..v1::FrameworkInfo::default()
    }
}

pub(crate) fn resources(text: &str) -> Vec<v1::Resource> {
    Resources::parse(text, "*").expect("valid resources").to_proto()
}

fn allocator() -> Box<HierarchicalAllocator> {
    Box::new(HierarchicalAllocator::new(AllocatorConfig {
        preempt_after: Some(PREEMPT_AFTER),
        ..AllocatorConfig::default()
    }))
}

/// Formats a new leader's state as text, so that two masters can be compared. Omits timestamps that
/// depend on when the state was loaded.
fn state_dump(master: &Master) -> String {
    let mut dump = String::new();
    let frameworks = master.frameworks.iter().map(|framework| (framework.id(), framework));
    for framework in BTreeMap::from_iter(frameworks).into_values() {
        dump += &format!("{framework:?}\n");
    }

    let agents: BTreeMap<_, _> = master.agents.iter().map(|agent| (agent.id(), agent)).collect();
    for agent in agents.into_values() {
        dump += &format!(
            "{} {:?} {:?} {:?} ",
            agent.id(),
            agent.info(),
            agent.boot_id(),
            agent.total()
        );
        dump += &format!("{:?} {:?} ", agent.confirmed_total(), agent.registered_unix_ns());
        dump += &format!("{:?} {:?} ", agent.unreachable_since_unix_ns(), agent.operations());
        dump += &format!("{:?} {:?} {:?}\n", agent.tasks(), agent.is_deactivated(), agent.drain());
    }

    dump += &format!("{:?}\n{:?}\n", master.frameworks.completed(), master.agents.recovered());
    dump += &format!("{:?}\n{:?}\n", master.agents.unreachable(), master.agents.gone());
    dump += &format!("{:?}\n{:?}\n{:?}\n", master.weights, master.quotas, master.operations);
    dump += &format!("{:?}\n{:?}\n{:?}", master.masters, master.ids, master.statistics());

    // Include each role's quota consumption in the comparison. Even a new leader knows the
    // consumption, because the tasks and reservations of agents that have not reregistered yet
    // count towards the quota.
    for role in master.quotas.by_role().keys() {
        let explanation = master.allocator.explain(&Subject::Role(role.clone()));
        dump += &format!("\n{:?}", explanation.map(|explanation| explanation.quotas));
    }
    dump
}

impl Cluster {
    pub(crate) fn new() -> Self {
        let registry = Registry {
            counters: Counters { cluster_id: "c".to_owned(), ..Counters::default() },
            ..Registry::default()
        };
        Self::recover(config(), registry, 1, START)
    }

    /// Creates a cluster that was restored from an empty backup `age` ago.
    pub(crate) fn restored(age: Duration) -> Self {
        let Self { config, mut registry, now, .. } = Self::new();
        registry.counters.restored_revision = now.unix_ns as u64 / 1000 - age.as_micros() as u64;
        Self::recover(config, registry, 1, now)
    }

    /// Creates a cluster with a modified configuration.
    pub(crate) fn with(change: impl FnOnce(&mut Config)) -> Self {
        let mut cluster = Self::new();
        change(&mut cluster.config);
        let Self { config, registry, now, .. } = cluster;
        Self::recover(config, registry, 1, now)
    }

    fn recover(config: Config, registry: Registry, term: u64, now: Now) -> Self {
        let master = Master::recover(config.clone(), term, &registry, allocator(), now);
        Self::with_master(master, config, registry, term, now)
    }

    fn with_master(
        master: Master,
        config: Config,
        registry: Registry,
        term: u64,
        now: Now,
    ) -> Self {
        let mut standby = Standby::new(config.clone(), allocator());
        standby.load(now, &registry);

        let mut cluster = Self {
            master,
            now,
            registry,
            log: Vec::new(),
            events: BTreeMap::new(),
            latest_after: BTreeMap::new(),
            closed_streams: Vec::new(),
            to_agents: BTreeMap::new(),
            closed_links: Vec::new(),
            replies: BTreeMap::new(),
            orphan_tasks: Vec::new(),
            completed_tasks: Vec::new(),
            decisions: Vec::new(),
            halted: None,
            standby,
            config,
            last_id: term * 1000,
            term,
        };
        cluster.apply_effects();
        cluster
    }

    /// Promotes the standby, and checks that its state equals that of a master recovered from the
    /// registry.
    pub(crate) fn fail_over(self) -> Self {
        let Self { config, registry, now, standby, .. } = self;
        let term = self.term + 1;
        let recovered = Master::recover(config.clone(), term, &registry, allocator(), now);
        let master = standby.lead(now, term, config.master_info.clone());
        assert_eq!(state_dump(&master), state_dump(&recovered));
        Self::with_master(master, config, registry, term, now)
    }

    pub(crate) fn input(&mut self, input: Input) {
        self.master.handle(self.now, input);
        self.apply_effects();
    }

    /// Advances the time, firing each timer at its deadline.
    pub(crate) fn advance(&mut self, duration: Duration) {
        let end = self.now.plus(duration);
        while let Some(due) = self.master.poll_timeout().filter(|due| *due <= end) {
            let step = due.saturating_sub(self.now.mono_ns);
            self.now = self.now.advanced(Duration::from_nanos(step));
            self.master.handle_timeout(self.now);
            self.apply_effects();
        }
        let rest = end.saturating_sub(self.now.mono_ns);
        self.now = self.now.advanced(Duration::from_nanos(rest));
    }

    fn apply_effects(&mut self) {
        while let Some(effect) = self.master.poll_effect() {
            match effect {
                Effect::Persist(command) => {
                    self.registry.apply(&command);
                    self.standby.apply(self.now, &command);
                    while self.standby.poll_view().is_some() {}
                    self.log.push(*command);
                }
                Effect::Event { stream, event, after } => {
                    assert!(
                        after.0 <= self.log.len() as u64,
                        "an event may wait only for a log position that exists"
                    );
                    self.latest_after.insert(stream, after);
                    self.events.entry(stream).or_default().push(*event);
                }
                Effect::CloseStream { stream, .. } => self.closed_streams.push(stream),
                Effect::Agent { link, message, after } => {
                    let message = message.message.expect("a message");
                    self.to_agents.entry(link).or_default().push((message, after));
                }
                Effect::CloseLink { link, .. } => self.closed_links.push(link),
                Effect::Reply { request, result, .. } => {
                    assert!(
                        self.replies.insert(request, result).is_none(),
                        "a request should be answered only once"
                    );
                }
                Effect::View(change) => match *change {
                    ViewChange::CompletedTasks { tasks, .. } => self.completed_tasks.extend(tasks),
                    ViewChange::OrphanTask(task) => self.orphan_tasks.push(task),
                    ViewChange::OrphanTasksRemoved { framework, agent } => {
                        self.orphan_tasks.retain(|task| {
                            task.framework_id.value != framework.as_str()
                                || task.agent_id.value != agent.as_str()
                        });
                    }
                    _ => {}
                },
                Effect::Audit(decision) => self.decisions.push(*decision),
                Effect::LogUnreachable { .. } | Effect::LogReplaced { .. } => {}
                Effect::Halt(reason) => self.halted = Some(reason),
            }
        }

        if let Err(violation) = self.master.check_invariants() {
            panic!("{violation}");
        }
        self.check_registry();
    }

    /// Checks that the registry has the same tasks, operations and agents as the master.
    fn check_registry(&self) {
        if let Err(violation) = self.registry.check_invariants() {
            panic!("a registry invariant is violated: {violation}");
        }

        let in_registry: Vec<_> = self.registry.placements.keys().cloned().collect();
        let frameworks = self.master.frameworks.iter();
        let mut in_master: Vec<_> = frameworks
            .flat_map(|f| f.tasks().iter().map(|task| (f.id().clone(), task.id.clone())))
            .collect();
        in_master.sort();
        assert_eq!(in_registry, in_master, "the ledger has the tasks that the master knows");

        let in_registry: Vec<_> =
            self.registry.operations.keys().map(|uuid| uuid.to_vec()).collect();
        let in_master: Vec<_> =
            self.master.operations.iter().map(|o| o.uuid.as_bytes().to_vec()).collect();
        assert_eq!(in_registry, in_master, "the log has the operations that the master knows");

        for (id, record) in &self.registry.agents {
            let agent = self.master.agents.get(id);
            let unreachable = agent.is_some_and(|a| a.is_unreachable());
            let matches_master = match record.state() {
                agent_record::State::Admitted => agent.is_some() && !unreachable,
                agent_record::State::Unreachable => unreachable,
                agent_record::State::Gone => self.master.agents.is_gone(id),
            };
            assert!(matches_master, "the registry has agent '{id}' as {:?}", record.state());
        }
        let in_master = self.master.agents.iter().count() + self.master.agents.gone().len();
        assert_eq!(self.registry.agents.len(), in_master, "the registry has every agent");
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    pub(crate) fn subscribe(&mut self, info: v1::FrameworkInfo) -> StreamId {
        self.subscribe_as(None, info)
    }

    /// Subscribes as an authenticated principal.
    pub(crate) fn subscribe_as(
        &mut self,
        principal: Option<&str>,
        info: v1::FrameworkInfo,
    ) -> StreamId {
        self.subscribe_with(
            principal,
            call::Subscribe { framework_info: info, ..Default::default() },
        )
    }

    pub(crate) fn subscribe_with(
        &mut self,
        principal: Option<&str>,
        subscribe: call::Subscribe,
    ) -> StreamId {
        let stream = StreamId(self.next_id());
        let call = Call {
            framework_id: subscribe.framework_info.id.clone(),
            r#type: Some(call::Type::Subscribe as i32),
            subscribe: Some(Box::new(subscribe)),
            ..Call::default()
        };
        let principal = principal.map(str::to_owned);
        self.input(Input::Subscribe { stream, call: Box::new(call), principal });
        stream
    }

    /// Subscribes and returns stream and id.
    pub(crate) fn framework(&mut self, info: v1::FrameworkInfo) -> (StreamId, v1::FrameworkId) {
        let stream = self.subscribe(info);
        let first = self.take_subscription_result(stream);
        let id = first.subscribed.expect("SUBSCRIBED comes first").framework_id;
        (stream, id)
    }

    pub(crate) fn call(
        &mut self,
        stream: StreamId,
        id: &v1::FrameworkId,
        kind: call::Type,
        fill: impl FnOnce(&mut Call),
    ) -> Result<Answer, Refusal> {
        let mut call =
            Call { framework_id: Some(id.clone()), r#type: Some(kind as i32), ..Call::default() };
        fill(&mut call);
        let request = RequestId(self.next_id());
        self.input(Input::Call {
            request,
            stream: Some(stream),
            call: Box::new(call),
            task_infos: Vec::new(),
        });
        self.replies.remove(&request).expect("every call is answered")
    }

    pub(crate) fn send_from_agent(&mut self, link: LinkId, message: ToMaster) {
        let message = Box::new(AgentToMaster { message: Some(message) });
        self.input(Input::AgentMessage { link, peer: None, principal: None, message });
    }

    /// Registers a new agent with these resources, and returns its connection and id.
    pub(crate) fn agent(&mut self, resources_text: &str) -> (LinkId, String) {
        self.register(None, resources_text, LaunchPosition::default(), vec![], "boot-1")
    }

    pub(crate) fn register(
        &mut self,
        id: Option<&str>,
        resources_text: &str,
        last_launch: LaunchPosition,
        tasks: Vec<AgentTask>,
        boot_id: &str,
    ) -> (LinkId, String) {
        self.register_with(id, resources_text, last_launch, tasks, boot_id, Vec::new(), Vec::new())
    }

    /// Reregisters an agent that reports these frameworks but no tasks.
    pub(crate) fn register_with_frameworks(
        &mut self,
        id: &str,
        resources_text: &str,
        frameworks: Vec<v1::FrameworkInfo>,
    ) -> (LinkId, String) {
        self.send_register(
            resources_text,
            Register { boot_id: "boot-1".to_owned(), frameworks, ..Register::default() },
            Some(id),
        )
    }

    /// Registers an agent that reports `operations` as applied, and `total_resources` as its
    /// resources after them.
    #[expect(clippy::too_many_arguments, reason = "what a registration consists of")]
    pub(crate) fn register_with(
        &mut self,
        id: Option<&str>,
        resources_text: &str,
        last_launch: LaunchPosition,
        tasks: Vec<AgentTask>,
        boot_id: &str,
        operations: Vec<AgentOperation>,
        total_resources: Vec<v1::Resource>,
    ) -> (LinkId, String) {
        let register = Register {
            boot_id: boot_id.to_owned(),
            last_launch: Some(last_launch),
            tasks,
            operations,
            total_resources,
            ..Register::default()
        };
        self.send_register(resources_text, register, id)
    }

    pub(crate) fn send_register(
        &mut self,
        resources_text: &str,
        mut register: Register,
        id: Option<&str>,
    ) -> (LinkId, String) {
        let link = LinkId(self.next_id());
        register.ip = "10.0.0.7".to_owned();
        register.agent_info = Some(v1::AgentInfo {
            hostname: "host".to_owned(),
            resources: resources(resources_text),
            id: id.map(|value| v1::AgentId { value: value.to_owned() }),
            ..v1::AgentInfo::default()
        });
        register.reports_ended_frameworks = true;
        register.supports_preemption = true;

        self.send_from_agent(link, ToMaster::Register(Box::new(register)));
        let messages = self.take_messages(link);
        let Some(ToAgent::Registered(registered)) = messages.first() else {
            panic!("not registered: {messages:?}");
        };

        // Keep the messages after `Registered`, such as resent kills, for the test to inspect.
        let id = registered.agent_id.clone();
        let rest = messages.into_iter().skip(1).map(|m| (m, Position(0))).collect();
        self.to_agents.insert(link, rest);
        (link, id)
    }

    pub(crate) fn take_events(&mut self, stream: StreamId) -> Vec<Event> {
        self.events.remove(&stream).unwrap_or_default()
    }

    /// Takes the first event of a stream, which is SUBSCRIBED or ERROR. Of the later events, only
    /// offers remain.
    pub(crate) fn take_subscription_result(&mut self, stream: StreamId) -> Event {
        let events = self.events.entry(stream).or_default();
        let first = events.remove(0);
        events.retain(|event| event.offers.is_some());
        first
    }

    pub(crate) fn take_messages(&mut self, link: LinkId) -> Vec<ToAgent> {
        self.to_agents.remove(&link).unwrap_or_default().into_iter().map(|(m, _)| m).collect()
    }

    /// Takes the offers from a stream. Panics on any other event.
    pub(crate) fn take_offers(&mut self, stream: StreamId) -> Vec<v1::Offer> {
        let events = self.take_events(stream);
        events
            .into_iter()
            .flat_map(|event| event.offers.unwrap_or_else(|| panic!("not offers")).offers)
            .collect()
    }

    /// Takes the task statuses from a stream, discarding other events.
    pub(crate) fn take_statuses(&mut self, stream: StreamId) -> Vec<v1::TaskStatus> {
        let events = self.take_events(stream).into_iter();
        events
            .filter(|event| event.r#type == Some(event::Type::Update as i32))
            .map(|event| event.update.expect("UPDATE has its body").status)
            .collect()
    }

    pub(crate) fn launch(
        &mut self,
        stream: StreamId,
        id: &v1::FrameworkId,
        offers: &[&v1::Offer],
        tasks: Vec<v1::TaskInfo>,
    ) {
        let accept = call::Accept {
            offer_ids: offers.iter().map(|o| o.id.clone()).collect(),
            operations: vec![v1::offer::Operation {
                r#type: Some(v1::offer::operation::Type::Launch as i32),
                launch: Some(v1::offer::operation::Launch { task_infos: tasks }),
                ..v1::offer::Operation::default()
            }],
            ..call::Accept::default()
        };
        let result = self.call(stream, id, call::Type::Accept, |c| c.accept = Some(accept));
        assert_eq!(result, Ok(Answer::Accepted));
    }

    pub(crate) fn accept(
        &mut self,
        stream: StreamId,
        id: &v1::FrameworkId,
        offers: &[&v1::Offer],
        operations: Vec<v1::offer::Operation>,
    ) {
        let accept = call::Accept {
            offer_ids: offers.iter().map(|o| o.id.clone()).collect(),
            operations,
            ..call::Accept::default()
        };
        let result = self.call(stream, id, call::Type::Accept, |c| c.accept = Some(accept));
        assert_eq!(result, Ok(Answer::Accepted));
    }

    /// Sends an operation status from an agent.
    pub(crate) fn operation_update(
        &mut self,
        link: LinkId,
        operation_uuid: &bytes::Bytes,
        state: v1::OperationState,
        uuid: u8,
    ) {
        let status = v1::OperationStatus {
            state: state as i32,
            uuid: Some(v1::Uuid { value: vec![uuid; 16].into() }),
            ..v1::OperationStatus::default()
        };
        self.send_from_agent(
            link,
            ToMaster::OperationUpdate(Box::new(OperationUpdate {
                operation_uuid: operation_uuid.clone(),
                status: Some(status),
                ..OperationUpdate::default()
            })),
        );
    }

    /// Applies an operation to an agent's resources as an operator.
    pub(crate) fn operate(
        &mut self,
        agent: &str,
        operation: v1::offer::Operation,
    ) -> Result<Answer, Refusal> {
        let request = RequestId(self.next_id());
        self.input(Input::Operate {
            request,
            agent: agent.into(),
            operation: Box::new(operation),
            principal: None,
        });
        self.replies.remove(&request).expect("every call is answered")
    }

    pub(crate) fn update(
        &mut self,
        link: LinkId,
        framework: &v1::FrameworkId,
        task: &str,
        state: TaskState,
        uuid: u8,
    ) {
        let status = v1::TaskStatus {
            task_id: v1::TaskId { value: task.to_owned() },
            state: state as i32,
            uuid: Some(vec![uuid; 16].into()),
            ..v1::TaskStatus::default()
        };
        self.send_from_agent(
            link,
            ToMaster::StatusUpdate(Box::new(StatusUpdate {
                framework_id: framework.value.clone(),
                status: Some(status),
                latest_state: state as i32,
                last_launch: None,
            })),
        );
    }

    pub(crate) fn acknowledge(
        &mut self,
        stream: StreamId,
        id: &v1::FrameworkId,
        agent: &str,
        task: &str,
        uuid: u8,
    ) {
        let acknowledge = call::Acknowledge {
            agent_id: v1::AgentId { value: agent.to_owned() },
            task_id: v1::TaskId { value: task.to_owned() },
            uuid: vec![uuid; 16].into(),
        };
        let result =
            self.call(stream, id, call::Type::Acknowledge, |c| c.acknowledge = Some(acknowledge));
        assert_eq!(result, Ok(Answer::Accepted));
    }
}

pub(crate) fn task(id: &str, agent: &str, resources_text: &str) -> v1::TaskInfo {
    v1::TaskInfo {
        name: id.to_owned(),
        task_id: v1::TaskId { value: id.to_owned() },
        agent_id: v1::AgentId { value: agent.to_owned() },
        resources: resources(resources_text),
        command: Some(v1::CommandInfo { value: Some("true".to_owned()), ..Default::default() }),
        ..v1::TaskInfo::default()
    }
}

/// A framework with a running task `t` that uses one CPU, on an agent with four CPUs.
pub(super) struct RunningTask {
    pub(super) cluster: Cluster,
    pub(super) stream: StreamId,
    pub(super) id: v1::FrameworkId,
    pub(super) link: LinkId,
    pub(super) agent: String,
}

pub(super) fn running_task() -> RunningTask {
    let mut cluster = Cluster::new();
    let (link, agent) = cluster.agent("cpus:4;mem:1024");
    let (stream, id) = cluster.framework(framework_info(true));
    cluster.advance(Duration::from_secs(1));
    let offer = cluster.take_offers(stream).remove(0);
    cluster.launch(stream, &id, &[&offer], vec![task("t", &agent, "cpus:1")]);
    cluster.update(link, &id, "t", TaskState::TaskRunning, 1);
    cluster.take_messages(link);
    RunningTask { cluster, stream, id, link, agent }
}
