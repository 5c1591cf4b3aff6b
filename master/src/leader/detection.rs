//! Connects the failure detector (`mezzo-master-detector`) to the leader loop.
//!
//! All inputs of the detector, even its timeouts, queue up behind the agents' messages. So the
//! detector cannot accuse an agent whose message is only waiting for the loop.

use std::future::ready;
use std::time::Duration;

use mezzo_master_core::{Input, LinkId, Suspicion, ViewChange};
use mezzo_master_detector::{Detector, Effect, Probe, Roster, Verdict};
use mezzo_types::Now;

use super::handle::Message;
use super::{Leader, Log};
use crate::probe::probe;

/// An input of the detector.
#[derive(Debug)]
pub(crate) enum Observation {
    /// The agent has missed a heartbeat.
    Overdue {
        link: LinkId,
        silent_for: Duration,
    },
    /// The overdue agent has sent a message.
    Answered {
        link: LinkId,
    },
    ProbeEnded(Probe, Verdict),
    Timeout,
}

/// The detector and its timer.
#[derive(Debug)]
pub(super) struct Detection {
    detector: Detector,
    is_timeout_queued: bool,
}

impl Detection {
    pub(super) fn new(now: Now, recovered: Roster) -> Self {
        Self { detector: Detector::new(now, recovered), is_timeout_queued: false }
    }

    /// Returns the monotonic time at which [`Leader::queue_detector_timeout`] has to be called.
    pub(super) fn due_ns(&self) -> Option<u64> {
        if self.is_timeout_queued { None } else { self.detector.poll_timeout() }
    }
}

impl<L: Log> Leader<L> {
    pub(super) fn queue_detector_timeout(&mut self) {
        self.detection.is_timeout_queued = true;
        self.inbox.queue_behind_agents(ready(Message::Observation(Observation::Timeout)));
    }

    pub(super) fn handle_observation(&mut self, observation: Observation) {
        let now = self.clock.now();
        let detector = &mut self.detection.detector;
        match observation {
            Observation::Overdue { link, silent_for } => {
                let Some(agent) = self.core.agent_on(link) else { return };
                detector.overdue(now, agent, silent_for);
            }
            Observation::Answered { link } => {
                let Some(agent) = self.core.agent_on(link) else { return };
                detector.answered(now, agent);
            }
            Observation::ProbeEnded(probe, verdict) => detector.probe_ended(now, probe, verdict),
            Observation::Timeout => {
                self.detection.is_timeout_queued = false;
                detector.handle_timeout(now);
            }
        }

        self.apply_detector_effects();
        self.collect_effects();
    }

    /// Tells the detector if `change` concerns an agent.
    pub(super) fn follow_agents(&mut self, change: &ViewChange) {
        let Some(id) = change.agent_id() else { return };

        self.detection.detector.agent_changed(self.clock.now(), &id, self.core.agent_contact(&id));
        if let ViewChange::Agent { drain, condition, .. } = change {
            let shuts_down = condition.as_ref().is_some_and(|condition| condition.shutting_down());
            self.detection.detector.set_leaving(
                self.clock.now(),
                &id,
                shuts_down || drain.is_some(),
            );
        }
        self.apply_detector_effects();
    }

    fn apply_detector_effects(&mut self) {
        while let Some(effect) = self.detection.detector.poll_effect() {
            match effect {
                Effect::Probe(request) => self.inbox.queue_behind_agents(async move {
                    let verdict = probe(request.address).await;
                    Message::Observation(Observation::ProbeEnded(request, verdict))
                }),
                Effect::Suspicion { agent, suspicion } => {
                    if let Some(Suspicion { cause, spares_allowed, .. }) = suspicion {
                        tracing::warn!(%agent, ?cause, spares_allowed, "an agent is suspect");
                    } else if self.core.agent_contact(&agent).is_some() {
                        tracing::info!(%agent, "a suspect agent answers again");
                    }
                    self.core.handle(self.clock.now(), Input::Suspicion { agent, suspicion });
                }
                Effect::Unconfirmed { agent, since_unix_ns } => {
                    if since_unix_ns.is_some() {
                        tracing::info!(%agent, "traffic avoids the tasks of a silent agent");
                    }
                    self.core.handle(self.clock.now(), Input::Unconfirmed { agent, since_unix_ns });
                }
                Effect::PortChanged { agent, blocked } => {
                    if blocked {
                        tracing::warn!(
                            %agent,
                            "could not reach an agent's port; open it to the masters, so that they \
                             notice a failure of the machine sooner"
                        );
                    }
                    self.core.handle(self.clock.now(), Input::PortChecked { agent, blocked });
                }
            }
        }
    }
}
