//! Any order of inputs keeps the invariants, and the same inputs give the same outputs.

use std::time::Duration;

use mezzo_proto::internal::v1::agent_to_master::Message as ToMaster;
use mezzo_proto::internal::v1::{
    AgentTask, ExecutorExited, FrameworkEnded, LaunchPosition, Pong, Unregister,
};
use mezzo_proto::storage::v1::Placement;
use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::scheduler::call;
use mezzo_types::AgentId;
use proptest::prelude::*;
use prost::Message;

use super::cluster::{Cluster, framework_info, resources, task};
use crate::{Input, LinkId, OperatorCommand, RateLimit, RequestId, StreamId};

#[derive(Debug, Clone)]
enum Step {
    Framework,
    Agent,
    Advance(u16),
    Launch {
        framework: usize,
        tasks: u8,
        cpus: u8,
    },
    Decline {
        framework: usize,
    },
    Update {
        framework: usize,
        task: u8,
        state: u8,
    },
    Acknowledge {
        framework: usize,
        task: u8,
    },
    DropStream {
        framework: usize,
    },
    DropLink {
        agent: usize,
    },
    Suppress {
        framework: usize,
    },
    Revive {
        framework: usize,
    },
    Teardown {
        framework: usize,
    },
    /// Advances the time by this many minutes.
    Wait(u8),
    Pong {
        agent: usize,
    },
    /// Reregisters an agent. If `tasks` is true, the agent reports the tasks that the registry
    /// lists for it; otherwise it reports no tasks.
    Reregister {
        agent: usize,
        tasks: bool,
        boot: u8,
        cpus: u8,
    },
    Unregister {
        agent: usize,
    },
    MarkGone {
        agent: usize,
    },
    /// An executor, possibly unknown, exits.
    ExecutorExits {
        agent: usize,
        framework: usize,
    },
    /// An operator command.
    Command {
        agent: usize,
        kind: u8,
        amount: u8,
    },
    FailOver,
}

fn step() -> impl Strategy<Value = Step> {
    let index = 0..4usize;
    prop_oneof![
        2 => Just(Step::Framework),
        2 => Just(Step::Agent),
        6 => (0..20_000u16).prop_map(Step::Advance),
        8 => (index.clone(), 1..4u8, 1..4u8)
            .prop_map(|(framework, tasks, cpus)| Step::Launch { framework, tasks, cpus }),
        2 => index.clone().prop_map(|framework| Step::Decline { framework }),
        8 => (index.clone(), 0..12u8, 0..6u8)
            .prop_map(|(framework, task, state)| Step::Update { framework, task, state }),
        4 => (index.clone(), 0..12u8)
            .prop_map(|(framework, task)| Step::Acknowledge { framework, task }),
        1 => index.clone().prop_map(|framework| Step::DropStream { framework }),
        1 => index.clone().prop_map(|agent| Step::DropLink { agent }),
        1 => index.clone().prop_map(|framework| Step::Suppress { framework }),
        1 => index.clone().prop_map(|framework| Step::Revive { framework }),
        1 => index.clone().prop_map(|framework| Step::Teardown { framework }),
        2 => (1..20u8).prop_map(Step::Wait),
        3 => index.clone().prop_map(|agent| Step::Pong { agent }),
        4 => (index.clone(), any::<bool>(), 0..2u8, 0..3u8)
            .prop_map(|(agent, tasks, boot, cpus)| Step::Reregister { agent, tasks, boot, cpus }),
        1 => index.clone().prop_map(|agent| Step::Unregister { agent }),
        1 => index.clone().prop_map(|agent| Step::MarkGone { agent }),
        2 => (index.clone(), index.clone())
            .prop_map(|(agent, framework)| Step::ExecutorExits { agent, framework }),
        3 => (index, 0..8u8, 0..9u8)
            .prop_map(|(agent, kind, amount)| Step::Command { agent, kind, amount }),
        1 => Just(Step::FailOver),
    ]
}

const STATES: [TaskState; 6] = [
    TaskState::TaskStarting,
    TaskState::TaskRunning,
    TaskState::TaskKilling,
    TaskState::TaskFinished,
    TaskState::TaskFailed,
    TaskState::TaskKilled,
];

fn for_executor(info: mezzo_proto::v1::TaskInfo) -> mezzo_proto::v1::TaskInfo {
    let executor = mezzo_proto::v1::ExecutorInfo {
        executor_id: mezzo_proto::v1::ExecutorId { value: "e".to_owned() },
        command: info.command.clone(),
        resources: resources("cpus:0.5;mem:10"),
        ..Default::default()
    };
    mezzo_proto::v1::TaskInfo { command: None, executor: Some(executor), ..info }
}

/// Builds the entry with which an agent would report the task in `placement` (a registry record) as
/// running.
fn running_agent_task(placement: &Placement) -> AgentTask {
    let info = task(&placement.task_id, &placement.agent_id, "cpus:1");
    let info = mezzo_proto::v1::TaskInfo { resources: placement.resources.clone(), ..info };
    AgentTask {
        framework_id: placement.framework_id.clone(),
        task_info: info.encode_to_vec().into(),
        latest: Some(mezzo_proto::v1::TaskStatus {
            task_id: info.task_id.clone(),
            state: TaskState::TaskRunning as i32,
            ..Default::default()
        }),
        acknowledged: Vec::new(),
    }
}

/// Returns an operator command for the agent, or for the role that all frameworks use.
fn operator_command(agent: &str, kind: u8, amount: u8) -> OperatorCommand {
    let agent = AgentId::from(agent);
    let cpus =
        |value: f64| [("cpus".to_owned(), v1::value::Scalar { value })].into_iter().collect();
    let quota = |quota| OperatorCommand::UpdateQuotas {
        quotas: vec![quota],
        force: amount.is_multiple_of(2),
    };

    match kind {
        0 => OperatorCommand::Drain { agent, config: v1::DrainConfig::default() },
        1 => OperatorCommand::Drain {
            agent,
            config: v1::DrainConfig { mark_gone: Some(true), ..Default::default() },
        },
        2 => OperatorCommand::Deactivate(agent),
        3 | 4 => OperatorCommand::Reactivate(agent),
        5 => {
            let no_quota = v1::quota::QuotaConfig { role: "*".to_owned(), ..Default::default() };
            match amount {
                0 => quota(no_quota),
                1..4 => quota(v1::quota::QuotaConfig {
                    guarantees: cpus(f64::from(amount)),
                    ..no_quota
                }),
                _ => quota(v1::quota::QuotaConfig { limits: cpus(f64::from(amount)), ..no_quota }),
            }
        }
        6 => {
            let role = Some("*".to_owned());
            OperatorCommand::UpdateWeights(vec![v1::WeightInfo { role, weight: f64::from(amount) }])
        }
        _ => {
            let host = v1::MachineId { hostname: Some("host".to_owned()), ip: None };
            let start = v1::TimeInfo { nanoseconds: i64::from(amount) };
            let unavailability = v1::Unavailability { start, duration: None };
            let window = v1::maintenance::Window { machine_ids: vec![host], unavailability };
            let windows = if amount == 0 { vec![] } else { vec![window] };
            OperatorCommand::UpdateSchedule(v1::maintenance::Schedule { windows })
        }
    }
}

/// Runs the steps and returns a transcript of the master's outputs.
fn run_steps(steps: &[Step]) -> String {
    let mut run = Run::new();
    for step in steps {
        if matches!(step, Step::FailOver) {
            run.cluster = run.cluster.fail_over();
        }
        if run.apply(step).is_some() {
            run.collect_events();
        }
    }
    run.transcript
}

/// A master with the frameworks and agents that the steps have added.
struct Run {
    cluster: Cluster,
    frameworks: Vec<(StreamId, v1::FrameworkId)>,
    /// The unanswered offers of each framework.
    offers: Vec<Vec<v1::Offer>>,
    agents: Vec<(LinkId, String)>,
    /// Number of CPUs of each agent, tracked so that an agent never reregisters with fewer CPUs
    /// than before.
    agent_cpus: [u8; 4],
    launched: u32,
    transcript: String,
}

impl Run {
    fn new() -> Self {
        let cluster = Cluster::with(|config| {
            config.agent_removal_rate_limit =
                Some(RateLimit { permits: 1, per: Duration::from_secs(120) });
            config.registry_max_agent_count = 1;
            config.registry_max_agent_age = Duration::from_secs(3600);
        });
        Self {
            cluster,
            frameworks: Vec::new(),
            offers: Vec::new(),
            agents: Vec::new(),
            agent_cpus: [8; 4],
            launched: 0,
            transcript: String::new(),
        }
    }

    /// Returns `None` if the step is skipped, because its framework, agent or offer is missing.
    fn apply(&mut self, step: &Step) -> Option<()> {
        let Self { cluster, frameworks, agents, offers, .. } = self;
        match *step {
            Step::Framework if frameworks.len() < 4 => {
                frameworks
                    .push(cluster.framework(framework_info(frameworks.len().is_multiple_of(2))));
                offers.push(Vec::new());
            }
            Step::Agent if agents.len() < 4 => agents.push(cluster.agent("cpus:8;mem:1024")),
            Step::Framework | Step::Agent => {}
            Step::Advance(ms) => cluster.advance(Duration::from_millis(u64::from(ms))),
            Step::Wait(minutes) => cluster.advance(Duration::from_secs(u64::from(minutes) * 60)),
            Step::Launch { framework, tasks, cpus } => self.launch(framework, tasks, cpus)?,
            Step::Decline { framework } => {
                let offer_ids = offers.get_mut(framework)?.drain(..).map(|o| o.id).collect();
                let decline = call::Decline { offer_ids, filters: None };
                self.call(framework, call::Type::Decline, |c| c.decline = Some(decline))?;
            }
            Step::Update { framework, task, state } => self.update(framework, task, state)?,
            Step::Acknowledge { framework, task } => self.acknowledge(framework, task)?,
            Step::DropStream { framework } => {
                let (stream, _) = frameworks.get(framework)?;
                cluster.input(Input::StreamClosed { stream: *stream });
            }
            Step::DropLink { agent } => {
                let (link, _) = agents.get(agent)?;
                cluster.input(Input::LinkClosed { link: *link });
            }
            Step::Suppress { framework } => self.call(framework, call::Type::Suppress, |_| {})?,
            Step::Revive { framework } => self.call(framework, call::Type::Revive, |_| {})?,
            Step::Teardown { framework } => self.call(framework, call::Type::Teardown, |_| {})?,
            Step::Pong { agent } => self.send_if_connected(agent, [ToMaster::Pong(Pong {})])?,
            Step::Reregister { agent, tasks, boot, cpus } => {
                self.reregister(agent, tasks, boot, cpus)?;
            }
            Step::Unregister { agent } => {
                self.send_if_connected(agent, [ToMaster::Unregister(Unregister {})])?;
            }
            Step::MarkGone { agent } => {
                let (_, id) = agents.get(agent)?;
                let agent = id.as_str().into();
                self.request(|request| Input::MarkAgentGone { request, agent });
            }
            Step::ExecutorExits { agent, framework } => self.exit_executor(agent, framework)?,
            Step::Command { agent, kind, amount } => {
                let (_, id) = agents.get(agent)?;
                let command = Box::new(operator_command(id, kind, amount));
                self.request(|request| Input::Command { request, command });
            }
            // `run_steps` has replaced the master, which closes all streams and agent connections.
            Step::FailOver => self.resubscribe(),
        }
        Some(())
    }

    fn launch(&mut self, framework: usize, tasks: u8, cpus: u8) -> Option<()> {
        let (stream, id) = self.frameworks.get(framework)?;
        let offer = self.offers[framework].pop()?;

        let mut infos = Vec::new();
        for _ in 0..tasks {
            self.launched += 1;
            let name = format!("t{}", self.launched % 12);
            let info = task(&name, &offer.agent_id.value, &format!("cpus:{cpus}"));
            // Cover both kinds of tasks: with a custom executor, and with a command.
            infos.push(if cpus.is_multiple_of(3) { for_executor(info) } else { info });
        }

        let is_subscribed = self.cluster.master.frameworks.of_stream(*stream).is_some();
        if is_subscribed {
            self.cluster.launch(*stream, id, &[&offer], infos);
        }
        Some(())
    }

    fn update(&mut self, framework: usize, task: u8, state: u8) -> Option<()> {
        let (_, id) = self.frameworks.get(framework)?;
        let state = STATES[usize::from(state) % STATES.len()];
        for (link, _) in self.agents.clone() {
            if self.cluster.master.agents.of_link(link).is_some() {
                self.cluster.update(link, id, &format!("t{task}"), state, task + 1);
            }
        }
        Some(())
    }

    fn acknowledge(&mut self, framework: usize, task: u8) -> Option<()> {
        let (stream, id) = self.frameworks.get(framework)?;
        self.cluster.master.frameworks.of_stream(*stream)?;

        for (_, agent) in self.agents.clone() {
            self.cluster.acknowledge(*stream, id, &agent, &format!("t{task}"), task + 1);
        }
        Some(())
    }

    fn reregister(&mut self, agent: usize, tasks: bool, boot: u8, cpus: u8) -> Option<()> {
        let (link, id) = self.agents.get_mut(agent)?;
        if self.cluster.master.agents.is_gone(id.as_str()) {
            return None;
        }

        let placements = self.cluster.registry.placements.values();
        let reported =
            placements.filter(|p| tasks && p.agent_id == *id).map(running_agent_task).collect();

        self.agent_cpus[agent] += cpus;
        let resources_text = format!("cpus:{};mem:1024", self.agent_cpus[agent]);
        let last = LaunchPosition { term: 1, sequence: 1 };
        let boot = format!("boot-{boot}");
        *link = self.cluster.register(Some(id), &resources_text, last, reported, &boot).0;
        Some(())
    }

    fn exit_executor(&mut self, agent: usize, framework: usize) -> Option<()> {
        let (_, id) = self.frameworks.get(framework)?;
        let exited = ExecutorExited {
            framework_id: id.value.clone(),
            executor_id: "e".to_owned(),
            wait_status: 0,
        };
        let ended = FrameworkEnded { framework_id: id.value.clone() };
        self.send_if_connected(
            agent,
            [ToMaster::ExecutorExited(exited), ToMaster::FrameworkEnded(ended)],
        )
    }

    fn resubscribe(&mut self) {
        for (stream, id) in &mut self.frameworks {
            let framework = self.cluster.master.frameworks.get(id.value.as_str());
            let Some(info) = framework.map(|f| f.info().clone()) else { continue };
            *stream = self.cluster.subscribe(info);
        }
        for offers in &mut self.offers {
            offers.clear();
        }
    }

    /// Sends a framework's call, and records the answer.
    fn call(
        &mut self,
        framework: usize,
        kind: call::Type,
        fill: impl FnOnce(&mut v1::scheduler::Call),
    ) -> Option<()> {
        let (stream, id) = self.frameworks.get(framework)?;
        let result = self.cluster.call(*stream, id, kind, fill);
        self.transcript.push_str(&format!("{result:?}\n"));
        Some(())
    }

    /// Sends an operator's request, and records the answer.
    fn request(&mut self, input: impl FnOnce(RequestId) -> Input) {
        let request = RequestId(u64::MAX);
        self.cluster.input(input(request));
        let answer = self.cluster.replies.remove(&request);
        self.transcript.push_str(&format!("{answer:?}\n"));
    }

    fn send_if_connected(
        &mut self,
        agent: usize,
        messages: impl IntoIterator<Item = ToMaster>,
    ) -> Option<()> {
        let (link, _) = self.agents.get(agent)?;
        if self.cluster.master.agents.of_link(*link).is_some() {
            for message in messages {
                self.cluster.send_from_agent(*link, message);
            }
        }
        Some(())
    }

    /// Records the events of all frameworks, and keeps their offers.
    fn collect_events(&mut self) {
        for (index, (stream, _)) in self.frameworks.iter().enumerate() {
            for event in self.cluster.take_events(*stream) {
                self.transcript.push_str(&format!("{index} {event:?}\n"));
                if let Some(event_offers) = event.offers {
                    self.offers[index].extend(event_offers.offers);
                }
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    /// Needs no assertion for the invariants, because `Cluster` checks them after every input.
    #[test]
    fn any_order_of_inputs_keeps_the_invariants(
        steps in proptest::collection::vec(step(), 1..120),
    ) {
        let first = run_steps(&steps);
        prop_assert_eq!(first, run_steps(&steps), "the same inputs should give the same outputs");
    }
}
