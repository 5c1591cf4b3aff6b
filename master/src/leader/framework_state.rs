//! Connects the state of frameworks (`mezzo-master-state`) to the leader loop.

use std::collections::HashMap;
use std::sync::Arc;

use mezzo_http_server::Charge;
use mezzo_master_core::{AuditRecord, Effect, Input, Refusal, StreamId};
use mezzo_master_network::Network;
use mezzo_master_state::{Effect as StateEffect, State, StateError};
use mezzo_proto::internal::v1::{LookupRequest, LookupResponse};
use mezzo_proto::v1::state::{Call, Response};
use tokio::sync::{oneshot, watch};

use super::{Leader, Log, audit};

const LEASE_LOST: &str =
    "the scheduler's lease has ended; acquire the lease again, and subscribe with the new epoch";

/// The state of frameworks, the cluster network that is stored with it, and the connections that
/// depend on its leases.
#[derive(Debug, Default)]
pub(crate) struct FrameworkState {
    pub(super) state: State,
    pub(super) network: Network,
    /// The epoch that fences each subscription.
    fences: HashMap<StreamId, u64>,
    /// A channel for each watched lease, by epoch. It closes when the lease ends.
    lease_ends: HashMap<u64, watch::Sender<()>>,
}

/// A call of the state API.
#[derive(Debug)]
pub(crate) struct StateCall {
    pub(crate) principal: Option<String>,
    pub(crate) call: Call,
    pub(crate) answer: oneshot::Sender<StateAnswer>,
    pub(crate) charge: Option<Arc<Charge>>,
}

/// The result of a [`StateCall`]. It may show uncommitted changes.
#[derive(Debug)]
pub(crate) struct StateAnswer {
    pub(crate) result: Result<Response, StateError>,
    /// Closes when the lease in the response ends, or when this master stops leading.
    pub(crate) lease_end: Option<watch::Receiver<()>>,
}

impl FrameworkState {
    pub(crate) fn new(state: State, network: Network) -> Self {
        Self { state, network, ..Self::default() }
    }

    pub(super) fn stream_closed(&mut self, stream: StreamId) {
        self.fences.remove(&stream);
    }
}

impl<L: Log> Leader<L> {
    /// Takes the core's next effect. The index of names and the detector follow at once, so that
    /// they never lag behind.
    pub(super) fn poll_core(&mut self) -> Option<Effect> {
        let effect = self.core.poll_effect()?;
        if let Effect::View(change) = &effect {
            self.frameworks.network.observe(change);
            self.change_state(|state| state.observe(change));
            self.follow_agents(change);
        }
        Some(effect)
    }

    pub(super) fn call_state(&mut self, StateCall { principal, call, answer, .. }: StateCall) {
        let now = self.clock.now();
        self.frameworks.state.set_shortage(self.log.shortage());
        let result = self.change_state(|state| state.call(now, principal.as_deref(), call));

        self.collect_effects();
        let lease = result.as_ref().ok().and_then(|response| response.lease.as_ref());
        let lease_end = lease
            .map(|lease| self.frameworks.lease_ends.entry(lease.epoch).or_default().subscribe());
        // The caller may have disconnected; the call was executed regardless.
        answer.send(StateAnswer { result, lease_end }).ok();
    }

    pub(super) fn look_up(&self, request: LookupRequest) -> LookupResponse {
        // The addresses behind cluster names are replicated.
        let incomplete = request.cluster_name.is_empty() && self.core.awaits_task_reports();
        let FrameworkState { state, network, .. } = &self.frameworks;
        let awaits_tasks = network.awaits_tasks(&self.core, &request.cluster_name);
        let instances = network.lookup(state, &self.core, request);
        LookupResponse { instances, incomplete, awaits_tasks }
    }

    /// Returns whether a SUBSCRIBE may reach the core. If it names a lease that has ended, ends its
    /// stream instead.
    pub(super) fn pass_fence(&mut self, input: &Input) -> bool {
        let Input::Subscribe { stream, call, principal } = input else { return true };
        let Some(fence) = call.subscribe.as_ref().and_then(|subscribe| subscribe.fence.as_ref())
        else {
            return true;
        };
        if self.frameworks.state.admits(principal.as_deref(), fence) {
            self.frameworks.fences.insert(*stream, fence.epoch);
            return true;
        }

        let record = AuditRecord {
            principal: principal.clone(),
            stream: Some(*stream),
            description: audit::describe_subscription(call),
            outcome: Err(Refusal::conflict(LEASE_LOST)),
        };
        audit::log_decision(record, &self.spans);
        self.end_stream(*stream, LEASE_LOST.to_owned());
        false
    }

    /// Runs `change`, and carries out its effects.
    fn change_state<T>(&mut self, change: impl FnOnce(&mut State) -> T) -> T {
        let result = change(&mut self.frameworks.state);
        self.apply_state_effects();
        result
    }

    pub(super) fn apply_state_effects(&mut self) {
        while let Some(effect) = self.frameworks.state.poll_effect() {
            match effect {
                StateEffect::Persist(command) => {
                    self.core.handle(self.clock.now(), Input::PutState(command));
                }
                StateEffect::LeaseEnded { epoch } => self.end_lease(epoch),
            }
        }
        self.meters.framework_state.set(self.frameworks.state.bytes() as f64);
    }

    fn end_lease(&mut self, epoch: u64) {
        self.frameworks.lease_ends.remove(&epoch);
        let fenced = self.frameworks.fences.extract_if(|_, fence| *fence == epoch);
        for (stream, _) in Vec::from_iter(fenced) {
            self.end_stream(stream, LEASE_LOST.to_owned());
        }
    }
}
