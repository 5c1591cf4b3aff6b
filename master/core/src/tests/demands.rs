//! The DEMAND call, with scripted schedulers that state their waiting tasks and decline all other
//! offers.

mod calls;
mod guarantees;
mod preemption;
mod unused_offers;

use std::time::Duration;

use mezzo_master_allocator::{Claim, Subject};
use mezzo_proto::internal::v1::master_to_agent::Message as ToAgent;
use mezzo_proto::internal::v1::preempt::Container;
use mezzo_proto::v1;
use mezzo_proto::v1::quota::QuotaConfig;
use mezzo_proto::v1::scheduler::{Demand, call};
use mezzo_types::Resources;

use super::cluster::{Cluster, task};
use super::operator_commands::{assert_done, in_role};
use crate::{Answer, Input, LinkId, OperatorCommand, Refusal, RequestId, StreamId};

const STEP: Duration = Duration::from_millis(50);

fn parse(text: &str) -> Resources {
    Resources::parse(text, "*").unwrap()
}

fn scalars<M: FromIterator<(String, v1::value::Scalar)>>(text: &str) -> M {
    let amounts = parse(text).quantities();
    let scalar = |value| v1::value::Scalar { value };
    amounts.iter().map(|(name, amount)| (name.to_string(), scalar(amount.to_f64()))).collect()
}

fn demand(resources: &str) -> Demand {
    Demand { quantities: scalars(resources), ..Demand::default() }
}

fn preempting(resources: &str) -> Demand {
    Demand { preempt: Some(true), ..demand(resources) }
}

fn agent_id(value: &str) -> v1::AgentId {
    v1::AgentId { value: value.to_owned() }
}

struct Scheduler {
    stream: StreamId,
    id: v1::FrameworkId,
    role: String,
    /// The resources and the demand of each waiting task.
    waiting: Vec<(String, Demand)>,
    /// True if the scheduler holds its offers without an answer.
    is_frozen: bool,
    /// An agent whose offers the scheduler declines, although its demands do not say so.
    avoided: Option<String>,
    /// The agent of each launched task. The tasks are named `ROLE.INDEX`.
    launched: Vec<String>,
}

struct World {
    cluster: Cluster,
    agents: Vec<(LinkId, String)>,
    schedulers: Vec<Scheduler>,
    victims: Vec<String>,
    /// The victims that have not ended yet. One victim ends per step.
    ending: Vec<(LinkId, v1::FrameworkId, String)>,
}

impl World {
    fn new(agents: &[&str]) -> Self {
        let mut cluster = Cluster::new();
        let agents = agents.iter().map(|resources| cluster.agent(resources)).collect();
        World { cluster, agents, schedulers: Vec::new(), victims: Vec::new(), ending: Vec::new() }
    }

    fn agent(&self, index: usize) -> String {
        self.agents[index].1.clone()
    }

    fn set_quota(&mut self, role: &str, guarantee: &str, preemptible: bool) {
        let quota = QuotaConfig {
            role: role.to_owned(),
            guarantees: scalars(guarantee),
            preemptible: Some(preemptible),
            ..QuotaConfig::default()
        };
        let command = OperatorCommand::UpdateQuotas { quotas: vec![quota], force: true };
        assert_done(&mut self.cluster, command);
    }

    fn scheduler(&mut self, role: &str) -> usize {
        let (stream, id) = self.cluster.framework(in_role(role));
        self.schedulers.push(Scheduler {
            stream,
            id,
            role: role.to_owned(),
            waiting: Vec::new(),
            is_frozen: false,
            avoided: None,
            launched: Vec::new(),
        });
        self.schedulers.len() - 1
    }

    /// Adds a scheduler that takes all free resources in offers, and never answers.
    fn frozen(&mut self, role: &str) -> usize {
        let index = self.scheduler(role);
        self.schedulers[index].is_frozen = true;
        self.run(0.1);
        index
    }

    /// Adds a scheduler of the preemptible role `batch`, with the number and size of its tasks on
    /// each agent.
    fn fill(&mut self, agents: &[(usize, &str)]) -> usize {
        self.set_quota("batch", "", true);
        let batch = self.scheduler("batch");
        for (agent, (count, resources)) in agents.iter().enumerate() {
            let agent_id = Some(agent_id(&self.agent(agent)));
            for _ in 0..*count {
                let pinned = Demand { agent_id: agent_id.clone(), ..demand(resources) };
                self.submit(batch, resources, pinned);
            }
        }

        self.run(2.0);
        assert!(self.schedulers[batch].waiting.is_empty());
        batch
    }

    fn submit(&mut self, index: usize, resources: &str, demand: Demand) {
        self.schedulers[index].waiting.push((resources.to_owned(), demand));
        self.restate(index);
        self.call(index, call::Type::Revive);
    }

    /// Adds a scheduler with one task that may preempt.
    fn claim(&mut self, role: &str, resources: &str) -> usize {
        let index = self.scheduler(role);
        self.submit(index, resources, preempting(resources));
        index
    }

    fn call(&mut self, index: usize, kind: call::Type) {
        let Scheduler { stream, id, .. } = &self.schedulers[index];
        self.cluster.call(*stream, id, kind, |_| {}).unwrap();
    }

    fn state(&mut self, index: usize, role: &str, demands: Vec<Demand>) -> Result<Answer, Refusal> {
        let Scheduler { stream, id, .. } = &self.schedulers[index];
        let demands = call::Demands { role: role.to_owned(), demands, limit_offers: None };
        self.cluster.call(*stream, id, call::Type::Demand, |call| {
            call.demand = Some(Box::new(demands));
        })
    }

    fn restate(&mut self, index: usize) {
        let Scheduler { role, waiting, .. } = &self.schedulers[index];
        let mut demands = Vec::from_iter(waiting.iter().map(|(_, demand)| demand.clone()));
        demands.dedup();
        self.state(index, &role.clone(), demands).unwrap();
    }

    fn run(&mut self, seconds: f64) {
        let end = self.cluster.now.plus(Duration::from_secs_f64(seconds));
        while !self.cluster.now.reached(end) {
            self.cluster.advance(STEP);
            self.end_a_victim();

            for index in 0..self.schedulers.len() {
                if self.schedulers[index].is_frozen {
                    continue;
                }
                let events = self.cluster.take_events(self.schedulers[index].stream).into_iter();
                for offer in events.filter_map(|event| event.offers).flat_map(|all| all.offers) {
                    self.answer(index, &offer);
                }
            }
        }
    }

    fn end_a_victim(&mut self) {
        for (link, _) in &self.agents {
            for message in self.cluster.take_messages(*link) {
                if let ToAgent::Preempt(preempt) = message
                    && let Some(Container::TaskId(id)) = preempt.container
                {
                    self.victims.push(id.clone());
                    self.ending.push((*link, v1::FrameworkId { value: preempt.framework_id }, id));
                }
            }
        }

        if let Some((link, framework, id)) = self.ending.pop() {
            self.cluster.update(link, &framework, &id, v1::TaskState::TaskGone, 1);
        }
    }

    /// Launches the first waiting task that fits, or declines the offer for an hour.
    fn answer(&mut self, index: usize, offer: &v1::Offer) {
        let scheduler = &mut self.schedulers[index];
        let stream = scheduler.stream;
        let id = scheduler.id.clone();
        let agent = &offer.agent_id.value;
        let offer_ids = vec![offer.id.clone()];

        let offered = Resources::from_proto(&offer.resources).unwrap().unallocated();
        let found = scheduler.waiting.iter().position(|(resources, demand)| {
            offered.contains(&parse(resources))
                && demand.agent_id.as_ref().is_none_or(|only| only.value == *agent)
                && !demand.excluded_agent_ids.contains(&offer.agent_id)
        });
        let is_avoided = scheduler.avoided.as_ref() == Some(agent);
        let chosen = if is_avoided { None } else { found };
        let Some(position) = chosen else {
            let filters = Some(v1::Filters { refuse_seconds: Some(3600.0) });
            let decline = Some(call::Decline { offer_ids, filters });
            self.cluster
                .call(stream, &id, call::Type::Decline, |call| call.decline = decline)
                .unwrap();
            return;
        };

        let (resources, _) = scheduler.waiting.remove(position);
        let name = format!("{}.{}", scheduler.role, scheduler.launched.len());
        scheduler.launched.push(agent.clone());
        self.restate(index);
        self.cluster.launch(stream, &id, &[offer], vec![task(&name, agent, &resources)]);
        self.call(index, call::Type::Revive);
    }

    fn launched(&self, index: usize) -> &[String] {
        &self.schedulers[index].launched
    }

    /// Returns the number of RESCIND events that a frozen scheduler has been sent.
    fn rescinded(&self, index: usize) -> usize {
        let events = self.cluster.events.get(&self.schedulers[index].stream).into_iter().flatten();
        events.filter(|event| event.rescind.is_some()).count()
    }

    fn explain(&mut self, index: usize) -> Claim {
        let subject = Subject::Framework((&self.schedulers[index].id).into());
        let request = RequestId(u64::MAX);
        self.cluster.input(Input::Explain { request, subject });
        match self.cluster.replies.remove(&request) {
            Some(Ok(Answer::Explanation(_, mut explanation, _))) => explanation.claims.remove(0),
            other => panic!("not an explanation: {other:?}"),
        }
    }

    fn reason(&mut self, index: usize) -> String {
        self.explain(index).preemption.unwrap().to_string()
    }
}
