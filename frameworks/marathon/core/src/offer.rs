//! An offer from its arrival to its answer, which follows within the same input.

use std::sync::Arc;
use std::time::Duration;

use mezzo_proto::v1;
use mezzo_toolkit::{AgentProfile, Allocation, Demand, Mismatch, OfferPool, Owner};
use mezzo_types::FrameworkId;

use crate::context::Context;
use crate::{InstanceId, calls};

/// Limits that keep an ACCEPT within the master's limits. The rest of a full offer is offered again at once.
const LAUNCHES_MAX: usize = 1000;
const LAUNCH_BYTES_MAX: usize = 2 << 20;
const RESERVATIONS_MAX: usize = 16;
/// Time for which the master keeps back resources that no app can use. Any new need revives the offers.
const REFUSAL: Duration = Duration::from_secs(30);

pub(crate) struct Offer {
    message: Arc<v1::Offer>,
    pool: OfferPool,
    /// The framework id in the labels of reservations.
    framework: FrameworkId,
    owners: Vec<InstanceId>,
    launches: usize,
    launch_bytes: usize,
    /// Number of instances whose volumes are used or destroyed.
    reservations: usize,
}

impl Offer {
    /// Reads an offer, and destroys the released volumes in it.
    pub fn receive(message: v1::Offer, framework: FrameworkId, cx: &mut Context) -> Offer {
        let pool = OfferPool::new(&message);
        let owners = pool.owners(&framework);
        let mut owners = Vec::from_iter(owners.iter().filter_map(|owner| InstanceId::parse(owner)));
        cx.releases.observe(cx.now, &pool, &owners, &mut cx.store, &mut cx.roles);
        let released = Vec::from_iter(
            owners.extract_if(.., |id| cx.releases.contains(id)).take(RESERVATIONS_MAX),
        );
        let (message, reservations) = (Arc::new(message), released.len());
        let mut offer =
            Offer { message, pool, framework, owners, launches: 0, launch_bytes: 0, reservations };
        for id in released {
            offer.pool.release(&offer.owner(&id, cx));
        }
        offer
    }

    pub fn message(&self) -> &Arc<v1::Offer> {
        &self.message
    }

    pub fn agent(&self) -> &Arc<AgentProfile> {
        self.pool.agent()
    }

    pub fn role(&self) -> &str {
        self.pool.role()
    }

    /// Returns the instances that have reservations in the offer.
    pub fn owners(&self) -> &[InstanceId] {
        &self.owners
    }

    pub fn launches(&self) -> usize {
        self.launches
    }

    pub fn is_full(&self) -> bool {
        self.launches >= LAUNCHES_MAX
            || self.launch_bytes >= LAUNCH_BYTES_MAX
            || self.reservations >= RESERVATIONS_MAX
    }

    pub fn check_maintenance(&self, cx: &Context) -> Option<Mismatch> {
        self.pool.check_maintenance(cx.now, cx.config.maintenance_lead)
    }

    /// Takes the resources for a task. Creates missing volumes only if `may_create` is true.
    pub fn take(
        &mut self,
        demand: &Demand,
        id: &InstanceId,
        may_create: bool,
        cx: &Context,
    ) -> Result<Allocation, Vec<Mismatch>> {
        if demand.volumes.is_empty() {
            return self.pool.take(demand);
        }
        let take = if may_create { OfferPool::reserve } else { OfferPool::take_reserved };
        let owner = self.owner(id, cx);
        take(&mut self.pool, demand, &owner).inspect(|_| self.reservations += 1)
    }

    pub fn launch(&mut self, task: v1::TaskInfo) {
        self.launches += 1;
        self.launch_bytes += prost::Message::encoded_len(&task);
        self.pool.launch(task);
    }

    pub fn launch_group(&mut self, group: v1::offer::operation::LaunchGroup) {
        self.launches += group.task_group.tasks.len();
        self.launch_bytes += prost::Message::encoded_len(&group);
        self.pool.launch_group(group);
    }

    pub fn answer(self, cx: &mut Context) {
        let refuse = if self.launches > 0 { Duration::ZERO } else { REFUSAL };
        cx.call(calls::answer(self.message.id.clone(), self.pool.into_operations(), refuse));
    }

    fn owner(&self, id: &InstanceId, cx: &Context) -> Owner {
        let framework = self.framework.clone();
        Owner { framework, instance: id.to_string(), principal: cx.config.principal.clone() }
    }
}
