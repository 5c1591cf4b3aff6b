//! The hot standby of a follower: a core and a view (the copy of the state that the API reads),
//! kept ready for a failover.

use std::sync::Arc;

use mezzo_clock::Clock;
use mezzo_master_allocator::HierarchicalAllocator;
use mezzo_master_core::{Master, Registry};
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
use crate::metrics::TimedAllocator;
use crate::view::{HistoryLimits, View};

/// A follower's in-memory copy of the cluster state: the core (the master's state machine) and the
/// view, which serves reads.
pub(crate) struct Standby {
    core: mezzo_master_core::Standby,
    state: State,
    /// The cluster network that this master creates if it leads a cluster without a network.
    initial_network: Option<NetworkSettings>,
    clock: Clock,
    view: View,
    /// Metrics that this master will report once it becomes the leader. They exist already, because
    /// the standby's allocator is created with them.
    metrics: Arc<Metrics>,
}

impl Standby {
    /// Loads `registry`, which takes seconds for a large cluster.
    pub(crate) fn new(flags: &Flags, clock: Clock, registry: &Registry) -> Self {
        let metrics = Arc::new(Metrics::new());
        let allocator = HierarchicalAllocator::new(flags.allocation.config());
        let allocator = Box::new(TimedAllocator::new(allocator, &metrics));
        let core = mezzo_master_core::Standby::new(flags.core_config(), allocator);

        let history_limits = HistoryLimits {
            completed_frameworks: flags.max_completed_frameworks,
            completed_tasks_per_framework: flags.max_completed_tasks_per_framework,
            ..HistoryLimits::default()
        };
        let view = View::new(history_limits, flags.max_operator_event_stream_subscribers);
        let state = State::new(flags.zone_owners());
        let initial_network = flags.initial_network();

        let mut standby = Self { core, state, initial_network, clock, view, metrics };
        standby.core.load(clock.now(), registry);
        for record in registry.state.values() {
            standby.state.apply(record);
        }
        standby.update_view();
        standby
    }

    /// Applies a committed log entry.
    pub(crate) fn apply(&mut self, entry: &CommandBatch) {
        let now = self.clock.now();
        for command in &entry.commands {
            match &command.command {
                Some(Command::PutState(put)) => {
                    for record in &put.records {
                        self.state.apply(record);
                    }
                }
                _ => self.core.apply(now, command),
            }
        }
        self.update_view();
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

    /// Promotes the standby for `term`. Returns the leader's core, state of frameworks, view and
    /// metrics.
    pub(crate) fn lead(
        self,
        term: u64,
        info: v1::MasterInfo,
    ) -> (Master, FrameworkState, View, Arc<Metrics>) {
        let Self { core, mut state, initial_network, clock, view, metrics } = self;
        state.lead(clock.now(), &core.cluster_state().counters);
        let network = Network::new(&mut state, initial_network);

        (core.lead(clock.now(), term, info), FrameworkState::new(state, network), view, metrics)
    }

    fn update_view(&mut self) {
        while let Some(change) = self.core.poll_view() {
            self.state.observe(&change);
            self.view.apply(change);
        }
    }
}
