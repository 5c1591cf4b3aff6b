//! The time of the current round, and its output.

use std::collections::{BTreeSet, VecDeque};
use std::mem::take;
use std::time::Duration;

use mezzo_apps_model::{PathId, Timestamp};
use mezzo_journal::{Journal, Outages};
use mezzo_limits::{Budget, Excess};
use mezzo_proto::v1::scheduler::Call;
use mezzo_types::{IdSource, Now};

use crate::store::Store;
use crate::timers::{Timer, Timers};
use crate::wakeups::Wakeups;
use crate::{Config, Effect, Event, InstanceId};

/// Size of one role's launches in a round, which stay in memory until the round ends. It suffices
/// for 10,000 usual tasks.
const ROUND_LAUNCH_BYTES_MAX: usize = 16 << 20;

/// A round is the handling of some inputs, whose changes are stored together. A function that
/// takes only this can write records, set timers and cause effects, but can change no other part.
pub(crate) struct Round {
    pub config: Config,
    pub now: Now,
    pub ids: IdSource,
    pub store: Store,
    pub journal: Journal,
    pub outages: Outages,
    pub wakeups: Wakeups,
    /// Instances to write at the end of the round, so that several changes are encoded once.
    pub changed_instances: BTreeSet<InstanceId>,
    pub changed_endpoints: BTreeSet<PathId>,
    /// Apps with a task that has ended in the current round.
    pub ended_endpoints: BTreeSet<PathId>,
    pub readings: Readings,
    /// The commits that wait for the answers to the offers that they do not use.
    pub commits: Vec<Call>,
    /// Size of the launches of the current round, by role.
    pub launch_bytes: Budget<String>,
    timers: Timers<Timer>,
    effects: VecDeque<Effect>,
}

/// The lists that the shell must fetch, each at most once in a round.
#[derive(Default)]
pub(crate) struct Readings {
    /// The master's list of tasks.
    pub inventory: bool,
    /// The usage of quotas.
    pub quotas: bool,
    /// The master's agents.
    pub listing: bool,
    /// The waiting tasks of services.
    pub service_tasks: bool,
}

impl Round {
    pub fn new(config: Config, now: Now, seed: [u64; 2], store: Store, journal: Journal) -> Round {
        Round {
            config,
            now,
            ids: IdSource::new(seed),
            store,
            outages: Outages::restore(&journal),
            journal,
            wakeups: Wakeups::default(),
            changed_instances: BTreeSet::new(),
            changed_endpoints: BTreeSet::new(),
            ended_endpoints: BTreeSet::new(),
            readings: Readings::default(),
            commits: Vec::new(),
            launch_bytes: launch_budget(),
            timers: Timers::default(),
            effects: VecDeque::new(),
        }
    }

    pub fn time(&self) -> Timestamp {
        self.now.into()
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

    /// Restarts a timer, or cancels it if `delay` is `None`. A delay of zero ends within the
    /// current input.
    pub fn set_timer(&mut self, timer: Timer, delay: Option<Duration>) {
        self.timers.set(timer, delay.map(|delay| self.now.plus(delay)));
    }

    /// Lets a timer fire after at most `delay`, whether it is running or not.
    pub fn ensure_timer(&mut self, timer: Timer, delay: Duration) {
        self.timers.bring_forward(timer, self.now.plus(delay));
    }

    pub fn pop_due_timer(&mut self) -> Option<Timer> {
        self.timers.pop_due(self.now)
    }

    pub fn next_deadline(&self) -> Option<u64> {
        self.timers.next_deadline()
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

    /// Forgets the calls of the previous subscription. Reconciliation shows which calls are still
    /// needed.
    pub fn forget_calls(&mut self) {
        self.effects.retain(|effect| {
            matches!(
                effect,
                Effect::Event(_)
                    | Effect::Examine(_)
                    | Effect::Pull(_)
                    | Effect::CheckLaunch(_)
                    | Effect::CheckStop(_)
                    | Effect::ReadTraffic(_)
            )
        });
    }

    /// Returns the writes first, then the endpoints, so that both precede the launches and kills
    /// that depend on them. The readings follow.
    pub fn poll_changes(&mut self, is_subscribed: bool) -> Option<Effect> {
        self.store.put_journal(&mut self.journal);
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

        let Readings { inventory, quotas, listing, service_tasks } = &mut self.readings;
        if is_subscribed && take(inventory) {
            return Some(Effect::TakeInventory);
        }
        if take(quotas) && is_subscribed {
            return Some(Effect::ReadQuotas);
        }
        if take(listing) && is_subscribed {
            return Some(Effect::ReadListing);
        }
        take(service_tasks).then_some(Effect::ReadServiceTasks)
    }

    /// Returns the next queued effect. Once the queue is empty, `flush` may add the round's last
    /// calls.
    pub fn poll_queued(
        &mut self,
        flush: impl FnOnce(Now, &mut VecDeque<Effect>),
    ) -> Option<Effect> {
        if self.effects.is_empty() {
            flush(self.now, &mut self.effects);
        }
        if self.effects.is_empty() {
            self.launch_bytes = launch_budget();
        }
        self.effects.pop_front()
    }
}

fn launch_budget() -> Budget<String> {
    Budget::shared(2 * ROUND_LAUNCH_BYTES_MAX, ROUND_LAUNCH_BYTES_MAX)
}
