//! The state that the leader's loop shares with request handlers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use mezzo_apps_certificates::Certificates;
use mezzo_apps_core::{
    Config, Examination, ImageCall, Input, LaunchCheck, Pull, RestoreError, Scheduler, StopAnswer,
    StopCheck,
};
use mezzo_apps_model::built::{ImageReport, ImageState};
use mezzo_apps_model::routing::{PortRanges, RouterSettings};
use mezzo_apps_model::{App, PathId, Route, Settings};
use mezzo_apps_notifications::{DeliveryRound, Notifier};
use mezzo_router_protocol::{Update, WakeState};
use mezzo_scheduler_shell::{Background, Clock, JournalFeed, Term, join_host_port};
use mezzo_sdk::state::{Entry, StateError};
use mezzo_sdk::{Event, Master, v1};
use mezzo_telemetry::chain;
use mezzo_types::{AgentId, Now};
use tokio::sync::watch;
use tokio::time::Instant;

use super::directory::{AgentList, Directory};
use super::keep_waiters::KeepWaiters;
use super::storage_copies::StorageCopies;
use super::subscribers::Subscribers;
use super::usage::UsageReader;
use super::{examinations, image_calls, pulls};
use crate::declared_images::Subject;
use crate::endpoints;
use crate::health::{DrainedAgents, MastersBackupRecord};
use crate::notifications::Sender;
use crate::routers::Fleet;
use crate::server::Node;
use crate::service_scheduler::waiting_tasks;
use crate::tls::Driver;
use crate::view::Notification;

/// Maximum time for which the routers keep their backends while a new leader looks for strays. The
/// masters wait as long for their agents.
const STRAY_SEARCH_MAX: Duration = Duration::from_secs(600);

pub(crate) struct State {
    pub(crate) node: Arc<Node>,
    pub(crate) core: Scheduler,
    pub(crate) certificates: Certificates,
    certificate_driver: Driver,
    pub(crate) notifier: Notifier,
    notification_sender: Sender,
    pub(super) usage_reader: UsageReader,
    pub(super) background: Background<Input>,
    pub(crate) directory: Arc<Directory>,
    /// Has a change while the core has not seen the directory's latest list.
    agent_lists: watch::Receiver<Option<Arc<AgentList>>>,
    pub(crate) keep_waiters: KeepWaiters,
    pub(crate) drained_agents: DrainedAgents,
    pub(crate) masters_backup: MastersBackupRecord,
    pub(super) storage_copies: StorageCopies,
    pub(crate) settings: Settings,
    /// `host:port` of the master while the scheduler is subscribed.
    pub(crate) master: Option<String>,
    pub(crate) subscribers: Subscribers,
    /// True if routers must confirm the updates since the last checkpoint.
    pub(crate) needs_checkpoint: bool,
    /// True if the term began with [unverified backends](Self::has_unverified_backends), until the
    /// subscribers have been told that the recovery has ended.
    pub(crate) is_recovering: bool,
    elected_at: Instant,
    /// The agents whose tasks the core has seen since a restore of the masters.
    pub(crate) verified_hosts: BTreeSet<String>,
    /// The states that the routers were last given, for the apps that may sleep.
    pub(super) wake_states: BTreeMap<PathId, WakeState>,
    /// Events of the current round.
    pub(crate) events: Vec<Notification>,
    /// The apps that the current request has changed.
    pub(crate) changed_apps: BTreeSet<PathId>,
    pub(crate) journal_feed: JournalFeed,
    /// True if the leadership ends after the current round.
    pub(crate) abdicates: bool,
    clock: Clock,
}

impl State {
    pub(super) fn restore(
        node: Arc<Node>,
        mut entries: Vec<Entry>,
        is_from_backup: bool,
        disk_shortage: Option<String>,
    ) -> Result<Self, RestoreError> {
        let (certificate_driver, certificates) =
            Driver::restore(&mut entries, disk_shortage.as_deref());
        let drained_agents = DrainedAgents::restore(&mut entries);
        let masters_backup = MastersBackupRecord::restore(&mut entries);
        let targets = Sender::take_records(&mut entries);

        let flags = &node.flags;
        let tcp_ports = if flags.is_dev { PortRanges::all() } else { PortRanges::default() };
        let config = Config {
            framework_name: flags.framework_name.clone(),
            default_role: flags.mesos_role.clone(),
            new_group_enforce_role: flags.new_group_enforce_role == "top",
            principal: node.replica.principal.as_ref().map(ToString::to_string),
            preempt: flags.preempt,
            no_launches: flags.shell.no_launches || disk_shortage.is_some(),
            disk_shortage,
            service_ports: flags.local_port_min..=flags.local_port_max,
            haproxy_group: flags.haproxy_group.clone(),
            default_router_settings: RouterSettings { tcp_ports, domain: None },
            deployments_max: flags.max_running_deployments,
            image_bytes_max: flags
                .image_storage_per_role
                .map(|bytes| bytes.try_into().unwrap_or(usize::MAX)),
            launch_timeout: flags.task_launch_timeout,
            token_key: uuid::Uuid::new_v4().into_bytes(),
            gang_reserve_after: flags.gang_reserve_after,
            gang_reserve_for: flags.gang_reserve_for,
            ..Config::default()
        };
        let settings = Settings {
            default_role: flags.mesos_role.clone(),
            default_network_name: flags.default_network_name.clone(),
            new_group_enforce_role: config.new_group_enforce_role,
        };

        let clock = Clock::start();
        let seed = uuid::Uuid::new_v4().as_u64_pair().into();
        let records = entries.into_iter().map(|entry| (entry.key, entry.value.into()));
        let core = Scheduler::restore(config, clock.now(), seed, records, is_from_backup)?;
        for error in core.unreadable_records() {
            tracing::error!(error = %chain(error), "the app scheduler continues without a record");
        }
        let is_recovering = core.is_recovering(clock.now()) || core.may_have_unseen_strays();
        let notifier = Notifier::restore(clock.now(), &targets, core.journal());

        let term = uuid::Uuid::new_v4().as_u64_pair().0;
        let has_routes = core.catalog().all_routes().next().is_some();
        node.routers.change(|fleet| *fleet = Fleet::new(Instant::now(), term, has_routes));

        let directory = Arc::new(Directory::new());
        Ok(Self {
            needs_checkpoint: false,
            is_recovering,
            elected_at: Instant::now(),
            core,
            certificates,
            certificate_driver,
            notifier,
            notification_sender: Sender::new(),
            usage_reader: UsageReader::new(Arc::clone(&directory)),
            background: Background::default(),
            agent_lists: directory.subscribe(),
            directory,
            keep_waiters: KeepWaiters::default(),
            drained_agents,
            masters_backup,
            storage_copies: StorageCopies::default(),
            verified_hosts: BTreeSet::new(),
            node,
            settings,
            master: None,
            subscribers: Subscribers::new(),
            wake_states: BTreeMap::new(),
            events: Vec::new(),
            changed_apps: BTreeSet::new(),
            journal_feed: JournalFeed::default(),
            abdicates: false,
            clock,
        })
    }

    pub(crate) fn now(&self) -> Now {
        self.clock.now()
    }

    /// Returns whether the routers may have working backends that the core does not know yet.
    pub(super) fn has_unverified_backends(&self) -> bool {
        let is_searching =
            self.core.may_have_unseen_strays() && self.elected_at.elapsed() < STRAY_SEARCH_MAX;
        self.is_recovering && (is_searching || self.core.is_recovering(self.now()))
    }

    pub(super) fn deadline(&self) -> Instant {
        let latest = self.certificate_driver.deadline(&self.certificates, self.now().into());
        let timeouts = [
            self.core.poll_timeout(),
            self.notifier.poll_timeout(),
            self.notification_sender.poll_timeout(),
        ];
        let instants = timeouts.into_iter().flatten().map(|time| self.clock.instant(time));
        instants.chain(self.storage_copies.deadline()).fold(latest, Ord::min)
    }

    /// Passes an event of the master to the core.
    pub(super) fn handle(&mut self, event: Event) {
        let input = match event {
            Event::Subscribed { framework_id, master } => {
                let region = master.as_ref().and_then(region_of);
                let master = master.and_then(address_of).unwrap_or_default();
                self.master = Some(master.clone());
                self.events.push(Notification::SchedulerReregistered { master });
                Input::Subscribed { id: (&framework_id).into(), region }
            }
            Event::Disconnected { reason } => {
                tracing::warn!(reason, "the app scheduler lost its connection to the master");
                self.master = None;
                self.events.push(Notification::SchedulerDisconnected {});
                Input::Disconnected
            }
            Event::Offers(offers) => Input::Offers(offers),
            Event::InverseOffers(offers) => Input::InverseOffers(offers),
            Event::InverseRescinded(id) => Input::InverseRescinded((&id).into()),
            Event::AgentConditions(conditions) => Input::AgentConditions(conditions),
            Event::CommitResult(result) => Input::CommitResult(result),
            Event::Update(status) => Input::Update(status),
            Event::Failure { agent_id: Some(id), executor_id: None, .. } => {
                Input::AgentRemoved((&id).into())
            }
            Event::Message { agent_id, executor_id, data } => {
                self.events.push(Notification::FrameworkMessage {
                    executor_id: executor_id.value,
                    slave_id: agent_id.value,
                    message: data,
                });
                return;
            }
            _ => return,
        };

        self.core.handle(self.now(), input);
    }

    /// Tells the core if the master refuses the COMMIT with this id.
    pub(super) fn watch_commit(&mut self, id: String, term: &mut Term) {
        let refusal = term.connection.watch_commit(id.clone());
        self.background
            .start(term, async move { Some(Input::CommitRefused { id, message: refusal.await? }) });
    }

    pub(super) fn start_pull(&mut self, pull: Pull, term: &Term) {
        let master = term.master.clone();
        self.background.start(term, async move {
            let result = pulls::download(&master, &pull).await;
            Some(Input::Pulled(pull, result))
        });
    }

    pub(super) fn check_launch(&mut self, check: LaunchCheck, term: &Term) {
        let node = Arc::clone(&self.node);
        let master = term.master.clone();
        let volumes = self.core.needed_volumes(&check.app, &check.agent);
        self.background.start(term, async move {
            let refusal = refusal(&node, &master, &check.app, &check.agent, volumes).await;
            Some(Input::LaunchChecked(check, refusal))
        });
    }

    pub(super) fn check_stop(&mut self, check: StopCheck, term: &Term) {
        let node = Arc::clone(&self.node);
        let master = term.master.clone();
        let all_apps = Vec::from_iter(self.core.catalog().apps(&PathId::root()).cloned());
        let mut volumes = self.core.needed_volumes(&check.app, &check.agent);
        volumes.retain(|_| check.keeps_volumes);

        self.background.start(term, async move {
            let mut image = check.app.declared_image().cloned();
            if check.needs_image && image.is_none() {
                let subject =
                    Subject { app: Arc::clone(&check.app), agent: Some(check.agent.clone()) };
                image = node.declared_images.get(&master, &[subject], &all_apps).await.remove(0);
            }

            let refusal = refusal(&node, &master, &check.app, &check.agent, volumes).await;
            Some(Input::StopChecked(check, StopAnswer { refusal, image }))
        });
    }

    pub(super) fn read_listing(&mut self, term: &Term) {
        let node = Arc::clone(&self.node);
        let master = term.master.clone();
        self.background.start(term, async move {
            let listing = node.listings.get(&master).await.inspect_err(|error| {
                tracing::warn!(error = %chain(error), "could not list the agents for the gangs");
            });
            listing.ok().map(Input::Listing)
        });
    }

    pub(super) fn read_service_tasks(&mut self, term: &Term) {
        let node = Arc::clone(&self.node);
        let master = term.master.clone();
        self.background.start(term, async move {
            let tasks = waiting_tasks(&node.replica, &master).await.inspect_err(|error| {
                tracing::warn!(error = %chain(error), "could not list the waiting nodes of services");
            });
            Some(Input::ServiceTasks(tasks.unwrap_or_default()))
        });
    }

    pub(super) fn call_agent(&mut self, call: ImageCall, term: &Term) {
        let directory = Arc::clone(&self.directory);
        let master = term.master.clone();
        let needed_images = image_calls::needed_images(&call.work, &self.core);
        self.background.start(term, async move {
            let result = image_calls::run(&directory, &master, &call, needed_images).await;
            Some(Input::AgentAnswered(call, result))
        });
    }

    pub(super) fn examine(&mut self, examination: Examination, term: &Term) {
        let directory = Arc::clone(&self.directory);
        let master = term.master.clone();
        let framework = self.core.framework_id().map(ToString::to_string).unwrap_or_default();
        self.background.start(term, async move {
            let answer = examinations::ask(&directory, &master, framework, &examination).await;
            Some(Input::Examined(examination, answer))
        });
    }

    /// Refreshes the directory. The round after that passes the list to the core.
    pub(super) fn list_agents(&mut self, term: &Term) {
        let directory = Arc::clone(&self.directory);
        let master = term.master.clone();
        self.background.start(term, async move {
            if let Err(error) = directory.refresh(&master).await {
                tracing::warn!(error = %chain(&error), "could not list the agents");
            }
            None
        });
    }

    /// Returns whether the directory's list of agents differs from the core's list.
    pub(crate) fn has_agent_news(&self) -> bool {
        let latest = self.directory.latest();
        latest.is_some_and(|list| self.core.image_agents() != Some(&list.image_agents))
    }

    /// Passes the directory's list of agents to the core, if that list has news.
    pub(crate) fn update_image_agents(&mut self) {
        if !self.agent_lists.has_changed().unwrap_or(false) {
            return;
        }

        let latest = self.agent_lists.borrow_and_update().clone();
        if let Some(list) = latest
            && self.core.image_agents() != Some(&list.image_agents)
        {
            self.core.handle(self.now(), Input::ImageAgents(list.image_agents.clone()));
        }
    }

    /// Returns the health of the images of all roles.
    pub(crate) fn image_report(&self) -> ImageReport {
        let incomplete = self.core.incomplete_images();
        ImageReport {
            lost: self.core.lost_images(),
            degraded: incomplete.filter(|image| image.state == ImageState::Degraded).collect(),
            usages: self.core.image_usages(),
        }
    }

    /// Sends the routes and instances of an app to the routers and the other subscribers.
    pub(super) fn send_endpoints(&mut self, id: &PathId) {
        let is_sleeping = self.core.is_sleeping(id);
        if is_sleeping || !self.core.can_wake(id) {
            self.wake_states.remove(id);
        }

        let routers = &self.node.routers;
        let keys = Vec::from_iter(self.core.catalog().published_routes(id).map(Route::key));
        if !keys.is_empty() || routers.read(|fleet| fleet.counters.has_routes(id)) {
            routers.change(|fleet| {
                fleet.set_sleeping(id, is_sleeping && !keys.is_empty());
                fleet.counters.set_routes(id, keys);
            });
            self.needs_checkpoint = true;
        }

        self.subscribers.send_to_routers(&self.update_for_routers(id));
        self.subscribers.send_endpoints(id, || endpoints::update(&self.core, id));
    }

    /// Stores and orders certificates for the routes of this round, and sends the changes to the
    /// routers.
    pub(super) async fn update_certificates(&mut self, term: &mut Term) -> Result<(), StateError> {
        let now = self.now().into();
        let certificates = &mut self.certificates;
        certificates.set_recovering(self.is_recovering || self.core.held().next().is_some());
        let updates = self.certificate_driver.finish_round(certificates, now, term).await?;
        if updates.is_empty() {
            return Ok(());
        }

        for update in updates {
            self.subscribers.send_certificate(update);
        }
        self.needs_checkpoint = true;

        let hosts = self.certificates.published().hosts.keys();
        let expiries = BTreeMap::from_iter(hosts.filter_map(|host| {
            Some((host.clone(), self.certificates.status(host, now)?.expires?))
        }));
        self.node.routers.change(|fleet| fleet.await_certificates(expiries));

        // The updates may have removed certificates that the routers had confirmed. Any input can
        // cause effects, so another round follows.
        self.core.handle(self.now(), Input::Certificates(BTreeMap::new()));
        term.wakeup.notify_one();
        Ok(())
    }

    /// Sends the journal's news to the targets of notifications. The core's writes must precede it.
    pub(super) async fn notify(&mut self, term: &mut Term) -> Result<(), StateError> {
        let round = DeliveryRound {
            now: self.now(),
            journal: self.core.journal(),
            rights: &*self.node,
            is_read_only: term.is_read_only(),
        };
        self.notification_sender.finish_round(&mut self.notifier, round, term).await
    }

    /// Lets the core end switches to HTTPS, once the masters and all routers have the certificates.
    pub(super) fn confirm_certificates(&mut self) {
        let routers = &self.node.routers;
        let is_delivered = routers.read(|fleet| fleet.has_awaited_certificates(Instant::now()));
        if !is_delivered || self.certificates.suspension().is_some() {
            return;
        }

        let mut expiries = BTreeMap::new();
        routers.change(|fleet| expiries = fleet.finish_delivery());
        self.core.handle(self.now(), Input::Certificates(expiries));
    }

    /// Asks the routers to confirm the updates so far, unless the last checkpoint covers them.
    pub(super) fn send_checkpoint(&mut self) {
        if std::mem::take(&mut self.needs_checkpoint) {
            self.node.routers.change(Fleet::advance_checkpoint);
            let checkpoint = self.node.routers.read(Fleet::checkpoint);
            self.subscribers.send_to_routers(&Update::Checkpoint(checkpoint));
        }
    }

    /// Sends the events of a round that has been stored.
    pub(super) fn finish_round(&mut self) {
        self.send_checkpoint();
        let time = self.now().into();
        let detached = self.subscribers.remove_closed();
        for event in std::mem::take(&mut self.events).into_iter().chain(detached) {
            self.subscribers.send_event(&event, time);
        }
        self.subscribers.send_change();
        self.journal_feed.announce(self.core.journal());
    }
}

fn address_of(master: v1::MasterInfo) -> Option<String> {
    let address = master.address?;
    Some(join_host_port(&address.hostname.or(address.ip)?, address.port.try_into().ok()?))
}

fn region_of(master: &v1::MasterInfo) -> Option<String> {
    Some(master.domain.as_ref()?.fault_domain.as_ref()?.region.name.clone())
}

/// Returns the reason why an agent would not launch `app`. Silence is no refusal, because the
/// agent's condition shows it.
async fn refusal(
    node: &Node,
    master: &Master,
    app: &App,
    agent: &AgentId,
    persistence_ids: Vec<String>,
) -> Option<String> {
    let launch =
        v1::master::LaunchCheck { persistence_ids, ..app.launch_check(&node.flags.mesos_user) };
    master.check_launch(&app.role, launch, agent).await.unwrap_or_default()
}
