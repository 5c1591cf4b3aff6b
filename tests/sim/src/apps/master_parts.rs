//! The parts that a leading master runs beside its core: the real `master/state` and
//! `master/detector`. They are connected as in `master/src/leader`.

use std::time::Duration;

use mezzo_master_core::{Input, LinkId, Master, Registry, ViewChange};
use mezzo_master_detector::{Detector, Effect, Probe, Roster, Verdict};
use mezzo_master_state::State;
use mezzo_proto::v1::state::{Call, Fence, Response};
use mezzo_types::{AgentId, Now};

use super::inventory::Inventory;
use crate::network::ConnId;

/// Time after which a heartbeat on a broken link is overdue.
pub(crate) const HEARTBEAT_SILENCE: Duration = Duration::from_secs(1);

/// An input of the detector. Heartbeats that arrive in time change nothing, and are not simulated.
#[derive(Debug)]
pub(crate) enum Observation {
    Overdue(ConnId),
    ProbeEnded(Probe),
}

/// An output of the detector for the network or the trace.
pub(crate) enum Report {
    Probe(Probe),
    Suspect(AgentId),
}

pub(crate) struct MasterParts {
    state: State,
    detector: Detector,
    inventory: Inventory,
    reports: Vec<Report>,
}

impl MasterParts {
    pub(crate) fn recover(now: Now, registry: &Registry, core: &Master) -> Self {
        let mut state = State::default();
        for record in registry.state.values() {
            state.apply(record);
        }
        state.lead(now, &registry.counters);

        let mut roster = Roster::default();
        for id in registry.agents.keys() {
            roster.set(id.clone(), core.agent_contact(id));
        }
        let detector = Detector::new(now, roster);

        MasterParts { state, detector, inventory: Inventory::default(), reports: Vec::new() }
    }

    pub(super) fn inventory(&self) -> &Inventory {
        &self.inventory
    }

    pub(super) fn admits(&self, fence: &Fence) -> bool {
        self.state.admits(None, fence)
    }

    /// Executes a scheduler's call. The response may show uncommitted changes.
    pub(crate) fn call(&mut self, now: Now, call: Call, core: &mut Master) -> Response {
        let response = self.state.call(now, None, call);
        self.settle(now, core);
        response.unwrap_or_else(|error| panic!("the masters refuse a scheduler's call: {error}"))
    }

    pub(crate) fn follow(&mut self, now: Now, change: &ViewChange, core: &mut Master) {
        self.inventory.apply(change);

        let Some(id) = change.agent_id() else { return };
        self.detector.agent_changed(now, &id, core.agent_contact(&id));
        if let ViewChange::Agent { drain, .. } = change {
            self.detector.set_leaving(now, &id, drain.is_some());
        }
        self.settle(now, core);
    }

    pub(crate) fn observe(
        &mut self,
        now: Now,
        observation: Observation,
        open_ports: &[i32],
        core: &mut Master,
    ) {
        match observation {
            Observation::Overdue(conn) => {
                let Some(agent) = core.agent_on(LinkId(conn)) else { return };
                self.detector.overdue(now, agent, HEARTBEAT_SILENCE);
            }
            Observation::ProbeEnded(probe) => {
                // All simulated agents connect from one IP address, so ports tell them apart.
                let answers = open_ports.contains(&probe.address.port().into());
                let verdict = if answers { Verdict::Alive } else { Verdict::Dead };
                self.detector.probe_ended(now, probe, verdict);
            }
        }
        self.settle(now, core);
    }

    pub(crate) fn handle_timeout(&mut self, now: Now, core: &mut Master) {
        self.detector.handle_timeout(now);
        self.settle(now, core);
    }

    pub(crate) fn poll_timeout(&self) -> Option<u64> {
        self.detector.poll_timeout()
    }

    pub(crate) fn poll_report(&mut self) -> Option<Report> {
        self.reports.pop()
    }

    fn settle(&mut self, now: Now, core: &mut Master) {
        while let Some(effect) = self.state.poll_effect() {
            // A lease ends only after its holder has died, so no stream needs to be closed.
            if let mezzo_master_state::Effect::Persist(command) = effect {
                core.handle(now, Input::PutState(command));
            }
        }

        while let Some(effect) = self.detector.poll_effect() {
            match effect {
                Effect::Probe(probe) => self.reports.push(Report::Probe(probe)),
                Effect::Suspicion { agent, suspicion } => {
                    if suspicion.is_some() {
                        self.reports.push(Report::Suspect(agent.clone()));
                    }
                    core.handle(now, Input::Suspicion { agent, suspicion });
                }
                Effect::Unconfirmed { agent, since_unix_ns } => {
                    core.handle(now, Input::Unconfirmed { agent, since_unix_ns });
                }
                Effect::PortChanged { agent, blocked } => {
                    core.handle(now, Input::PortChecked { agent, blocked });
                }
            }
        }
    }
}
