//! What a master that follows holds ready for the moment in which it leads: the core, and the readers' copy.

use std::sync::Arc;

use mezzo_master_allocator::HierarchicalAllocator;
use mezzo_master_core::{Master, Registry};
use mezzo_proto::storage::v1::CommandBatch;
use mezzo_proto::v1;
use mezzo_telemetry::Metrics;

use crate::api::Readers;
use crate::clock::Clock;
use crate::flags::Flags;
use crate::leader::handle::Handle;
use crate::metrics::TimedAllocator;
use crate::view::{Memory, View};

/// See the module.
pub(crate) struct Standby {
    core: mezzo_master_core::Standby,
    clock: Clock,
    view: View,
    /// Those of the term that it may lead in.
    metrics: Arc<Metrics>,
}

impl Standby {
    /// Knows what `registry` says. Takes seconds if that is much.
    pub(crate) fn new(flags: &Flags, clock: Clock, registry: &Registry) -> Self {
        let metrics = Arc::new(Metrics::new());
        let allocator = HierarchicalAllocator::new(flags.allocation.config());
        let allocator = Box::new(TimedAllocator::new(allocator, &metrics));
        let core = mezzo_master_core::Standby::new(flags.core(), allocator);
        let memory = Memory {
            completed_frameworks: flags.max_completed_frameworks,
            completed_tasks_per_framework: flags.max_completed_tasks_per_framework,
            ..Memory::default()
        };
        let view = View::new(memory, flags.max_operator_event_stream_subscribers);
        let mut standby = Self { core, clock, view, metrics };
        standby.core.load(clock.now(), registry);
        standby.show();
        standby
    }

    /// Takes over what an entry of the log says.
    pub(crate) fn apply(&mut self, entry: &CommandBatch) {
        let now = self.clock.now();
        entry.commands.iter().for_each(|command| self.core.apply(now, command));
        self.show();
    }

    /// What those read of it who do not ask the leader.
    pub(crate) fn readers(&self) -> Readers {
        Readers::new(self.view.clone(), Handle::new().0)
    }

    /// The little that is held beside agents, frameworks and tasks.
    pub(crate) fn rest(&self) -> &Registry {
        self.core.rest()
    }

    /// The master that leads in `term`, with what its readers see and its metrics.
    pub(crate) fn lead(self, term: u64, info: v1::MasterInfo) -> (Master, View, Arc<Metrics>) {
        let Self { core, clock, view, metrics } = self;
        (core.lead(clock.now(), term, info), view, metrics)
    }

    fn show(&mut self) {
        while let Some(change) = self.core.poll_view() {
            self.view.apply(change);
        }
    }
}
