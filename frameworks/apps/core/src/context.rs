//! The services that all apps share, and the output of the current round.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use mezzo_apps_model::{App, PathId, Timestamp};
use mezzo_apps_volumes::{Grants, VolumeFacts, Volumes};
use mezzo_instances::{Recovery, Reservation};
use mezzo_journal::{Journal, Outages};
use mezzo_limits::{Budget, Excess};
use mezzo_proto::v1::master::NetworkSettings;
use mezzo_proto::v1::scheduler::Call;
use mezzo_toolkit::PortRotation;
use mezzo_types::{AgentId, IdSource, Now, ProblemKind};

use crate::agents::Agents;
use crate::built_images::{BuiltImages, Doubt};
use crate::last_restore::LastRestore;
use crate::missing_agents::MissingAgents;
use crate::peerings::Peerings;
use crate::quota::QuotaReading;
use crate::reservation_id::ReservationId;
use crate::retired_reservations::RetiredReservations;
use crate::rooms::Rooms;
use crate::store::Store;
use crate::timers::{Timer, Timers};
use crate::volume_growth::VolumeGrowth;
use crate::volume_writers::VolumeWriters;
use crate::wakeups::Wakeups;
use crate::{Config, Effect, Event, InstanceId, VolumeId};

/// Size of one role's launches in a round, which stay in memory until the round ends. It suffices
/// for 10,000 usual tasks.
const ROUND_LAUNCH_BYTES_MAX: usize = 16 << 20;

pub(crate) type InstanceEngine = mezzo_instances::Engine<PathId, ReservationId>;

pub(crate) struct Context {
    pub config: Config,
    pub now: Now,
    /// The region of the leading master.
    pub region: Option<String>,
    /// The settings of the cluster network, unless it is off.
    pub network: Option<NetworkSettings>,
    pub ids: IdSource,
    pub store: Store,
    pub journal: Journal,
    pub outages: Outages,
    pub agents: Agents,
    pub engine: InstanceEngine,
    /// True if the master has reported that it waits for no agent.
    pub has_all_agents: bool,
    pub last_restore: LastRestore,
    pub retired: RetiredReservations,
    pub volumes: Volumes,
    pub images: BuiltImages,
    pub growth: VolumeGrowth,
    pub rooms: Rooms,
    pub ports: PortRotation,
    pub missing_agents: MissingAgents,
    pub writers: VolumeWriters,
    pub peerings: Peerings,
    /// Instances to write at the end of the round, so that several changes are encoded once.
    pub changed_instances: BTreeSet<InstanceId>,
    pub changed_endpoints: BTreeSet<PathId>,
    /// Apps with a task that has ended in the current round.
    pub ended_endpoints: BTreeSet<PathId>,
    /// True if the shell must be asked for the master's list of tasks.
    pub needs_inventory: bool,
    /// True if the shell must be asked for the usage of quotas.
    pub needs_quotas: bool,
    /// True if the shell must be asked for the master's agents.
    pub needs_listing: bool,
    /// True if the shell must be asked for the waiting tasks of services.
    pub needs_service_tasks: bool,
    pub quotas: QuotaReading,
    /// The commits that wait for the answers to the offers that they do not use.
    pub commits: Vec<Call>,
    /// Size of the launches of the current round, by role.
    pub launch_bytes: Budget<String>,
    pub wakeups: Wakeups,
    timers: Timers<Timer>,
    effects: VecDeque<Effect>,
}

impl Context {
    pub fn new(
        config: Config,
        now: Now,
        seed: [u64; 2],
        store: Store,
        journal: Journal,
        engine: InstanceEngine,
    ) -> Context {
        Context {
            images: BuiltImages::new(&config, now),
            config,
            now,
            region: None,
            ids: IdSource::new(seed),
            store,
            outages: Outages::restore(&journal),
            journal,
            agents: Agents::default(),
            engine,
            has_all_agents: false,
            last_restore: LastRestore::default(),
            retired: RetiredReservations::default(),
            volumes: Volumes::default(),
            growth: VolumeGrowth::default(),
            rooms: Rooms::default(),
            network: None,
            ports: PortRotation::default(),
            missing_agents: MissingAgents::default(),
            writers: VolumeWriters::default(),
            peerings: Peerings::default(),
            changed_instances: BTreeSet::new(),
            changed_endpoints: BTreeSet::new(),
            ended_endpoints: BTreeSet::new(),
            needs_inventory: false,
            needs_quotas: false,
            needs_listing: false,
            needs_service_tasks: false,
            quotas: QuotaReading::default(),
            commits: Vec::new(),
            launch_bytes: launch_budget(),
            wakeups: Wakeups::default(),
            timers: Timers::default(),
            effects: VecDeque::new(),
        }
    }

    pub fn time(&self) -> Timestamp {
        self.now.into()
    }

    pub fn reservation(&self, id: &InstanceId) -> Reservation {
        self.engine.reservation(&id.app, &id.into())
    }

    pub fn volume_reservation(&self, id: &VolumeId) -> Reservation {
        self.engine.reservation(id.project(), &id.into())
    }

    pub fn is_subscribed(&self) -> bool {
        self.engine.is_subscribed()
    }

    /// Returns the source of the grants that each use of volumes needs.
    pub fn grants(&self) -> Grants<'_> {
        let open_restore = self.last_restore.open_since();
        self.volumes.grants(VolumeFacts { holds: &self.engine.holds, open_restore })
    }

    /// Returns whether an agent is draining or shutting down.
    pub fn is_evacuating(&self, agent: &AgentId) -> bool {
        self.agents.is_draining(agent) || self.engine.conditions().get(agent).shutting_down
    }

    /// Returns whether the records may lack an instance, or its latest task, that a user still
    /// needs.
    pub fn may_lack(&self, id: &InstanceId) -> bool {
        self.last_restore.is_later_than(id) || self.has_unreadable_records(&id.app)
    }

    /// Returns the extent to which the records of built images and their apps may be incomplete.
    pub fn image_doubt(&self) -> Doubt {
        // A scheduler without launches may be unable to store a removal.
        if self.config.no_launches
            || !self.engine.holds.is_empty()
            || self.engine.search.recovery(self.now) != Recovery::Over
        {
            Doubt::Apps
        } else if self.last_restore.lacks_agents() {
            Doubt::Agents
        } else {
            Doubt::None
        }
    }

    pub fn has_unreadable_records(&self, app: &PathId) -> bool {
        self.engine.holds.get(app).is_some_and(|hold| !hold.unreadable().is_empty())
    }

    /// Returns whether an agent should be the last choice for a launch. Its offers do not show the
    /// memory that tasks use beyond their reservations.
    pub fn is_short_of_memory(&self, agent: &AgentId) -> bool {
        let problems = self.engine.conditions().get(agent).problems;
        problems.iter().any(|(kind, _)| *kind == ProblemKind::Memory)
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
    pub fn subscription_changed(&mut self) {
        self.missing_agents.resubscribe();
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
        let deadlines =
            [self.engine.poll_timeout(), self.timers.next_deadline(), self.images.poll_timeout()];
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
        self.store.put_volumes(&mut self.volumes);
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

        if self.is_subscribed() && std::mem::take(&mut self.needs_inventory) {
            return Some(Effect::TakeInventory);
        }
        if std::mem::take(&mut self.needs_quotas) && self.is_subscribed() {
            return Some(Effect::ReadQuotas);
        }
        if std::mem::take(&mut self.needs_listing) && self.is_subscribed() {
            return Some(Effect::ReadListing);
        }
        if std::mem::take(&mut self.needs_service_tasks) {
            return Some(Effect::ReadServiceTasks);
        }

        if let Some(effect) = self.images.poll_effect() {
            return Some(effect);
        }

        if let Some(demands) = self.engine.demands.poll_list(self.now) {
            return Some(Effect::Call(demands));
        }

        if self.effects.is_empty() {
            self.engine.flush(self.now, &mut self.effects);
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
