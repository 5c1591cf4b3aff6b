//! Lending and preemption, which a third of the runs use.
//!
//! The agents then lend resources and report random CPU use, and one role preempts another role by
//! priority. That role has a minimum offer size, or states a demand for which the master also
//! rescinds unused offers.

use std::collections::BTreeMap;
use std::time::Duration;

use mezzo_agent_core::{CpuSample, Input, Lend};
use mezzo_master_allocator::{AllocatorConfig, Sorter};
use mezzo_proto::storage::v1::{Command, PutQuotas, PutWeights, command};
use mezzo_proto::v1;
use mezzo_proto::v1::scheduler::{Demand, call};
use mezzo_types::{Resources, Scalar};

use crate::fact::Fact;
use crate::framework::Framework;
use crate::rng::Rng;
use crate::world::{MS, World};

/// The part that a framework plays in evictions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Strategy {
    Regular,
    /// Launches revocable tasks whenever it can.
    Borrow,
    /// Asks for offers of at least this many CPUs, and so may preempt.
    Minimum(Scalar),
    /// States a demand for this many CPUs, for which the master rescinds offers and preempts.
    Demand(Scalar),
}

impl World {
    /// Lets the agents lend, and lets the role `prod` preempt the role `dev`.
    pub(crate) fn enable_evictions(&mut self, rng: &mut Rng) {
        for agent in &mut self.agents {
            agent.lending.mode = if rng.chance(25) { Lend::Unused } else { Lend::Unallocated };
            agent.lending.eviction_grace = Duration::from_secs(rng.below(4));
        }

        // The simulated clusters are rarely full, so only a demand for most of the largest agent
        // leads to preemptions.
        let totals =
            self.agents.iter().flat_map(|agent| Resources::from_proto(&agent.info.resources));
        let largest = totals.map(|total| total.cpus()).max().unwrap_or_default();
        let demand = Scalar::from_thousandths(largest.thousandths() * 4 / 5);

        let has_rivals = self.frameworks.len() > 1;
        for (number, framework) in self.frameworks.iter_mut().enumerate() {
            framework.role = if number == 0 && has_rivals {
                "prod"
            } else if rng.chance(65) {
                "dev"
            } else {
                "*"
            };
            if framework.role == "prod" {
                framework.strategy = if rng.chance(50) {
                    Strategy::Demand(demand)
                } else {
                    Strategy::Minimum(demand)
                };
            } else if rng.chance(50) {
                framework.strategy = Strategy::Borrow;
            }
        }

        self.allocator_config = AllocatorConfig {
            roles: Sorter::Priority,
            preempt_after: Some(Duration::from_millis(rng.skewed(50, 1_000))),
            rescind_after: Some(Duration::from_millis(rng.skewed(200, 5_000))),
            ..AllocatorConfig::default()
        };

        let quota = v1::quota::QuotaConfig {
            role: "dev".to_owned(),
            preemptible: Some(true),
            ..Default::default()
        };
        let weight = v1::WeightInfo { role: Some("prod".to_owned()), weight: 2.0 };
        for command in [
            command::Command::PutQuotas(PutQuotas { quotas: vec![quota] }),
            command::Command::PutWeights(PutWeights { weights: vec![weight] }),
        ] {
            self.commit(&Command { command: Some(command) });
        }
    }

    /// Sends DEMAND if the framework has a demand. At the end of a run, the call withdraws the
    /// demand.
    pub(crate) fn state_demand(&mut self, number: usize) {
        let Framework { strategy: Strategy::Demand(cpus), role, .. } = self.frameworks[number]
        else {
            return;
        };
        let quantities = [("cpus".to_owned(), v1::value::Scalar { value: cpus.to_f64() })].into();
        let demand = Demand { quantities, preempt: Some(true), ..Demand::default() };
        let demands = if self.settling { Vec::new() } else { vec![demand] };
        let body = call::Demands { role: role.to_owned(), demands, limit_offers: None };
        self.call(number, call::Type::Demand, |call| call.demand = Some(Box::new(body)));
    }

    pub(crate) fn observe_load(&mut self, number: usize) {
        let agent = &self.agents[number];
        let running = agent.host.containers.values().filter(|container| container.is_running());
        let running = running.map(|container| &container.resources).sum();
        self.monitor.observe(&Fact::HostLoad {
            agent: number,
            total: &agent.info.resources,
            running: &running,
        });
    }

    /// Answers `Effect::SampleCpu` with random use and delays, which sometimes blame the borrowers.
    pub(crate) fn sample_cpu(&mut self, number: usize, starts: u64) {
        let agent = &mut self.agents[number];
        if agent.starts != starts {
            return;
        }

        let mut samples = BTreeMap::new();
        for (id, container) in
            agent.host.containers.iter_mut().filter(|(_, container)| container.is_running())
        {
            let CpuSample { on_cpu_ns, run_delay_ns, .. } = &mut container.cpu;
            *on_cpu_ns += agent.rng.below(1_000 * MS);
            *run_delay_ns += agent.rng.below(500 * MS);
            samples.insert(id.clone(), container.cpu);
        }
        self.agent_input(number, Input::CpuSampled(samples));
    }
}

impl Framework {
    pub(crate) fn offer_filters(&self) -> BTreeMap<String, v1::OfferFilters> {
        let Strategy::Minimum(cpus) = self.strategy else { return BTreeMap::new() };
        let quantities = [("cpus".to_owned(), v1::value::Scalar { value: cpus.to_f64() })].into();
        let minimum = v1::offer_filters::MinAllocatableResources {
            quantities: vec![v1::offer_filters::ResourceQuantities { quantities }],
        };
        let filters = v1::OfferFilters { min_allocatable_resources: Some(minimum) };
        [(self.role.to_owned(), filters)].into()
    }

    /// Returns whether the resources are enough for an offer. The master's default minimum is 0.01
    /// CPUs or 32 MB.
    pub(crate) fn would_be_offered(&self, resources: &Resources) -> bool {
        let usable = resources
            .eligible_for(self.role)
            .filter(|resource| !resource.revocable || self.strategy == Strategy::Borrow);
        match self.strategy {
            Strategy::Minimum(cpus) => usable.cpus() >= cpus,
            _ => usable.cpus().thousandths() >= 10 || usable.mem_mb().thousandths() >= 32_000,
        }
    }
}
