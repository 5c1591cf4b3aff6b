//! Reserves and destroys volumes, and launches tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mezzo_proto::v1;
use mezzo_proto::v1::offer::operation;
use mezzo_toolkit::{Demand, Mismatch, OfferPool, Placement, calls};

use super::Service;
use crate::context::Context;
use crate::definition::Sizes;
use crate::launch::{self, Blueprint};
use crate::node::{Goal, Node, Stage, Volume};
use crate::plan::{Action, Origin, Plan};
use crate::pod::{Pod, Task};
use crate::{Error, Operation};

/// Time for which the master keeps back resources that the service cannot use. A new need revives the offers.
pub(crate) const REFUSAL: Duration = Duration::from_secs(30);

/// No new volume goes to an agent whose maintenance begins within this time.
const MAINTENANCE_LEAD: Duration = Duration::from_secs(300);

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
        volume: String,
    },
}

struct Offer {
    pool: OfferPool,
    /// The ids of the volumes whose reservations are offered.
    volumes: BTreeSet<String>,
    uses: usize,
}

impl Offer {
    fn suits(&self, node: &Node, cx: &Context) -> bool {
        let has_reservation =
            node.volume.as_ref().is_some_and(|volume| self.volumes.contains(&volume.id));
        // A second hook uses unreserved resources.
        let has_pod = node.pod.is_some() && node.agent() == Some(&self.pool.agent().id);
        let is_open =
            !cx.is_draining(node) && self.pool.check_maintenance(cx.now, Duration::ZERO).is_none();
        (has_pod || (has_reservation && node.pod.is_none())) && is_open && self.uses < USES_MAX
    }
}

impl Service {
    pub(super) fn request_offers(&mut self, cx: &mut Context) {
        let is_due = |node: &Node| node.backoff.deadline().is_none_or(|end| cx.is_due(end));
        let of_nodes =
            self.nodes.values().filter(|node| node.pod.is_none() && !node.is_lost()).filter_map(
                |node| match node.goal {
                    Goal::Running if is_due(node) => Some(Need::Server { node: node.name.clone() }),
                    Goal::Maintenance if node.claim.is_none() => {
                        Some(Need::Return { node: node.name.clone() })
                    }
                    _ => None,
                },
            );
        let of_steps =
            self.steps().enumerate().filter_map(|(index, step)| match step.actions.front()? {
                Action::Reserve
                    if self
                        .nodes
                        .get(&step.node)
                        .is_some_and(|node| node.volume.is_none() && is_due(node)) =>
                {
                    Some(Need::Volume { node: step.node.clone() })
                }
                _ => Some(Need::Hook { node: step.host.clone()?, step: index }),
            });
        let of_volumes =
            self.doomed.iter().map(|volume| Need::Destruction { volume: volume.id.clone() });
        let needs = BTreeSet::from_iter(of_nodes.chain(of_steps).chain(of_volumes));
        if !needs.is_subset(&self.session.needs) {
            cx.call(calls::revive(vec![self.role()]));
        } else if needs.is_empty() && self.needs_offers() {
            cx.call(calls::suppress(vec![self.role()]));
        }
        self.session.needs = needs;
    }

    pub(crate) fn use_offers(&mut self, pools: Vec<OfferPool>, cx: &mut Context) {
        let mut offers = Vec::from_iter(pools.into_iter().map(|pool| self.receive(pool, cx)));
        let mut returned = BTreeSet::new();
        for need in self.session.needs.clone() {
            let (name, outcome) = match &need {
                Need::Server { node } => (node, self.launch_server(node, &mut offers, cx)),
                Need::Hook { node, step } => (node, self.launch_hook(node, *step, &mut offers, cx)),
                Need::Volume { node } => (node, self.place(node, &mut offers, cx)),
                Need::Return { node }
                    if offers.iter().any(|offer| offer.suits(&self.nodes[node], cx)) =>
                {
                    returned.insert(node.clone());
                    continue;
                }
                Need::Return { .. } | Need::Destruction { .. } => continue,
            };
            if let (Err(error), Some(node)) = (outcome, self.nodes.get_mut(name)) {
                node.message = error.to_string();
            }
        }
        returned.retain(|name| {
            !self.steps().any(|step| {
                step.node == *name && step.is_open() && step.operation == Some(Operation::Start)
            })
        });
        self.plan_operation(Origin::Maintenance, Operation::Start, false, |node| {
            returned.contains(&node.name)
        });
        offers.into_iter().for_each(|offer| self.answer(offer, cx));
    }

    /// Destroys the doomed volumes in an offer, and frees the reservations that no node needs.
    fn receive(&mut self, mut pool: OfferPool, cx: &Context) -> Offer {
        let volumes = pool.owners(&cx.owner("").framework);
        for id in &volumes {
            if self.doomed.iter().any(|volume| volume.id == *id) {
                pool.release(&cx.owner(id));
            } else if !self
                .nodes
                .values()
                .flat_map(|node| &node.volume)
                .any(|volume| volume.id == *id)
                && self.owns(id)
            {
                pool.unreserve(&cx.owner(id));
            }
        }
        // An agent that leaves the cluster and joins again keeps its volumes, but gets a new id.
        let idle = self
            .nodes
            .values_mut()
            .filter(|node| node.pod.is_none())
            .flat_map(|node| &mut node.volume);
        for volume in idle.chain(&mut self.doomed).filter(|volume| volumes.contains(&volume.id)) {
            volume.agent.clone_from(pool.agent());
        }
        Offer { pool, volumes, uses: 0 }
    }

    /// Tells this service's volumes from those of a service whose role is a parent of this service's role.
    fn owns(&self, volume: &str) -> bool {
        volume.get(8..) == self.definition.id.get(8..)
    }

    fn answer(&self, offer: Offer, cx: &mut Context) {
        let id = offer.pool.id().to_proto();
        let mut operations = offer.pool.into_operations();
        for operation in &mut operations {
            let created = operation.create.as_ref().map(|create| ("create", &create.volumes));
            let destroyed = operation.destroy.as_ref().map(|destroy| ("destroy", &destroy.volumes));
            operation.id = created.or(destroyed).and_then(|(verb, volumes)| {
                let (volume, _) =
                    volumes.first()?.disk.as_ref()?.persistence.as_ref()?.id.split_once('#')?;
                Some(self.operation_id(verb, volume))
            });
        }
        cx.call(calls::answer(
            id,
            operations,
            if offer.uses > 0 { Duration::ZERO } else { REFUSAL },
        ));
    }

    pub(super) fn operation_id(&self, verb: &str, volume: &str) -> v1::OperationId {
        v1::OperationId { value: format!("{}.{verb}.{volume}", self.name()) }
    }

    /// Reserves a new volume on the least crowded agent.
    fn place(&mut self, name: &str, offers: &mut [Offer], cx: &Context) -> Result<(), Error> {
        let (definition, mut node) = (&self.definition, self.nodes[name].clone());
        let sizes = definition.sizes(&node, &definition.focus(&self.scope(&cx.services), &node))?;
        let mut placement = Placement::new(definition.constraints(&node)?);
        self.of_type(&node.kind)
            .flat_map(|peer| &peer.volume)
            .for_each(|volume| placement.add(&volume.agent));
        offers.sort_by_cached_key(|offer| {
            let agent = offer.pool.agent();
            let neighbours =
                self.nodes.values().filter(|other| other.agent() == Some(&agent.id)).count();
            (
                node.retired.iter().any(|old| old.agent.id == agent.id),
                placement.crowding(agent),
                neighbours,
            )
        });
        let id = format!("{:08x}{}", self.serial + 1, &definition.id[8..]);
        let all_nodes =
            cx.services.values().chain([&*self]).flat_map(|service| service.nodes.values());
        let taken = BTreeSet::from_iter(all_nodes.flat_map(|node| node.ports.values().copied()));
        for offer in offers.iter_mut().filter(|offer| offer.uses < USES_MAX) {
            let agent = offer.pool.agent().as_ref().clone();
            let ports = if node.ports.is_empty() {
                choose_ports(&sizes, &offer.pool, &taken)
            } else {
                node.ports.clone()
            };
            let mut mismatches =
                placement.check(&agent, definition.count(definition.type_of(&node)) as u32);
            mismatches.extend(offer.pool.check_maintenance(cx.now, MAINTENANCE_LEAD));
            let (needed, offered) = (sizes.ports.len() as u64, ports.len() as u64);
            mismatches.extend((offered < needed).then_some(Mismatch::Ports { needed, offered }));
            if mismatches.is_empty() {
                let demand = launch::reservation(
                    launch::pod_demand(self.role(), &sizes, ports.values().copied()),
                    &sizes,
                );
                mismatches = offer.pool.reserve(&demand, &cx.owner(&id)).err().unwrap_or_default();
            }
            if mismatches.is_empty() {
                (node.volume, node.ports) =
                    (Some(Volume { id, agent, stage: Stage::Requested, is_lost: false }), ports);
                node.rejections.clear();
                offer.uses += 1;
                self.serial += 1;
                break;
            }
            node.rejections.record(&agent, mismatches);
        }
        self.nodes.insert(name.to_owned(), node);
        Ok(())
    }

    fn launch_server(
        &mut self,
        name: &str,
        offers: &mut [Offer],
        cx: &Context,
    ) -> Result<(), Error> {
        let node = &self.nodes[name];
        let Some(offer) = offers.iter_mut().find(|offer| offer.suits(node, cx)) else {
            return Ok(());
        };
        let (sizes, setup) =
            self.render(node, &self.definition.focus(&self.scope(&cx.services), node), cx)?;
        let group = launch::servers(node, self.definition.type_of(node), &sizes, &setup);
        self.launch(name, &sizes, group, offer, cx);
        Ok(())
    }

    fn launch_hook(
        &mut self,
        name: &str,
        index: usize,
        offers: &mut [Offer],
        cx: &Context,
    ) -> Result<(), Error> {
        let node = &self.nodes[name];
        let found = self
            .plans
            .iter()
            .flat_map(|plan| plan.steps().map(|step| (&plan.header, step, step.invocation())))
            .nth(index);
        let Some((plan, step, Some(invocation))) = found else { return Ok(()) };
        let Some(offer) = offers.iter_mut().find(|offer| offer.suits(node, cx)) else {
            return Ok(());
        };
        let hook = self.hook_blueprint(invocation, plan, step, node, cx);
        let launched = hook.map(|(sizes, hook)| self.launch(name, &sizes, vec![hook], offer, cx));
        if let Some(step) = self.plans.iter_mut().flat_map(Plan::steps_mut).nth(index) {
            step.attempt = launched.inspect_err(|error| step.fail(error.to_string()))?;
        }
        Ok(())
    }

    /// Launches a group in the node's pod, or in a new pod. Returns the id of the first task if the group fits.
    fn launch(
        &mut self,
        name: &str,
        sizes: &Sizes,
        group: Vec<Blueprint>,
        offer: &mut Offer,
        cx: &Context,
    ) -> Option<String> {
        let (service, role) = (self.name().to_owned(), self.role());
        let suffix = format!("{}-{}", &self.definition.id[..8], self.serial + 1);
        let node = self.nodes.get_mut(name)?;
        let (mut pool, owner) = (offer.pool.clone(), cx.owner(&node.volume.as_ref()?.id));
        let mut take = |demand: Demand| {
            let taken = pool.take_reserved(&Demand { role: role.clone(), ..demand }, &owner);
            Some(
                taken
                    .map_err(|mismatches| node.rejections.record(pool.agent(), mismatches))
                    .ok()?
                    .resources
                    .to_proto(),
            )
        };
        let mut pod = node.pod.clone().or_else(|| {
            let executor = v1::ExecutorInfo {
                r#type: Some(v1::executor_info::Type::Default as i32),
                executor_id: v1::ExecutorId { value: format!("{service}.{name}.pod.{suffix}") },
                framework_id: cx.framework_ids.as_ref().map(|[_, current]| current.to_proto()),
                resources: take(launch::pod_demand(
                    role.clone(),
                    sizes,
                    node.ports.values().copied(),
                ))?,
                ..Default::default()
            };
            Some(Pod { executor, fingerprint: node.fingerprint, ..Pod::default() })
        })?;
        let mut tasks = Vec::new();
        for Blueprint { role, demand, info } in group {
            let name = format!("{service}.{}", info.name);
            let task_id = v1::TaskId { value: format!("{name}.{suffix}") };
            pod.tasks.insert(task_id.value.clone(), Task::launched(role));
            tasks.push(v1::TaskInfo {
                name,
                task_id,
                agent_id: offer.pool.agent().id.to_proto(),
                resources: take(demand)?,
                ..info
            });
        }
        let first = tasks.first().map(|task| task.task_id.value.clone());
        pool.launch_group(operation::LaunchGroup {
            executor: pod.executor.clone(),
            task_group: v1::TaskGroupInfo { tasks },
        });
        (offer.pool, offer.uses, node.pod) = (pool, offer.uses + 1, Some(pod));
        node.rejections.clear();
        self.serial += 1;
        first
    }
}

/// A replacement needs the same ports on another agent. So this prefers ports that no other node has `taken`, and
/// begins with the highest port, whereas other frameworks begin with the lowest.
fn choose_ports(sizes: &Sizes, pool: &OfferPool, taken: &BTreeSet<u16>) -> BTreeMap<String, u16> {
    let ranges = Vec::from_iter(
        pool.remaining()
            .filter(|resource| resource.reservation_role() != Some(pool.role()))
            .ports()
            .iter(),
    );
    let free = ranges
        .iter()
        .rev()
        .flat_map(|(first, last)| (*first..=u64::from(u16::MAX).min(*last)).rev())
        .map(|port| port as u16);
    let free = free.filter(|port| !sizes.ports.values().any(|fixed| *fixed == Some(*port)));
    let mut free = free
        .clone()
        .filter(|port| !taken.contains(port))
        .chain(free.filter(|port| taken.contains(port)));
    sizes
        .ports
        .iter()
        .filter_map(|(name, fixed)| Some((name.clone(), fixed.or_else(|| free.next())?)))
        .collect()
}
