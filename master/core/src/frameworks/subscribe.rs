//! Subscription, resubscription and updates of frameworks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mezzo_master_allocator::{Capabilities, FrameworkOptions};
use mezzo_proto::internal::v1::{UpdateFramework, master_to_agent};
use mezzo_proto::storage::v1::command::Command as CommandKind;
use mezzo_proto::storage::v1::{FrameworkRecord, PutFramework, framework_record};
use mezzo_proto::v1;
use mezzo_proto::v1::framework_info::capability::Type as Capability;
use mezzo_proto::v1::scheduler::{Call, Event, call, event};
use mezzo_types::deliberate_bug::{Bug, is_on};
use mezzo_types::{
    FrameworkId, MesosPhrase, Now, Position, Principal, Quantities, ResourceName, Scalar,
};
use prost::Message;

use super::generation::Generation;
use super::unclaimed::NEVER_SUBSCRIBED;
use crate::authorization::{may_subscribe, put_principal};
use crate::frameworks::{Framework, FrameworkBytes, has_capability, roles_of};
use crate::input::StreamId;
use crate::master::Master;
use crate::refusal::{Refusal, invalid};
use crate::size::ACKNOWLEDGEMENTS_MAX;
use crate::timers::Timer;
use crate::validation::{self, ConstraintsOfRoles};

/// Number of bytes that the subscriptions of one principal may write while the master's disk is
/// full.
///
/// A full disk must not keep a framework from resubscribing, even with a changed `FrameworkInfo`.
/// Otherwise its failover timeout would expire and its tasks would be killed. But the store keeps
/// only a little space in reserve.
pub(crate) const FULL_DISK_BYTES_MAX: usize = 256 << 10;

/// Estimated bytes that a subscription writes besides the `FrameworkInfo`: the rest of its log
/// entry and of the framework's registry record.
const RECORD_OVERHEAD_BYTES: usize = 256;

/// The error for a scheduler that another scheduler has replaced. Mesos' clients recognize this
/// text.
const FAILED_OVER: &str = "Framework failed over";

impl Master {
    /// Handles SUBSCRIBE for a new or known framework. Errors are sent as ERROR events, because the
    /// stream is already open.
    pub(crate) fn subscribe(
        &mut self,
        now: Now,
        stream: StreamId,
        call: Call,
        principal: Option<String>,
    ) {
        let Some(mut subscribe) = call.subscribe else {
            self.send_error(stream, "Expecting 'subscribe' to be present".to_owned());
            return;
        };

        // An empty id counts as unset, as in Mesos.
        subscribe.framework_info.id.take_if(|id| id.value.is_empty());
        self.keep_immutable_fields(&mut subscribe.framework_info);
        if let Err(refusal) = put_principal(&mut subscribe.framework_info, principal.as_deref()) {
            self.send_error(stream, refusal.message);
            return;
        }

        let constraints = match self.check_subscription(now, &subscribe, principal.as_deref()) {
            Ok(constraints) => constraints,
            Err(refusal) => {
                self.send_error(stream, refusal.message);
                return;
            }
        };
        let Some(generation) = self.generation_of(&subscribe) else {
            self.send_error(stream, FAILED_OVER.to_owned());
            return;
        };
        let info = &subscribe.framework_info;
        let is_unproven = principal.is_some() && self.awaits_owner(now, info);
        if is_unproven || !self.has_space_for(info, principal.as_deref()) {
            // Send no ERROR event, because frameworks treat that event as fatal. They retry after a
            // closed stream.
            self.output.close_stream(stream);
            return;
        }

        let watches_conditions = subscribe.watch_agent_conditions();
        match &info.id {
            None => {
                let (id, position) = self.next_framework_id(now);
                self.admit(now, id.clone(), *subscribe, principal, constraints, now.unix_ns);
                self.connect(now, &id, stream, generation, position);
            }
            Some(id) => {
                let id = FrameworkId::from(id);
                if self.frameworks.contains(&id) {
                    self.claim(now, &id, principal);
                    self.resubscribe(now, &id, *subscribe, constraints);
                } else {
                    // The id is unknown, for example because the registry was lost or restored from
                    // a backup. Mesos also admits such a framework.
                    self.admit(now, id.clone(), *subscribe, principal, constraints, now.unix_ns);
                }
                self.connect(now, &id, stream, generation, Position(0));
            }
        }

        if watches_conditions {
            self.conditions.watch(stream, &mut self.output);
        }
    }

    /// Returns the generation of the scheduler that subscribes, or `None` if a later scheduler has
    /// replaced it.
    fn generation_of(&self, subscribe: &call::Subscribe) -> Option<Generation> {
        let id = subscribe.framework_info.id.as_ref();
        let existing = id.and_then(|id| self.frameworks.get(id.value.as_str()));
        let latest = existing.map(|framework| framework.generation).unwrap_or_default();
        match subscribe.generation.map(Generation) {
            None => Some(latest.next(self.term)),
            Some(generation) if generation < latest => None,
            Some(generation) => Some(generation),
        }
    }

    /// Returns whether the id may belong to a framework that a restore has lost. Only an agent's
    /// report names the principal of such a framework, so any caller could take its tasks until
    /// then.
    fn awaits_owner(&self, now: Now, info: &v1::FrameworkInfo) -> bool {
        let is_unknown = |id: &v1::FrameworkId| self.frameworks.get(id.value.as_str()).is_none();
        self.ids.awaits_lost_frameworks(now) && info.id.as_ref().is_some_and(is_unknown)
    }

    /// Returns whether a subscription with this `FrameworkInfo` may proceed, given the free space
    /// of the master's disk.
    fn has_space_for(&mut self, info: &v1::FrameworkInfo, principal: Option<&str>) -> bool {
        let existing = info.id.as_ref().and_then(|id| self.frameworks.get(id.value.as_str()));
        let bytes = RECORD_OVERHEAD_BYTES + info.encoded_len();
        self.shortage.is_none()
            || existing.is_some_and(|existing| existing.info() == info)
            || self.full_disk_writes.try_take(&principal.map(Principal::new), bytes)
    }

    /// Keeps the previous `user` and `checkpoint` of a resubscribing framework, as Mesos does.
    /// Rejecting the subscription would cost the framework its tasks. UPDATE_FRAMEWORK rejects such
    /// changes.
    fn keep_immutable_fields(&self, info: &mut v1::FrameworkInfo) {
        let existing = info.id.as_ref().and_then(|id| self.frameworks.get(id.value.as_str()));
        if let Some(existing) = existing {
            info.user.clone_from(&existing.info().user);
            info.checkpoint = existing.info().checkpoint;
        }
    }

    fn check_subscription(
        &self,
        now: Now,
        subscribe: &call::Subscribe,
        principal: Option<&str>,
    ) -> Result<ConstraintsOfRoles, Refusal> {
        let info = &subscribe.framework_info;
        let existing = info.id.as_ref().and_then(|id| self.frameworks.get(id.value.as_str()));
        validation::framework_info(info, existing)?;
        validation::roles_subset(
            "subscribe.suppressed_roles",
            &subscribe.suppressed_roles,
            &roles_of(info),
        )?;
        let constraints = subscribe.offer_constraints.as_ref();
        let constraints = validation::offer_constraints("subscribe", constraints, &roles_of(info))?;

        may_subscribe(&self.acls, info.principal.as_deref(), &roles_of(info))?;
        // The ACLs may hide the owner from the caller, so these errors do not name the owner. Check
        // ownership before the budget, because a known framework counts against its owner's budget.
        if let Some(old) = existing {
            if let (Some(owner), Some(caller)) = (old.principal(), principal)
                && **owner != *caller
            {
                return Err(Refusal::denied(format!(
                    "framework '{}' belongs to another principal, and the caller is authenticated as '{caller}': \
                     subscribe as the framework's principal, or without an id",
                    old.id()
                )));
            }
            validation::framework_update(old.info(), info, principal.is_some())?;
        }

        let bytes = FrameworkBytes::new(info, &constraints);
        self.frameworks.check_budget(existing, principal, bytes)?;
        self.availability.check_room(info)?;

        let Some(id) = &info.id else { return Ok(constraints) };
        let id = FrameworkId::from(id);
        if self.ids.is_forged_framework(now, &id) {
            return Err(invalid!(
                "framework_info.id is '{id}', which this cluster never issued: subscribe without an id"
            ));
        }
        if self.frameworks.completed().contains(&id) {
            return Err(invalid!(
                "{}: framework '{id}' was torn down or did not resubscribe within its failover \
                 timeout, and its id cannot be used again; subscribe without an id",
                MesosPhrase::FrameworkRemoved
            ));
        }
        Ok(constraints)
    }

    /// Adds an unknown framework in the disconnected state. `since_unix_ns` is the registration
    /// time to store.
    fn admit(
        &mut self,
        now: Now,
        id: FrameworkId,
        subscribe: call::Subscribe,
        principal: Option<String>,
        constraints: ConstraintsOfRoles,
        since_unix_ns: i64,
    ) {
        self.skip_framework_id(now, &id);
        let mut info = subscribe.framework_info;
        info.id = Some((&id).into());
        let admitted_position = self.persist_framework(since_unix_ns, &info, principal.as_deref());
        let mut framework = Framework::new(id, info, principal.map(Principal::new), &constraints);
        framework.admitted_position = admitted_position;

        let mut options =
            allocator_options(framework.info(), &subscribe.suppressed_roles, constraints);
        if since_unix_ns == NEVER_SUBSCRIBED {
            // An agent must not charge invented tasks to a principal in the allocation policy.
            options.principal = None;
        }
        self.allocator.add_framework(now, &framework.id, options);
        self.frameworks.insert(framework);
    }

    /// Adds, as disconnected, a framework that is known only from an agent's report. Its failover
    /// timeout is at least `min_timeout`.
    pub(crate) fn admit_disconnected(
        &mut self,
        now: Now,
        id: &FrameworkId,
        info: v1::FrameworkInfo,
        min_timeout: Duration,
    ) -> Position {
        let subscribe = call::Subscribe { framework_info: info, ..call::Subscribe::default() };
        self.admit(
            now,
            id.clone(),
            subscribe,
            None,
            ConstraintsOfRoles::default(),
            NEVER_SUBSCRIBED,
        );

        self.allocator.deactivate_framework(id);
        self.start_failover(now, id, min_timeout);
        self.view_framework(id);
        self.frameworks.get(id).map_or(Position(0), |framework| framework.admitted_position)
    }

    /// Records the first subscription of an unclaimed framework, which is known only from an
    /// agent's report. Also makes `principal` the owner if the framework has no owner. That is the
    /// case if the framework is unclaimed, or if it subscribed before authentication was enabled.
    fn claim(&mut self, now: Now, id: &FrameworkId, principal: Option<String>) {
        let has_new_owner = principal
            .as_deref()
            .is_some_and(|principal| self.frameworks.assign_principal(id, principal).is_some());
        let framework =
            self.frameworks.get(id).filter(|framework| has_new_owner || framework.is_unclaimed());
        let Some(framework) = framework else { return };
        let info = framework.info().clone();
        let admitted_position = self.persist_framework(now.unix_ns, &info, principal.as_deref());
        if let Some(framework) = self.frameworks.get_mut(id) {
            framework.admitted_position = admitted_position;
        }
    }

    /// Updates a known framework and closes its previous stream, if any.
    fn resubscribe(
        &mut self,
        now: Now,
        id: &FrameworkId,
        subscribe: call::Subscribe,
        constraints: ConstraintsOfRoles,
    ) {
        let old_stream = self.frameworks.stream_of(id);
        if let Some(old_stream) = old_stream {
            self.send_error(old_stream, FAILED_OVER.to_owned());
            self.disconnect(now, id);
        }
        let suppressed = &subscribe.suppressed_roles;
        self.replace_info(now, id, subscribe.framework_info, suppressed, constraints);
    }

    /// Replaces the `FrameworkInfo`. The caller has validated the change.
    pub(crate) fn replace_info(
        &mut self,
        now: Now,
        id: &FrameworkId,
        info: v1::FrameworkInfo,
        suppressed: &[String],
        constraints: ConstraintsOfRoles,
    ) -> Position {
        let mut info = info;
        info.id = Some(id.into());
        let bytes = FrameworkBytes::new(&info, &constraints);
        let offer_constraints = Arc::clone(&constraints.original);
        self.allocator.update_framework(now, id, allocator_options(&info, suppressed, constraints));

        let changes = self.frameworks.replace_info(id, &info, offer_constraints, bytes);
        let (Some(changes), Some(framework)) = (changes, self.frameworks.get(id)) else {
            return Position(0);
        };
        if changes.info || changes.offer_constraints {
            self.availability.framework_changed(id, &self.frameworks);
        }
        if !changes.info {
            let admitted_position = framework.admitted_position;
            if changes.offer_constraints {
                self.view_framework(id);
            }
            return admitted_position;
        }

        let principal = framework.principal().cloned();
        let position = self.persist_framework(now.unix_ns, &info, principal.as_deref());
        if let Some(framework) = self.frameworks.get_mut(id) {
            framework.admitted_position = position;
        }

        self.send_info_to_agents(id, &info, position);
        self.rescind_offers_of_left_roles(now, id);
        self.sync_condition_events(now, id);
        self.view_framework(id);
        position
    }

    /// Sends the new `FrameworkInfo` to the agents that run the framework's tasks and executors.
    fn send_info_to_agents(&mut self, id: &FrameworkId, info: &v1::FrameworkInfo, after: Position) {
        let Some(framework) = self.frameworks.get(id) else { return };
        let agents = framework.agents();
        let links: Vec<_> =
            agents.into_iter().filter_map(|agent| self.agents.get(agent)?.link()).collect();
        for link in links {
            let update = UpdateFramework { framework_info: Some(info.clone()) };
            self.output.send_agent(
                link,
                master_to_agent::Message::UpdateFramework(Box::new(update)),
                after,
            );
        }
    }

    fn persist_framework(
        &mut self,
        since_unix_ns: i64,
        info: &v1::FrameworkInfo,
        principal: Option<&str>,
    ) -> Position {
        self.output.persist(CommandKind::PutFramework(PutFramework {
            framework: Some(FrameworkRecord {
                info: Some(info.clone()),
                state: framework_record::State::Active as i32,
                since_unix_ns,
                principal: principal.unwrap_or_default().to_owned(),
            }),
        }))
    }

    /// Attaches the stream, sends SUBSCRIBED and resends unacknowledged updates.
    fn connect(
        &mut self,
        now: Now,
        id: &FrameworkId,
        stream: StreamId,
        generation: Generation,
        after: Position,
    ) {
        let due = now.plus(self.config.heartbeat_interval);
        let Some(framework) = self.frameworks.connect(id, stream) else { return };
        if let Some(principal) = &framework.info().principal {
            self.statistics.count_messages_of(principal);
        }
        self.statistics.framework_subscribed(id);

        framework.heartbeat_due_ns = due;
        framework.recovered = false;
        framework.generation = generation;
        match framework.registered_unix_ns {
            NEVER_SUBSCRIBED => framework.registered_unix_ns = now.unix_ns,
            _ => framework.reregistered_unix_ns = Some(now.unix_ns),
        }

        let is_compact = framework.has_capability(Capability::CompactUpdates);
        let failover_due = framework.failover_due_ns.take();
        let mut after = after.max(framework.admitted_position);
        if is_on(Bug::MasterSubscribesEarly) {
            after = Position(0);
        }
        let unacknowledged: Vec<v1::TaskStatus> = framework
            .tasks()
            .unacknowledged()
            // Skip updates of which the master kept only a truncated copy. The agent resends those
            // in full.
            .filter(|task| !task.only_agent_has_update)
            .filter_map(|task| task.unacknowledged().map(|update| (**update).clone()))
            .collect();

        if let Some(due) = failover_due {
            self.timers.cancel(due, Timer::Failover(id.clone()));
        }
        self.timers.set(due, Timer::Heartbeat(stream));

        let subscribed = event::Subscribed {
            framework_id: id.into(),
            heartbeat_interval_seconds: Some(self.config.heartbeat_interval.as_secs_f64()),
            master_info: Some(self.config.master_info.clone()),
            generation: Some(generation.0),
            acknowledgements_max: is_compact.then_some(ACKNOWLEDGEMENTS_MAX),
        };
        let event = Event {
            r#type: Some(event::Type::Subscribed as i32),
            subscribed: Some(Box::new(subscribed)),
            ..Event::default()
        };
        self.send_event(stream, event, after);

        self.sync_condition_events(now, id);
        for status in unacknowledged {
            self.send_status(id, status, Position(0));
        }
        self.resend_operations(id);

        self.allocator.activate_framework(now, id);
        self.availability.framework_changed(id, &self.frameworks);
        self.view_framework(id);
        self.schedule_inverse_offers(id);
    }
}

/// Returns the allocator's options for a framework.
pub(crate) fn allocator_options(
    info: &v1::FrameworkInfo,
    suppressed: &[String],
    constraints: ConstraintsOfRoles,
) -> FrameworkOptions {
    FrameworkOptions {
        principal: info.principal.as_deref().map(Principal::new),
        constraints: constraints.by_role,
        roles: roles_of(info),
        suppressed: suppressed.iter().cloned().collect(),
        capabilities: Capabilities {
            gpu: has_capability(info, Capability::GpuResources),
            revocable: has_capability(info, Capability::RevocableResources),
            shared: has_capability(info, Capability::SharedResources),
            reservation_refinement: has_capability(info, Capability::ReservationRefinement),
            region_aware: has_capability(info, Capability::RegionAware),
            agent_conditions: has_capability(info, Capability::AgentConditions),
        },
        min_allocatable: min_allocatable(info),
    }
}

/// Returns the framework's minimum offer sizes by role. A role can have several alternative
/// minimums, and an offer must meet at least one of them.
fn min_allocatable(info: &v1::FrameworkInfo) -> BTreeMap<String, Vec<Quantities>> {
    let quantities = |scalars: &BTreeMap<String, v1::value::Scalar>| {
        let amounts = scalars.iter().map(|(name, quantity)| {
            let amount = Scalar::from_f64(quantity.value).unwrap_or(Scalar::MAX);
            (ResourceName::from(name.as_str()), amount)
        });
        amounts.collect::<Quantities>()
    };

    let by_role = info.offer_filters.iter().filter_map(|(role, filters)| {
        let min = filters.min_allocatable_resources.as_ref()?;
        Some((role.clone(), min.quantities.iter().map(|q| quantities(&q.quantities)).collect()))
    });
    by_role.collect()
}
