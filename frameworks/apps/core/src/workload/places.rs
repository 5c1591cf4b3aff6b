//! Replaces the instances that must go. Each stop passes the engine's gate, which asks for healthy
//! capacity, and for a *place* if the replacement has not started.
//!
//! | Place | Proof |
//! |---|---|
//! | The instance's own room | Its agent is active and suits the replacement, and the quotas allow it |
//! | That room and more, or another agent | An offer |
//!
//! The agent of the place must also have the replacement's images, and agree to its launch.
//!
//! The instance stores its place, and the scheduler keeps that room from all other apps. An
//! instance with persistent volumes has its reservation instead; see `growth`. A replacement that
//! mounts volumes of its project has a place only on their agent, and in the project's room.
//!
//! While the free resources do not cover all guarantees, a role beyond its own guarantee would not
//! get the old task's resources back, so they are no place. The scheduler knows this only if it may
//! view all roles. After the stop, another framework or a guarantee can still take the place; the
//! app then stops no further instance.
//!
//! No place is kept while the old task is unreachable, because that task may never end. A kill, a
//! removal, a machine's shutdown and the deadline of a drain wait for no place.

use std::sync::Arc;

use mezzo_apps_model::App;
use mezzo_apps_volumes::{Grant, Launching, VolumeRefusal, Volumes};
use mezzo_instances::{Replacement, Stop, Wait};
use mezzo_proto::v1::TaskState;
use mezzo_toolkit::{AcceptedResources, AgentProfile, Demand, Mismatch, Rejections};
use mezzo_types::{AgentId, ResourceName};

use super::Workload;
use super::external_volumes;
use super::launch::Template;
use super::launch_checks::{LaunchChecks, NoConsent};
use super::pulls::{PendingPull, Pulls};
use super::slots::{SlotKey, Slots};
use super::target::{Mark, WorkloadKind, active};
use crate::built_images::ImageView;
use crate::cluster::Cluster;
use crate::offer::Offer;
use crate::quota::{CHECK_INTERVAL, Shortage};
use crate::reservation_id::InstanceEngine;
use crate::rooms::{Size, demand_outside_room};
use crate::round::Round;
use crate::timers::Timer;
use crate::volume_writers::VolumeWriters;
use crate::{Goal, Instance, InstanceId, OfferStatistics};

/// Maximum number of instances without a place that are examined after each event.
const UNPLACED_MAX: usize = 32;

/// The replacements that lack a place.
#[derive(Default)]
pub(super) struct PlaceSearch {
    /// The instances that would stop if their replacements had a place.
    unplaced: Vec<(InstanceId, NoPlace)>,
    /// A slot whose place was not offered in time. No instance stops first while it is vacant.
    pub lost: Option<SlotKey>,
    pub pulls: Pulls,
    pub checks: LaunchChecks,
}

/// The reason why a replacement cannot take the room of its instance.
#[derive(thiserror::Error, Debug)]
pub(super) enum NoPlace {
    #[error("the agent is deactivated; `mezzo reactivate {0}` ends that")]
    Deactivated(String),
    #[error("the instance must leave the agent")]
    Leaving,
    #[error("the agent does not answer")]
    Silent,
    #[error("{0}")]
    Mismatch(Mismatch),
    #[error("the replacement needs resources, drivers or host paths that have not been offered")]
    NeedsOffer,
    #[error("{0}")]
    Quota(Shortage),
    #[error(
        "the guarantees of other roles would take the freed {0}; add an agent, or change the \
         guarantees with `mezzo quota set`"
    )]
    Withheld(ResourceName),
    #[error("the master has not reported the quotas yet")]
    UnknownQuota,
    #[error(transparent)]
    Image(#[from] PendingPull),
    #[error(transparent)]
    Consent(#[from] NoConsent),
    #[error(transparent)]
    Volumes(#[from] VolumeRefusal),
    #[error("its CPUs and memory are not reserved yet")]
    Room,
    /// The agent of the launched replacement may still refuse it.
    #[error("the replacement has not started yet")]
    Staging,
    /// No other agent could help either.
    #[error("{0}")]
    NoLaunch(&'static str),
}

impl PlaceSearch {
    /// Returns the instances for which an offer could show a place.
    fn seeking(&self) -> impl Iterator<Item = &InstanceId> {
        let seeking = self.unplaced.iter().filter(|(_, reason)| {
            !matches!(
                reason,
                NoPlace::UnknownQuota
                    | NoPlace::Image(_)
                    | NoPlace::Consent(NoConsent::Unanswered)
                    | NoPlace::NoLaunch(_)
                    | NoPlace::Volumes(_)
                    | NoPlace::Room
                    | NoPlace::Staging
            )
        });
        seeking.map(|(id, _)| id)
    }

    /// Returns the first instance whose replacement is not on its way.
    fn first_blocked(&self) -> Option<&(InstanceId, NoPlace)> {
        self.unplaced.iter().find(|(_, reason)| !matches!(reason, NoPlace::Staging))
    }
}

impl Workload {
    /// Stops the instances that must go, as far as the gate allows.
    pub(super) fn replace_instances(
        &mut self,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
        images: ImageView,
    ) {
        self.search.unplaced.clear();
        self.search.lost.take_if(|key| !self.instances.has(*key, Mark::Vacant));
        // An instance that is stored as healthy may have failed since.
        if self.instances.counts().unconfirmed > 0 {
            return;
        }

        for mark in [Mark::Useless, Mark::Recovering, Mark::Superseded, Mark::Replaceable] {
            while let Some(id) = self.next_to_replace(mark) {
                match self.stop_for_replacement(&id, None, round, cluster, volumes) {
                    Ok(()) => {}
                    Err(Wait::Held | Wait::Capacity) => break,
                    Err(Wait::NoPlace) if self.search.unplaced.len() == UNPLACED_MAX => break,
                    Err(Wait::NoPlace) => {
                        self.replace_in_place(id, round, cluster, volumes, images)
                    }
                }
            }
        }
    }

    fn next_to_replace(&self, mark: Mark) -> Option<InstanceId> {
        let slots = self.instances.marked(mark).map(|key| self.instances.slot(key));
        let mut instances = slots.flat_map(|slot| {
            let target = self.instances.target();
            slot.iter().filter(move |instance| target.reason_to_stop(instance, slot) == Some(mark))
        });
        let is_tried = |id: &InstanceId| self.search.unplaced.iter().any(|(other, _)| other == id);
        instances.find(|instance| !is_tried(&instance.id)).map(|instance| instance.id.clone())
    }

    /// Stops an instance that must go, and keeps `place` for its replacement.
    pub(super) fn stop_for_replacement(
        &mut self,
        id: &InstanceId,
        place: Option<Arc<AgentProfile>>,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
    ) -> Result<(), Wait> {
        let Some(instance) = self.instances.get(id) else { return Ok(()) };
        let mut replacement = self.describe_replacement(instance, &cluster.writers);
        replacement.has_place |= place.is_some();
        let reason = Stop::Replace(replacement);
        cluster.engine.check_stop(&id.app, reason)?;
        self.instances.stop(id, Goal::Running, reason, round, cluster, volumes);

        if place.is_some() {
            self.restart_stand_in_delay(round);
        }
        if place.is_some() && self.kind() != WorkloadKind::Resident {
            self.instances.edit(id, round, cluster, volumes, |instance| instance.place = place);
        }
        Ok(())
    }

    fn describe_replacement(&self, instance: &Instance, writers: &VolumeWriters) -> Replacement {
        let target = self.instances.target();
        let slot = self.instances.slot(instance.slot());
        let mark = target.reason_to_stop(instance, slot);

        let counts = self.instances.counts();
        let mut healthy = counts.healthy - self.instances.count(Mark::Doubled) + self.completed();
        healthy = healthy.saturating_sub(target.counts_as_healthy(instance).into());
        // A short fault that all instances share must not cost more instances than the strategy
        // allows.
        if mark == Some(Mark::Recovering) {
            healthy += counts.recovering - u32::from(target.counts_as_recovering(instance));
        }

        let is_useless = mark == Some(Mark::Useless);
        let has_minimum = !is_useless && !self.must_stop_first(writers);
        // An instance of the stable release may only be starting.
        let is_covered =
            active(slot).count() > 1 || self.instances.has(instance.slot(), Mark::Completed);
        let is_dispensable = is_useless && (!self.releases.has_proven(&instance.app) || is_covered);
        Replacement {
            healthy,
            min_healthy: if has_minimum { self.capacity().min_healthy } else { 0 },
            has_place: is_dispensable
                || mark == Some(Mark::Superseded)
                || self
                    .successors(instance)
                    .any(|other| other.task.state != TaskState::TaskStaging),
        }
    }

    /// Returns the launched replacements of an instance whose agents answer.
    fn successors<'a>(&'a self, instance: &'a Instance) -> impl Iterator<Item = &'a Instance> {
        let slot = self.instances.slot(instance.slot());
        self.instances.target().successors(instance, slot).filter(|other| !other.is_suspect())
    }

    /// Stops an instance whose replacement fits into its room, or notes why it does not fit.
    fn replace_in_place(
        &mut self,
        id: InstanceId,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
        images: ImageView,
    ) {
        let Some(instance) = self.instances.get(&id) else { return };
        if self.successors(instance).next().is_some() {
            return self.search.unplaced.push((id, NoPlace::Staging));
        }

        let agent = instance.agent.clone();
        let room = self.check_own_room(instance, round, cluster, volumes, images);
        let Err(reason) =
            room.and_then(|()| self.prepare_place(&id, &agent, round, &cluster.engine, images))
        else {
            _ = self.stop_for_replacement(&id, Some(agent), round, cluster, volumes);
            return;
        };

        if matches!(
            reason,
            NoPlace::Quota(_)
                | NoPlace::Volumes(_)
                | NoPlace::Room
                | NoPlace::Withheld(_)
                | NoPlace::UnknownQuota
        ) {
            round.readings.quotas |= cluster.quotas.recent(round.now).is_none();
            cluster.quotas.readers.insert(id.app.clone());
            round.ensure_timer(Timer::Quotas, CHECK_INTERVAL);
        }
        self.search.unplaced.push((id, reason));
    }

    /// Checks that `place` has the images of an instance's replacement, and would launch it. Starts
    /// the download or asks the agent if necessary.
    pub(super) fn prepare_place(
        &mut self,
        id: &InstanceId,
        place: &AgentProfile,
        round: &mut Round,
        engine: &InstanceEngine,
        images: ImageView,
    ) -> Result<(), NoPlace> {
        let Some(old) = self.instances.get(id) else { return Ok(()) };
        let Some(app) = self.instances.target().replacement() else { return Ok(()) };

        if !images.knows_all(app) {
            return Err(NoPlace::NoLaunch("its image is lost"));
        }
        if let Some(mismatch) = images.check_agent(app, place).or(refusal(app, &place.id, engine)) {
            return Err(NoPlace::Mismatch(mismatch));
        }

        self.search.pulls.require(app, &place.id, old, round, images)?;
        Ok(self.search.checks.require(app, &place.id, round)?)
    }

    fn check_own_room(
        &self,
        instance: &Instance,
        round: &Round,
        cluster: &Cluster,
        volumes: &Volumes,
        images: ImageView,
    ) -> Result<(), NoPlace> {
        let template = self.replacement_template(instance, cluster, images)?;
        check_volume_agent(template.app, instance, cluster, volumes)?;
        self.check_own_agent(&template, instance, round, cluster, volumes)?;
        if instance.is_resident() {
            return Ok(());
        }

        if needs_new_access(template.app, &instance.app)
            || !additional_room(&template.demand, instance).is_empty()
        {
            return Err(NoPlace::NeedsOffer);
        }

        // The quotas decide whether the role gets the freed resources back.
        let quotas = cluster.quotas.recent(round.now).ok_or(NoPlace::UnknownQuota)?;
        let [needed, freed] =
            [&template.demand, &instance.demand_outside_room()].map(Demand::quantities);
        if template.demand.accepted != AcceptedResources::Reserved
            && let Some(resource) = quotas.withheld(&template.app.role, &needed, &freed)
        {
            return Err(NoPlace::Withheld(resource));
        }
        let shortage = Shortage::find(quotas, &template.app.role, &needed, &freed);
        shortage.map_or(Ok(()), |shortage| Err(NoPlace::Quota(shortage)))
    }

    /// Returns the launch that would replace an instance, unless no agent could get that launch.
    /// Its demand omits the part that the project's room holds.
    fn replacement_template<'a>(
        &'a self,
        instance: &Instance,
        cluster: &Cluster,
        images: ImageView<'a>,
    ) -> Result<Template<'a>, NoPlace> {
        let app = self.instances.target().replacement();
        let app = app.ok_or(NoPlace::NoLaunch("no release of the app may start"))?;

        let reason = if self.has_given_up(app) || self.instances.delays().contains(instance.slot())
        {
            "earlier starts have failed"
        } else if self.may_have_excluded_agents {
            "no agent that meets the new constraints has a ready instance"
        } else if self.search.lost.is_some() {
            "another replacement has lost its place"
        } else if cluster.writers.conflict(app).is_some_and(|writer| writer.instance.app != app.id)
        {
            "another app writes to its external volume"
        } else if cluster.last_restore.lacks_agents() && app.is_sole_writer() {
            external_volumes::AWAITS_AGENTS
        } else {
            let mut template = Template::new(app, false, images);
            template.demand = demand_outside_room(app);
            return Ok(template);
        };
        Err(NoPlace::NoLaunch(reason))
    }

    fn check_own_agent(
        &self,
        template: &Template,
        instance: &Instance,
        round: &Round,
        cluster: &Cluster,
        volumes: &Volumes,
    ) -> Result<(), NoPlace> {
        let agent = &instance.agent;
        let condition = cluster.engine.conditions().get(&agent.id);
        if instance.evacuating || condition.shutting_down {
            return Err(NoPlace::Leaving);
        }
        if condition.deactivated {
            return Err(NoPlace::Deactivated(agent.name().to_owned()));
        }
        if instance.is_suspect() || instance.is_out_of_touch() {
            return Err(NoPlace::Silent);
        }

        if template.app.has_mounts() {
            return Ok(());
        }
        let mismatch = if self.instances.target().is_pinned() {
            refusal(&instance.app, &agent.id, &cluster.engine)
        } else {
            let mut mismatches =
                self.check_place(template, agent, round, cluster, volumes).into_iter();
            mismatches.rfind(|mismatch| !agent.may_lack_facts_for(mismatch))
        };
        mismatch.map_or(Ok(()), |mismatch| Err(NoPlace::Mismatch(mismatch)))
    }

    /// Checks an agent for a later launch, as if the kept places had their tasks already.
    fn check_place(
        &self,
        template: &Template,
        agent: &AgentProfile,
        round: &Round,
        cluster: &Cluster,
        volumes: &Volumes,
    ) -> Vec<Mismatch> {
        let mut mismatches = self.check_agent_itself(template, agent, round, cluster, volumes);
        if !template.app.constraints.is_empty() {
            let mut placement = self.instances.placement(template.app).clone();
            for (_, place) in kept_places(&self.instances) {
                placement.add(place);
            }
            mismatches.extend(placement.check(agent, self.desired()));
        }
        mismatches
    }

    /// Returns the instances that wait for an offer with a place for their replacements.
    pub(super) fn unplaced(&self) -> impl Iterator<Item = &Instance> {
        let instances = self.search.seeking().filter_map(|id| self.instances.get(id));
        instances.filter(|instance| !instance.is_resident() && !instance.task.stopping)
    }

    /// Stops the [unplaced](Self::unplaced) instances for which the offers have a place.
    pub(super) fn find_places(
        &mut self,
        offers: &mut [Offer],
        statistics: &mut OfferStatistics,
        round: &mut Round,
        cluster: &mut Cluster,
        volumes: &mut Volumes,
        images: ImageView,
    ) {
        for instance in Vec::from_iter(self.unplaced().cloned()) {
            let Ok(template) = self.replacement_template(&instance, cluster, images) else {
                continue;
            };
            let Some(offer) = self.find_place(
                (&instance, &template),
                offers,
                statistics,
                round,
                cluster,
                volumes,
            ) else {
                continue;
            };
            if self
                .prepare_place(&instance.id, offer.agent(), round, &cluster.engine, images)
                .is_ok()
                && self
                    .stop_for_replacement(
                        &instance.id,
                        Some(offer.agent().clone()),
                        round,
                        cluster,
                        volumes,
                    )
                    .is_ok()
            {
                self.keep_place(&instance.id, offer);
            }
        }
    }

    fn find_place<'a>(
        &self,
        (instance, template): (&Instance, &Template),
        offers: &'a mut [Offer],
        statistics: &mut OfferStatistics,
        round: &Round,
        cluster: &Cluster,
        volumes: &Volumes,
    ) -> Option<&'a mut Offer> {
        let mut fitting = Vec::new();
        for offer in offers {
            if template.app.has_mounts()
                && !volumes.are_on(template.app, instance.index, &offer.agent().id)
            {
                continue;
            }

            let is_own = offer.agent().id == instance.agent.id;
            let mut mismatches = Vec::from_iter(offer.check_agent_support(template.app));
            if is_own
                && matches!(
                    self.check_own_room(instance, round, cluster, volumes, template.images),
                    Err(NoPlace::NeedsOffer)
                )
            {
                mismatches.extend(offer.check_room(&additional_room(&template.demand, instance)));
            } else if !is_own && template.app.has_mounts() {
                mismatches.extend(offer.check_room(&template.demand));
            } else if !is_own && self.kind() == WorkloadKind::Movable {
                mismatches.extend(self.check_place(
                    template,
                    offer.agent(),
                    round,
                    cluster,
                    volumes,
                ));
                mismatches.extend(offer.check_maintenance(round));
                mismatches.extend(offer.check_room(&template.demand));
            } else {
                continue;
            }

            if mismatches.is_empty() {
                fitting.push(offer);
            } else {
                statistics.record_unused(round.time(), offer.message(), offer.agent(), mismatches);
            }
        }

        let placement = self.instances.placement(template.app);
        fitting.into_iter().min_by_key(|offer| {
            let agent = offer.agent();
            let pull = self.search.pulls.outcome(&agent.id, template.app);
            let places = cluster.agents.places(&agent.id).count();
            let has_refused = self.search.checks.has_refused(&agent.id, template.app);
            (has_refused || pull == Some(false), places, placement.crowding(agent), pull.is_none())
        })
    }

    /// Hides the place of an instance's replacement in an offer of that place's agent.
    pub fn keep_place(&self, id: &InstanceId, offer: &mut Offer) {
        let Some(instance) = self.instances.get(id) else { return };
        let Some(app) = self.instances.target().replacement() else { return };

        // An offer of the old task's room can precede the report of that task's end.
        let demand = Demand { role: offer.role().to_owned(), ..demand_outside_room(app) };
        if instance.agent.id == offer.agent().id && !instance.is_idle() && !offer.fits(&demand) {
            offer.keep_place(&id.app, &instance.lacks(&demand));
        } else {
            offer.keep_place(&id.app, &demand);
        }
    }

    /// Returns an index whose replacement waits for its project's room to grow.
    pub fn index_without_room(&self) -> Option<u32> {
        let mut unplaced = self.search.unplaced.iter();
        let (id, _) = unplaced.find(|(_, reason)| matches!(reason, NoPlace::Room))?;
        Some(self.instances.get(id)?.index)
    }

    pub fn lacks_place(&self) -> bool {
        self.search.first_blocked().is_some()
    }

    /// Describes the first instance whose replacement has no place.
    pub(super) fn place_phrase(&self, rejections: Option<&Rejections>) -> Option<String> {
        let (id, reason) = self.search.first_blocked()?;
        let Instance { index, agent, .. } = self.instances.get(id)?;
        if matches!(reason, NoPlace::Image(PendingPull::Downloading)) {
            return Some(format!(
                "instance {index} keeps running while {} downloads the image",
                agent.name()
            ));
        }

        if matches!(reason, NoPlace::Consent(NoConsent::Unanswered)) {
            return Some(format!("instance {index} keeps running until {} answers", agent.name()));
        }

        let mut phrase = format!(
            "instance {index} keeps running, because its replacement could not start on {}: {reason}",
            agent.name()
        );
        if !self.instances.target().is_pinned()
            && let Some(summary) = rejections.and_then(Rejections::summary)
        {
            phrase += &format!("; {summary}");
        }
        if !matches!(reason, NoPlace::Image(_))
            && let Some(missing) = self.search.pulls.obstacle()
        {
            phrase += &format!("; a place was offered, but {missing}");
        }
        if !matches!(reason, NoPlace::Consent(_) | NoPlace::Mismatch(Mismatch::Problem { .. }))
            && let Some(refusal) = self.search.checks.refusal()
        {
            phrase += &format!("; an agent refuses the launch: {refusal}");
        }
        Some(phrase)
    }
}

/// Checks that `app` may have its volumes, and that they and its room are on the instance's agent.
fn check_volume_agent(
    app: &App,
    instance: &Instance,
    cluster: &Cluster,
    volumes: &Volumes,
) -> Result<(), NoPlace> {
    let grant = cluster.grants(volumes).for_launch(app, instance.index, Some(&instance.id))?;
    let Some(volume_agent) = grant.agent() else { return Ok(()) };
    let is_beside_volumes = volume_agent.id == instance.agent.id;

    let mut needed = Size::of(&app.demand());
    if is_beside_volumes && instance.has_task_in_room() && instance.app.role == app.role {
        needed = needed - Size::of(&instance.demand());
    }
    if !cluster.rooms.idle(app, &volume_agent.id).covers(needed) {
        return Err(NoPlace::Room);
    }

    // Only an offer shows that another agent can start a task.
    if is_beside_volumes { Ok(()) } else { Err(NoPlace::Leaving) }
}

/// Returns whether `new` needs a volume driver, a host path or a setting of the container that a
/// task of `old` does not prove.
fn needs_new_access(new: &App, old: &App) -> bool {
    let drivers = Vec::from_iter(old.plugin_volumes().into_iter().map(|volume| volume.driver));
    let has_drivers = new.plugin_volumes().iter().all(|volume| drivers.contains(&volume.driver));

    let paths = Vec::from_iter(old.required_host_paths());
    let is_allowed =
        |(path, read_only)| paths.contains(&(path, read_only)) || paths.contains(&(path, false));

    let met = old.container_needs();
    let has_settings = new.container_needs().iter().all(|need| met.contains(need));
    !has_drivers || !has_settings || !new.required_host_paths().all(is_allowed)
}

/// Returns the instances that keep a place, each with the agent of that place.
pub(super) fn kept_places(slots: &Slots) -> impl Iterator<Item = (&Instance, &Arc<AgentProfile>)> {
    let instances = slots.marked(Mark::Placed).flat_map(|key| slots.slot(key));
    instances.filter_map(|instance| Some((instance, instance.kept_place()?)))
}

/// Returns the resources that a replacement on the instance's agent needs beside the old task's.
pub(super) fn additional_room(demand: &Demand, instance: &Instance) -> Demand {
    let held = instance.demand();
    let can_reuse = held.role == demand.role
        && [held.accepted, AcceptedResources::Any].contains(&demand.accepted);
    let lacking = instance.lacks(demand);
    // No offer has the fixed ports of the old task.
    if can_reuse { lacking } else { Demand { ports: lacking.ports, ..demand.clone() } }
}

/// Returns the problem for which an agent says that it refuses to launch `app`.
pub(super) fn refusal(app: &App, agent: &AgentId, engine: &InstanceEngine) -> Option<Mismatch> {
    engine.conditions().get(agent).refusal(app.has_local_volumes())
}

/// Checks that an instance that is bound to its agent can start `app`. It has no other agent, so it
/// starts even on a broken network.
pub(super) fn check_relaunch(
    app: &App,
    instance: &Instance,
    cluster: &Cluster,
    volumes: &Volumes,
) -> Result<Grant<Launching>, Mismatch> {
    let grant = cluster.grants(volumes).for_launch(app, instance.index, Some(&instance.id))?;
    refusal(&instance.app, &instance.agent.id, &cluster.engine).map_or(Ok(grant), Err)
}
