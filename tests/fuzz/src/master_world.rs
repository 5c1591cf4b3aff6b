//! Fuzzes a master with arbitrary well-formed messages from a small simulated cluster.
//!
//! The input decides when frameworks, agents and operators send messages, links break, time passes
//! and masters fail over. The master must not panic, must keep its invariants, must answer each
//! request once, and must begin each subscription with SUBSCRIBED or ERROR.

mod agent;
mod framework;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mezzo_master_allocator::{AllocatorConfig, HierarchicalAllocator};
use mezzo_master_core::{
    CallRate, CallRates, Config, Effect, Input, LinkId, Master, Registry, RequestId, Statistics,
    StreamId,
};
use mezzo_proto::storage::v1::Counters;
use mezzo_proto::v1::scheduler::event;
use mezzo_proto::{decode_checked, v1};
use mezzo_types::Now;
use prost::Message;

use self::agent::Agent;
use self::framework::Framework;
use super::plausible::{Dictionary, Tape, message};

const START: Now = Now { mono_ns: 1_000_000_000, unix_ns: 1_700_000_000_000_000_000 };
/// Maximum number of steps per input.
const STEPS: usize = 200;

/// Sends arbitrary messages in arbitrary order.
pub(super) fn messages(data: &[u8]) {
    let mut tape = Tape::new(data);
    let mut world = World::new(tape.byte().is_multiple_of(4));
    for _ in 0..STEPS {
        if tape.is_empty() {
            break;
        }
        world.step(&mut tape);
    }
    world.finish();
}

/// Fuzzes ACCEPT calls: a framework repeatedly accepts its offers with arbitrary operations.
pub(super) fn operations(data: &[u8]) {
    let mut world = World::new(false);
    world.register_agent();
    world.subscribe(&mut Tape::new(&[]));
    world.advance(Duration::from_secs(1));

    let mut tape = Tape::new(data);
    for _ in 0..STEPS {
        if tape.is_empty() {
            break;
        }
        world.accept(&mut tape);
        world.advance(Duration::from_secs(u64::from(tape.byte() % 8)));
        world.send_agent_message(&mut tape);
    }
    world.finish();
}

struct World {
    master: Master,
    config: Config,
    term: u64,
    now: Now,
    registry: Registry,
    last_id: u64,
    frameworks: Vec<Framework>,
    agents: Vec<Agent>,
    /// Requests without an answer yet.
    pending_requests: BTreeSet<RequestId>,
    /// Framework subscriptions on which the master has not sent an event yet.
    unanswered_streams: BTreeSet<StreamId>,
    dictionary: Dictionary,
    /// Statistics of previous leaders.
    past_statistics: Vec<Statistics>,
}

fn allocator() -> Box<HierarchicalAllocator> {
    Box::new(HierarchicalAllocator::new(AllocatorConfig::default()))
}

fn encoded(values: &[impl Message]) -> Vec<Vec<u8>> {
    values.iter().map(Message::encode_to_vec).collect()
}

fn ids(prefix: &str, count: usize) -> Vec<Vec<u8>> {
    (0..count).map(|n| format!("{prefix}{n}").into_bytes()).collect()
}

impl World {
    fn new(throttled: bool) -> Self {
        let mut config = Config::new(v1::MasterInfo { id: "m".to_owned(), ..Default::default() });
        if throttled {
            let slow = CallRate { per_second: 3.0, capacity: Some(5) };
            config.call_rates = CallRates {
                by_principal: BTreeMap::from([("slow".to_owned(), Some(slow))]),
                others: None,
            };
        }
        let counters = Counters { cluster_id: "c".to_owned(), ..Counters::default() };
        let registry = Registry { counters, ..Registry::default() };
        let master = Master::recover(config.clone(), 1, &registry, allocator(), START);

        let mut dictionary = Dictionary::default();
        let texts = |values: &[&str]| values.iter().map(|text| text.as_bytes().to_vec()).collect();
        for (field, values) in [
            ("user", texts(&["nobody", "daemon"])),
            ("name", texts(&["cpus", "mem", "disk", "ports", "n"])),
            ("role", texts(&["*", "web", "web/x", "db"])),
            ("roles", texts(&["*", "web", "db"])),
            ("principal", texts(&["slow", "p"])),
            ("uuid", vec![vec![1; 16], vec![2; 16], vec![3; 4]]),
            ("status_uuid", vec![vec![1; 16]]),
            ("operation_uuid", vec![vec![1; 16]]),
        ] {
            dictionary.texts.insert(field, values);
        }

        let task_ids: Vec<v1::TaskId> =
            (0..6).map(|n| v1::TaskId { value: format!("t{n}") }).collect();
        let executors: Vec<v1::ExecutorId> =
            (0..3).map(|n| v1::ExecutorId { value: format!("e{n}") }).collect();
        let operations: Vec<v1::OperationId> =
            (0..3).map(|n| v1::OperationId { value: format!("o{n}") }).collect();
        dictionary.messages.insert(".mezzo.v1.TaskID", encoded(&task_ids));
        dictionary.messages.insert(".mezzo.v1.ExecutorID", encoded(&executors));
        dictionary.messages.insert(".mezzo.v1.OperationID", encoded(&operations));
        let command = v1::CommandInfo { value: Some("true".to_owned()), ..Default::default() };
        dictionary.messages.insert(".mezzo.v1.CommandInfo", encoded(&[command]));
        dictionary.texts.insert("task_id", ids("t", 6));
        dictionary.texts.insert("executor_id", ids("e", 3));

        let mut world = Self {
            master,
            config,
            term: 1,
            now: START,
            registry,
            last_id: 1000,
            frameworks: Vec::new(),
            agents: Vec::new(),
            pending_requests: BTreeSet::new(),
            unanswered_streams: BTreeSet::new(),
            dictionary,
            past_statistics: Vec::new(),
        };
        world.settle();
        world
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn handle_input(&mut self, input: Input) {
        self.master.handle(self.now, input);
        self.settle();
    }

    fn settle(&mut self) {
        while let Some(effect) = self.master.poll_effect() {
            self.apply_effect(effect);
        }
        if let Err(violation) = self.master.check_invariants() {
            panic!("{violation}");
        }
        assert!(
            self.unanswered_streams.is_empty(),
            "these streams received neither SUBSCRIBED nor ERROR: {:?}",
            self.unanswered_streams
        );
    }

    fn apply_effect(&mut self, effect: Effect) {
        match effect {
            Effect::Persist(command) => self.registry.apply(&command),
            Effect::Reply { request, .. } => {
                assert!(
                    self.pending_requests.remove(&request),
                    "{request:?} was answered twice, or was never sent"
                );
            }
            Effect::Event { stream, event, .. } => {
                if self.unanswered_streams.remove(&stream) {
                    let first_event = event.r#type();
                    let is_valid =
                        matches!(first_event, event::Type::Subscribed | event::Type::Error);
                    assert!(
                        is_valid,
                        "a subscription begins with {first_event:?} instead of SUBSCRIBED or ERROR"
                    );
                }

                let framework = self.frameworks.iter_mut().find(|f| f.stream == Some(stream));
                let Some(framework) = framework else { return };
                // An ERROR event may mean that the master has removed the framework. Forget the id,
                // so that the next SUBSCRIBE creates a new framework.
                if event.error.is_some() {
                    framework.id = None;
                }
                if let Some(subscribed) = event.subscribed {
                    framework.id = Some(subscribed.framework_id);
                }
                framework.offers.extend(event.offers.into_iter().flat_map(|offers| offers.offers));
            }
            Effect::CloseStream { stream, .. } => {
                for framework in self.frameworks.iter_mut().filter(|f| f.stream == Some(stream)) {
                    framework.stream = None;
                    framework.offers.clear();
                }
            }
            Effect::Agent { link, message, .. } => {
                let agent = self.agents.iter_mut().find(|agent| agent.link == Some(link));
                if let (Some(agent), Some(message)) = (agent, message.message) {
                    agent.receive(message);
                }
            }
            Effect::CloseLink { link, .. } => {
                for agent in self.agents.iter_mut().filter(|agent| agent.link == Some(link)) {
                    agent.link = None;
                }
            }
            _ => {}
        }
    }

    /// Advances time and fires each of the master's timeouts on the way.
    fn advance(&mut self, duration: Duration) {
        let end = self.now.plus(duration);
        while let Some(due) = self.master.poll_timeout().filter(|due| *due <= end) {
            self.now =
                self.now.advanced(Duration::from_nanos(due.saturating_sub(self.now.mono_ns)));
            self.master.handle_timeout(self.now);
            self.settle();
        }
        self.now = self.now.advanced(Duration::from_nanos(end.saturating_sub(self.now.mono_ns)));
    }

    fn step(&mut self, tape: &mut Tape<'_>) {
        match tape.below(16) {
            0 => self.advance(Duration::from_millis(u64::from(tape.byte()) * 20)),
            1 if tape.byte() < 64 => self.advance(Duration::from_secs(u64::from(tape.byte()) * 8)),
            1 => self.advance(Duration::from_secs(u64::from(tape.byte() % 32))),
            2 | 3 => self.subscribe(tape),
            4 => self.register_agent(),
            5 => self.disconnect(tape),
            6..=8 => self.send_agent_message(tape),
            9 => self.send_operator_request(tape),
            10 if tape.byte() < 32 => self.fail_over(),
            10..=12 => self.accept(tape),
            _ => self.call(tape),
        }
    }

    fn disconnect(&mut self, tape: &mut Tape<'_>) {
        let choice = tape.byte();
        let is_framework = tape.byte().is_multiple_of(2);
        if is_framework {
            let streams: Vec<StreamId> = self.frameworks.iter().filter_map(|f| f.stream).collect();
            let Some(stream) = streams.get(usize::from(choice) % streams.len().max(1)) else {
                return;
            };
            for framework in self.frameworks.iter_mut().filter(|f| f.stream == Some(*stream)) {
                framework.stream = None;
                framework.offers.clear();
            }
            self.handle_input(Input::StreamClosed { stream: *stream });
        } else {
            let links: Vec<LinkId> = self.agents.iter().filter_map(|agent| agent.link).collect();
            let Some(link) = links.get(usize::from(choice) % links.len().max(1)) else { return };
            for agent in self.agents.iter_mut().filter(|agent| agent.link == Some(*link)) {
                agent.link = None;
            }
            self.handle_input(Input::LinkClosed { link: *link });
        }
    }

    fn send_operator_request(&mut self, tape: &mut Tape<'_>) {
        let request = RequestId(self.next_id());
        let framework = self.frameworks.get(tape.below(self.frameworks.len()));
        let framework = framework.and_then(|f| f.id.as_ref()).map(Into::into);

        let input = match tape.below(12) {
            8.. => return self.send_operator_operation(request, tape),
            0 => Input::Teardown {
                request,
                principal: None,
                framework: framework.unwrap_or_else(|| "f".into()),
            },
            1 => {
                let agent = self.agents.get(tape.below(self.agents.len()));
                let agent = agent.and_then(|agent| agent.id.clone()).unwrap_or_default();
                Input::MarkAgentGone { request, agent: agent.into() }
            }
            _ => {
                let task = format!("t{}", tape.below(6)).into();
                let names_framework = framework.is_some() && tape.byte().is_multiple_of(2);
                let framework = if names_framework { framework } else { None };
                Input::KillTask { request, principal: None, framework, task, policy: None }
            }
        };

        self.pending_requests.insert(request);
        self.handle_input(input);
    }

    /// Sends an operator request to reserve or unreserve resources, or to create or destroy a
    /// volume.
    fn send_operator_operation(&mut self, request: RequestId, tape: &mut Tape<'_>) {
        let bytes = message(".mezzo.v1.Offer.Operation", &self.dictionary, tape);
        let Ok(operation) = decode_checked::<v1::offer::Operation>(&bytes) else { return };
        let agent = self.agents.get(tape.below(self.agents.len()));
        let agent = agent.and_then(|agent| agent.id.clone()).unwrap_or_default().into();

        self.pending_requests.insert(request);
        let principal = None;
        self.handle_input(Input::Operate {
            request,
            agent,
            operation: Box::new(operation),
            principal,
        });
    }

    /// Replaces the master with a new leader that recovers from the log. Pending requests are never
    /// answered.
    fn fail_over(&mut self) {
        self.term += 1;
        self.pending_requests.clear();
        self.past_statistics.push(self.master.statistics());
        self.master =
            Master::recover(self.config.clone(), self.term, &self.registry, allocator(), self.now);

        for framework in &mut self.frameworks {
            framework.stream = None;
            framework.offers.clear();
        }
        for agent in &mut self.agents {
            agent.link = None;
        }
        self.settle();
    }

    /// Checks that all pending requests are answered in time and that a new leader can recover.
    fn finish(&mut self) {
        self.advance(Duration::from_secs(60));
        assert!(
            self.pending_requests.is_empty(),
            "these requests were never answered: {:?}",
            self.pending_requests
        );
        self.fail_over();
        self.advance(Duration::from_secs(10_000));
    }
}

#[cfg(test)]
mod tests {
    use mezzo_proto::v1::scheduler::{Call, call};

    use super::*;
    use crate::Rng;

    /// Guards the fuzzer's coverage: a run without failures means little if it never launches
    /// tasks.
    #[test]
    fn random_inputs_reach_launches_updates_and_task_states() {
        let mut accepted = 0;
        let mut updates = 0;
        let mut states = BTreeSet::new();
        let mut refused = 0;

        for seed in 0..100 {
            let tape = Rng::new(seed).bytes(20_000);
            let mut tape = Tape::new(&tape);
            let mut world = World::new(false);
            while !tape.is_empty() {
                world.step(&mut tape);
            }
            for statistics in world.past_statistics.iter().chain([&world.master.statistics()]) {
                accepted += statistics.offers_accepted;
                updates += statistics.updates_valid;
                refused += statistics.acknowledgements_invalid;
                let reached = statistics.tasks_reached.iter().enumerate();
                states.extend(reached.filter(|(_, count)| **count > 0).map(|(state, _)| state));
            }
        }

        let reached = format!(
            "{accepted} accepted, {updates} updates, {refused} refused acknowledgements, \
             states {states:?}"
        );
        println!("{reached}");
        assert!(accepted > 600 && updates > 400 && refused > 50 && states.len() > 12, "{reached}");
    }

    #[test]
    fn generates_every_call_type() {
        let mut kinds = BTreeSet::new();
        for seed in 0..400 {
            let tape = Rng::new(seed).bytes(400);
            let bytes =
                message(".mezzo.v1.scheduler.Call", &Dictionary::default(), &mut Tape::new(&tape));
            let call: Call = decode_checked(&bytes)
                .expect("the generated message should have all required fields");
            if mezzo_master_core::validation::scheduler_call(&call).is_ok() {
                kinds.insert(call.r#type().as_str_name());
            }
        }

        // Do not expect these calls, because purely random fields rarely make them valid. SUBSCRIBE
        // and UPDATE_FRAMEWORK need two equal ids, and the acknowledgements need a UUID of the
        // right length.
        let rare = ["SUBSCRIBE", "UPDATE_FRAMEWORK", "ACKNOWLEDGE", "ACKNOWLEDGE_OPERATION_STATUS"];
        let all = (1..=17).filter_map(|number| call::Type::try_from(number).ok());
        for kind in all.map(|kind| kind.as_str_name()).filter(|kind| !rare.contains(kind)) {
            assert!(kinds.contains(kind), "the generator never produces {kind}");
        }
    }
}
