//! The launches that a trial places: one instance, or all instances of a new set.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use mezzo_apps_model::{App, PathId};
use mezzo_apps_volumes::Volumes;
use mezzo_toolkit::{AgentProfile, Demand};
use mezzo_types::{AgentId, Quantities, Ranges, Resource, ResourceName, Resources, Scalar, Value};

use super::PlannedApp;
use crate::plan::CarryOver;
use crate::reservation_id::InstanceEngine;
use crate::rooms::{RoomId, Size, without_room};
use crate::sets::{Creation, VolumeSet};
use crate::{Instance, Listing};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StepKind {
    /// A replacement that may use the resources of its old instance.
    StopFirst,
    /// The first instances of their indexes.
    Add,
    /// A replacement that needs resources beside its old instance.
    StartFirst,
    /// The run of a job, whose resources are free again afterwards.
    Run,
    /// The run of a job that the deployment does not start. It needs no room now.
    Later,
}

/// The resources that a step frees.
pub(super) struct Holding {
    pub agent: AgentId,
    pub resources: Resources,
}

pub(super) struct Step<'a> {
    /// The app that answers for the step as a whole.
    pub app: &'a Arc<App>,
    pub kind: StepKind,
    /// True if the step takes its resources only after the runs. A room never waits for a run.
    awaits_run: bool,
    /// The instances that need the same agent.
    pub instances: Vec<(&'a Arc<App>, Demand)>,
    /// The agent of the instances' volumes.
    pub volume_agent: Option<&'a AgentProfile>,
    pub creation: Option<Creation<'a>>,
    pub old: Option<Holding>,
}

impl<'a> Step<'a> {
    pub fn all(
        services: &'a [PlannedApp<'a>],
        sets: &'a [VolumeSet],
        carry_over: &'a CarryOver,
        listing: &Listing,
        engine: &'a InstanceEngine,
        volumes: &'a Volumes,
    ) -> Vec<Step<'a>> {
        let mut steps = Vec::new();
        for service in services.iter().filter(|service| !service.app.has_mounts()) {
            for position in 0..service.missing {
                steps.push(Step::of_instance(service, service.outdated.get(position).copied()));
            }
        }

        let by_id = BTreeMap::from_iter(services.iter().map(|service| (&service.app.id, service)));
        let is_tried = |app: &App| by_id.get(&app.id).is_some_and(|service| service.is_tried());
        // While a name has contested volumes, the set's agent is unknown.
        for set in sets.iter().filter(|set| set.doubt(volumes).is_none()) {
            let mut carried = carry_over.volumes.iter();
            let carried = carried.find(|volume| set.volumes.contains(volume.key()));
            let creation = match carried {
                Some(_) => None,
                None => Creation::for_members(set, is_tried, volumes),
            };

            let Some(volume_agent) =
                set.volume_agent(volumes).or(carried.map(|volume| volume.agent()))
            else {
                steps.extend(creation.map(|creation| Step::of_new_set(set, creation, &by_id)));
                continue;
            };
            steps.extend(creation.map(|creation| Step::of_new_volumes(creation, volume_agent)));

            for (app, index) in &set.members {
                if let Some(service) = by_id.get(&app.id)
                    && service.is_tried()
                    && service.staying.iter().all(|instance| instance.index != *index)
                {
                    steps.push(Step::beside_volumes(
                        service,
                        *index,
                        volume_agent,
                        listing,
                        engine,
                    ));
                }
            }
        }
        steps
    }

    fn of_instance(service: &PlannedApp<'a>, old: Option<&Instance>) -> Step<'a> {
        let app = service.app;
        let kind = match old {
            _ if service.runs_later() => StepKind::Later,
            _ if app.mezzo.job.is_some() => StepKind::Run,
            Some(old) if service.starts_before_stop_of(old) => StepKind::StartFirst,
            Some(_) => StepKind::StopFirst,
            None => StepKind::Add,
        };
        let old = old.map(|old| Holding {
            agent: old.agent.id.clone(),
            resources: resources_of(&old.demand(), old),
        });
        Step {
            app,
            kind,
            awaits_run: service.awaits_run && kind != StepKind::Run,
            instances: vec![(app, app.demand())],
            volume_agent: None,
            creation: None,
            old,
        }
    }

    /// Returns the step of an instance that has volumes. Its share of the room counts as free.
    fn beside_volumes(
        service: &PlannedApp<'a>,
        index: u32,
        volume_agent: &'a AgentProfile,
        listing: &Listing,
        engine: &InstanceEngine,
    ) -> Step<'a> {
        let mut outdated = service.outdated.iter().copied();
        let old = outdated.find(|old| old.index == index && old.agent.id == volume_agent.id);
        let ports: &[u16] = old.map_or(&[], |old| &old.task.ports);
        let mut held = old.map(Instance::demand).unwrap_or_default();

        if let Some(stored) = service.old.filter(|stored| has_share(stored, index))
            && let Some(agent) = listing.agent(&volume_agent.id)
        {
            let room = engine.labels(&(&RoomId::of(stored)).into());
            let idle = Size::of_resources(&agent.free.filter(|resource| room.owns(resource)));
            let used = Size::of(&held);
            let share = (used + idle.min(Size::of(&stored.demand()) - used)).demand(&held.role);
            held = Demand { cpus: share.cpus, mem_mb: share.mem_mb, ..held };
        }

        let starts_first = old.is_some_and(|old| service.starts_before_stop_of(old));
        Step {
            app: service.app,
            kind: if starts_first { StepKind::StartFirst } else { StepKind::StopFirst },
            awaits_run: false,
            instances: vec![(service.app, service.app.demand())],
            volume_agent: Some(volume_agent),
            creation: None,
            old: Some(Holding {
                agent: volume_agent.id.clone(),
                resources: resources(&held, ports),
            }),
        }
    }

    fn of_new_volumes(creation: Creation<'a>, volume_agent: &'a AgentProfile) -> Step<'a> {
        let app = creation.app;
        let demand = Demand { disk_mb: disk_mb(&creation), ..Size::default().demand(&app.role) };
        Step {
            app,
            kind: StepKind::Add,
            awaits_run: false,
            instances: vec![(app, demand)],
            volume_agent: Some(volume_agent),
            creation: Some(creation),
            old: None,
        }
    }

    /// Returns the step of a set without an agent. The largest instance asks for the volumes and
    /// for the whole room, so that a shortage names the sum.
    fn of_new_set(
        set: &'a VolumeSet,
        creation: Creation<'a>,
        services: &BTreeMap<&PathId, &PlannedApp>,
    ) -> Step<'a> {
        let mut instances = Vec::from_iter(set.members.iter().map(|(app, _)| (app, app.demand())));
        instances.sort_by_key(|(_, demand)| Reverse(demand.mem_mb));
        for (_, demand) in &mut instances {
            *demand = without_room(std::mem::take(demand));
        }
        if let Some((_, largest)) = instances.first_mut() {
            let room = creation.demand();
            largest.cpus = room.cpus;
            largest.mem_mb = room.mem_mb;
            largest.disk_mb = largest.disk_mb.saturating_add(disk_mb(&creation));
        }

        // The room is reserved before an old instance stops, so only its ports and GPUs return.
        let members = Vec::from_iter(set.apps().filter_map(|app| services.get(&app.id)));
        let mut outdated = members.iter().flat_map(|service| service.outdated.iter().copied());
        let old = outdated.next().map(|first| {
            let neighbours = outdated.filter(|old| old.agent.id == first.agent.id);
            let held = neighbours.chain([first]);
            let resources = held.map(|old| resources_of(&without_room(old.demand()), old));
            Holding { agent: first.agent.id.clone(), resources: resources.sum() }
        });

        let runs_now = members.iter().any(|service| service.is_tried() && !service.runs_later());
        let kind = if runs_now { StepKind::Add } else { StepKind::Later };
        Step {
            app: creation.app,
            kind,
            awaits_run: false,
            instances,
            volume_agent: None,
            creation: Some(creation),
            old,
        }
    }

    /// Returns a key that is equal for the steps that need the same resources on the same agents.
    pub fn likeness(&self) -> (PathId, Option<AgentId>, bool) {
        (
            self.app.id.clone(),
            self.volume_agent.map(|volume_agent| volume_agent.id.clone()),
            self.creation.is_some(),
        )
    }

    /// Returns a key that puts the steps with the fewest choices first, and then the largest. The
    /// largest replacement that starts first comes last, because it may meet the least room. The
    /// runs follow, and then the apps that wait for them.
    pub fn urgency(&self) -> impl Ord + use<> {
        let is_unconstrained = self.instances.iter().all(|(app, _)| app.constraints.is_empty());
        let mem_mb = self.quantities().get(&ResourceName::MEM);
        let size = ((self.kind == StepKind::StartFirst).then_some(mem_mb), Reverse(mem_mb));
        let phase = (self.awaits_run, self.volume_agent.is_none(), self.kind);
        (phase, is_unconstrained, self.creation.is_none(), size)
    }

    pub fn quantities(&self) -> Quantities {
        let mut sum = Quantities::new();
        for (_, demand) in &self.instances {
            sum.add_all(&demand.quantities());
        }
        sum
    }
}

/// Returns whether the room of a stored app has a share for this index.
fn has_share(stored: &App, index: u32) -> bool {
    stored.has_mounts() && index < stored.index_count().max(1)
}

fn disk_mb(creation: &Creation) -> Scalar {
    creation.demand().quantities().get(&ResourceName::DISK)
}

/// Returns the scalars of `demand`, and the ports of an instance's task.
pub(super) fn resources_of(demand: &Demand, instance: &Instance) -> Resources {
    resources(demand, &instance.task.ports)
}

fn resources(demand: &Demand, ports: &[u16]) -> Resources {
    let mut resources = Resources::new();
    for (name, amount) in demand.quantities().iter() {
        if *name != ResourceName::PORTS {
            resources.insert(Resource::new(name, Value::Scalar(amount)));
        }
    }
    for port in ports {
        let range = Ranges::single((*port).into());
        resources.insert(Resource::new(ResourceName::PORTS, Value::Ranges(range)));
    }
    resources
}
