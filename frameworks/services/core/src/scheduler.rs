//! Passes inputs to the services, and stores their state.

use std::collections::{BTreeMap, BTreeSet};

use mezzo_harms::{Action, Impact};
use mezzo_instances::TaskRelation;
use mezzo_journal::{Journal, Outages};
use mezzo_proto::v1;
use mezzo_toolkit::{OfferPool, WaitingTask, calls};
use mezzo_types::{AgentId, FrameworkId, Now};

use crate::api::{Endpoints, ServiceStatus};
use crate::context::{Context, Engine};
use crate::ids::{OperationId, OwnerId, TaskName};
use crate::ledger::Ledger;
use crate::migrations::{FORMAT, FORMAT_KEY};
use crate::records::{
    Batch, FRAMEWORK_KEY, HOLD_PREFIX, RESTORED_KEY, SERVICE_PREFIX, ServiceRecords, Unreadable,
    encode, read, read_service,
};
use crate::service::{Chronicle, REFUSAL, impact, unlisted};
use crate::unmanaged_names::UnmanagedNames;
use crate::{
    Command, Config, Draft, Effect, Error, Input, LaunchCheck, RestoreError, Service, Violation,
};

/// The state of the leading scheduler.
pub struct Scheduler {
    cx: Context,
    /// True if the master listens on loopback.
    is_local: bool,
    /// The next deadline of each service.
    deadlines: BTreeMap<String, u64>,
    /// The services that may differ from their records.
    changed: BTreeSet<String>,
    stored: BTreeMap<String, ServiceRecords>,
    /// The records of forgotten services. They are deleted before a new service can store the same
    /// keys.
    deletions: Batch,
    unmanaged_names: UnmanagedNames,
}

impl Scheduler {
    /// Continues from the stored records, which are empty at the first start. Fails only for the
    /// framework's id, and for records of a newer release.
    pub fn restore(
        config: Config,
        now: Now,
        records: &BTreeMap<String, Vec<u8>>,
    ) -> Result<Scheduler, RestoreError> {
        let records = &mut records.clone();
        let migration = FORMAT.load(FORMAT_KEY, records)?;

        let engine = Engine::new(read(records, FRAMEWORK_KEY)?, config.principal.clone());
        let journal = Journal::restore("services", records);
        let mut cx = Context {
            config,
            now,
            engine,
            services: [].into(),
            ledger: Ledger::new(),
            outages: Outages::restore(&journal),
            journal,
            unlisted: [].into(),
            unreadable: [].into(),
            was_restored: records.contains_key(RESTORED_KEY),
            storages: [].into(),
            drains: [].into(),
            problem_changes: 0,
            effects: [].into(),
            wake_at_ns: u64::MAX.into(),
        };

        if !migration.is_empty() {
            cx.effects.push_back(Effect::Persist(migration));
        }

        let mut stored = BTreeMap::new();
        for name in records.keys().filter_map(|key| key.strip_prefix(SERVICE_PREFIX)) {
            match read_service(records, &cx.config.undecryptable_keys, name) {
                Ok(mut service) => {
                    stored.insert(name.to_owned(), ServiceRecords::of(&service));
                    let marker = format!("{HOLD_PREFIX}{name}");
                    if records.contains_key(&marker) {
                        service.hold_after_restore(now);
                        cx.effects.push_back(Effect::Persist(vec![(marker, None)]));
                    }
                    service.pass_hold(now, &mut cx.engine);
                    cx.ledger.update(name, Some(&service));
                    cx.services.insert(name.to_owned(), service);
                }
                Err(unreadable) => {
                    cx.unreadable.insert(name.to_owned(), unreadable);
                    cx.effects.push_back(Effect::KeepNames(name.to_owned()));
                }
            }
        }

        // A version without a journal may have deleted services that have problems.
        let troubled = cx.journal.open_problems().map(|entry| entry.subject.name.clone());
        for name in BTreeSet::from_iter(troubled) {
            if !cx.services.contains_key(&name) && !cx.unreadable.contains_key(&name) {
                Chronicle::end_problems(&name, &mut cx);
            }
        }

        Ok(Scheduler {
            changed: cx.services.keys().cloned().collect(),
            deletions: Batch::new(),
            unmanaged_names: UnmanagedNames::default(),
            cx,
            is_local: false,
            deadlines: [].into(),
            stored,
        })
    }

    /// Holds all services, because the records come from a backup. Call this before any input.
    pub fn hold_after_restore(&mut self) {
        for service in self.cx.services.values_mut() {
            service.hold_after_restore(self.cx.now);
            service.pass_hold(self.cx.now, &mut self.cx.engine);
        }
        let markers = self.cx.unreadable.keys().map(|name| format!("{HOLD_PREFIX}{name}"));
        let keys = markers.chain([RESTORED_KEY.to_owned()]);
        let batch = keys.map(|key| (key, Some(encode(&true)))).collect();
        self.cx.effects.push_back(Effect::Persist(batch));
        self.cx.was_restored = true;
        self.cx.engine.search.set_restored_at(self.cx.now.unix_ns);
    }

    /// Returns whether `name` is a service that runs, but that is newer than the masters' backup.
    pub fn is_unmanaged(&self, name: &str) -> bool {
        self.cx.unmanaged().has(name)
            && !self.cx.unreadable.contains_key(name)
            && !self.cx.services.contains_key(name)
    }

    /// Returns whether `command` deletes a service that has no usable record. Such a command has no
    /// draft; [`kill_unmanaged`](Self::kill_unmanaged) and
    /// [`forget_undecryptable`](Self::forget_undecryptable) carry it out.
    pub fn deletes_without_record(
        &self,
        name: &str,
        command: &Command,
        has_working_key: bool,
    ) -> bool {
        match command {
            Command::Delete { data: false, .. } => self.is_unmanaged(name),
            // With a working key, a record is undecryptable only after `mezzo secret reset-key`.
            Command::Delete { force: true, .. } => has_working_key && self.is_undecryptable(name),
            _ => false,
        }
    }

    /// Kills the tasks of a service that has no readable record.
    pub fn kill_unmanaged(&mut self, name: &str) {
        self.cx.engine.kill_strays(&OwnerId::Unmanaged(name.to_owned()));
    }

    /// Returns whether `name` is a service whose record the masters could not decrypt.
    pub fn is_undecryptable(&self, name: &str) -> bool {
        self.cx.unreadable.get(name).is_some_and(Unreadable::is_undecryptable)
    }

    /// Deletes the records of the service `name` if they are undecryptable. Its volumes stay on
    /// their agents.
    pub fn forget_undecryptable(&mut self, name: &str) {
        if self.is_undecryptable(name)
            && let Some(unreadable) = self.cx.unreadable.remove(name)
        {
            self.deletions.extend(unreadable.into_deletions());
            Chronicle::end_problems(name, &mut self.cx);
        }
    }

    /// Writes the record of a readable service even if the service has not changed.
    pub fn store_again(&mut self, name: &str) {
        if let Some(records) = self.stored.get_mut(name) {
            records.invalidate();
            self.changed.insert(name.to_owned());
        }
    }

    /// Returns the id with which to subscribe.
    pub fn framework_id(&self) -> Option<&FrameworkId> {
        self.cx.engine.framework_id()
    }

    pub fn journal(&self) -> &Journal {
        &self.cx.journal
    }

    pub fn is_subscribed(&self) -> bool {
        self.cx.engine.is_subscribed()
    }

    pub fn services(&self) -> impl Iterator<Item = &Service> {
        self.cx.services.values()
    }

    pub fn service(&self, name: &str) -> Result<&Service, Error> {
        self.cx.services.get(name).ok_or_else(|| Error::UnknownService(name.to_owned()))
    }

    /// Returns whether the service `name` waits for an offer.
    pub fn waits_for_offers(&self, name: &str) -> bool {
        self.cx.engine.demands.contains(&OwnerId::Service(name.to_owned()))
    }

    /// Returns the tasks that wait for offers, each with the name of its service.
    pub fn waiting_tasks(&self) -> impl Iterator<Item = (&str, WaitingTask)> {
        self.cx.engine.demands.tasks().filter_map(|(owner, task)| match owner {
            OwnerId::Service(name) => Some((name.as_str(), task)),
            OwnerId::Unmanaged(_) => None,
        })
    }

    /// Returns the roles whose backup storages the shell must report.
    pub fn storage_roles(&self) -> BTreeSet<&str> {
        let writers = self.services().filter(|service| service.writes_to_storage());
        writers.map(Service::parent_role).collect()
    }

    /// Returns the reasons why services could not be read.
    pub fn restore_errors(&self) -> impl Iterator<Item = &RestoreError> {
        self.cx.unreadable.values().map(|unreadable| unreadable.error())
    }

    /// Returns the names of all services, including those without a readable record.
    pub fn names(&self) -> BTreeSet<&str> {
        let stored = self.cx.services.keys().chain(self.cx.unreadable.keys());
        stored.map(String::as_str).chain(self.cx.unmanaged().services()).collect()
    }

    /// Describes a service that [`names`](Self::names) lists.
    pub fn status_of(&self, now: Now, name: &str) -> Option<ServiceStatus> {
        match (self.cx.services.get(name), self.cx.unreadable.get(name)) {
            (Some(service), _) => Some(service.status(now, &self.cx)),
            (_, Some(unreadable)) => Some(unreadable.status(name)),
            _ => self.cx.unmanaged().status(name),
        }
    }

    /// Describes an existing service, or a service of a [`Draft`].
    pub fn status(&self, service: &Service) -> ServiceStatus {
        service.status(self.cx.now, &self.cx)
    }

    /// Describes the service of a draft, with the draft's effects.
    pub fn preview(&self, draft: &Draft) -> ServiceStatus {
        let mut status = self.status(&draft.service);
        for service in draft.dependencies.iter().chain([&draft.service]) {
            status.effects.extend(service.effects(&self.cx));
        }
        status.harms.clone_from(&draft.harms);
        status
    }

    /// Returns the effects that an operator's action would have on a service.
    pub fn impact(&self, service: &Service, action: &Action) -> Impact {
        impact(service, action, &self.cx)
    }

    /// Renders the values and files for clients. Passwords are masked unless `with_secrets` is
    /// true.
    pub fn endpoints(&self, service: &Service, with_secrets: bool) -> Result<Endpoints, Error> {
        Ok(service.endpoints(&self.cx.services, with_secrets)?)
    }

    /// Returns the endpoints that apps may refer to, by role and name in the secret store. A
    /// deleted service has no such endpoints.
    ///
    /// # Errors
    /// The service's record is unreadable, or a template fails.
    pub fn references(&self, name: &str) -> Result<BTreeMap<(String, String), String>, Error> {
        if !self.cx.services.contains_key(name) && !self.cx.unreadable.contains_key(name) {
            return Ok(BTreeMap::new());
        }
        Ok(self.service(name)?.references(&self.cx.services)?)
    }

    /// Validates a command for the service `name`, and changes nothing. `random` returns secret
    /// random numbers.
    pub fn draft(
        &self,
        name: &str,
        command: Command,
        random: &mut dyn FnMut() -> u128,
    ) -> Result<Draft, Error> {
        self.draft_after(&[], name, command, random)
    }

    /// Drafts a command as if the services `deleted` used no other service. Only a dry run may name
    /// such services.
    ///
    /// # Errors
    /// The command is invalid, or conflicts with the state of the services.
    pub fn draft_after(
        &self,
        deleted: &[String],
        name: &str,
        command: Command,
        random: &mut dyn FnMut() -> u128,
    ) -> Result<Draft, Error> {
        Draft::new(&self.cx, self.is_local, name, command, deleted, random)
    }

    /// Applies a draft. No other input may come between [`draft`](Self::draft) and this call.
    pub fn commit(&mut self, now: Now, draft: Draft) {
        self.cx.now = now;
        self.cx.journal.record(now, draft.note);

        for service in draft.dependencies.into_iter().chain([draft.service]) {
            let name = service.name().to_owned();
            self.cx.ledger.update(&name, Some(&service));

            // A user's deletion or adoption ends the hold.
            if service.is_deleted() && !service.is_held() {
                self.cx.engine.kill_strays(&service.owner());
            }
            service.pass_hold(now, &mut self.cx.engine);

            if self.cx.services.insert(name.clone(), service).is_none() {
                self.update_roles();
            }
            self.settle(&name);
        }
    }

    /// Handles an event of the subscription.
    pub fn handle(&mut self, now: Now, input: Input) {
        self.cx.now = now;
        match input {
            Input::Subscribed { id, is_local } => self.subscribed(id, is_local),
            Input::Disconnected => self.cx.engine.disconnect(),
            Input::Offers(offers) => self.use_offers(&offers),
            Input::InverseOffers(offers) => {
                let drains = offers.iter().filter_map(|offer| {
                    Some((AgentId::from(offer.agent_id.as_ref()?), offer.into()))
                });
                self.cx.drains.extend(drains);
                self.settle_where(|_| true);
            }
            Input::InverseRescinded(id) => {
                self.cx.drains.retain(|_, drain| drain.offer != id);
                self.settle_where(|_| true);
            }
            Input::Update(status) => self.task_updated(status),
            Input::OperationUpdate(status) => self.operation_updated(status),
            Input::AgentConditions(event) => {
                let former = self.cx.engine.apply_conditions(now, &event);
                let have_problems_changed =
                    self.cx.engine.conditions().have_problems_changed(&former);
                self.cx.problem_changes += u64::from(have_problems_changed);
                self.settle_where(|service| {
                    (have_problems_changed && service.needs_offers())
                        || service.agents().any(|agent| former.contains_key(agent))
                });
            }
            Input::LaunchChecked(LaunchCheck { service, node, .. }, refusal) => {
                self.change(&service, |own, _| own.launch_checked(&node, refusal.as_deref()));
            }
            Input::Storages(storages) => {
                if storages != self.cx.storages {
                    self.cx.storages = storages;
                    self.settle_where(Service::writes_to_storage);
                }
            }
        }

        self.accept_drains();
    }

    /// Fires the timers that are due.
    pub fn handle_timeout(&mut self, now: Now) {
        self.cx.now = now;
        let due = self
            .deadlines
            .extract_if(.., |_, deadline| self.cx.engine.is_subscribed() && now.reached(*deadline));
        for (name, _) in Vec::from_iter(due) {
            self.settle(&name);
        }

        for owner in self.cx.engine.take_due_holds(now) {
            if let OwnerId::Service(name) = owner {
                self.settle(&name);
            }
        }
    }

    /// Returns the next deadline in monotonic nanoseconds.
    pub fn poll_timeout(&self) -> Option<u64> {
        if !self.cx.engine.is_subscribed() {
            return None;
        }
        let deadlines = self.deadlines.values().copied();
        deadlines.chain(self.cx.engine.poll_timeout()).min()
    }

    /// Returns the next effect. The writes come first.
    pub fn poll_effect(&mut self) -> Option<Effect> {
        if !self.deletions.is_empty() {
            return Some(Effect::Persist(std::mem::take(&mut self.deletions)));
        }

        while let Some(name) = self.changed.pop_first() {
            self.cx.ledger.update(&name, self.cx.services.get(&name));
            let old = self.stored.remove(&name).unwrap_or_default();
            let new = self.cx.services.get(&name).map(ServiceRecords::of);
            let mut batch =
                new.as_ref().unwrap_or(&ServiceRecords::default()).changes_since(&old, &name);
            if let Some(new) = new {
                self.stored.insert(name, new);
            }
            if !batch.is_empty() {
                // No entry may be stored before the change that it describes.
                if self.changed.is_empty() {
                    batch.extend(self.cx.journal.take_changes());
                }
                return Some(Effect::Persist(batch));
            }
        }
        if self.cx.journal.has_unstored_news() {
            return Some(Effect::Persist(self.cx.journal.take_changes()));
        }

        let cx = &mut self.cx;
        if let Some(demands) = cx.engine.demands.poll_list(cx.now) {
            return Some(Effect::Call(demands));
        }
        if cx.effects.is_empty() {
            cx.engine.flush(cx.now, &mut cx.effects);
        }
        cx.effects.pop_front()
    }

    /// Checks the consistency of the whole state, for tests.
    ///
    /// # Errors
    /// Returns the first broken rule.
    pub fn check_invariants(&self) -> Result<(), Violation> {
        for service in self.services() {
            if let Some(rule) = service.broken_rule() {
                return Err(Violation { service: service.name().to_owned(), rule });
            }
        }
        Ok(())
    }

    /// Changes a service if it exists, and lets it settle.
    fn change<T>(
        &mut self,
        name: &str,
        change: impl FnOnce(&mut Service, &mut Context) -> T,
    ) -> Option<T> {
        let (name, mut service) = self.cx.services.remove_entry(name)?;
        let was_deployed = service.is_deployed();
        let chronicle = Chronicle::before(&service);
        let result = change(&mut service, &mut self.cx);
        service.settle(&mut self.cx);
        chronicle.record(&service, &mut self.cx);

        self.deadlines.remove(&name);
        if let Some(deadline) = self.cx.take_deadline() {
            self.deadlines.insert(name.clone(), deadline);
        }
        self.changed.insert(name.clone());

        if service.is_gone() {
            self.cx.engine.demands.withdraw(&service.owner());
            self.cx.ledger.update(&name, None);
            self.update_roles();
        } else {
            let service = self.cx.services.entry(name.clone()).or_insert(service);
            if service.is_deployed() != was_deployed {
                self.settle_where(|other| other.uses().any(|used| used == name));
            }
        }
        Some(result)
    }

    fn settle(&mut self, name: &str) {
        self.change(name, |_, _| ());
    }

    fn settle_where(&mut self, is_affected: impl Fn(&Service) -> bool) {
        let affected = self.services().filter(|service| is_affected(service));
        for name in Vec::from_iter(affected.map(|service| service.name().to_owned())) {
            self.settle(&name);
        }
    }

    fn subscribed(&mut self, id: FrameworkId, is_local: bool) {
        self.is_local = is_local;
        if let Some(ids) = self.cx.engine.subscribe(self.cx.now, id) {
            let record = (FRAMEWORK_KEY.to_owned(), Some(encode(&ids)));
            self.cx.effects.push_front(Effect::Persist(vec![record]));
        }

        // The master repeats its inverse offers and the agents' conditions in each subscription.
        self.cx.drains.clear();
        self.cx.engine.reset_conditions();
        self.update_roles();

        for service in self.cx.services.values_mut() {
            service.subscribed();
        }
        self.settle_where(|_| true);
    }

    fn update_roles(&mut self) {
        let were_unlisted = std::mem::replace(&mut self.cx.unlisted, unlisted(&self.cx.services));
        let listed = self.services().filter(|service| !self.cx.unlisted.contains(service.name()));
        let roles = listed.map(Service::role).collect();
        self.cx.engine.demands.set_permanent_roles(roles);
        for name in &were_unlisted ^ &self.cx.unlisted {
            self.settle(&name);
        }
    }

    fn use_offers(&mut self, offers: &[v1::Offer]) {
        let mut by_service: BTreeMap<String, Vec<OfferPool>> = BTreeMap::new();
        for pool in offers.iter().map(OfferPool::new) {
            match pool
                .role()
                .rsplit_once('/')
                .filter(|(_, name)| self.cx.services.contains_key(*name))
            {
                Some((_, name)) => by_service.entry(name.to_owned()).or_default().push(pool),
                None => self.cx.call(calls::answer(pool.id().to_proto(), Vec::new(), REFUSAL)),
            }
        }

        for (name, pools) in by_service {
            self.change(&name, |service, cx| service.use_offers(pools, cx));
        }
    }

    fn task_updated(&mut self, status: v1::TaskStatus) {
        let task = TaskName::parse(&status.task_id.value);
        let is_managed =
            self.change(task.service, |service, cx| service.task_updated(task, &status, cx));
        if is_managed != Some(true) {
            self.unmanaged_task_updated(task.service, &status);
        }
        self.cx.effects.extend(calls::acknowledge(status).map(Effect::Call));
    }

    fn unmanaged_task_updated(&mut self, name: &str, status: &v1::TaskStatus) {
        let cx = &mut self.cx;
        let may_lack_record =
            cx.was_restored || cx.unreadable.contains_key(name) || cx.unmanaged().has(name);
        let relation = if may_lack_record { TaskRelation::Stray } else { TaskRelation::Obsolete };

        let owner = OwnerId::Unmanaged(name.to_owned());
        cx.engine.update(cx.now, &owner, status, relation);
        cx.engine.review_hold(cx.now, &owner, false);

        // A recorded service with the same name has the DNS names.
        if !cx.services.contains_key(name) && !cx.unreadable.contains_key(name) {
            self.unmanaged_names.publish(name, cx);
        }
    }

    fn operation_updated(&mut self, status: v1::OperationStatus) {
        if let Some(id) = status.operation_id.as_ref().and_then(OperationId::parse) {
            self.change(id.service, |service, cx| service.operation_updated(id, &status, cx));
        }
        self.cx.effects.extend(calls::acknowledge_operation(status).map(Effect::Call));
    }

    fn accept_drains(&mut self) {
        let Context { drains, services, engine, effects, .. } = &mut self.cx;
        let vacated = drains.extract_if(.., |agent, _| {
            let id = Some(agent.to_proto());
            !engine.holds.all_strays().any(|(_, stray)| stray.status.agent_id == id)
                && !services.values().any(|service| service.runs_on(agent))
        });
        effects.extend(
            vacated.map(|(_, drain)| Effect::Call(calls::accept_inverse_offer(&drain.offer))),
        );
    }
}
