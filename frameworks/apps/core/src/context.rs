//! The services that all apps share, and the output of the current round.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use mezzo_apps_model::{App, PathId, Timestamp};
use mezzo_limits::{Budget, Excess};
use mezzo_proto::v1::master::NetworkSettings;
use mezzo_proto::v1::scheduler::Call;
use mezzo_toolkit::{AgentConditions, BackoffPolicy, Owner, PortRotation, Retries};
use mezzo_types::{AgentId, FrameworkId, IdSource, Now, TaskId};

use crate::agents::Agents;
use crate::holds::Holds;
use crate::kept_volumes::KeptVolumes;
use crate::kills::Kills;
use crate::missing_agents::MissingAgents;
use crate::roles::Roles;
use crate::store::Store;
use crate::timers::{Timer, Timers};
use crate::volume_deletions::VolumeDeletions;
use crate::volume_writers::VolumeWriters;
use crate::{Config, Effect, Event, InstanceId, calls};

/// A new master reports a task only after its agent has registered, which takes from milliseconds
/// to minutes.
const RECONCILIATION_RETRIES: BackoffPolicy = BackoffPolicy {
    initial: Duration::from_millis(250),
    factor: 1.5,
    max: Duration::from_secs(30),
};
/// Maximum number of tasks in one RECONCILE, which keeps the call near one megabyte.
const RECONCILED_MAX: usize = 10_000;
/// Size of one role's launches in a round, which stay in memory until the round ends. It suffices
/// for 10,000 usual tasks.
const ROUND_LAUNCH_BYTES_MAX: usize = 16 << 20;

pub(crate) struct Context {
    pub config: Config,
    pub now: Now,
    /// The region of the leading master.
    pub region: Option<String>,
    /// The settings of the cluster network, unless it is off.
    pub network: Option<NetworkSettings>,
    pub ids: IdSource,
    pub store: Store,
    pub agents: Agents,
    pub conditions: AgentConditions,
    /// Time of the last search for tasks that belong to no instance.
    pub searched_at_unix_ns: i64,
    pub holds: Holds,
    pub kept: KeptVolumes,
    pub kills: Kills,
    pub ports: PortRotation,
    pub volume_deletions: VolumeDeletions,
    pub missing_agents: MissingAgents,
    pub roles: Roles,
    pub writers: VolumeWriters,
    /// Tasks whose state the master has yet to report.
    pub reconciliation: Retries<(TaskId, AgentId)>,
    /// Instances to write at the end of the round, so that several changes are encoded once.
    pub changed_instances: BTreeSet<InstanceId>,
    pub changed_endpoints: BTreeSet<PathId>,
    /// Apps with a task that has ended in the current round.
    pub ended_endpoints: BTreeSet<PathId>,
    /// True if the shell must be asked for the master's list of tasks.
    pub needs_inventory: bool,
    /// True if the shell must be asked for the usage of quotas.
    pub needs_quotas: bool,
    /// Size of the launches of the current round, by role.
    pub launch_bytes: Budget<String>,
    subscribed: bool,
    timers: Timers,
    effects: VecDeque<Effect>,
}

impl Context {
    pub fn new(config: Config, now: Now, seed: [u64; 2], store: Store) -> Context {
        Context {
            config,
            now,
            region: None,
            ids: IdSource::new(seed),
            store,
            agents: Agents::default(),
            conditions: AgentConditions::default(),
            holds: Holds::default(),
            kept: KeptVolumes::default(),
            kills: Kills::default(),
            network: None,
            ports: PortRotation::default(),
            volume_deletions: VolumeDeletions::default(),
            missing_agents: MissingAgents::default(),
            roles: Roles::default(),
            writers: VolumeWriters::default(),
            reconciliation: Retries::new(RECONCILIATION_RETRIES),
            searched_at_unix_ns: 0,
            changed_instances: BTreeSet::new(),
            changed_endpoints: BTreeSet::new(),
            ended_endpoints: BTreeSet::new(),
            needs_inventory: false,
            needs_quotas: false,
            launch_bytes: launch_budget(),
            subscribed: false,
            timers: Timers::default(),
            effects: VecDeque::new(),
        }
    }

    pub fn time(&self) -> Timestamp {
        self.now.into()
    }

    /// Returns the owner of an instance's reservations, whose labels name `framework`.
    pub fn owner(&self, framework: &FrameworkId, id: &InstanceId) -> Owner {
        let principal = self.config.principal.clone();
        Owner { framework: framework.clone(), instance: id.to_string(), principal }
    }

    pub fn is_subscribed(&self) -> bool {
        self.subscribed
    }

    /// Returns whether an agent is draining or shutting down.
    pub fn is_evacuating(&self, agent: &AgentId) -> bool {
        self.agents.is_draining(agent) || self.conditions.get(agent).shutting_down
    }

    /// Returns whether the current round has room for another launch in `role`.
    pub fn has_room_for_launch(&self, role: &str) -> bool {
        self.launch_bytes.fits(&role.to_owned(), 1)
    }

    /// Checks the limits of the storage that apply to shrinking, rollbacks and additional
    /// instances. `growth` is the tenant's part of `total_growth`.
    pub fn check_ceilings(
        &self,
        tenant: &PathId,
        growth: usize,
        total_growth: usize,
    ) -> Result<(), Excess> {
        let wanted = self.store.shares().usage(tenant) + growth;
        let max = self.config.tenant_bytes_ceiling();
        if wanted > max {
            return Err(Excess::Share { wanted, max });
        }
        let wanted = self.store.bytes() + total_growth;
        let max = self.config.stored_bytes_ceiling();
        if wanted > max { Err(Excess::Total { wanted, max }) } else { Ok(()) }
    }

    /// Forgets the calls of the previous subscription. Reconciliation shows which calls are still
    /// needed.
    pub fn set_subscribed(&mut self, subscribed: bool) {
        self.subscribed = subscribed;
        self.kills = Kills::default();
        self.reconciliation = Retries::new(RECONCILIATION_RETRIES);
        self.missing_agents.resubscribe();
        self.roles.resubscribe();
        self.effects.retain(|effect| matches!(effect, Effect::Event(_)));
        self.set_timer(Timer::Reconciliation, subscribed.then_some(Duration::ZERO));
    }

    /// Restarts a timer, or cancels it if `delay` is `None`. A delay of zero ends within the
    /// current input.
    pub fn set_timer(&mut self, timer: Timer, delay: Option<Duration>) {
        self.timers.set(timer, delay.map(|delay| self.now.plus(delay)));
    }

    /// Lets a running timer fire after at most `delay`.
    pub fn shorten_timer(&mut self, timer: Timer, delay: Duration) {
        if self.timers.deadline(&timer) > Some(self.now.plus(delay)) {
            self.set_timer(timer, Some(delay));
        }
    }

    /// Lets a timer fire after at most `delay`, whether it is running or not.
    pub fn ensure_timer(&mut self, timer: Timer, delay: Duration) {
        if self.timers.deadline(&timer).is_none_or(|deadline| deadline > self.now.plus(delay)) {
            self.set_timer(timer, Some(delay));
        }
    }

    pub fn pop_due_timer(&mut self) -> Option<Timer> {
        self.timers.pop_due(self.now)
    }

    pub fn call(&mut self, call: Call) {
        self.effects.push_back(Effect::Call(call));
    }

    /// Returns whether the current round accepts or declines an offer.
    pub fn answers_offers(&self) -> bool {
        self.effects.iter().any(|effect| match effect {
            Effect::Call(call) => call.accept.is_some() || call.decline.is_some(),
            _ => false,
        })
    }

    /// Queues an effect that the shell answers with an input.
    pub fn ask(&mut self, question: Effect) {
        self.effects.push_back(question);
    }

    pub fn emit(&mut self, event: Event) {
        self.effects.push_back(Effect::Event(event));
    }

    pub fn poll_timeout(&self) -> Option<u64> {
        let deadlines = [
            self.kills.next_deadline(),
            self.reconciliation.poll_timeout(),
            self.roles.demands.poll_timeout(),
            self.timers.next_deadline(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Returns whether `app` is on the cluster network. While that is off, its names can mean only
    /// a CNI network.
    pub fn uses_network(&self, app: &App) -> bool {
        self.network.is_some() && app.joins_cluster()
    }

    /// Returns the writes first, then the endpoints, so that both precede the launches and kills
    /// that depend on them.
    pub fn poll_effect(&mut self) -> Option<Effect> {
        if let Some(batch) = self.store.poll_batch() {
            return Some(Effect::Persist(batch));
        }

        if let Some(app) = self.changed_endpoints.pop_first() {
            self.ended_endpoints.remove(&app);
            return Some(Effect::EndpointsChanged(app));
        }
        if let Some(app) = self.ended_endpoints.pop_first() {
            return Some(Effect::EndpointsEnded(app));
        }

        if self.subscribed && std::mem::take(&mut self.needs_inventory) {
            return Some(Effect::TakeInventory);
        }
        if std::mem::take(&mut self.needs_quotas) && self.subscribed {
            return Some(Effect::ReadQuotas);
        }

        // The master may preempt again as soon as an offer is used, so a demand must end before its
        // launch.
        if let Some(demands) = self.roles.poll_demands(self.now) {
            return Some(Effect::Call(demands));
        }

        if self.effects.is_empty() && self.subscribed {
            self.queue_due_calls();
        }
        if self.effects.is_empty() {
            self.launch_bytes = launch_budget();
        }
        self.effects.pop_front()
    }

    fn queue_due_calls(&mut self) {
        while let Some(task) = self.kills.poll(self.now) {
            self.call(calls::kill(&task));
        }
        let tasks = self.reconciliation.take_due(self.now, RECONCILED_MAX);
        if !tasks.is_empty() {
            self.call(calls::reconcile(&tasks));
        }
        self.roles.flush(self.now, &self.config.default_role, &mut self.effects);
    }
}

fn launch_budget() -> Budget<String> {
    Budget::shared(2 * ROUND_LAUNCH_BYTES_MAX, ROUND_LAUNCH_BYTES_MAX)
}
