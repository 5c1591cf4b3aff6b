//! Fault injection. Each seed chooses its own mix, so some runs have many faults of a few kinds and
//! other runs have a few of every kind.
//!
//! - The master crashes, or loses its leadership without noticing. The log stalls, and disks fill
//!   up.
//! - Agents crash, lose power, lose their disk, restart with more resources, or leave the cluster.
//!   Containers exceed their limits, or their cleanup is slow.
//! - Connections break in one or both directions. Frameworks crash or are partitioned.
//! - Operators kill tasks, remove frameworks, and mark agents as gone. Some of those agents return.

use mezzo_agent_container::CommandExit;
use mezzo_agent_core::Input;
use mezzo_types::TaskId;

use crate::fact::Fact;
use crate::network::{Client, End};
use crate::rng::Rng;
use crate::world::{MS, SimEvent, World};

/// Kinds of faults; the order is that of [`WEIGHTS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    MasterDies,
    /// Another master takes over, and the old leader does not know it yet.
    MasterDeposed,
    LogStalls,
    AgentDies,
    HostLosesPower,
    AgentLeaves,
    AgentDiskFails,
    /// The agent rejects new work until it has disk space again.
    AgentDiskFull,
    MasterDiskFull,
    /// The agent restarts with more resources and an additional attribute.
    AgentGrows,
    LinkBreaks,
    /// Only one direction of a link goes silent.
    LinkHalfBreaks,
    AgentCutOff,
    StreamBreaks,
    FrameworkCutOff,
    FrameworkDies,
    /// A container exceeds its memory limit.
    MemoryLimitExceeded,
    /// The init of a container is killed from outside.
    InitKilled,
    OperatorKills,
    OperatorTearsDown,
    OperatorMarksGone,
}

/// Relative frequency of each kind of fault. Each run enables only a subset of the kinds, chosen
/// from its seed.
const WEIGHTS: [(Kind, u64); 21] = [
    (Kind::MasterDies, 6),
    (Kind::MasterDeposed, 4),
    (Kind::LogStalls, 6),
    (Kind::AgentDies, 12),
    (Kind::HostLosesPower, 5),
    (Kind::AgentLeaves, 1),
    (Kind::AgentDiskFails, 4),
    (Kind::AgentDiskFull, 3),
    (Kind::MasterDiskFull, 2),
    (Kind::AgentGrows, 3),
    (Kind::LinkBreaks, 14),
    (Kind::LinkHalfBreaks, 6),
    (Kind::AgentCutOff, 5),
    (Kind::StreamBreaks, 14),
    (Kind::FrameworkCutOff, 4),
    (Kind::FrameworkDies, 6),
    (Kind::MemoryLimitExceeded, 6),
    (Kind::InitKilled, 4),
    (Kind::OperatorKills, 4),
    (Kind::OperatorTearsDown, 1),
    (Kind::OperatorMarksGone, 1),
];

/// Time for which frameworks keep declining offers after the faults end. This creates decline
/// filters, so the run also checks that those filters expire.
const DECLINE_PERIOD_NS: u64 = 20_000 * MS;

/// The fault generator of one run.
pub(crate) struct Faults {
    rng: Rng,
    weights: Vec<u64>,
    remaining: u64,
    /// Upper bound of the time between two faults.
    pause_max_ns: u64,
}

impl Faults {
    pub(crate) fn new(mut rng: Rng, steps: u64) -> Self {
        let weights = WEIGHTS.iter().map(|(_, weight)| if rng.chance(60) { *weight } else { 0 });
        let weights = Vec::from_iter(weights);
        let pause_max_ns = rng.skewed(400 * MS, 6_000 * MS);
        Faults { rng, weights, remaining: steps, pause_max_ns }
    }

    pub(crate) fn with_pause_max(self, pause_max_ns: u64) -> Self {
        Faults { pause_max_ns, ..self }
    }

    /// Returns a random delay after which a peer notices a broken connection.
    pub(crate) fn detection_delay_ns(&mut self) -> u64 {
        self.rng.skewed(MS, 20_000 * MS)
    }

    pub(crate) fn is_done(&self) -> bool {
        self.remaining == 0
    }
}

impl World {
    pub(crate) fn inject_fault(&mut self) {
        let Some(remaining) = self.faults.remaining.checked_sub(1) else { return };
        self.faults.remaining = remaining;
        let pause = self.faults.rng.skewed(20 * MS, self.faults.pause_max_ns);
        self.queue.push(self.now_ns + pause, SimEvent::Fault);

        let Some(index) = self.faults.rng.weighted(&self.faults.weights) else { return };
        let kind = WEIGHTS[index].0;
        self.note(format_args!("fault: {kind:?}"));
        self.monitor.observe(&Fact::Fault);
        self.apply_fault(kind);
    }

    /// Draws the targets and the durations of a fault, and causes it.
    fn apply_fault(&mut self, kind: Kind) {
        let agent = self.faults.rng.below(self.agents.len() as u64) as usize;
        let framework = self.faults.rng.below(self.frameworks.len() as u64) as usize;
        let rng = &mut self.faults.rng;
        let short_ns = rng.skewed(10 * MS, 3_000 * MS);
        let long_ns = rng.skewed(100 * MS, 90_000 * MS);

        match kind {
            Kind::MasterDies => {
                if let Some(leader) = self.leader {
                    self.kill_master(leader);
                    self.queue.push(self.now_ns + short_ns, SimEvent::StartMaster);
                }
            }
            Kind::MasterDeposed => self.depose_leader(short_ns),
            Kind::LogStalls => self.log.stalled_until = self.now_ns + short_ns,
            Kind::AgentDies => {
                if self.agents[agent].process.is_some() {
                    self.kill_agent(agent);
                    let delay = if self.faults.rng.chance(70) { short_ns } else { long_ns };
                    self.start_agent_later(agent, delay);
                }
            }
            Kind::HostLosesPower => {
                let needs_start = !self.agents[agent].start_scheduled;
                self.lose_power(agent);
                if needs_start {
                    self.start_agent_later(agent, short_ns + 2_000 * MS);
                }
            }
            Kind::AgentLeaves => {
                if self.agents[agent].process.is_some() {
                    self.monitor.observe(&Fact::AgentLeaves { agent });
                    self.agent_input(agent, Input::Leave);
                }
            }
            Kind::AgentDiskFails => self.agents[agent].disk_fails = true,
            Kind::AgentDiskFull => {
                self.agents[agent].disk_full = true;
                self.agent_input(agent, agent_disk_space(true));
                self.queue.push(self.now_ns + long_ns, SimEvent::AgentDiskFreed { agent });
            }
            Kind::MasterDiskFull => self.fill_master_disk(long_ns),
            Kind::AgentGrows => {
                if self.agents[agent].process.is_some() {
                    self.kill_agent(agent);
                    self.agents[agent].grow();
                    self.start_agent_later(agent, short_ns);
                }
            }
            Kind::LinkBreaks => self.break_connections(Client::Agent(agent)),
            Kind::LinkHalfBreaks => self.break_one_direction(agent, framework),
            Kind::AgentCutOff => {
                self.agents[agent].unreachable_until = self.now_ns + long_ns;
                self.break_connections(Client::Agent(agent));
            }
            Kind::StreamBreaks => self.break_connections(Client::Framework(framework)),
            Kind::FrameworkCutOff => {
                self.frameworks[framework].unreachable_until = self.now_ns + long_ns;
                self.break_connections(Client::Framework(framework));
            }
            Kind::FrameworkDies => self.crash_framework(framework, long_ns),
            Kind::MemoryLimitExceeded => {
                let running = self.running_containers(agent);
                if let Some(container) = self.faults.rng.pick(&running).cloned() {
                    self.exceed_memory_limit(agent, &container);
                }
            }
            Kind::InitKilled => self.kill_random_init(agent),
            Kind::OperatorKills => self.operator_kills_random_task(framework),
            Kind::OperatorTearsDown => self.tear_down(framework),
            Kind::OperatorMarksGone => self.operator_marks_gone(agent),
        }
    }

    /// Starts a new leader, while the old leader keeps running for `overlap_ns`.
    fn depose_leader(&mut self, overlap_ns: u64) {
        // Depose the leader only if no earlier deposed leader is still running. One at a time gives
        // enough coverage.
        if let Some(master) = self.leader
            && self.masters.len() == 1
        {
            self.start_master();
            self.queue.push(self.now_ns + overlap_ns, SimEvent::Deposed { master });
        }
    }

    fn fill_master_disk(&mut self, duration_ns: u64) {
        self.master_disk_full = true;
        if let Some(leader) = self.leader {
            self.master_input(leader, master_disk_space(true));
        }
        self.queue.push(self.now_ns + duration_ns, SimEvent::MasterDiskFreed);
    }

    /// Cuts one direction of the connections of either `agent` or `framework`.
    fn break_one_direction(&mut self, agent: usize, framework: usize) {
        let client = if self.faults.rng.chance(70) {
            Client::Agent(agent)
        } else {
            Client::Framework(framework)
        };
        let to = if self.faults.rng.chance(50) { End::Client } else { End::Master };

        for conn in self.network.conns_of_client(client) {
            self.network.cut(conn, to);
            self.miss_heartbeat(conn);
            let detection_delay_ns = self.faults.detection_delay_ns();
            self.queue.push(self.now_ns + detection_delay_ns, SimEvent::Closed { conn, end: to });
        }
    }

    fn kill_random_init(&mut self, agent: usize) {
        let mut running = self.running_containers(agent);
        running.retain(|id| !self.agents[agent].host.containers[id].is_pod);
        if let Some(container) = self.faults.rng.pick(&running).cloned() {
            self.command_ends(agent, &container, CommandExit::Unknown);
        }
    }

    fn operator_kills_random_task(&mut self, framework: usize) {
        let target = &self.frameworks[framework];
        let tasks = Vec::from_iter(target.tasks.keys().cloned());
        if let (Some(id), Some(task)) = (target.id.clone(), self.faults.rng.pick(&tasks)) {
            self.operator_kills(id, TaskId::from(task.as_str()));
        }
    }

    /// Tells the agent that it has disk space again.
    pub(crate) fn free_agent_disk(&mut self, agent: usize) {
        self.agents[agent].disk_full = false;
        self.agent_input(agent, agent_disk_space(false));
    }

    pub(crate) fn free_master_disk(&mut self) {
        self.master_disk_full = false;
        if let Some(leader) = self.leader {
            self.master_input(leader, master_disk_space(false));
        }
    }

    pub(crate) fn tear_down(&mut self, framework: usize) {
        self.frameworks[framework].teardown_scheduled = false;
        if let Some(id) = self.frameworks[framework].id.clone() {
            self.operator_tears_down(id);
        }
    }

    pub(crate) fn break_connections(&mut self, client: Client) {
        for conn in self.network.conns_of_client(client) {
            self.break_silently(conn);
        }
    }

    /// Ends the faults: restarts all processes and makes them reachable.
    pub(crate) fn heal(&mut self) {
        self.note(format_args!("fault injection has ended"));
        self.settling = true;
        self.declines_until = self.now_ns + DECLINE_PERIOD_NS;

        // In some runs, tear down a framework after the faults have ended. This checks that
        // connected agents learn of the teardown.
        if self.faults.rng.chance(30) {
            let framework = self.faults.rng.below(self.frameworks.len() as u64) as usize;
            let at = self.now_ns + DECLINE_PERIOD_NS / 2;
            self.queue.push(at, SimEvent::TearDown { framework });
            self.frameworks[framework].teardown_scheduled = true;
        }

        self.log.stalled_until = 0;
        self.free_master_disk();
        for agent in 0..self.agents.len() {
            self.free_agent_disk(agent);
        }
        if self.leader.is_none() {
            self.queue.push(self.now_ns + MS, SimEvent::StartMaster);
        }

        for agent in &mut self.agents {
            agent.unreachable_until = 0;
            agent.disk_fails = false;
        }
        for number in 0..self.agents.len() {
            if self.agents[number].process.is_none() {
                self.start_agent_later(number, MS);
            }
        }

        for number in 0..self.frameworks.len() {
            self.frameworks[number].unreachable_until = 0;
            if self.frameworks[number].stream.is_none() {
                self.act_later(number, MS, crate::framework::FrameworkAction::Subscribe);
            } else if self.frameworks[number].subscribed {
                self.schedule_tick(number, MS);
            }
        }
    }
}

const SHORTAGE: &str = "the disk is full";

pub(crate) fn agent_disk_space(full: bool) -> Input {
    let mut problems = mezzo_types::AgentProblems::default();
    problems.set(mezzo_types::ProblemKind::FullDisk, full.then_some(SHORTAGE));
    Input::Problems(problems)
}

pub(crate) fn master_disk_space(full: bool) -> mezzo_master_core::Input {
    let shortage = full.then(|| mezzo_master_core::Refusal::unavailable(SHORTAGE));
    mezzo_master_core::Input::DiskSpace { shortage }
}
