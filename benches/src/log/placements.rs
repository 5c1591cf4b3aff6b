//! Generates realistic log entries by passing ACCEPT calls to the master's core.
//!
//! The agents and the framework exist only in the core. Nothing is sent to them, and no task ends.

use std::collections::VecDeque;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, bail};
use mezzo_master_allocator::{AllocatorConfig, HierarchicalAllocator};
use mezzo_master_core::{Config, Effect, Input, LinkId, Master, Registry, RequestId, StreamId};
use mezzo_proto::internal::v1::agent_to_master::Message as ToMaster;
use mezzo_proto::internal::v1::{AgentToMaster, Register};
use mezzo_proto::storage::v1::{CommandBatch, Counters};
use mezzo_proto::v1;
use mezzo_proto::v1::scheduler::{Call, call};
use mezzo_types::{Now, Resources};
use prost::Message;

/// Number of tasks per ACCEPT. Each ACCEPT is one log entry.
pub const TASKS: usize = 100;

/// Number of agents. The master offers an agent's unused resources again only after a delay, so
/// many agents are needed for an offer to be available at all times.
const AGENTS: u64 = 500;
/// Resources per agent: enough for more tasks than a benchmark can place.
const AGENT_RESOURCES: &str = "cpus:100000;mem:10000000";
const TASK_RESOURCES: &str = "cpus:0.01;mem:1";

const STREAM: StreamId = StreamId(1);

/// A generator of log entries that hold task placements: the master's records of launched tasks and
/// their agents.
pub struct Placements {
    core: Master,
    started_at: Instant,
    framework: v1::FrameworkId,
    offers: VecDeque<v1::Offer>,
    task_resources: Vec<v1::Resource>,
    /// Registry changes that the master's core has asked to persist since the last log entry was
    /// built.
    pending_commands: CommandBatch,
    accepted: u64,
}

impl Placements {
    /// # Errors
    /// The core refuses the framework.
    pub fn new() -> Result<Self> {
        let resources = |text| Resources::parse(text, "*").map(|parsed| parsed.to_proto());
        let info = v1::MasterInfo { id: "m".to_owned(), ..v1::MasterInfo::default() };
        let counters = Counters { cluster_id: "c".to_owned(), ..Counters::default() };
        let registry = Registry { counters, ..Registry::default() };
        let allocator = Box::new(HierarchicalAllocator::new(AllocatorConfig::default()));
        let started_at = Instant::now();
        let mut placements = Self {
            core: Master::recover(Config::new(info), 1, &registry, allocator, now(started_at)),
            started_at,
            framework: v1::FrameworkId::default(),
            offers: VecDeque::new(),
            task_resources: resources(TASK_RESOURCES)?,
            pending_commands: CommandBatch::default(),
            accepted: 0,
        };

        let framework_info = v1::FrameworkInfo {
            user: "nobody".to_owned(),
            name: "bench".to_owned(),
            ..v1::FrameworkInfo::default()
        };
        let call = Call {
            r#type: Some(call::Type::Subscribe as i32),
            subscribe: Some(Box::new(call::Subscribe { framework_info, ..Default::default() })),
            ..Call::default()
        };
        placements.handle_input(Input::Subscribe {
            stream: STREAM,
            call: Box::new(call),
            principal: None,
        })?;

        for number in 0..AGENTS {
            let agent_info = v1::AgentInfo {
                hostname: format!("agent-{number}"),
                resources: resources(AGENT_RESOURCES)?,
                ..v1::AgentInfo::default()
            };
            let register = Register {
                boot_id: "boot".to_owned(),
                agent_info: Some(agent_info),
                ..Register::default()
            };
            let message = Some(ToMaster::Register(Box::new(register)));
            let message = Box::new(AgentToMaster { message });
            placements.handle_input(Input::AgentMessage {
                link: LinkId(number + 1),
                peer: None,
                principal: None,
                message,
            })?;
        }

        Ok(placements)
    }

    /// Sends the next ACCEPT and returns the resulting log entry.
    ///
    /// # Errors
    /// The core refuses the call, or makes no more offers.
    pub fn accept(&mut self) -> Result<Vec<u8>> {
        let offer = self.next_offer()?;
        let tasks = (0..TASKS as u64).map(|task| self.task(task, &offer.agent_id)).collect();
        let launch = v1::offer::Operation {
            r#type: Some(v1::offer::operation::Type::Launch as i32),
            launch: Some(v1::offer::operation::Launch { task_infos: tasks }),
            ..v1::offer::Operation::default()
        };
        let accept = call::Accept {
            offer_ids: vec![offer.id],
            operations: vec![launch],
            filters: Some(v1::Filters { refuse_seconds: Some(0.0) }),
        };
        let call = Call {
            framework_id: Some(self.framework.clone()),
            r#type: Some(call::Type::Accept as i32),
            accept: Some(accept),
            ..Call::default()
        };

        self.accepted += 1;
        self.handle_input(Input::Call {
            request: RequestId(self.accepted),
            stream: Some(STREAM),
            call: Box::new(call),
            task_infos: Vec::new(),
        })?;
        Ok(std::mem::take(&mut self.pending_commands).encode_to_vec())
    }

    fn task(&self, number: u64, agent: &v1::AgentId) -> v1::TaskInfo {
        let id = format!("task-{}-{number}", self.accepted);
        v1::TaskInfo {
            name: "bench".to_owned(),
            task_id: v1::TaskId { value: id },
            agent_id: agent.clone(),
            resources: self.task_resources.clone(),
            command: Some(v1::CommandInfo {
                value: Some("true".to_owned()),
                ..v1::CommandInfo::default()
            }),
            ..v1::TaskInfo::default()
        }
    }

    fn next_offer(&mut self) -> Result<v1::Offer> {
        loop {
            let now = now(self.started_at);
            let due = self.core.poll_timeout();
            if due.is_some_and(|due| due <= now.mono_ns) {
                self.core.handle_timeout(now);
                self.drain_effects()?;
            }
            if let Some(offer) = self.offers.pop_front() {
                return Ok(offer);
            }

            let due = due.context("the master's core has no offer and no pending timeout")?;
            std::thread::sleep(Duration::from_nanos(due.saturating_sub(now.mono_ns)));
        }
    }

    fn handle_input(&mut self, input: Input) -> Result<()> {
        self.core.handle(now(self.started_at), input);
        self.drain_effects()
    }

    fn drain_effects(&mut self) -> Result<()> {
        while let Some(effect) = self.core.poll_effect() {
            match effect {
                Effect::Persist(command) => self.pending_commands.commands.push(*command),
                Effect::Event { event, .. } => {
                    if let Some(subscribed) = event.subscribed {
                        self.framework = subscribed.framework_id;
                    }
                    self.offers.extend(event.offers.into_iter().flat_map(|event| event.offers));
                    if let Some(update) = event.update {
                        bail!("a task was refused: {:?}", update.status.message);
                    }
                }
                Effect::Reply { result: Err(refusal), .. } => return Err(refusal.into()),
                Effect::Halt(reason) => bail!(reason),
                _ => {}
            }
        }
        Ok(())
    }
}

fn now(started_at: Instant) -> Now {
    let unix = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Now { mono_ns: started_at.elapsed().as_nanos() as u64 + 1, unix_ns: unix.as_nanos() as i64 }
}
