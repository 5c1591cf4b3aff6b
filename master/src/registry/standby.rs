//! The hot standby of a follower: a core and a view (the copy of the state that the API reads),
//! kept ready for a failover.

use std::sync::Arc;

use mezzo_clock::Clock;
use mezzo_master_allocator::HierarchicalAllocator;
use mezzo_master_core::{Master, Registry};
use mezzo_master_detector::Roster;
use mezzo_master_network::{Network, Settings as NetworkSettings};
use mezzo_master_state::State;
use mezzo_proto::storage::v1::CommandBatch;
use mezzo_proto::storage::v1::command::Command;
use mezzo_proto::v1;
use mezzo_telemetry::Metrics;

use crate::api::Readers;
use crate::flags::Flags;
use crate::leader::framework_state::FrameworkState;
use crate::leader::handle::Handle;
use crate::leader::network::Feeds;
use crate::metrics::TimedAllocator;
use crate::view::{HistoryLimits, View};

/// A follower's in-memory copy of the cluster state: the core (the master's state machine) and the
/// view, which serves reads.
pub(crate) struct Standby {
    core: mezzo_master_core::Standby,
    state: State,
    network: Network,
    network_feeds: Feeds,
    roster: Roster,
    /// The cluster network that this master creates if it leads a cluster without a network.
    initial_network: Option<NetworkSettings>,
    clock: Clock,
    view: View,
    /// Metrics that this master will report once it becomes the leader. They exist already, because
    /// the standby's allocator is created with them.
    metrics: Arc<Metrics>,
}

/// The tables with which a leader begins. They grow with the cluster, so the standby keeps them up
/// to date, and an election only moves them.
pub(crate) struct Takeover {
    pub(crate) core: Master,
    pub(crate) frameworks: FrameworkState,
    pub(crate) network_feeds: Feeds,
    pub(crate) roster: Roster,
}

impl Standby {
    /// Loads `registry`, which takes seconds for a large cluster.
    pub(crate) fn new(flags: &Flags, clock: Clock, registry: &Registry) -> Self {
        let metrics = Arc::new(Metrics::new());
        let allocator = HierarchicalAllocator::new(flags.allocation.config());
        let allocator = Box::new(TimedAllocator::new(allocator, &metrics));
        let mut core = mezzo_master_core::Standby::new(flags.core_config(), allocator);
        core.load(clock.now(), registry);

        let history_limits = HistoryLimits {
            completed_frameworks: flags.max_completed_frameworks,
            completed_tasks_per_framework: flags.max_completed_tasks_per_framework,
            ..HistoryLimits::default()
        };
        let view = View::new(history_limits, flags.max_operator_event_stream_subscribers);

        let mut state = State::new(flags.zone_owners());
        for record in registry.state.values() {
            state.apply(record);
        }

        let mut standby = Self {
            core,
            network: Network::new(&mut state),
            state,
            network_feeds: Feeds::default(),
            roster: Roster::default(),
            initial_network: flags.initial_network(),
            clock,
            view,
            metrics,
        };
        standby.follow_core();
        standby
    }

    /// Applies a committed log entry.
    pub(crate) fn apply(&mut self, entry: &CommandBatch) {
        let now = self.clock.now();
        for command in &entry.commands {
            match &command.command {
                Some(Command::PutState(put)) => {
                    for record in &put.records {
                        self.network.apply(&mut self.state, record);
                    }
                }
                Some(kind) => {
                    self.core.apply(now, command);
                    self.network.observe_command(kind);
                }
                None => {}
            }
        }
        self.follow_core();
    }

    /// Returns a handle that serves stale reads (`?stale`) from this follower's copy of the cluster
    /// state.
    pub(crate) fn readers(&self) -> Readers {
        Readers::new(self.view.clone(), Handle::new().0)
    }

    /// Returns the registry without its agents, frameworks and tasks.
    pub(crate) fn cluster_state(&self) -> &Registry {
        self.core.cluster_state()
    }

    pub(crate) fn framework_state(&self) -> &State {
        &self.state
    }

    /// Promotes the standby for `term`. Returns the leader's tables, view and metrics.
    pub(crate) fn lead(
        mut self,
        term: u64,
        info: v1::MasterInfo,
    ) -> (Takeover, View, Arc<Metrics>) {
        let now = self.clock.now();
        self.state.lead(now, &self.core.cluster_state().counters);
        self.network.lead(&mut self.state, self.initial_network);

        let takeover = Takeover {
            core: self.core.lead(now, term, info),
            frameworks: FrameworkState::new(self.state, self.network),
            network_feeds: self.network_feeds,
            roster: self.roster,
        };
        (takeover, self.view, self.metrics)
    }

    fn follow_core(&mut self) {
        while let Some(change) = self.core.poll_view() {
            if let Some(id) = change.agent_id() {
                let contact = self.core.master().agent_contact(&id);
                self.roster.set(id, contact);
            }
            self.network.observe(&change);
            self.state.observe(&change);
            self.view.apply(change);
        }

        self.network_feeds.publish(self.network.refresh(&mut self.state, self.core.master()));
    }
}
