//! A test framework that launches tasks and records their status updates.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use mezzo_sdk::v1::{self, TaskState, TaskStatus};
use mezzo_sdk::{
    CallError, Calls, Event, Events, Framework, OfferCapacity, Pod, Scheduler, Task, is_terminal,
    operation,
};
use mezzo_tests_harness::{Cluster, Wait, scaled_timeout};

const TIMEOUT_S: u64 = 120;
/// Polling interval for conditions that no event signals.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) fn scalar(name: &str, value: f64) -> v1::Resource {
    v1::Resource {
        name: name.to_owned(),
        r#type: v1::value::Type::Scalar as i32,
        scalar: Some(v1::value::Scalar { value }),
        ..v1::Resource::default()
    }
}

pub(crate) struct Probe {
    pub(crate) calls: Calls,
    pub(crate) events: Events,
    waiting: Vec<Task>,
    waiting_pod: Option<Pod>,
    waiting_operations: Vec<v1::offer::Operation>,
    /// True if the probe has declined an offer since its last REVIVE.
    has_declined: bool,
    /// The launched pods, by id.
    pods: BTreeMap<String, v1::ExecutorInfo>,
    /// The `max_completion_time` of each task, by task id.
    completion_limits: BTreeMap<String, Duration>,
    /// All received updates, by task, in order.
    pub(crate) updates: BTreeMap<String, Vec<TaskStatus>>,
}

impl Probe {
    pub(crate) async fn connect(cluster: &Cluster) -> Self {
        let partition_aware = v1::framework_info::capability::Type::PartitionAware;
        Self::connect_as(cluster, Self::framework().capability(partition_aware)).await
    }

    /// Subscribes with GPU_RESOURCES, to get offers from agents with GPUs.
    pub(crate) async fn connect_for_gpus(cluster: &Cluster) -> Self {
        let gpus = v1::framework_info::capability::Type::GpuResources;
        Self::connect_as(cluster, Self::framework().capability(gpus)).await
    }

    /// Subscribes without PARTITION_AWARE, like a legacy framework.
    pub(crate) async fn connect_legacy(cluster: &Cluster) -> Self {
        let partition_aware = v1::framework_info::capability::Type::PartitionAware;
        Self::connect_as(cluster, Self::framework().without_capability(partition_aware)).await
    }

    /// Subscribes in `role`, to get offers of its reservations and volumes.
    pub(crate) async fn connect_in_role(cluster: &Cluster, role: &str) -> Self {
        Self::connect_as(cluster, Self::framework().roles([role.to_owned()])).await
    }

    fn framework() -> Framework {
        Framework::new("probe", "root").failover_timeout(Duration::from_secs(600))
    }

    pub(crate) async fn connect_as(
        cluster: &Cluster,
        framework: impl Into<v1::FrameworkInfo>,
    ) -> Self {
        let (calls, events) = Scheduler::connect(cluster.address(), framework)
            .await
            .expect("the framework should subscribe");
        Self {
            calls,
            events,
            waiting: Vec::new(),
            waiting_pod: None,
            waiting_operations: Vec::new(),
            has_declined: false,
            pods: BTreeMap::new(),
            completion_limits: BTreeMap::new(),
            updates: BTreeMap::new(),
        }
    }

    pub(crate) fn launch(&mut self, task: Task) {
        self.waiting.push(task);
    }

    /// Launches a pod. If a pod with this id was launched before, the tasks join that pod.
    pub(crate) fn launch_pod(&mut self, pod: Pod) {
        self.waiting_pod = Some(pod);
    }

    /// Applies operations to the next offer.
    pub(crate) fn apply(&mut self, operations: impl IntoIterator<Item = v1::offer::Operation>) {
        self.waiting_operations.extend(operations);
    }

    /// Sets `max_completion_time` for a task that is not launched yet.
    pub(crate) fn set_max_completion_time(&mut self, task: &str, time: Duration) {
        self.completion_limits.insert(task.to_owned(), time);
    }

    /// Handles events until `done` holds.
    pub(crate) async fn until(&mut self, description: &str, done: impl Fn(&Self) -> bool) {
        let run = async {
            self.revive_for_waiting_work().await;
            while !done(self) {
                let event = self.events.next().await.expect("the subscription should stay open");
                self.handle_event(event).await;
            }
        };

        if tokio::time::timeout(scaled_timeout(TIMEOUT_S), run).await.is_err() {
            panic!(
                "waited {} s for {description}; updates: {:#?}",
                scaled_timeout(TIMEOUT_S).as_secs(),
                self.updates
            );
        }
    }

    /// Handles events while polling `done`, for a condition that no event signals.
    pub(crate) async fn until_seen(&mut self, description: &str, done: impl Fn() -> bool) {
        let run = async {
            self.revive_for_waiting_work().await;
            while !done() {
                // The timeout loses no event, because `events.next()` is cancel-safe.
                let event = tokio::time::timeout(POLL_INTERVAL, self.events.next()).await;
                if let Ok(event) = event {
                    self.handle_event(event.expect("the subscription should stay open")).await;
                }
            }
        };

        let result = tokio::time::timeout(scaled_timeout(TIMEOUT_S), run).await;
        let waited = scaled_timeout(TIMEOUT_S).as_secs();
        let updates = &self.updates;
        assert!(result.is_ok(), "waited {waited} s for {description}; updates: {updates:#?}");
    }

    /// Asks for the declined resources again, which the master would otherwise withhold for 5 s.
    async fn revive_for_waiting_work(&mut self) {
        let has_work = !self.waiting.is_empty()
            || self.waiting_pod.is_some()
            || !self.waiting_operations.is_empty();
        if !has_work || !self.has_declined {
            return;
        }

        match self.calls.revive(Vec::new()).await {
            Ok(()) | Err(CallError::Disconnected { .. }) => self.has_declined = false,
            Err(error) => panic!("the master did not accept the call: {error}"),
        }
    }

    async fn handle_event(&mut self, event: Event) {
        match event {
            Event::Offers(offers) => self.launch_waiting(&offers).await,
            Event::Update(status) => {
                let id = status.task_id.value.clone();
                self.updates.entry(id).or_default().push(status);
            }
            _ => {}
        }
    }

    /// Uses an offer for the waiting operations and the waiting pod.
    async fn accept(&mut self, offer: &v1::Offer) {
        let mut capacity = OfferCapacity::of(offer);
        let group = self.waiting_pod.as_ref().and_then(|pod| match self.pods.get(pod.id()) {
            Some(executor) => capacity.fit_group(executor, pod.tasks()),
            None => capacity.fit_pod(pod),
        });
        let mut operations = std::mem::take(&mut self.waiting_operations);
        if let Some(group) = group.clone() {
            operations.push(operation::launch_group(group.executor, group.task_group.tasks));
        }

        let result =
            self.calls.accept(vec![offer.id.clone()], operations, Some(POLL_INTERVAL)).await;
        match (result, group) {
            (Ok(()), Some(group)) => {
                self.waiting_pod = None;
                self.pods.insert(group.executor.executor_id.value.clone(), group.executor);
            }
            (Ok(()) | Err(CallError::Disconnected { .. }), _) => {}
            (Err(error), _) => panic!("the master did not accept the call: {error}"),
        }
    }

    async fn launch_waiting(&mut self, offers: &[v1::Offer]) {
        for offer in offers {
            let uses_pods = self.waiting_pod.is_some() || !self.pods.is_empty();
            if self.waiting.is_empty() && (uses_pods || !self.waiting_operations.is_empty()) {
                self.accept(offer).await;
                continue;
            }

            let mut capacity = OfferCapacity::of(offer);
            let mut placed: Vec<_> =
                self.waiting.iter().map_while(|task| capacity.fit(task)).collect();
            let tasks = Vec::from_iter(self.waiting.drain(..placed.len()));
            for task in &mut placed {
                task.max_completion_time =
                    self.completion_limits.get(&task.task_id.value).map(duration);
            }

            self.has_declined |= placed.is_empty();
            match self.calls.launch(offer, placed).await {
                Ok(()) => {}
                // The offer came from a master that has since exited. A retry is safe, because no
                // test stops a master during a call.
                Err(CallError::Disconnected { .. }) => {
                    self.waiting.splice(0..0, tasks);
                }
                Err(error) => panic!("the master did not accept the call: {error}"),
            }
        }
    }

    pub(crate) async fn until_running(&mut self, task: &str) {
        self.until("the task to run", |probe| probe.has_reached(task, TaskState::TaskRunning))
            .await;
    }

    /// Handles events until the newest update of the task has this state, and returns it.
    pub(crate) async fn until_state(&mut self, task: &str, state: TaskState) -> TaskStatus {
        let newest =
            |probe: &Self| probe.updates.get(task).and_then(|updates| updates.last()).cloned();
        let description = format!("{task} to be {}", state.as_str_name());
        self.until(&description, |probe| newest(probe).is_some_and(|s| s.state() == state)).await;
        newest(self).expect("the awaited update should have arrived")
    }

    pub(crate) fn has_reached(&self, task: &str, state: TaskState) -> bool {
        self.updates.get(task).is_some_and(|updates| updates.iter().any(|s| s.state() == state))
    }

    /// Runs one task to its end and returns its last status.
    pub(crate) async fn run(&mut self, task: Task) -> TaskStatus {
        let id = task.id().to_owned();
        self.launch(task);
        self.until_ended(&id).await
    }

    /// Waits until the cluster accepts a task again after a fault, and runs that task. Until then,
    /// a launch ends with TASK_DROPPED: the offer is stale, or the agent has not yet noticed that
    /// its disk has room.
    pub(crate) async fn run_on_new_offers(&mut self, name: &str, command: &str) -> TaskStatus {
        let deadline = Instant::now() + Wait::default().timeout;
        let mut number = 0;
        loop {
            let status = self.run(task(&format!("{name}-{number}")).shell(command)).await;
            if status.state() != TaskState::TaskDropped {
                return status;
            }

            assert!(Instant::now() < deadline, "the cluster still drops {name}: {status:#?}");
            number += 1;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub(crate) async fn until_ended(&mut self, id: &str) -> TaskStatus {
        self.until("the task to end", |probe| probe.terminal_status(id).is_some()).await;
        self.terminal_status(id).cloned().expect("the task should have ended")
    }

    pub(crate) fn terminal_status(&self, id: &str) -> Option<&TaskStatus> {
        self.updates.get(id)?.iter().find(|status| is_terminal(status.state()))
    }
}

/// Handles the events of both frameworks until both tasks run. Otherwise one framework could hold
/// the offer that the other needs.
pub(crate) async fn until_both_run(first: (&mut Probe, &str), second: (&mut Probe, &str)) {
    async fn until(
        probe: &mut Probe,
        task: &str,
        is_running: &Cell<bool>,
        other_is_running: &Cell<bool>,
    ) {
        let both_running = |probe: &Probe| {
            is_running.set(probe.has_reached(task, TaskState::TaskRunning));
            is_running.get() && other_is_running.get()
        };
        probe.until("both tasks to run", both_running).await;
    }

    let first_runs = Cell::new(false);
    let second_runs = Cell::new(false);
    tokio::select! {
        () = until(first.0, first.1, &first_runs, &second_runs) => {}
        () = until(second.0, second.1, &second_runs, &first_runs) => {}
    }
}

pub(crate) fn task(id: &str) -> Task {
    Task::command(id, id).cpus(0.1).mem(32.0)
}

fn duration(time: &Duration) -> v1::DurationInfo {
    v1::DurationInfo { nanoseconds: i64::try_from(time.as_nanos()).unwrap_or(i64::MAX) }
}
