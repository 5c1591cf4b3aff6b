//! Seeded simulation of contenders under faults, in virtual time. Checks that a stable leader
//! emerges once a majority of the nodes can reach each other and ZooKeeper.
//!
//! Raft is reduced to the parts that elections depend on: terms, the last (term, index) of each
//! log, votes, and the leader's lease (check-quorum and pre-vote). Nodes see the list of znodes
//! with a delay, and run the real [`Election`] and [`Announcement`].

use std::collections::BTreeSet;
use std::time::Duration;

use mezzo_types::{IdSource, Now};

use super::{Candidate, Effect, Election, ElectionSettings, Input, RaftView};
use crate::announcement::NodeName;
use crate::znode::{Announcement, DesiredState, Node as AnnouncementNode, Step, ZnodeOwner};

const STEP: Duration = Duration::from_millis(50);
const ELECTION_TIMEOUT_STEPS: u64 = 20;
const SETTINGS: ElectionSettings =
    ElectionSettings { campaign: Duration::from_secs(2), settle: Duration::from_secs(1) };

const CHAOS_STEPS: u64 = 1200;
/// Number of simulation steps that run after the faults end. The number is large enough for every
/// node to get a turn to campaign, even at maximum backoff and even if no node has noticed that the
/// leader is dead.
const HEALED_STEPS: u64 = 6000;
/// Number of steps for which the final leader must have been stable.
const STABLE_STEPS: u64 = 600;

/// Term and index of the last log entry, which voters compare.
type LogEnd = (u64, u64);

struct Node {
    election: Election,
    announcement: Announcement,
    is_up: bool,
    log: LogEnd,
    term: u64,
    voted_in_term: u64,
    is_leading: bool,
    /// The simulation step at which this node last heard from a leader, and the index of that
    /// leader.
    last_heartbeat: Option<(u64, usize)>,
    /// The simulation step at which this node's campaign times out if it gets no response.
    campaign_deadline: u64,
    /// The last simulation step at which this node was the leader and could reach a majority of the
    /// nodes.
    last_majority_step: u64,
    has_session: bool,
    /// The simulation step at which this node next reads the list of znodes. `last_read` is the
    /// list that it read last.
    next_read_step: u64,
    last_read: Option<Vec<u32>>,
}

struct World {
    random: IdSource,
    step: u64,
    nodes: Vec<Node>,
    /// Pairs of nodes that cannot reach each other.
    partitions: BTreeSet<(usize, usize)>,
    zookeeper_is_up: bool,
    /// The simulated list of znodes: the sequence number of each znode, and the index of the node
    /// that owns it.
    order: Vec<(u32, usize)>,
    next_number: u32,
    /// If true, a follower never notices that its leader is gone.
    misses_leader_loss: bool,
    /// If true, a node that loses its campaign keeps its znode first in the list, so that no other
    /// node gets to campaign. This is a deliberate bug that the test must find.
    keeps_positions: bool,
    leaders: Vec<(u64, usize)>,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut random = IdSource::new([seed, 7]);
        let size = if random.next_u64().is_multiple_of(2) { 3 } else { 5 };
        let node = |number: u64| Node {
            election: Election::new(SETTINGS, [seed, number]),
            announcement: Announcement::default(),
            is_up: true,
            log: (0, 0),
            term: 0,
            voted_in_term: 0,
            is_leading: false,
            last_heartbeat: None,
            campaign_deadline: 0,
            last_majority_step: 0,
            has_session: true,
            next_read_step: 0,
            last_read: None,
        };

        World {
            nodes: (0..size).map(node).collect(),
            misses_leader_loss: random.next_u64().is_multiple_of(3),
            random,
            step: ELECTION_TIMEOUT_STEPS,
            partitions: BTreeSet::new(),
            zookeeper_is_up: true,
            order: Vec::new(),
            next_number: 0,
            keeps_positions: false,
            leaders: Vec::new(),
        }
    }

    fn random_below(&mut self, limit: u64) -> u64 {
        self.random.next_u64() % limit
    }

    fn now(&self) -> Now {
        Now::default()
            .advanced(STEP * u32::try_from(self.step).expect("the step count should fit in u32"))
    }

    fn majority(&self) -> usize {
        self.nodes.len() / 2 + 1
    }

    fn reaches(&self, a: usize, b: usize) -> bool {
        self.nodes[a].is_up
            && self.nodes[b].is_up
            && !self.partitions.contains(&(a.min(b), a.max(b)))
    }

    fn reachable_from(&self, node_index: usize) -> Vec<usize> {
        (0..self.nodes.len()).filter(|other| self.reaches(node_index, *other)).collect()
    }

    /// Runs one step of a leader. It steps down if it sees a higher term or has lost its majority.
    fn lead(&mut self, node_index: usize) {
        let reachable = self.reachable_from(node_index);
        let term = self.nodes[node_index].term;
        let sees_higher_term = reachable.iter().any(|other| self.nodes[*other].term > term);
        let step = self.step;
        if reachable.len() >= self.majority() {
            self.nodes[node_index].last_majority_step = step;
        }
        let lost_majority =
            step - self.nodes[node_index].last_majority_step >= ELECTION_TIMEOUT_STEPS;
        if sees_higher_term || lost_majority {
            self.nodes[node_index].is_leading = false;
            self.nodes[node_index].last_heartbeat = None;
            return;
        }

        // A leader with a majority commits an entry with probability 1/4. Nodes that it cannot
        // reach fall behind.
        if reachable.len() >= self.majority() && self.random_below(4) == 0 {
            self.nodes[node_index].log = (term, self.nodes[node_index].log.1 + 1);
        }

        let log = self.nodes[node_index].log;
        for other in reachable.into_iter().filter(|other| *other != node_index) {
            let node = &mut self.nodes[other];
            node.term = term;
            node.is_leading = false;
            node.log = log;
            node.last_heartbeat = Some((step, node_index));
        }
    }

    /// Returns whether `voter` refuses to vote for `candidate` because of a leader's lease: `voter`
    /// is itself the leader, or has heard from a leader other than `candidate` within the election
    /// timeout.
    fn has_lease(&self, voter: usize, candidate: usize) -> bool {
        let node = &self.nodes[voter];
        let has_recent_heartbeat = node.last_heartbeat.is_some_and(|(step, leader)| {
            leader != candidate && self.step - step < ELECTION_TIMEOUT_STEPS
        });
        voter != candidate && (node.is_leading || has_recent_heartbeat)
    }

    /// Runs a campaign of node `node_index`: first the pre-vote, then the vote.
    fn campaign(&mut self, node_index: usize) {
        self.report_view(node_index, RaftView::Campaigning);
        let log = self.nodes[node_index].log;
        let reachable = self.reachable_from(node_index);
        let would_vote = |world: &World, voter: &usize| {
            world.nodes[*voter].log <= log && !world.has_lease(*voter, node_index)
        };
        let voters =
            Vec::from_iter(reachable.iter().copied().filter(|voter| would_vote(self, voter)));
        if voters.len() < self.majority() {
            // If no majority is reachable, the campaign times out instead of being rejected.
            let wait_steps =
                if reachable.len() < self.majority() { ELECTION_TIMEOUT_STEPS } else { 0 };
            self.nodes[node_index].campaign_deadline = self.step + wait_steps;
            return;
        }

        let term = 1 + reachable.iter().map(|other| self.nodes[*other].term).max().unwrap_or(0);
        let mut votes = 0;
        for voter in voters {
            let node = &mut self.nodes[voter];
            if node.voted_in_term < term {
                node.voted_in_term = term;
                node.term = term;
                votes += 1;
            }
        }
        if votes < self.majority() {
            return;
        }

        assert!(
            self.leaders
                .iter()
                .all(|(leader_term, leader)| *leader_term != term || *leader == node_index),
            "two leaders in term {term}"
        );
        self.leaders.push((term, node_index));

        let step = self.step;
        let node = &mut self.nodes[node_index];
        node.is_leading = true;
        node.term = term;
        node.last_majority_step = step;
        node.log = (term, node.log.1 + 1);
    }

    /// Returns the node's view of leadership.
    fn view(&self, node_index: usize) -> RaftView {
        let node = &self.nodes[node_index];
        let knows_leader = node.last_heartbeat.is_some_and(|(step, _)| {
            self.misses_leader_loss || self.step - step < ELECTION_TIMEOUT_STEPS
        });
        match (node.is_leading, self.step < node.campaign_deadline, knows_leader) {
            (true, ..) => RaftView::Leading,
            (_, true, _) => RaftView::Campaigning,
            (_, _, true) => RaftView::Following,
            (_, _, false) => RaftView::Leaderless,
        }
    }

    fn report_view(&mut self, node_index: usize, view: RaftView) {
        let now = self.now();
        self.nodes[node_index].election.handle(now, Input::Raft(view));
    }

    /// Lets node `node_index` read the list of znodes, and then create or delete a znode if it
    /// needs to.
    fn read_znodes(&mut self, node_index: usize) {
        let now = self.now();
        self.nodes[node_index].next_read_step = self.step + 1 + self.random_below(6);
        if !self.zookeeper_is_up || !self.nodes[node_index].has_session {
            self.nodes[node_index].last_read = None;
            self.nodes[node_index].election.handle(now, Input::Candidates(None));
            return;
        }

        let owner = |index: usize| {
            if index == node_index { ZnodeOwner::CurrentSession } else { ZnodeOwner::Other }
        };
        let name =
            |number: u32| NodeName::parse(&format!("json.info_{number:010}")).expect("a name");
        let nodes =
            Vec::from_iter(self.order.iter().map(|(number, index)| AnnouncementNode {
                name: name(*number),
                owner: owner(*index),
            }));

        match self.nodes[node_index].announcement.step(now, DesiredState::Listed, &nodes) {
            Step::Create => {
                self.order.push((self.next_number, node_index));
                self.next_number += 1;
            }
            Step::Delete(deleted_name) => {
                self.order.retain(|(number, _)| name(*number) != deleted_name);
            }
            Step::Wait { .. } => {}
        }

        // Like a ZooKeeper watch, report the list only when it has changed.
        let sequence_numbers = Vec::from_iter(self.order.iter().map(|(number, _)| *number));
        if self.nodes[node_index].last_read.as_ref() != Some(&sequence_numbers) {
            let candidate = |(_, index): &(u32, usize)| Candidate {
                address: None,
                is_ours: *index == node_index,
            };
            let order = self.order.iter().map(candidate).collect();
            self.nodes[node_index].last_read = Some(sequence_numbers);
            self.nodes[node_index].election.handle(now, Input::Candidates(Some(order)));
        }
    }

    fn advance(&mut self) {
        self.step += 1;
        let running_nodes = |world: &World| {
            Vec::from_iter(
                (0..world.nodes.len()).filter(|node_index| world.nodes[*node_index].is_up),
            )
        };

        for node_index in running_nodes(self) {
            if self.nodes[node_index].is_leading {
                self.lead(node_index);
            }
        }

        for node_index in running_nodes(self) {
            if self.nodes[node_index].next_read_step <= self.step {
                self.read_znodes(node_index);
            }
            let view = self.view(node_index);
            self.report_view(node_index, view);

            let now = self.now();
            if self.nodes[node_index].election.poll_timeout().is_some_and(|due| now.reached(due)) {
                self.nodes[node_index].election.handle_timeout(now);
            }
            while let Some(effect) = self.nodes[node_index].election.poll_effect() {
                match effect {
                    Effect::Campaign => self.campaign(node_index),
                    Effect::MoveToEnd if self.keeps_positions => {}
                    Effect::MoveToEnd => self.nodes[node_index].announcement.step_back(),
                }
            }
        }
    }

    fn end_session(&mut self, node_index: usize) {
        self.order.retain(|(_, owner)| *owner != node_index);
        self.nodes[node_index].has_session = false;
        self.nodes[node_index].next_read_step = 0;
    }

    fn stop(&mut self, node_index: usize) {
        self.end_session(node_index);
        let seed = self.random.next_u64();
        let node = &mut self.nodes[node_index];
        node.is_up = false;
        node.is_leading = false;
        node.last_heartbeat = None;
        node.announcement = Announcement::default();
        node.election = Election::new(SETTINGS, [seed, 0]);
        node.last_read = None;
    }

    fn inject_fault(&mut self) {
        let size = self.nodes.len() as u64;
        let node_index = self.random_below(size) as usize;
        let other = self.random_below(size) as usize;
        match self.random_below(8) {
            0 => self.stop(node_index),
            1 | 2 => self.nodes[node_index].is_up = true,
            3 if node_index != other => {
                self.partitions.insert((node_index.min(other), node_index.max(other)));
            }
            4 => self.partitions.clear(),
            5 => self.end_session(node_index),
            6 => self.nodes[node_index].has_session = self.nodes[node_index].is_up,
            7 => self.zookeeper_is_up = self.random_below(3) > 0,
            _ => {}
        }
    }

    /// Restores a healthy majority and returns it. The remaining nodes are down, or can reach only
    /// ZooKeeper.
    fn heal(&mut self) -> Vec<usize> {
        let mut healthy = Vec::from_iter(0..self.nodes.len());
        while healthy.len() > self.majority() && self.random_below(2) == 0 {
            let removed = self.random_below(healthy.len() as u64) as usize;
            healthy.remove(removed);
        }

        self.zookeeper_is_up = true;
        self.partitions.clear();
        for node_index in 0..self.nodes.len() {
            if healthy.contains(&node_index) {
                self.nodes[node_index].is_up = true;
            } else if self.random_below(2) == 0 {
                self.stop(node_index);
            } else {
                self.partitions.extend(
                    (0..self.nodes.len())
                        .map(|other| (node_index.min(other), node_index.max(other))),
                );
            }
            self.nodes[node_index].has_session = self.nodes[node_index].is_up;
        }
        healthy
    }

    /// Injects faults, then heals a majority. Fails unless that majority ends with a stable leader.
    fn run(mut self) -> Result<(), String> {
        for _ in 0..CHAOS_STEPS {
            if self.random_below(12) == 0 {
                self.inject_fault();
            }
            self.advance();
        }

        let healthy = self.heal();
        let mut led_since = None;
        for _ in 0..HEALED_STEPS {
            self.advance();
            let leading = Vec::from_iter(
                healthy.iter().copied().filter(|node_index| self.nodes[*node_index].is_leading),
            );
            led_since = match (leading.as_slice(), led_since) {
                ([leader], Some((since, previous_leader))) if *leader == previous_leader => {
                    Some((since, previous_leader))
                }
                ([leader], _) => Some((self.step, *leader)),
                _ => None,
            };
        }

        match led_since {
            Some((since, _)) if self.step - since >= STABLE_STEPS => Ok(()),
            leadership => Err(format!(
                "no stable leader among the healthy nodes {healthy:?} at step {}; the current \
                 leadership, as (first step, leader), is {leadership:?}",
                self.step
            )),
        }
    }
}

fn assert_seeds_pass(count: u64) {
    for seed in 0..count {
        if let Err(problem) = World::new(seed).run() {
            panic!("seed {seed}: {problem}");
        }
    }
}

#[test]
fn from_any_state_a_node_with_a_complete_log_ends_up_leading() {
    assert_seeds_pass(50);
}

/// Part of the suite `seeds`.
mod more_seeds {
    #[test]
    fn from_any_state_a_node_with_a_complete_log_ends_up_leading() {
        super::assert_seeds_pass(500);
    }
}

#[test]
fn finds_deadlock_if_contenders_keep_their_position() {
    let stuck = (0..100).filter(|seed| {
        let world = World { keeps_positions: true, ..World::new(*seed) };
        world.run().is_err()
    });
    assert_eq!(stuck.take(5).count(), 5, "a first node whose log is behind blocks the others");
}

#[test]
fn same_seed_gives_same_run() {
    let trace = |seed| {
        let mut world = World::new(seed);
        for _ in 0..CHAOS_STEPS {
            if world.random_below(12) == 0 {
                world.inject_fault();
            }
            world.advance();
        }
        (world.leaders, world.order)
    };

    assert_eq!(trace(3), trace(3));
    assert_ne!(trace(3), trace(4));
}
