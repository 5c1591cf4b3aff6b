//! Reads the scheduler's counters for lending on a blocking thread, so that many containers do not
//! stall the event loop.

use std::collections::BTreeMap;

use mezzo_agent_containerizer::Containerizer;
use mezzo_agent_core::CpuSample;
use mezzo_types::ContainerId;
use tokio::task::JoinSet;

type Samples = BTreeMap<ContainerId, CpuSample>;

/// The measurement in progress. The core asks for one measurement at a time.
#[derive(Debug, Default)]
pub(super) struct CpuSampler(JoinSet<Samples>);

impl CpuSampler {
    pub(super) fn start(&mut self, containers: Containerizer) {
        self.0.spawn_blocking(move || {
            let samples = containers.accounts().usages().into_iter().map(|(id, usage)| {
                let sample = CpuSample {
                    on_cpu_ns: usage.counters.on_cpu_ns,
                    run_delay_ns: usage.counters.run_delay_ns,
                    throttled_periods: containers.throttled_periods(&id).unwrap_or(0),
                };
                (id, sample)
            });
            samples.collect()
        });
    }

    /// Returns `None` at once if no measurement is in progress. Cancel-safe.
    pub(super) async fn finished(&mut self) -> Option<Samples> {
        Some(self.0.join_next().await?.unwrap_or_default())
    }
}
