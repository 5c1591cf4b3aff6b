//! Tests of the detector, with virtual time and scripted machines.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use mezzo_master_core::{AgentContact, LinkId, Suspicion};
use mezzo_proto::v1::agent_condition::suspicion::Cause;
use mezzo_types::{AgentId, Now};

use crate::probes::PROBES_MAX;
use crate::{Detector, Effect, Probe, Roster, Verdict, heartbeat_interval};

const START: Now = Now { mono_ns: 0, unix_ns: 0 };
const SECOND: Duration = Duration::from_secs(1);
const STEP_MS: u64 = 50;

/// A detector and its agents. An agent's number is also its port.
struct World {
    now: Now,
    detector: Detector,
    /// The machines that give another verdict than `Alive`. Their probes take a second.
    verdicts: BTreeMap<u16, Verdict>,
    running: Vec<(Probe, Verdict)>,
    probe_count: usize,
    suspects: BTreeMap<AgentId, Suspicion>,
    unconfirmed: BTreeSet<AgentId>,
    blocked: BTreeSet<AgentId>,
}

fn id(agent: u16) -> AgentId {
    AgentId::from(agent.to_string().as_str())
}

fn contact(agent: u16, link: Option<LinkId>) -> AgentContact {
    AgentContact { link, address: Some(([192, 0, 2, 1], agent).into()), port_blocked: false }
}

impl World {
    fn elected(recovered: Vec<(AgentId, AgentContact)>) -> Self {
        let mut roster = Roster::default();
        for (id, contact) in recovered {
            roster.set(id, Some(contact));
        }

        Self {
            now: START,
            detector: Detector::new(START, roster),
            verdicts: BTreeMap::new(),
            running: Vec::new(),
            probe_count: 0,
            suspects: BTreeMap::new(),
            unconfirmed: BTreeSet::new(),
            blocked: BTreeSet::new(),
        }
    }

    fn with_agents(count: u16) -> Self {
        let mut world = Self::elected(Vec::new());
        for agent in 0..count {
            world.set_link(agent, Some(LinkId(1)));
        }
        world.pass_ms(2000);
        world.probe_count = 0;
        world
    }

    fn set_link(&mut self, agent: u16, link: Option<LinkId>) {
        self.detector.agent_changed(self.now, &id(agent), Some(contact(agent, link)));
        self.apply_effects();
    }

    /// Cuts the agents off, and reports their heartbeats as overdue.
    fn cut(&mut self, agents: Range<u16>) {
        for agent in agents {
            self.verdicts.insert(agent, Verdict::Dead);
            self.detector.overdue(self.now, &id(agent), SECOND);
        }
        self.apply_effects();
    }

    fn heal(&mut self, agents: Range<u16>) {
        for agent in agents {
            self.verdicts.remove(&agent);
            self.detector.answered(self.now, &id(agent));
        }
        self.apply_effects();
    }

    fn pass_ms(&mut self, duration_ms: u64) {
        for _ in 0..duration_ms / STEP_MS {
            let now = self.now.advanced(Duration::from_millis(STEP_MS));
            self.now = now;

            let ended =
                self.running.extract_if(.., |(probe, _)| now.reached(probe.start.plus(SECOND)));
            for (probe, verdict) in ended {
                self.detector.probe_ended(now, probe, verdict);
            }

            if self.detector.poll_timeout().is_some_and(|due| now.reached(due)) {
                self.detector.handle_timeout(now);
            }
            self.apply_effects();
            assert!(self.detector.poll_timeout().is_none_or(|due| !now.reached(due)));
        }
    }

    fn apply_effects(&mut self) {
        while let Some(effect) = self.detector.poll_effect() {
            match effect {
                Effect::Probe(probe) => {
                    self.probe_count += 1;
                    match self.verdicts.get(&probe.address.port()) {
                        Some(verdict) => self.running.push((probe, *verdict)),
                        None => self.detector.probe_ended(self.now, probe, Verdict::Alive),
                    }
                }
                Effect::Suspicion { agent, suspicion } => {
                    self.suspects.remove(&agent);
                    if let Some(suspicion) = suspicion {
                        let is_cleared = suspicion.is_presumed_lost || suspicion.spares_allowed;
                        assert!(!is_cleared || self.unconfirmed.contains(&agent));
                        self.suspects.insert(agent, suspicion);
                    }
                }
                Effect::Unconfirmed { agent, since_unix_ns: Some(_) } => {
                    assert!(self.unconfirmed.insert(agent));
                }
                Effect::Unconfirmed { agent, since_unix_ns: None } => {
                    assert!(self.unconfirmed.remove(&agent));
                }
                Effect::PortChanged { agent, blocked: true } => assert!(self.blocked.insert(agent)),
                Effect::PortChanged { agent, blocked: false } => {
                    assert!(self.blocked.remove(&agent));
                }
            }
        }
    }

    fn cause(&self, agent: u16) -> Option<Cause> {
        Some(self.suspects.get(&id(agent))?.cause)
    }

    /// Returns the numbers of all suspects, of those that are presumed lost, and of those that may
    /// get spares.
    fn counts(&self) -> [usize; 3] {
        let lost = self.suspects.values().filter(|suspicion| suspicion.is_presumed_lost);
        let spared = self.suspects.values().filter(|suspicion| suspicion.spares_allowed);
        [self.suspects.len(), lost.count(), spared.count()]
    }
}

#[test]
fn planned_shutdowns_do_not_engage_the_brake() {
    let mut world = World::with_agents(5);
    for agent in 0..3 {
        world.detector.set_leaving(world.now, &id(agent), true);
    }
    world.cut(0..4);
    world.pass_ms(3000);
    assert_eq!(world.counts(), [4, 4, 4]);
}

#[test]
fn heartbeats_slow_down_in_large_clusters() {
    let intervals_ms = [0, 2500, 50_000].map(|count| heartbeat_interval(count).as_millis());
    assert_eq!(intervals_ms, [500, 500, 10_000]);
}

#[test]
fn two_of_three_dead_machines_get_spares_after_one_probe() {
    let mut world = World::with_agents(3);
    world.cut(0..2);
    world.pass_ms(1000);
    assert_eq!(world.counts(), [2, 2, 2]);
    assert_eq!(world.suspects[&id(0)].silent_since_unix_ns, world.now.unix_ns - 2_000_000_000);
}

#[test]
fn only_a_message_ends_a_suspicion() {
    let mut world = World::with_agents(3);
    world.cut(0..2);
    world.verdicts.clear();
    world.pass_ms(8000);
    assert_eq!(world.cause(0), Some(Cause::Machine));
    world.pass_ms(10_000);
    assert_eq!(world.cause(0), Some(Cause::Daemon));
    assert_eq!((world.counts(), world.unconfirmed.len()), ([2, 2, 2], 2));

    world.heal(0..1);
    world.set_link(1, Some(LinkId(2)));
    assert_eq!(world.counts(), [0, 0, 0]);
    assert_eq!(world.detector.poll_timeout(), None);
}

#[test]
fn stopped_agent_is_suspect_after_10_seconds_and_then_probed_rarely() {
    let mut world = World::with_agents(3);
    world.set_link(0, None);
    world.pass_ms(9950);
    assert_eq!((world.cause(0), world.probe_count), (None, 10));
    world.pass_ms(50);
    assert_eq!(world.counts(), [1, 0, 1]);
    world.pass_ms(50_000);
    assert_eq!(world.probe_count, 21);
    world.detector.agent_changed(world.now, &id(0), None);
    assert_eq!(world.detector.poll_timeout(), None);
}

#[test]
fn notices_power_loss_of_stopped_agent() {
    let mut world = World::with_agents(3);
    world.set_link(0, None);
    world.pass_ms(3000);
    world.verdicts.insert(0, Verdict::Dead);
    world.pass_ms(2000);
    assert_eq!(world.counts(), [1, 1, 1]);
}

#[test]
fn ignores_probe_that_began_before_the_last_message() {
    let mut world = World::with_agents(3);
    world.cut(0..1);
    world.pass_ms(500);
    world.heal(0..1);
    world.cut(0..1);
    world.pass_ms(950);
    assert_eq!(world.cause(0), None);
}

#[test]
fn stalled_master_accuses_no_agent() {
    let mut world = World::with_agents(3);
    world.verdicts.insert(0, Verdict::Unknown);
    world.set_link(0, None);
    world.now = world.now.advanced(SECOND * 60);
    world.pass_ms(1000);
    assert_eq!(world.cause(0), None);
    assert!(world.unconfirmed.is_empty());
    world.pass_ms(50);
    assert_eq!(world.cause(0), Some(Cause::Daemon));
}

#[test]
fn blocked_port_allows_only_the_cause_daemon_until_it_opens() {
    let mut world = World::with_agents(0);
    world.verdicts.insert(0, Verdict::Dead);
    world.set_link(0, Some(LinkId(1)));

    world.cut(0..1);
    world.pass_ms(8000);
    assert_eq!((world.cause(0), world.blocked.len()), (None, 1));
    world.pass_ms(1000);
    assert_eq!(world.cause(0), Some(Cause::Daemon));

    world.heal(0..1);
    world.pass_ms(60_000);
    world.cut(0..1);
    world.pass_ms(1000);
    assert_eq!((world.cause(0), world.blocked.len()), (Some(Cause::Machine), 0));
}

#[test]
fn new_leader_probes_missing_agents_unless_their_port_is_blocked() {
    let mut recovered = Vec::from_iter((0..3).map(|agent| (id(agent), contact(agent, None))));
    recovered[1].1.port_blocked = true;
    let mut world = World::elected(recovered);
    world.verdicts.extend([(0, Verdict::Dead), (1, Verdict::Dead)]);
    world.set_link(2, Some(LinkId(1)));
    world.pass_ms(2000);
    assert_eq!((world.cause(0), world.counts()), (Some(Cause::Machine), [1, 1, 1]));
    world.pass_ms(8000);
    assert_eq!((world.cause(1), world.cause(2)), (Some(Cause::Daemon), None));
}

#[test]
fn brake_covers_agents_that_leave_and_return_one_by_one() {
    let mut world = World::with_agents(3);
    for agent in 0..3 {
        world.cut(agent..agent + 1);
        world.pass_ms(800);
        assert_eq!(world.counts()[1..], [0, 0]);
    }

    world.pass_ms(60_000);
    assert_eq!(world.counts(), [3, 0, 0]);
    assert!(world.unconfirmed.is_empty());

    world.heal(0..2);
    world.pass_ms(29_000);
    assert_eq!(world.counts(), [1, 0, 0]);
    world.pass_ms(1000);
    assert_eq!(world.counts(), [1, 1, 1]);
}

#[test]
fn brief_brake_suspends_spares_briefly_and_leaves_dns_unchanged() {
    let mut world = World::with_agents(5);
    world.cut(0..1);
    world.pass_ms(1000);
    world.cut(1..3);
    world.pass_ms(200);
    assert_eq!(world.counts(), [1, 1, 0]);
    world.heal(1..3);
    world.pass_ms(200);
    assert_eq!(world.counts(), [1, 1, 1]);
}

#[test]
fn limits_concurrent_probes_and_rate_of_spares() {
    let mut world = World::with_agents(2400);
    world.cut(0..1200);
    assert_eq!(world.running.len(), PROBES_MAX);
    world.pass_ms(3000);
    assert_eq!(world.counts(), [1200, 1200, 30]);
}

#[test]
fn frozen_agent_is_unconfirmed_after_3_seconds_until_it_answers() {
    let mut world = World::with_agents(3);
    world.detector.overdue(world.now, &id(0), SECOND);
    world.pass_ms(1950);
    assert!(world.unconfirmed.is_empty());

    world.pass_ms(50);
    assert_eq!((world.unconfirmed.len(), world.cause(0)), (1, None));

    world.heal(0..1);
    assert!(world.unconfirmed.is_empty());
}

#[test]
fn brake_neither_confirms_nor_unconfirms_an_agent() {
    let mut world = World::with_agents(6);
    world.set_link(0, None);
    world.pass_ms(2000);
    for agent in 1..4 {
        world.set_link(agent, None);
    }
    world.pass_ms(60_000);
    assert_eq!(world.unconfirmed, [id(0)].into());

    world.set_link(1, Some(LinkId(2)));
    world.pass_ms(30_000);
    assert_eq!(world.unconfirmed, [id(0), id(2), id(3)].into());
}
