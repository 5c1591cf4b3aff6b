//! The scheduler's shell and its users, in virtual time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use mezzo_apps_core::{
    Change, Command, Config, Effect, Error, Event, FoundSecrets, Goal, Input, InstanceId, Listing,
    OperationRequest, Plan, Request, Scheduler, Source, VolumeId, VolumePhase, WaitingTask,
};
use mezzo_apps_model::api::{DeploymentState, Progress, StartRun};
use mezzo_apps_model::backup::{Operation, OperationPhase};
use mezzo_apps_model::routing::Counts;
use mezzo_apps_model::{Definitions, Parser, PathId, Seconds, Settings, VolumeKey};
use mezzo_harms::{Action, Confirmation, HarmKind, Impact};
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::scheduler::Call;
use mezzo_proto::v1::task_status::Reason;
use mezzo_tests_scripted_master::Task;
use mezzo_types::{IdSource, Now};
use serde_json::{Value, json};

use crate::autoscaling::Load;
use crate::checker::Checker;
use crate::cluster::{Cluster, ClusterExt, ROLE, empty_cluster};
use crate::data_ledger::{Ledger, key_in};
use crate::disks::Disks;
use crate::https::Site;
use crate::image_stores::ImageStores;
use crate::registry::Registry;
use crate::steps::Steps;
use crate::watches::Watches;
use crate::{bystanders, refusals};

/// 2027-01-01T00:00:00Z.
pub const START: Now = Now { mono_ns: 0, unix_ns: 1_798_761_600_000_000_000 };
/// More steps in one call of [`World::run`] mean that the scheduler is in a loop.
const STEPS_MAX: usize = 100_000;

pub type Records = BTreeMap<String, Vec<u8>>;

pub fn id(text: &str) -> PathId {
    text.parse().unwrap()
}

/// Returns the definition of an app with a health check, plus `fields`.
pub fn app(id: &str, instances: u32, fields: Value) -> Value {
    let mut app = json!({
        "id": id, "instances": instances, "cmd": "v1", "portDefinitions": [],
        "healthChecks": [{"protocol": "COMMAND", "command": {"value": "true"}}],
    });
    app.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    app
}

pub fn resident(id: &str, instances: u32) -> Value {
    app(id, instances, json!({"container": with_volume(10)}))
}

/// Returns the field `container` with one persistent volume.
pub fn with_volume(size_mb: u32) -> Value {
    let volume = json!({"containerPath": "data", "mode": "RW", "persistent": {"size": size_mb}});
    json!({"type": "MESOS", "volumes": [volume]})
}

pub fn job(settings: Value, command: &str) -> Value {
    json!({"id": "/job", "cmd": command, "portDefinitions": [], "mezzo": {"job": settings}})
}

pub fn by_ann(source: Source) -> Request {
    Request { source, author: Some("ann".to_owned()), ..Request::default() }
}

pub struct World {
    pub scheduler: Scheduler,
    pub cluster: Cluster,
    pub checker: Checker,
    /// Set in the simulation of a project's volumes.
    pub ledger: Option<Ledger>,
    pub disks: Disks,
    pub watches: Watches,
    pub steps: Steps,
    pub load: Load,
    /// The latest traffic of each app; `None` without routers.
    pub traffic: Option<Counts>,
    pub registry: Registry,
    pub images: ImageStores,
    pub site: Site,
    pub records: Records,
    pub written_bytes: usize,
    pub events: Vec<Event>,
    /// Calls on their way to the master.
    pub calls: VecDeque<Call>,
    /// Number of effects after which the scheduler crashes.
    pub crash_after: Option<usize>,
    /// Highest number of simultaneous tasks.
    pub peak_tasks: usize,
    /// Time by which the scheduler's wall clock is ahead.
    pub clock_error: Duration,
    /// True if all inputs and calls are printed.
    pub is_traced: bool,
    /// The settings of the next leader.
    pub config: Config,
    pub secrets: FoundSecrets,
    /// The tasks for which the service scheduler waits.
    pub service_tasks: Vec<WaitingTask>,
    /// The tasks for which the scheduler has sent a KILL.
    kills: BTreeSet<String>,
    random: IdSource,
}

impl World {
    pub fn new(agents: usize) -> World {
        World::with(agents, 0, Config::default())
    }

    pub fn with(agents: usize, seed: u64, config: Config) -> World {
        let config = Config { default_role: ROLE.to_owned(), ..config };
        let mut world = World {
            scheduler: Scheduler::restore(config.clone(), START, [seed, 1], [], false).unwrap(),
            cluster: empty_cluster(),
            checker: Checker::default(),
            ledger: None,
            disks: Disks::default(),
            watches: Watches::default(),
            steps: Steps::default(),
            load: Load::default(),
            traffic: None,
            registry: Registry::default(),
            images: ImageStores::default(),
            site: Site::default(),
            records: BTreeMap::new(),
            written_bytes: 0,
            events: Vec::new(),
            calls: VecDeque::new(),
            crash_after: None,
            peak_tasks: 0,
            clock_error: Duration::ZERO,
            is_traced: false,
            config,
            secrets: FoundSecrets { agents_may_resolve: true, ..FoundSecrets::default() },
            service_tasks: Vec::new(),
            kills: BTreeSet::new(),
            random: IdSource::new([seed, 2]),
        };

        for _ in 0..agents {
            world.cluster.add_agent();
        }
        world.reconnect();
        world.run(0.0);
        world
    }

    /// Returns a world in which the apps have been deployed.
    pub fn running(agents: usize, apps: &[Value]) -> World {
        let mut world = World::new(agents);
        let plan = world.put(apps);
        world.run(5.0);
        assert_eq!(world.state(&plan), DeploymentState::Succeeded);
        world
    }

    pub fn now(&self) -> Now {
        let mut now = START.advanced(Duration::from_millis(self.cluster.now_ms));
        now.unix_ns += self.clock_error.as_nanos() as i64;
        now
    }

    pub fn ledger(&mut self) -> &mut Ledger {
        self.ledger.as_mut().unwrap()
    }

    pub fn below(&mut self, bound: usize) -> usize {
        (self.random.next_u64() % bound as u64) as usize
    }

    /// Returns the change that creates the apps, or updates the given fields.
    pub fn define(&self, apps: &[Value]) -> Change {
        let settings = Settings { default_role: ROLE.to_owned(), ..Settings::default() };
        let parser = Parser::new(&settings, &self.scheduler);
        let apps = apps.iter().map(|app| parser.update(None, app.clone()).unwrap()).collect();
        Change::Define(Definitions { apps, ..Definitions::default() })
    }

    /// Returns the change of a `PUT` with the version of `plan`, which also restores the settings.
    pub fn put_version(&self, name: &str, plan: &Plan) -> Change {
        let app = self.scheduler.catalog().app_version(&id(name), plan.version).unwrap();
        Change::Define(Definitions {
            apps: vec![Arc::unwrap_or_clone(app)],
            ..Definitions::default()
        })
    }

    /// Adds the latest version of a secret to the masters' store.
    pub fn set_secret(&mut self, role: &str, name: &str, version: u64) {
        for reference in [name.to_owned(), format!("{name}@{version}")] {
            self.secrets.versions.insert((role.to_owned(), reference), version);
        }
    }

    pub fn try_change(&mut self, change: Change, force: bool) -> Result<Arc<Plan>, Error> {
        self.request(change, Request::default(), force)
    }

    /// Plans a change as the API does, with the answers of the registry and the masters.
    pub fn plan(&self, change: Change, mut request: Request) -> Result<Plan, Error> {
        let mut plan = loop {
            let plan = self.scheduler.plan_for(self.now(), change.clone(), &request, &|_| false)?;
            plan.check_images()?;
            if plan.image_query.is_empty() {
                break plan;
            }
            for question in plan.image_query.into_keys() {
                let answer = self.registry.answer(&question);
                assert!(request.images.insert(question, answer).is_none());
            }
        };

        let query = plan.secret_query();
        let mut found = self.secrets.clone();
        found
            .versions
            .retain(|(role, name), _| query.get(role).is_some_and(|asked| asked.contains(name)));
        plan.pin_secrets(&found)?;
        Ok(plan)
    }

    pub fn request(
        &mut self,
        change: Change,
        mut request: Request,
        force: bool,
    ) -> Result<Arc<Plan>, Error> {
        if force {
            request.confirmation = Confirmation::of_kinds(HarmKind::ALL);
        }
        self.trace(&change);
        let plan = self.plan(change, request).inspect_err(|error| self.trace(error))?;
        let result = self.scheduler.deploy(self.now(), plan, force);
        self.trace(&result.as_ref().map(|plan| plan.id));
        self.finish_round();
        result
    }

    pub fn change(&mut self, change: Change) -> Arc<Plan> {
        self.try_change(change, true).unwrap()
    }

    pub fn put(&mut self, apps: &[Value]) -> Arc<Plan> {
        self.change(self.define(apps))
    }

    /// Changes apps as `mezzo app apply` does without `--force`. Returns the question of `--wait`.
    pub fn apply(&mut self, apps: &[Value]) -> Result<Progress, Error> {
        let plan = self.plan(self.define(apps), by_ann(Source::File))?;
        let plan = self.scheduler.deploy(self.now(), plan, false)?;

        let mut query = Progress {
            deployment_id: Some(plan.id.to_string()),
            replaced_settings: plan.replaced_settings(),
            release: self.scheduler.release_of_plan(&plan),
            ..Progress::default()
        };
        for name in apps.iter().map(|app| id(app["id"].as_str().unwrap())) {
            let release = self.scheduler.catalog().app(&name).map(|app| app.config_version());
            query.releases.insert(name, release);
        }
        self.finish_round();
        Ok(query)
    }

    /// Returns the state with which `--wait` ends.
    pub fn wait(&mut self, query: &Progress) -> DeploymentState {
        let mut states = (0..1000).map(|seconds| {
            self.run(1.0);
            let query = Progress { waited: Seconds::new(seconds), ..query.clone() };
            self.scheduler.progress(self.now(), &query, &|_| true).state
        });
        states.find(|state| *state != DeploymentState::Running).expect("the wait should end")
    }

    /// Changes fields of an app, and lets 30 s pass.
    pub fn update(&mut self, name: &str, mut fields: Value) -> Arc<Plan> {
        fields["id"] = json!(name);
        let plan = self.put(&[fields]);
        self.run(30.0);
        plan
    }

    /// Returns the master's current agents and quotas.
    pub fn listing(&self) -> Arc<Listing> {
        Arc::new(Listing::new(self.cluster.state().get_agents.unwrap(), self.cluster.quotas()))
    }

    /// Does the same as `mezzo drain --dry-run`.
    pub fn impact_of_drain(&self, agent: usize) -> Impact {
        let agent_id = self.cluster.agents[agent].id.value.clone();
        let action = Action::Drain { agent_id, moves_volumes: false, together_with: Vec::new() };
        self.scheduler.impact(self.now(), &action, Some(&self.listing()), &|_| true)
    }

    /// Does the same as `mezzo app volumes keep`.
    pub fn keep(&mut self, ids: Vec<VolumeId>) -> Result<(), Error> {
        self.execute(Command::KeepVolumes(ids, self.listing()))
    }

    pub fn execute(&mut self, command: Command) -> Result<(), Error> {
        self.trace(&command);
        let confirmation = Confirmation::of_kinds(HarmKind::ALL);
        let result =
            self.scheduler.execute(self.now(), command, Some("ann"), &confirmation).map(drop);
        self.trace(&result);
        self.finish_round();
        result
    }

    pub fn start_run(&mut self, job: &str) -> Result<(), Error> {
        self.execute(Command::StartRun(id(job), StartRun::default()))
    }

    /// Starts backups, restores or moves, or the test of a storage.
    pub fn operate(&mut self, request: OperationRequest) -> Result<Vec<Operation>, Error> {
        self.trace(&request);
        if let OperationRequest::Restore(_, restore) = &request {
            self.steps.requested.extend(restore.snapshots.iter().map(|saved| saved.id.clone()));
        }

        let now = self.now();
        let plan = self.scheduler.plan_operations(request);
        let result = plan.map(|plan| self.scheduler.start_operations(now, plan, Some("ann")));
        self.trace(&result);
        self.finish_round();
        result
    }

    pub fn kill(&mut self, task: &str, wipe: bool) -> Result<(), Error> {
        let instance = InstanceId::parse(task).unwrap();
        if let Some(found) = self.scheduler.instance(&instance) {
            self.checker.killed.push(found.task_id().to_string());
        }
        if wipe {
            self.checker.wiped.push(instance.to_string());
        }
        self.execute(Command::Kill { instances: vec![instance], wipe })
    }

    /// Starts the instance of `/db` with this index on a new volume.
    pub fn replace(&mut self, index: u32) -> Result<(), Error> {
        let member = |world: &World| {
            let app = id("/db");
            let mut all = world.scheduler.instances(&app).chain(world.scheduler.reservations(&app));
            all.find(|instance| instance.index == index && instance.goal == Goal::Running).cloned()
        };
        let old = member(self);
        self.checker.killed.extend(old.iter().map(|old| old.task_id().to_string()));
        self.execute(Command::Replace { app: id("/db"), index })?;

        // A crash can lose the command.
        if member(self).is_none() {
            self.checker.set_aside(old.unwrap().id.to_string());
        }
        Ok(())
    }

    pub fn state(&self, plan: &Plan) -> DeploymentState {
        self.scheduler.deployment_status(plan.id).unwrap().state
    }

    pub fn explain(&self, app: &str) -> String {
        self.scheduler.explain(self.now(), &id(app), |_| true).unwrap().summary
    }

    /// Returns a property of each of the app's live tasks in the cluster, by index.
    pub fn tasks<T>(&self, app: &str, property: impl Fn(Task) -> T) -> Vec<T> {
        let mut tasks =
            Vec::from_iter(self.cluster.live_tasks().filter(|task| task.app == app).cloned());
        tasks.sort_by_key(|task| (task.index, task.command.clone()));
        tasks.into_iter().map(property).collect()
    }

    pub fn ids(&self, app: &str) -> Vec<String> {
        self.tasks(app, |task| task.id)
    }

    pub fn commands(&self, app: &str) -> Vec<String> {
        self.tasks(app, |task| task.command)
    }

    /// Returns the agent and the volume of each of the app's live tasks.
    pub fn volumes(&self, app: &str) -> Vec<(usize, String)> {
        self.tasks(app, |task| (task.agent, task.volume().unwrap().to_owned()))
    }

    /// Returns the agent and the volumes of the views of each of the app's live tasks.
    pub fn views(&self, app: &str) -> Vec<(usize, Vec<String>)> {
        self.tasks(app, |task| {
            (task.agent, task.views.into_iter().map(|view| view.volume).collect())
        })
    }

    pub fn held(&self) -> Vec<String> {
        self.scheduler.held().map(|held| held.id.to_string()).collect()
    }

    /// Reports the result of a health check.
    pub fn probe(&mut self, task: &str, is_healthy: bool) {
        let status = &mut self.cluster.tasks.get_mut(task).unwrap().status;
        status.healthy = Some(is_healthy);
        status.set_reason(Reason::TaskHealthCheckStatusUpdated);
        self.cluster.report(task, TaskState::TaskRunning);
        self.cluster.tasks.get_mut(task).unwrap().status.reason = None;
    }

    /// Breaks the stream, as a failover of the master does.
    pub fn reconnect(&mut self) {
        self.calls.clear();
        self.cluster.subscribe("framework");
        self.deliver(Input::Disconnected);
    }

    /// Replaces the scheduler with a new leader.
    pub fn fail_over(&mut self) {
        self.start_leader(false);
    }

    /// Restores the masters from a backup with these records.
    pub fn restore(&mut self, backup: &Records) {
        self.records = backup.clone();
        self.checker.forget_task_ids(&self.cluster);
        self.disks.forget_switches();
        self.site = Site::default();
        self.start_leader(true);
    }

    fn start_leader(&mut self, from_backup: bool) {
        self.trace(&if from_backup { "restore" } else { "failover" });
        let seed = [self.random.next_u64(), self.random.next_u64()];
        let config = self.config.clone();
        let records = self.records.clone();
        self.scheduler =
            Scheduler::restore(config, self.now(), seed, records, from_backup).unwrap();
        self.checker.published.clear();
        self.images.forget_leader();
        self.site.publish(self.scheduler.catalog(), &id("/web"));
        self.reconnect();
    }

    pub fn run(&mut self, seconds: f64) {
        let end_ms = self.cluster.now_ms + (seconds * 1000.0) as u64;
        assert!((0..STEPS_MAX).any(|_| !self.step(end_ms)), "the scheduler does not come to rest");
        self.scheduler.check_invariants().unwrap();
    }

    /// Delivers one message, or moves to the next deadline. Returns false if nothing is left to do
    /// until `end_ms`.
    pub fn step(&mut self, end_ms: u64) -> bool {
        if self.calls.is_empty() {
            self.cluster.allocate();
        }

        if (self.cluster.events.is_empty() || self.below(2) == 0)
            && let Some(call) = self.calls.pop_front()
        {
            let may_launch = call.accept.is_some() || call.commit.is_some();
            self.cluster.call(call.clone());
            self.watches.note_call(&call, &self.cluster);
            if may_launch {
                self.images.provision(&mut self.cluster);
                self.registry.provision(&mut self.cluster);
                self.peak_tasks = self.peak_tasks.max(self.cluster.live_tasks().count());
            }
        } else if let Some(input) = self.cluster.events.pop_front() {
            self.deliver(input);
        } else if let Some(input) = self.images.poll(&self.cluster, &self.scheduler) {
            self.deliver(input);
        } else if self.cluster.now_ms < end_ms {
            let timeout =
                self.scheduler.poll_timeout().map(|deadline| deadline.div_ceil(1_000_000));
            let deadlines = [timeout, self.cluster.next_deadline_ms(), self.images.deadline_ms()];
            let next = deadlines.into_iter().flatten().fold(end_ms, u64::min);
            self.disks.write(&self.cluster, &self.steps.frozen(&self.cluster));
            self.watches.write(&self.cluster);
            self.cluster.advance_to(next);
            self.steps.advance(&mut self.cluster, &mut self.disks);
            if let Some(ledger) = &mut self.ledger {
                ledger.observe(&self.cluster);
            }
            if timeout == Some(next) {
                self.scheduler.handle_timeout(self.now());
                self.finish_round();
            }
        } else {
            return false;
        }
        true
    }

    fn trace(&self, message: &impl Debug) {
        if self.is_traced {
            eprintln!("{} ms: {message:?}", self.cluster.now_ms);
        }
    }

    pub fn deliver(&mut self, input: Input) {
        self.handle(input);
        self.request_offers();
        self.finish_round();
    }

    fn handle(&mut self, input: Input) {
        self.trace(&input);
        self.checker.input(&input);
        let changes_conditions = matches!(input, Input::AgentConditions(_));
        self.scheduler.handle(self.now(), input);

        if changes_conditions {
            for instance in self.scheduler.all_instances() {
                self.checker.standing(instance);
            }
        }
    }

    /// Sends an early REVIVE. Its offers join the round only if no other message is on its way.
    fn request_offers(&mut self) {
        let Some(calls) = self.scheduler.take_early_calls() else { return };
        self.trace(&calls);
        if !self.calls.is_empty() || !self.cluster.events.is_empty() {
            return self.calls.extend(calls);
        }

        for call in calls {
            self.cluster.call(call);
        }
        self.cluster.allocate();
        if let Some(offers) = self.cluster.events.pop_front() {
            self.handle(offers);
        }
    }

    pub fn finish_round(&mut self) {
        while let Some(effect) = self.scheduler.poll_effect() {
            if self.crash_after.take_if(|count| *count == 0).is_some() {
                return self.fail_over();
            }
            self.crash_after = self.crash_after.map(|count| count - 1);
            self.carry_out(effect);
        }
        self.follow_switches();
    }

    /// Checks the copies that have taken the places of volumes, and notes where the data is now.
    fn follow_switches(&mut self) {
        for copy in Vec::from_iter(self.disks.copies().cloned()) {
            let Some(key) = self.current_name(&copy) else { continue };
            let former = self.ledger.as_ref().and_then(|ledger| ledger.volume_of(&key));
            let former = former.filter(|volume| !self.is_given_up(volume));
            let former = self.disks.switch(&copy, former, &self.cluster);

            if let Some(former) = &former {
                self.checker.leave(former);
            }
            if let Some(ledger) = &mut self.ledger {
                ledger.assign(&key, &copy);
            }
        }
    }

    /// Returns whether only replaced tasks write to a volume. A replacement can complete a restore
    /// in the same round, before the ledger hears of that replacement.
    fn is_given_up(&self, volume: &str) -> bool {
        let is_replaced = |task: &&Task| {
            let instance = InstanceId::parse(&task.id).and_then(|id| self.scheduler.instance(&id));
            instance.is_some_and(|instance| instance.goal == Goal::Replaced)
        };
        let writers = Vec::from_iter(self.cluster.live_tasks().filter(|own| own.writes_to(volume)));
        !writers.is_empty() && writers.iter().all(is_replaced)
    }

    /// Returns the name under which tasks now get a volume of a project or of an instance.
    fn current_name(&self, volume: &str) -> Option<VolumeKey> {
        let (owner, _) = volume.split_once('#')?;
        let instance = InstanceId::parse(owner).and_then(|id| self.scheduler.instance(&id));
        if let Some(instance) = instance.filter(|instance| instance.app.is_resident()) {
            return Some(key_in(volume, instance.index));
        }

        let mut all = self.scheduler.project_volumes(&PathId::root());
        let found = all.find(|found| found.id().as_str() == volume)?;
        (found.phase() == VolumePhase::Current).then(|| found.key().clone())
    }

    /// Exempts the tasks that an operation stops from the minimum health.
    fn excuse_standstill(&mut self, app: &PathId) {
        let operations = self.scheduler.operations(&app.parent().unwrap_or_default());
        if operations.iter().any(|operation| operation.phase == OperationPhase::Stopping) {
            let stopping = self.scheduler.instances(app).filter(|instance| instance.task.stopping);
            self.checker.killed.extend(stopping.map(|instance| instance.task_id().to_string()));
        }
    }

    fn carry_out(&mut self, effect: Effect) {
        match effect {
            Effect::Persist(batch) => {
                let bytes: usize = batch.iter().flat_map(|(_, value)| value).map(Vec::len).sum();
                assert!(bytes <= self.config.batch_bytes_max);
                self.written_bytes += bytes;
                for (key, value) in batch {
                    self.records.remove(&key);
                    self.records.extend(value.map(|value| (key, value)));
                }
            }
            Effect::Call(call) => {
                self.trace(&call);
                self.follow_switches();
                if let Some(ledger) = &self.ledger {
                    ledger.check(&call, self.scheduler.catalog(), &self.cluster);
                }
                if let Some(kill) = &call.kill
                    && self.kills.insert(kill.task_id.value.clone())
                {
                    bystanders::check_kill(self, &kill.task_id.value);
                }
                self.checker.call(&call, &self.cluster);
                self.calls.push_back(call);
            }
            Effect::Roles { suppressed, .. } => self.cluster.is_suppressed = !suppressed.is_empty(),
            Effect::EndpointsChanged(app) | Effect::EndpointsEnded(app) => {
                self.excuse_standstill(&app);
                self.site.publish(self.scheduler.catalog(), &app);
                let definition = self.scheduler.catalog().app(&app).map(Arc::as_ref);
                self.checker.definition(app.as_str(), definition, true);
                let routed = self.scheduler.backends(&app).filter(|instance| instance.is_routed());
                self.checker.publish(
                    app.as_str(),
                    routed.map(|instance| instance.task_id().to_string()).collect(),
                );

                let (stopping, staying): (Vec<_>, Vec<_>) =
                    self.scheduler.instances(&app).partition(|instance| instance.task.stopping);
                let staying =
                    Vec::from_iter(staying.iter().map(|other| other.task_id().to_string()));
                for instance in stopping.iter().filter(|instance| instance.goal == Goal::Running) {
                    self.checker.replace(instance.task_id().as_str(), &staying);
                }
            }
            Effect::TakeInventory => self.deliver(Input::Inventory(Box::new(self.cluster.state()))),
            Effect::Pull(pull) => {
                let result = self.registry.pull(&pull);
                let result = result.and_then(|()| self.images.pull(&pull, &self.cluster));
                self.deliver(Input::Pulled(pull, result));
            }
            Effect::CheckLaunch(check) => {
                let refusal = refusals::answer(&self.cluster, &check);
                self.deliver(Input::LaunchChecked(check, refusal));
            }
            Effect::CheckStop(check) => {
                let answer = refusals::answer_stop(&self.cluster, &self.registry, &check);
                self.deliver(Input::StopChecked(check, answer));
            }
            Effect::Examine(examination) => {
                let answer = self.watches.examine(&examination, &self.cluster);
                // The stop of a failed release owes no minimum health.
                if answer.as_ref().is_some_and(|changes| changes.paths.is_empty()) {
                    self.checker.killed.extend(examination.tasks.clone());
                }
                self.cluster.events.push_back(Input::Examined(examination, answer));
            }
            Effect::ListAgents => self.images.survey_at(self.cluster.now_ms),
            Effect::CallAgent(call) => {
                self.images.start(call, &self.cluster, &self.scheduler, self.now())
            }
            Effect::ImageKept(task, result) => self.images.end_build(task, result),
            Effect::ReadQuotas => self.deliver(Input::Quotas(self.cluster.quotas())),
            Effect::ReadListing => self.cluster.events.push_back(Input::Listing(self.listing())),
            Effect::ReadServiceTasks => {
                self.cluster.events.push_back(Input::ServiceTasks(self.service_tasks.clone()));
            }
            Effect::ReadRequests(app) => {
                let load = self.load.read_requests(&self.cluster);
                self.deliver(Input::Requests(app, load));
            }
            Effect::ReadTraffic(app) => self.deliver(Input::Traffic(app, self.traffic)),
            Effect::ReadUsage(_) => {
                let routed = self.checker.published.get("/web").cloned().unwrap_or_default();
                let usage = self.load.read_usage(&self.cluster, &routed);
                self.cluster.events.push_back(Input::Usage(usage));
            }
            Effect::Event(event) => {
                if let Event::DeploymentSucceeded(plan) = &event {
                    for (app, transition) in &plan.apps {
                        self.checker.definition(app.as_str(), transition.new.as_deref(), false);
                    }
                }
                self.events.push(event);
            }
        }
    }
}
