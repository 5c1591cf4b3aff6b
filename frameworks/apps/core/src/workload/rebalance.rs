//! Spreads an app's instances again, one move at a time.
//!
//! A move begins only with an offer that fits, and then follows the rules of a drain. Each move
//! goes from the most crowded agent to the least crowded agent, and only if that makes the
//! distribution more even.
//!
//! Each move lowers the sum of the squares of the instances per group or, within a group, per
//! agent, so the moves cannot form a cycle.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use mezzo_apps_model::api;
use mezzo_apps_volumes::Volumes;
use mezzo_types::AgentId;
use serde::{Deserialize, Serialize};

use super::Workload;
use super::launch::Template;
use super::pulls::PendingPull;
use super::target::{Mark, WorkloadKind, active, is_active};
use crate::cluster::Cluster;
use crate::offer::Offer;
use crate::reservation_id::InstanceEngine;
use crate::round::Round;
use crate::timers::AppTimer;
use crate::words::counted;
use crate::{Immovable, Instance, InstanceId};

/// Time without a useful offer after which the rebalancing ends. The master offers free resources
/// within milliseconds.
const OFFER_WAIT: Duration = Duration::from_secs(3);
/// Time for a move of an app that has no `progressDeadline`.
const DEFAULT_DEADLINE: Duration = Duration::from_secs(600);

/// The running or the last rebalancing.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Rebalancing {
    moved: u32,
    current: Option<Move>,
    has_ended: bool,
    /// The reason why the instances are less evenly spread than they could be.
    problem: Option<String>,
    /// The duration with which the timer was started.
    #[serde(skip)]
    timeout: Option<Duration>,
    #[serde(skip)]
    has_seen_offers: bool,
}

/// The task that is leaving its agent.
#[derive(Clone, Serialize, Deserialize)]
struct Move {
    instance: InstanceId,
    incarnation: u64,
    index: u32,
    agent: String,
    /// False if the upgrade strategy has no room for the replacement until the task has ended.
    starts_first: bool,
}

impl Workload {
    /// Starts to rebalance, unless that is already happening.
    pub fn rebalance(
        &mut self,
        round: &mut Round,
        engine: &InstanceEngine,
    ) -> Result<(), Immovable> {
        match self.kind() {
            _ if self.rebalancing().is_some() => return Ok(()),
            WorkloadKind::Job => return Err(Immovable::Job),
            WorkloadKind::PerAgent => return Err(Immovable::PerAgent),
            WorkloadKind::Resident => return Err(Immovable::Volumes),
            WorkloadKind::Movable
                if self.app().writes_outside_sandbox() || self.app().has_mounts() =>
            {
                return Err(Immovable::Volumes);
            }
            WorkloadKind::Movable
                if self.is_frozen(&round.config, engine)
                    || self.gave_up()
                    || !self.is_settled() =>
            {
                return Err(Immovable::Unsettled);
            }
            WorkloadKind::Movable => {}
        }

        self.record.rebalance = Some(Rebalancing::default());
        self.save(&mut round.store);
        Ok(())
    }

    pub(super) fn rebalancing(&self) -> Option<&Rebalancing> {
        self.record.rebalance.as_ref().filter(|rebalance| !rebalance.has_ended)
    }

    fn current_move(&self) -> Option<&Move> {
        self.rebalancing()?.current.as_ref()
    }

    fn moving_instance(&self) -> Option<&Instance> {
        let current = self.current_move()?;
        let instance = self.instances.get(&current.instance)?;
        (instance.task.incarnation == current.incarnation && is_active(instance))
            .then_some(instance)
    }

    fn is_settled(&self) -> bool {
        self.capacity().is_reached(&self.instances) && self.is_between_moves()
    }

    /// Returns whether the next move only waits for an offer.
    pub(super) fn seeks_move(&self) -> bool {
        self.rebalancing().is_some() && self.current_move().is_none() && self.is_settled()
    }

    /// Returns whether an instance has stopped on `agent` in order to move. Its room there is often
    /// offered first.
    pub(super) fn is_vacating(&self, agent: &AgentId) -> bool {
        self.current_move().is_some_and(|current| {
            current.agent == agent.as_str()
                && self.instances.has((None, current.index), Mark::Vacant)
        })
    }

    /// Begins the best move that `offers` allow.
    pub(super) fn start_move(
        &mut self,
        template: &mut Template,
        offers: &mut [Offer],
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        if let Some(rebalance) = &mut self.record.rebalance {
            rebalance.has_seen_offers = true;
        }

        let mut usable = Vec::new();
        let mut full = Vec::new();
        for (index, offer) in offers.iter().enumerate() {
            if self.accepts_move(template, offer, round, cluster, volumes) {
                let list = if offer.fits(&template.demand) { &mut usable } else { &mut full };
                list.push(index);
            }
        }

        let Some((source, index)) = self.best_move(offers, &usable) else {
            // Tell the user if only a lack of room prevents a move.
            if let Some((_, index)) = self.best_move(offers, &full)
                && let Some(rebalance) = &mut self.record.rebalance
            {
                let host = offers[index].agent().name();
                let problem =
                    format!("{host} or the role's quota has no room for another instance");
                rebalance.problem = Some(problem);
            }
            return;
        };

        let mut next = Move {
            instance: source.id.clone(),
            incarnation: source.task.incarnation,
            index: source.index,
            agent: source.agent.id.to_string(),
            starts_first: false,
        };
        self.evacuate(&next.instance, round, cluster, volumes);
        let (_, launches) = self.next_launches();
        next.starts_first = launches > 0;
        let offer = &mut offers[index];
        let has_begun = if next.starts_first {
            self.launch_one(template, offer, round, cluster, volumes).is_ok()
        } else if let Err(missing) = self.prepare_place(
            &next.instance,
            offer.agent(),
            round,
            &cluster.engine,
            template.images,
        ) {
            if let Some(rebalance) = &mut self.record.rebalance {
                rebalance.problem = Some(format!("{}: {missing}", offer.agent().name()));
            }
            false
        } else {
            self.keep_place(&next.instance, offer);
            self.stop_for_replacement(
                &next.instance,
                Some(offer.agent().clone()),
                round,
                cluster,
                volumes,
            )
            .is_ok()
        };
        if !has_begun {
            self.cancel_evacuation(&next.instance, round, cluster, volumes);
            return;
        }

        if let Some(rebalance) = &mut self.record.rebalance {
            rebalance.current = Some(next);
            rebalance.problem = None;
            rebalance.timeout = None;
        }
        self.save(&mut round.store);
    }

    /// Returns the instance to move, and the position of its offer, which is one of `candidates`.
    fn best_move(&self, offers: &[Offer], candidates: &[usize]) -> Option<(&Instance, usize)> {
        let mut placement = self.instances.placement(self.app()).clone();
        let ready = self.instances().filter(|instance| instance.is_ready());
        let by_agent = BTreeMap::from_iter(ready.map(|instance| (&instance.agent.id, instance)));
        let mut sources = Vec::from_iter(by_agent.into_values());
        sources.sort_by_key(|source| Reverse(placement.crowding(&source.agent)));

        let desired = self.desired();
        for source in sources {
            placement.remove(&source.agent);
            let left_behind = placement.crowding(&source.agent);
            let best = (candidates.iter())
                .map(|index| (placement.crowding(offers[*index].agent()), *index))
                .filter(|(crowding, _)| *crowding < left_behind)
                .filter(|(_, index)| placement.check(offers[*index].agent(), desired).is_empty())
                .min_by_key(|(crowding, index)| (*crowding, Reverse(offers[*index].room())));
            if let Some((_, index)) = best {
                return Some((source, index));
            }
            placement.add(&source.agent);
        }
        None
    }

    /// Follows the current move, and limits the time of each wait.
    pub(super) fn advance_rebalance(
        &mut self,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) {
        // The mark of a drain is not stored, and the end of a real drain removes it.
        if let Some(unmarked) = self.moving_instance().filter(|instance| !instance.evacuating) {
            let id = unmarked.id.clone();
            self.evacuate(&id, round, cluster, volumes);
        }

        let mut waits_for_offer = false;
        if let Some(current) = self.current_move() {
            let key = (None, current.index);
            let is_vacant = self.instances.has(key, Mark::Vacant);
            let has_failed = if current.starts_first {
                is_vacant || self.instances.has(key, Mark::Leaving)
            } else {
                is_vacant && !self.delay(round.now).is_zero()
            };
            if has_failed {
                self.end_rebalance(Some("a new instance has failed"), round, cluster, volumes);
                return;
            }

            waits_for_offer = is_vacant && self.need().is_some();
            let has_arrived = active(self.instances.slot(key)).next().is_some();
            if self.is_settled()
                && let Some(rebalance) = &mut self.record.rebalance
            {
                rebalance.current = None;
                rebalance.timeout = None;
                rebalance.moved += u32::from(has_arrived);
                self.save(&mut round.store);
            }
        }

        let Some(moved) = self.rebalancing().map(|rebalance| rebalance.moved) else { return };
        // Even the worst distribution lets one instance stay. Further moves would only follow
        // agents that come and go.
        if self.seeks_move() && moved + 1 >= self.desired() {
            self.end_rebalance(None, round, cluster, volumes);
            return;
        }

        let is_downloading = matches!(self.search.pulls.obstacle(), Some(PendingPull::Downloading));
        let timeout = match self.app().mezzo.progress_deadline {
            _ if waits_for_offer || (self.seeks_move() && !is_downloading) => OFFER_WAIT,
            Some(deadline) => deadline.0,
            None => DEFAULT_DEADLINE,
        };
        if let Some(rebalance) = &mut self.record.rebalance
            && rebalance.timeout.replace(timeout) != Some(timeout)
        {
            self.set_timer(AppTimer::Rebalance, Some(timeout), round);
        }
    }

    pub(super) fn handle_rebalance_timeout(
        &mut self,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &Volumes,
    ) {
        let problem = match self.rebalancing() {
            _ if !self.seeks_move() => Some("an instance did not become ready in time"),
            Some(Rebalancing { has_seen_offers: false, .. }) => {
                Some("no agent has made an offer; the cluster or the role's quota may be full")
            }
            _ => None,
        };
        self.end_rebalance(problem, round, cluster, volumes);
    }

    /// Ends a running rebalancing. An instance that has not begun to stop stays, and its
    /// replacement stops instead.
    pub(super) fn end_rebalance(
        &mut self,
        problem: Option<&str>,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &Volumes,
    ) {
        if let Some(Instance { id, agent, .. }) = self.moving_instance()
            && !cluster.is_evacuating(&agent.id)
        {
            let id = id.clone();
            self.cancel_evacuation(&id, round, cluster, volumes);
        }

        let running = self.record.rebalance.as_mut().filter(|rebalance| !rebalance.has_ended);
        let Some(rebalance) = running else { return };
        rebalance.has_ended = true;
        if let Some(problem) = problem {
            rebalance.problem = Some(problem.to_owned());
        }
        if rebalance.current.take().is_some() {
            round.wakeups.add_role(&self.app().role);
        }

        self.set_timer(AppTimer::Rebalance, None, round);
        self.save(&mut round.store);
    }

    pub fn rebalance_status(&self) -> Option<api::Rebalance> {
        let Rebalancing { moved, current, has_ended, problem, .. } =
            self.record.rebalance.as_ref()?;
        let placement = self.instances.placement(self.app());
        let summary = match current {
            Some(current) => format!("moving instance {}", current.index),
            None if !has_ended => "looking for a less crowded agent".to_owned(),
            None if self.desired() == 0 => "the app has no instance to move".to_owned(),
            None => format!(
                "moved {}; the app runs on {}, with at most {} on each",
                counted(*moved, "instance"),
                counted(placement.agents().count() as u32, "agent"),
                placement.agents().map(|agent| placement.instances_on(agent)).max().unwrap_or(0),
            ),
        };

        Some(api::Rebalance {
            active: !has_ended,
            moved: *moved,
            summary,
            problem: problem.clone(),
        })
    }
}
