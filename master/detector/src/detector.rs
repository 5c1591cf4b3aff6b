//! [`Detector`]: turns the silence of agents and the results of probes into suspicions.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use mezzo_master_core::{AgentContact, Suspicion};
use mezzo_proto::v1::agent_condition::suspicion::Cause;
use mezzo_types::{AgentId, IdMap, Now};

use crate::clearance::Clearance;
use crate::probes::{Probe, Probes, Verdict};
use crate::schedule::Schedule;
use crate::timing::{
    HEARTBEAT_GRACE, LATENESS_MAX, PORT_CHECK_INTERVAL, PROBE_INTERVAL, SUSPECT_PROBE_INTERVAL,
    confirmation_timeout, daemon_timeout, heartbeat_interval,
};

/// An action for the shell.
#[derive(Debug)]
pub enum Effect {
    /// Run a probe, and pass its result to [`Detector::probe_ended`].
    Probe(Probe),
    /// Tell the core that a suspicion began, changed or ended.
    Suspicion { agent: AgentId, suspicion: Option<Suspicion> },
    /// Tell the core that traffic should avoid an agent that has been silent since this time, or
    /// with `None` that the silence has ended.
    Unconfirmed { agent: AgentId, since_unix_ns: Option<i64> },
    /// Tell the core that probes have begun or ceased to reach an agent's port.
    PortChanged { agent: AgentId, blocked: bool },
}

/// The failure detector of one term.
#[derive(Debug, Default)]
pub struct Detector {
    /// All agents that are neither unreachable nor removed.
    agents: IdMap<AgentId, Agent>,
    /// The overdue agents, including the suspects.
    silences: IdMap<AgentId, Silence>,
    /// The agents whose silence is expected, and says nothing about the master's own connection.
    leaving: BTreeSet<AgentId>,
    /// Number of `leaving` agents among the `silences`.
    silent_leaving_count: usize,
    /// The time of the election and the silence after which the missing agents are overdue, until
    /// that has happened.
    roll_call: Option<(Now, Duration)>,
    /// The times at which overdue agents become suspect even if their machines answer.
    deadlines: Schedule,
    /// The overdue agents that are still confirmed, by the time at which that ends.
    confirmations: Schedule,
    probes: Probes,
    clearance: Clearance,
    /// Agents whose suspicion has changed since its last [`Effect::Suspicion`].
    unreported: BTreeSet<AgentId>,
    effects: VecDeque<Effect>,
}

/// The agents that would have to register after an election. A follower keeps this table, so that
/// its [`Detector`] can start without visiting them.
#[derive(Debug, Default)]
pub struct Roster {
    agents: IdMap<AgentId, Agent>,
}

impl Roster {
    /// Follows the record of an agent. `contact` is `None` if the agent is unreachable or removed.
    pub fn set(&mut self, id: AgentId, contact: Option<AgentContact>) {
        if let Some(contact) = contact {
            self.agents.insert(id, Agent { contact, answers_probes: !contact.port_blocked });
        } else {
            self.agents.swap_remove(&id);
        }
    }
}

#[derive(Debug, Default)]
struct Agent {
    contact: AgentContact,
    /// True if a probe has reached the machine since the agent registered. Otherwise a failed probe
    /// proves nothing.
    answers_probes: bool,
}

#[derive(Debug)]
struct Silence {
    since_unix_ns: i64,
    /// `Some` once the agent is suspect.
    cause: Option<Cause>,
    /// Stays true if the machine answers again, because it may have booted without its tasks.
    has_failed_probe: bool,
}

impl Detector {
    /// Creates the detector of a leader that was elected `now`, and expects the `recovered` agents
    /// to register.
    pub fn new(now: Now, recovered: Roster) -> Self {
        let Roster { agents } = recovered;
        let silence = heartbeat_interval(agents.len()) + HEARTBEAT_GRACE;
        Self { agents, roll_call: Some((now, silence)), ..Self::default() }
    }

    /// Follows the core's record of an agent. `contact` is `None` if the agent is unreachable or
    /// removed.
    pub fn agent_changed(&mut self, now: Now, id: &AgentId, contact: Option<AgentContact>) {
        let Some(contact) = contact else {
            self.end_silence(id);
            self.probes.cancel(id);
            self.leaving.remove(id);
            self.agents.swap_remove(id);
            self.advance(now);
            return;
        };

        let agent = self.agents.entry(id.clone()).or_default();
        if agent.contact.link == contact.link {
            return;
        }

        agent.contact = contact;
        if contact.link.is_some() {
            agent.answers_probes = false;
            self.end_silence(id);
            self.probes.cancel(id);
            self.probes.port_checks.set(id, now.mono_ns);
        } else {
            self.begin_silence(now, id, Duration::ZERO);
        }
        self.advance(now);
    }

    /// Notes whether an agent is being drained or has announced a shutdown. The brake ignores such
    /// agents.
    pub fn set_leaving(&mut self, now: Now, id: &AgentId, is_leaving: bool) {
        let silent_count = usize::from(self.silences.contains_key(id));
        if is_leaving && self.agents.contains_key(id) && self.leaving.insert(id.clone()) {
            self.silent_leaving_count += silent_count;
        } else if !is_leaving && self.leaving.remove(id) {
            self.silent_leaving_count -= silent_count;
        }
        self.advance(now);
    }

    /// Notes that a connected agent has missed a heartbeat, and has sent nothing for `silent_for`.
    pub fn overdue(&mut self, now: Now, id: &AgentId, silent_for: Duration) {
        self.begin_silence(now, id, silent_for);
        self.advance(now);
    }

    /// Notes that an overdue agent has sent a message.
    pub fn answered(&mut self, now: Now, id: &AgentId) {
        self.end_silence(id);
        if self.agents.get(id).is_some_and(|agent| agent.answers_probes) {
            self.probes.cancel(id);
        }
        self.advance(now);
    }

    /// Handles the result of an [`Effect::Probe`].
    pub fn probe_ended(&mut self, now: Now, probe: Probe, verdict: Verdict) {
        if self.probes.finish(&probe) {
            if self.agents.get(&probe.agent).is_some_and(|agent| agent.answers_probes) {
                self.judge_machine(now, &probe, verdict);
            } else {
                self.judge_port(now, probe.agent, verdict);
            }
        }
        self.advance(now);
    }

    /// Returns the monotonic time at which [`Self::handle_timeout`] has to be called.
    pub fn poll_timeout(&self) -> Option<u64> {
        let times = [
            self.roll_call.map(|(election, silence)| election.plus(silence)),
            self.deadlines.earliest_ns(),
            self.next_expiry_ns(),
            self.probes.poll_timeout(),
            self.clearance.poll_timeout(),
        ];
        times.into_iter().flatten().min()
    }

    /// Runs the timers that are due.
    pub fn handle_timeout(&mut self, now: Now) {
        if let Some((election, silence)) = self.roll_call
            && now.reached(election.plus(silence))
        {
            self.roll_call = None;
            let missing = self.agents.iter().filter(|(_, agent)| agent.contact.link.is_none());
            for id in Vec::from_iter(missing.map(|(id, _)| id.clone())) {
                self.begin_silence(now, &id, silence);
            }
        }

        while let Some((due_ns, id)) = self.deadlines.pop_due(now) {
            if now.since(due_ns) >= LATENESS_MAX {
                // This master was stalled, so the agent's answer may be waiting in a socket.
                self.deadlines.set(&id, now.plus(PROBE_INTERVAL));
            } else if self.suspicion(&id).is_none() {
                self.suspect(now, &id, Cause::Daemon);
            }
        }

        self.advance(now);
        self.expire_confirmations(now);
    }

    /// Takes the next effect.
    pub fn poll_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front().or_else(|| {
            let agent = self.unreported.pop_first()?;
            Some(Effect::Suspicion { suspicion: self.suspicion(&agent), agent })
        })
    }

    fn suspicion(&self, id: &AgentId) -> Option<Suspicion> {
        let silence = self.silences.get(id)?;
        let cause = silence.cause?;
        Some(Suspicion {
            cause,
            silent_since_unix_ns: silence.since_unix_ns,
            spares_allowed: self.clearance.allows_spares(id),
            is_presumed_lost: silence.has_failed_probe && !self.clearance.is_held(id),
        })
    }

    fn begin_silence(&mut self, now: Now, id: &AgentId, silent_for: Duration) {
        let Some(agent) = self.agents.get(id) else { return };
        if self.silences.contains_key(id) {
            return;
        }

        let silent_ns = i64::try_from(silent_for.as_nanos()).unwrap_or(i64::MAX);
        let since_unix_ns = now.unix_ns.saturating_sub(silent_ns);
        let silence = Silence { since_unix_ns, cause: None, has_failed_probe: false };
        self.silences.insert(id.clone(), silence);
        self.silent_leaving_count += usize::from(self.leaving.contains(id));

        let remaining = daemon_timeout(self.agents.len()).saturating_sub(silent_for);
        self.deadlines.set(id, now.plus(remaining));
        self.confirmations.set(id, now.plus(confirmation_timeout(self.agents.len())));
        self.clearance.note_overdue(now);
        if agent.answers_probes {
            self.probes.of_silent.set(id, now.mono_ns);
        }
    }

    fn end_silence(&mut self, id: &AgentId) {
        let Some(silence) = self.silences.swap_remove(id) else { return };
        self.silent_leaving_count -= usize::from(self.leaving.contains(id));
        self.deadlines.remove(id);
        if silence.cause.is_some() {
            self.clearance.remove(id);
            self.unreported.insert(id.clone());
        }

        if self.confirmations.contains(id) {
            self.confirmations.remove(id);
        } else {
            self.effects.push_back(Effect::Unconfirmed { agent: id.clone(), since_unix_ns: None });
        }
    }

    fn next_expiry_ns(&self) -> Option<u64> {
        self.clearance.after_brake(self.confirmations.earliest_ns()?)
    }

    fn expire_confirmations(&mut self, now: Now) {
        while let Some(due_ns) = self.next_expiry_ns()
            && now.reached(due_ns)
            && let Some((_, id)) = self.confirmations.pop_earliest()
        {
            if now.since(due_ns) >= LATENESS_MAX {
                // This master was stalled.
                self.confirmations.set(&id, now.plus(PROBE_INTERVAL));
            } else {
                self.unconfirm(id);
            }
        }
    }

    fn unconfirm(&mut self, agent: AgentId) {
        self.confirmations.remove(&agent);
        let since_unix_ns = self.silences.get(&agent).map(|silence| silence.since_unix_ns);
        self.effects.push_back(Effect::Unconfirmed { agent, since_unix_ns });
    }

    fn suspect(&mut self, now: Now, id: &AgentId, cause: Cause) {
        let Some(silence) = self.silences.get_mut(id) else { return };
        silence.has_failed_probe |= cause == Cause::Machine;
        if silence.cause.is_none() {
            self.clearance.insert(now, id);
        }
        if silence.cause.replace(cause) != Some(cause) {
            self.unreported.insert(id.clone());
        }
    }

    fn judge_machine(&mut self, now: Now, probe: &Probe, verdict: Verdict) {
        let id = &probe.agent;
        let is_past_deadline = !self.deadlines.contains(id);
        match verdict {
            Verdict::Dead => self.suspect(now, id, Cause::Machine),
            Verdict::Alive if is_past_deadline => self.suspect(now, id, Cause::Daemon),
            Verdict::Alive | Verdict::Unknown => {}
        }
        let is_suspect = self.suspicion(id).is_some();
        let interval = if is_suspect { SUSPECT_PROBE_INTERVAL } else { PROBE_INTERVAL };
        self.probes.of_silent.set(id, probe.start.plus(interval));
    }

    fn judge_port(&mut self, now: Now, id: AgentId, verdict: Verdict) {
        let Some(agent) = self.agents.get_mut(&id) else { return };
        match verdict {
            Verdict::Unknown => {
                self.probes.port_checks.set(&id, now.plus(PROBE_INTERVAL));
                return;
            }
            Verdict::Dead => self.probes.port_checks.set(&id, now.plus(PORT_CHECK_INTERVAL)),
            Verdict::Alive => agent.answers_probes = true,
        }
        if agent.answers_probes && self.silences.contains_key(&id) {
            self.probes.of_silent.set(&id, now.plus(PROBE_INTERVAL));
        }

        let blocked = !agent.answers_probes;
        if std::mem::replace(&mut agent.contact.port_blocked, blocked) != blocked {
            self.effects.push_back(Effect::PortChanged { agent: id, blocked });
        }
    }

    /// Starts the probes that are due, and applies the brake and the rate limit.
    fn advance(&mut self, now: Now) {
        while let Some(id) = self.probes.pop_due(now) {
            if let Some(address) = self.agents.get(&id).and_then(|agent| agent.contact.address) {
                self.effects.push_back(Effect::Probe(self.probes.start(now, id, address)));
            }
        }

        let overdue_count = self.silences.len() - self.silent_leaving_count;
        let agent_count = self.agents.len() - self.leaving.len();
        for suspect in self.clearance.advance(now, overdue_count, agent_count) {
            if self.confirmations.contains(&suspect) {
                self.unconfirm(suspect.clone());
            }
            self.unreported.insert(suspect);
        }
    }
}
