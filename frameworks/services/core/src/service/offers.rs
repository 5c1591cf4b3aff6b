//! Asks for offers, and divides them among the service's needs.

use std::collections::BTreeSet;
use std::time::Duration;

use mezzo_instances::Deletion;
use mezzo_proto::v1;
use mezzo_toolkit::{OfferPool, calls};

use super::Service;
use super::sizing::offered_volume_mb;
use crate::Operation;
use crate::action::Action;
use crate::context::Context;
use crate::ids::{OperationId, VolumeId, VolumeOperation};
use crate::node::{Goal, Node, Volume};
use crate::plan::{Origin, Shortage, Step};
use crate::ports::unreserved_ports;

/// Time for which the master keeps back resources that the service cannot use. A new need revives
/// the offers.
pub(crate) const REFUSAL: Duration = Duration::from_secs(30);

/// Number of reservations and launches that keeps an ACCEPT within the master's limits.
const USES_MAX: usize = 4;

/// A reason to ask for offers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Need {
    Server {
        node: String,
    },
    /// `step` counts the steps of all plans.
    Hook {
        node: String,
        step: usize,
    },
    Volume {
        node: String,
    },
    /// The offer of a node's volume shows that the maintenance is over.
    Return {
        node: String,
    },
    Destruction {
        volume: VolumeId,
    },
    Room {
        node: String,
    },
    Surplus {
        node: String,
    },
    /// Offers describe the agents of the tasks that a backup lacks.
    Inventory,
}

impl Need {
    pub(super) fn node(&self) -> Option<&String> {
        match self {
            Need::Server { node }
            | Need::Hook { node, .. }
            | Need::Volume { node }
            | Need::Room { node }
            | Need::Surplus { node }
            | Need::Return { node } => Some(node),
            Need::Destruction { .. } | Need::Inventory => None,
        }
    }
}

pub(super) struct Offer {
    pub pool: OfferPool,
    /// The volumes whose reservations are offered.
    volumes: BTreeSet<VolumeId>,
    uses: usize,
}

impl Offer {
    pub fn has_capacity(&self) -> bool {
        self.uses < USES_MAX
    }

    pub fn has_reservation(&self, volume: VolumeId) -> bool {
        self.volumes.contains(&volume)
    }

    /// Continues with a copy of the pool that has one more reservation or launch.
    pub fn commit(&mut self, pool: OfferPool) {
        self.pool = pool;
        self.uses += 1;
    }

    /// Returns whether the offer can start a task of the node.
    pub fn suits(&self, node: &Node, cx: &Context) -> bool {
        let Some(volume) = &node.volume else { return false };
        let is_for_node = match node.pod {
            // A second hook uses unreserved resources.
            Some(_) => volume.agent.id == self.pool.agent().id,
            None => self.has_reservation(volume.id),
        };
        is_for_node
            && self.has_capacity()
            && !cx.is_draining(node)
            && self.pool.check_maintenance(cx.now, Duration::ZERO).is_none()
    }
}

impl Service {
    pub(super) fn request_offers(&mut self, cx: &mut Context) {
        let mut needs = self.needs(cx);
        self.drop_blocked_needs(&mut needs, cx);
        let demands = &mut cx.engine.demands;
        match (self.needs_offers(), !needs.is_empty()) {
            (false, true) => demands.add_waiter(&self.role()),
            (true, false) => demands.remove_waiter(&self.role()),
            _ if !needs.is_subset(&self.session.needs) => demands.revive(&self.role()),
            _ => {}
        }

        for node in self.nodes.values_mut().filter(|node| node.pod.is_some()) {
            if !needs.iter().any(|need| need.node() == Some(&node.name)) {
                node.rejections.clear();
            }
        }

        // Demands need rendered sizes, which are too expensive for each input.
        if needs != self.session.needs || self.session.demanded != self.demand_inputs(cx) {
            self.pass_deletions(&needs, cx);
            self.session.needs = needs;
            self.session.demanded = self.demand_inputs(cx);
            self.state_demands(cx);
        }
    }

    /// Gives the engine the deletions among the new `needs`, and ends the other deletions.
    fn pass_deletions(&self, needs: &BTreeSet<Need>, cx: &mut Context) {
        for need in self.session.needs.difference(needs) {
            if let Need::Destruction { volume } = need {
                cx.engine.end_deletion(volume);
            }
        }

        for Volume { id, agent, .. } in &self.doomed {
            if needs.contains(&Need::Destruction { volume: *id })
                && cx.engine.deletion(id).is_none()
            {
                let agent = agent.id.clone();
                cx.engine.delete(*id, Deletion { owner: self.owner(), role: self.role(), agent });
            }
        }
    }

    fn needs(&self, cx: &Context) -> BTreeSet<Need> {
        if self.is_held() {
            return BTreeSet::from([Need::Inventory]);
        }

        let mut needs = BTreeSet::new();
        for node in self.nodes.values() {
            needs.extend(need_of_node(node, cx));
            // A node that keeps crashing gets the newest release without a step, but only with room
            // for that release.
            let lacks_room = node.room != Some(self.releases.newest);
            if node.goal == Goal::Running && lacks_room && self.may_advance(node) {
                needs.insert(Need::Room { node: node.name.clone() });
            }
            if self.can_free_surplus(node) {
                needs.insert(Need::Surplus { node: node.name.clone() });
            }
        }

        for (index, step) in self.steps().enumerate() {
            needs.extend(self.need_of_step(step, index, cx));
        }
        for volume in &self.doomed {
            needs.insert(Need::Destruction { volume: volume.id });
        }
        needs
    }

    fn need_of_step(&self, step: &Step, index: usize, cx: &Context) -> Option<Need> {
        if let Some(host) = &step.host {
            return Some(Need::Hook { node: host.clone(), step: index });
        }

        let node = self.nodes.get(&step.node)?;
        if step.shortage == Some(Shortage::Room) && node.room != Some(self.releases.newest) {
            return Some(Need::Room { node: node.name.clone() });
        }

        let needs_volume = match (step.shortage, step.actions.front()) {
            (Some(Shortage::Replacement), _) => {
                node.lacks_replacement() && node.replacement.is_none()
            }
            (None, Some(Action::Reserve)) => node.volume.is_none(),
            _ => false,
        };
        (needs_volume && is_due(node, cx)).then(|| Need::Volume { node: node.name.clone() })
    }

    pub(crate) fn use_offers(&mut self, pools: Vec<OfferPool>, cx: &mut Context) {
        let mut offers = Vec::from_iter(pools.into_iter().map(|pool| self.receive(pool, cx)));
        let mut returned = BTreeSet::new();
        for need in self.session.needs.clone() {
            let (name, outcome) = match &need {
                Need::Server { node } => (node, self.launch_server(node, &mut offers, cx)),
                Need::Hook { node, step } => (node, self.launch_hook(node, *step, &mut offers, cx)),
                Need::Volume { node } => (node, self.reserve_volume(node, &mut offers, cx)),
                Need::Room { node } => (node, self.reserve_room(node, &mut offers, cx)),
                Need::Surplus { node } => (node, self.free_surplus(node, &mut offers, cx)),
                Need::Return { node } => {
                    if offers.iter().any(|offer| offer.suits(&self.nodes[node], cx)) {
                        returned.insert(node.clone());
                    }
                    continue;
                }
                Need::Destruction { .. } | Need::Inventory => continue,
            };
            if let Err(error) = outcome
                && let Some(node) = self.nodes.get_mut(name)
            {
                node.message = error.to_string();
            }
        }

        returned.retain(|name| !self.has_open_step(name, Operation::Start));
        self.plan_operation(Origin::Maintenance, Operation::Start, false, |node| {
            returned.contains(&node.name)
        });

        for offer in offers {
            self.answer(offer, cx);
        }
    }

    /// Destroys the doomed volumes in an offer, and frees the reservations that no node needs.
    fn receive(&mut self, mut pool: OfferPool, cx: &mut Context) -> Offer {
        let volumes = BTreeSet::from_iter(cx.engine.reservations_in(&pool));
        for id in cx.engine.observe_deletions(cx.now, &pool) {
            if cx.engine.deletion(&id).is_none() {
                self.doomed.retain(|volume| volume.id != id);
            }
        }
        cx.engine.destroy_volumes(cx.now, &mut pool);

        let service = self.definition.id;
        // The offer can also have the volumes of a service whose role is a parent of this service's
        // role.
        for id in volumes.iter().filter(|id| service.owns(**id)) {
            if self.is_held() {
                self.note_agent(pool.agent(), cx);
            } else if !self.needs_reservation(*id) {
                cx.engine.reservation(&self.owner(), id).free(&mut pool);
            }
        }

        for node in self.nodes.values_mut() {
            if node.volume.as_ref().is_some_and(|volume| volumes.contains(&volume.id)) {
                node.volume_mb = offered_volume_mb(node, &pool).or(node.volume_mb);
            }
            if node.is_blank() && node.agent() == Some(&pool.agent().id) {
                node.free_ports = unreserved_ports(&pool);
            }
        }

        // An agent that leaves the cluster and joins again keeps its volumes, but gets a new id.
        let idle_nodes = self.nodes.values_mut().filter(|node| node.pod.is_none());
        for volume in idle_nodes.flat_map(|node| &mut node.volume).chain(&mut self.doomed) {
            if volumes.contains(&volume.id) {
                volume.agent.clone_from(pool.agent());
            }
        }
        Offer { pool, volumes, uses: 0 }
    }

    fn needs_reservation(&self, id: VolumeId) -> bool {
        let is_retired = |node: &Node| node.retired.iter().any(|volume| volume.id == id);
        self.nodes.values().any(|node| node.has_volume(id))
            || (self.is_newer_than_backup(id) && !self.nodes.values().any(is_retired))
    }

    fn answer(&self, offer: Offer, cx: &mut Context) {
        let id = offer.pool.id().to_proto();
        let refusal = if offer.uses > 0 { Duration::ZERO } else { REFUSAL };
        let mut operations = offer.pool.into_operations();
        for operation in &mut operations {
            operation.id = self.operation_id(operation).map(OperationId::to_proto);
        }
        cx.call(calls::answer(id, operations, refusal));
    }

    /// Returns an id for the operations whose results the service needs.
    fn operation_id(&self, operation: &v1::offer::Operation) -> Option<OperationId<'_>> {
        let (operation, volumes) = match (&operation.create, &operation.destroy) {
            (Some(create), _) => (VolumeOperation::Create, &create.volumes),
            (_, Some(destroy)) => (VolumeOperation::Destroy, &destroy.volumes),
            _ => return None,
        };
        let volume = VolumeId::of(volumes.first()?)?;
        Some(OperationId { service: self.name(), operation, volume })
    }
}

fn need_of_node(node: &Node, cx: &Context) -> Option<Need> {
    if node.pod.is_some() || node.is_lost() {
        return None;
    }
    match node.goal {
        Goal::Running if is_due(node, cx) => Some(Need::Server { node: node.name.clone() }),
        Goal::Maintenance if node.claim.is_none() => Some(Need::Return { node: node.name.clone() }),
        _ => None,
    }
}

fn is_due(node: &Node, cx: &Context) -> bool {
    node.backoff.deadline().is_none_or(|end| cx.is_due(end))
}
