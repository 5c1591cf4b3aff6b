//! The offers that a workload waits for, in the terms of the call DEMAND.
//!
//! The master chooses offers, rescinds offers and evicts tasks for these demands, so they must
//! follow the checks in `launch`.
//!
//! An app asks for one offer for each waiting instance, and for 7 to 32 more to choose from. With
//! `GROUP_BY`, or on more than 32 agents, a second demand asks for agents outside its most crowded
//! groups or agents. An app gets all agents that fit if it runs on every agent, or if it has
//! `GROUP_BY` and several instances wait.
//!
//! A role gets all free agents while it has more than 32 demands, or while no demand describes the
//! need of one of its apps. That covers a rebalancing, a volume driver, a new volume on a
//! particular kind of disk, a set without an agent, and an app that needs no resources.
//!
//! With `--preempt`, an instance evicts no task if the master cannot check that the instance would
//! then start:
//!
//! - It needs a new volume on a PATH or MOUNT disk, or more than 64 fixed ports.
//! - A constraint compares an attribute with a number, or excludes more than 30 values or more than
//!   1,024 agents.
//! - Starts of the app have failed twice on that agent within ten minutes.

use mezzo_apps_model::App;
use mezzo_apps_volumes::{VolumeCreation, Volumes};
use mezzo_proto::v1::scheduler;
use mezzo_toolkit::{Demand, Mismatch, Placement, Rejections, Statement};
use mezzo_types::AgentId;

use super::Workload;
use super::places::{additional_room, check_relaunch, kept_places};
use super::target::{Mark, WorkloadKind};
use crate::built_images::ImageView;
use crate::cluster::Cluster;
use crate::last_restore::LastRestore;
use crate::queue::Need;
use crate::reservation_id::InstanceEngine;
use crate::rooms::RoomId;
use crate::round::Round;
use crate::{Config, Instance};

/// Maximum number of places for which an app asks at once. A role with many demands gets all
/// offers.
pub(crate) const PLACE_DEMANDS_MAX: usize = 4;

impl Workload {
    /// Returns the demands of the next launches and reservations.
    pub fn demands(
        &self,
        need: &Need,
        rejections: &Rejections,
        round: &Round,
        cluster: &Cluster,
        volumes: &Volumes,
        images: ImageView,
    ) -> Vec<scheduler::Demand> {
        if need.app.has_mounts() {
            return self.demands_beside_volumes(&need.app, &round.config, &cluster.engine, volumes);
        }

        let mut demands = Vec::new();
        if self.wants_any_agent(need, rejections, round, &cluster.last_restore, volumes) {
            demands
                .extend(self.demands_on_any_agent(need, false, rejections, round, cluster, images));
        } else if self.kind() == WorkloadKind::PerAgent
            && self.bans(round, &cluster.last_restore, volumes).is_empty()
        {
            // The scheduler knows only the agents that it was offered. Another agent may be full,
            // or on offer to an idle framework.
            demands
                .extend(self.demands_on_any_agent(need, true, rejections, round, cluster, images));
        }
        if self.seeks_move() {
            demands.extend(self.demand_for_move(&need.app));
        }

        if need.count > 0 && self.instances.target().is_pinned() {
            for instance in self.due_instances() {
                let statement = self.relaunch_statement(instance, &need.app, cluster, volumes);
                let preempt =
                    round.config.preempt && !may_lack_volumes(instance, rejections, volumes);
                demands.extend(statement.and_then(|statement| statement.into_message(preempt)));
            }
        }

        if need.count > 0 && self.kind() == WorkloadKind::Movable {
            for (_, agent) in kept_places(&self.instances).take(PLACE_DEMANDS_MAX) {
                demands.extend(demand_on(&agent.id, &need.app.demand()));
            }
        }
        let staying = self.unplaced().filter(|instance| !instance.evacuating);
        for instance in staying.take(PLACE_DEMANDS_MAX) {
            let extra = additional_room(&need.app.demand(), instance);
            demands.extend(demand_on(&instance.agent.id, &extra));
        }

        for instance in self.misfits() {
            let Some(extra) = self.instances.target().missing_room(instance) else { continue };
            let owner = cluster.engine.labels(&(&instance.id).into());
            if let Some(statement) = Statement::of_owner(&extra, &owner, &instance.agent.id) {
                demands.extend(statement.into_message(round.config.preempt));
            }
        }
        demands
    }

    /// Asks for the agents that have the volumes of the next launches and replacements.
    fn demands_beside_volumes(
        &self,
        app: &App,
        config: &Config,
        engine: &InstanceEngine,
        volumes: &Volumes,
    ) -> Vec<scheduler::Demand> {
        let room = engine.labels(&(&RoomId::of(app)).into());
        // The room asks for all its instances at once, which may not fit although the next does.
        let may_preempt = config.preempt && self.unplaced().next().is_none();

        let slots = self.due_slots(app).chain(self.unplaced().map(Instance::slot));
        let volume_agents = slots.filter_map(|(_, index)| volumes.agent_for(app, index).ok()?);
        let demands = volume_agents.take(PLACE_DEMANDS_MAX).filter_map(|volume_agent| {
            Statement::of_owner(&app.demand(), &room, &volume_agent.id)?.into_message(may_preempt)
        });
        demands.collect()
    }

    /// Returns the number of a waiting gang's ranks that fitted into the agent's last offer.
    pub fn offered_ranks(&self, agent: &AgentId) -> u32 {
        self.gang_wait.room_on(agent)
    }

    /// Returns whether the workload may have a use for an offer that fits none of its `demands`.
    pub fn needs_all_offers(&self, need: &Need, demands: &[scheduler::Demand]) -> bool {
        // A demand cannot say which agents the constraints allow beside each other.
        let is_constrained_gang =
            need.app.gang().is_some() && !need.app.plain_constraints().is_empty();
        if demands.is_empty() || self.seeks_move() || is_constrained_gang {
            return true;
        }

        if demands.iter().all(|demand| demand.agent_id.is_some()) {
            self.kind() == WorkloadKind::PerAgent
        } else {
            // Only an offer shows that an excluded agent has gained a volume driver, a host path or
            // a setting.
            let app = &need.app;
            let excludes = demands.iter().any(|demand| !demand.excluded_agent_ids.is_empty());
            !app.demand().uses_default_disk()
                || !app.plugin_volumes().is_empty()
                || (excludes && needs_consent(app))
        }
    }

    /// Asks for the agents to which a rebalancing could move an instance, which may be on offer to
    /// an idle framework.
    fn demand_for_move(&self, app: &App) -> Option<scheduler::Demand> {
        let placement = self.instances.placement(app);
        let most = placement.agents().map(|agent| placement.instances_on(agent)).max()?;
        let mut statement = Statement::new(&app.demand())?;
        statement.constrain(&Placement::new(app.pattern_constraints()), self.desired());
        statement.exclude_agents(
            placement.agents().filter(|agent| placement.instances_on(agent) + 1 >= most),
        );
        statement.into_message(false)
    }

    /// Returns whether an instance that is not bound to an agent waits for an offer.
    pub(super) fn wants_any_agent(
        &self,
        need: &Need,
        rejections: &Rejections,
        round: &Round,
        last_restore: &LastRestore,
        volumes: &Volumes,
    ) -> bool {
        let is_wanted = match self.kind() {
            WorkloadKind::Movable | WorkloadKind::Job => need.count > 0 || need.unplaced.is_some(),
            WorkloadKind::Resident => need.count > 0 && self.needs_new_volumes(),
            WorkloadKind::PerAgent => self.desired() == 0 || self.knows_full_agent(rejections),
        };
        is_wanted && self.bans(round, last_restore, volumes).is_empty()
    }

    /// Returns whether an agent has no instance only because its offer was too small.
    fn knows_full_agent(&self, rejections: &Rejections) -> bool {
        rejections.iter().any(|(agent, rejection)| {
            self.instances.occupancy().instances_on(agent) == 0
                && rejection.mismatches.iter().any(|mismatch| {
                    matches!(
                        mismatch,
                        Mismatch::Scalar { .. } | Mismatch::Ports { .. } | Mismatch::Port(_)
                    )
                })
        })
    }

    /// Returns no demand if `only_if_exact` is set and the demand would also describe agents that
    /// the app refuses.
    fn demands_on_any_agent(
        &self,
        need: &Need,
        only_if_exact: bool,
        rejections: &Rejections,
        round: &Round,
        cluster: &Cluster,
        images: ImageView,
    ) -> Vec<scheduler::Demand> {
        let app = &need.app;
        let Some(mut statement) = Statement::new(&app.demand()) else { return Vec::new() };
        let desired = self.capacity().desired;
        statement.constrain(self.instances.placement(app), desired);
        if self.instances.target().matches(app) {
            statement.constrain(self.instances.occupancy(), desired);
        }
        statement.constrain(&Placement::new(app.pattern_constraints()), desired);

        if self.kind() == WorkloadKind::PerAgent {
            statement.exclude_agents(self.instances.occupancy().agents());
        }
        statement.exclude_agents(cluster.engine.conditions().excluded_agents(&app.task_network()));
        statement.exclude_agents(rejections.agents_without_grant());
        statement.exclude_agents(images.unsuited_agents(app));
        statement.avoid_maintenance(round.config.maintenance_lead);
        if !app.may_leave_region() {
            statement.stay_in_region();
        }
        if only_if_exact && !statement.has_exact_agents() {
            return Vec::new();
        }

        // A suspicion may be wrong, so a spare is not worth an eviction.
        let (_, launches) = self.next_launches();
        let only_spares = (1..=self.instances.count(Mark::NeedsSpare)).contains(&launches);
        let may_start = may_preempt_anywhere(app) && images.serves_all(app);
        // The room for one rank starts no gang. Its reservation evicts tasks for all ranks at once.
        let is_whole = app.gang().is_none_or(|gang| gang.size == 1);
        let preempt = round.config.preempt && !only_spares && may_start && is_whole;

        let mut demands = Vec::new();
        if self.kind() != WorkloadKind::PerAgent {
            demands.extend(statement.limit_offers(need.count, self.instances.placement(app)));
        }

        // An agent on which starts fail is still worth a try, but not an eviction. Neither is an
        // agent whose offer would be declined for a kept place, because the master remembers that.
        let mut avoided = self.failed_starts.avoided(round.now);
        avoided.extend(cluster.agents.with_foreign_places(self.id()));
        if self.kind() == WorkloadKind::Job {
            avoided.extend(cluster.agents.with_foreign_gang(self.id()));
        }
        if preempt && !avoided.is_empty() {
            demands.extend(statement.clone().into_message(false));
            statement.exclude_agents(avoided);
        }
        demands.extend(statement.into_message(preempt));
        demands
    }

    fn relaunch_statement(
        &self,
        instance: &Instance,
        app: &App,
        cluster: &Cluster,
        volumes: &Volumes,
    ) -> Option<Statement> {
        drop(check_relaunch(app, instance, cluster, volumes).ok()?);
        if !instance.is_resident() {
            let mut statement = Statement::new(&app.demand())?;
            statement.require_agent(&instance.agent.id);
            return Some(statement);
        }
        let demand = self.release_of_volumes(instance, app).map_or(app, |later| later).demand();
        let owner = cluster.engine.labels(&(&instance.id).into());
        Statement::of_owner(&demand, &owner, &instance.agent.id)
    }
}

/// Returns whether the master may choose an agent on which to evict tasks for `app`. Only offers
/// show the volume drivers, host paths and settings, so it could choose an agent that lacks them.
pub(crate) fn may_preempt_anywhere(app: &App) -> bool {
    app.plugin_volumes().is_empty() && !needs_consent(app)
}

/// Returns whether `app` has a host path or a setting that only some agents may allow.
fn needs_consent(app: &App) -> bool {
    app.required_host_paths().next().is_some() || !app.container_needs().is_empty()
}

fn demand_on(agent: &AgentId, demand: &Demand) -> Option<scheduler::Demand> {
    let mut statement = Statement::new(demand)?;
    statement.require_agent(agent);
    statement.into_message(false)
}

/// Returns whether an instance's volumes may be missing from its agent, which no eviction can
/// change.
fn may_lack_volumes(instance: &Instance, rejections: &Rejections, volumes: &Volumes) -> bool {
    let was_not_offered = rejections.iter().any(|(agent, rejection)| {
        *agent == instance.agent.id && rejection.mismatches == [Mismatch::Reservation]
    });
    instance.is_resident()
        && (was_not_offered || volumes.creation_of(&instance.id) == VolumeCreation::Requested)
}
