//! The actions of simulated frameworks, weighted by the kind of framework.

use mezzo_proto::v1;
use mezzo_proto::v1::TaskState;
use mezzo_proto::v1::scheduler::{Call, call};

use super::{FrameworkAction, KnownTask, Profile, TASKS_MAX};
use crate::fact::Fact;
use crate::host::Behaviour;
use crate::world::{MS, SimEvent, World};

/// Time for which a framework with COMPACT_UPDATES collects acknowledgements.
const BATCH_DELAY_NS: u64 = 20 * MS;

impl World {
    pub(crate) fn run_framework_action(&mut self, number: usize, action: FrameworkAction) {
        match action {
            FrameworkAction::Subscribe => self.subscribe(number),
            FrameworkAction::Acknowledge { agent, task, uuid } => {
                self.acknowledge(number, agent, task, uuid);
            }
            FrameworkAction::AcknowledgeBatch => self.acknowledge_batch(number),
            FrameworkAction::AcknowledgeOperation { agent, operation, uuid } => {
                self.acknowledge_operation(number, agent, operation, uuid);
            }
            FrameworkAction::Tick { round } => {
                if self.frameworks[number].round == round {
                    self.tick(number);
                }
            }
            FrameworkAction::AcceptOffer => self.accept(number),
        }
    }

    fn tick(&mut self, number: usize) {
        let framework = &mut self.frameworks[number];
        if !framework.subscribed || framework.is_stopped {
            return;
        }

        let pause = match framework.profile {
            Profile::Slow => framework.rng.skewed(200 * MS, 10_000 * MS),
            _ => framework.rng.skewed(50 * MS, 2_000 * MS),
        };
        if self.settling {
            self.schedule_tick(number, 5_000 * MS);
            self.wind_down(number);
            return;
        }
        self.schedule_tick(number, pause);

        let framework = &mut self.frameworks[number];
        if framework.profile == Profile::Lying && framework.rng.chance(60) {
            self.send_invalid_call(number);
            return;
        }
        match framework.rng.weighted(&[1, 3, 12]) {
            Some(0) => return self.commit_gang(number),
            Some(1) => return self.resize_random_task(number),
            _ => {}
        }

        let weights = match framework.profile {
            Profile::Greedy => [20, 0, 3, 2, 1, 1, 0],
            Profile::Slow => [10, 8, 3, 2, 2, 1, 0],
            Profile::Crashing => [12, 3, 3, 3, 1, 1, 4],
            Profile::Lying => [12, 3, 3, 2, 2, 1, 1],
        };
        match framework.rng.weighted(&weights) {
            Some(0) => self.accept(number),
            Some(1) => self.decline(number),
            Some(2) => self.kill_random_task(number),
            Some(3) => self.reconcile(number),
            Some(4) => {
                framework.suppressed = true;
                self.call(number, call::Type::Suppress, |_| {});
            }
            Some(5) => {
                framework.suppressed = false;
                self.call(number, call::Type::Revive, |_| {});
            }
            Some(6) => {
                let downtime_ns = framework.rng.skewed(10 * MS, 40_000 * MS);
                self.crash_framework(number, downtime_ns);
            }
            _ => {}
        }
    }

    /// Winds down at the end of a run: stops launching and kills tasks that never exit. Offers are
    /// held, so that the invariants can check that all resources are offered.
    fn wind_down(&mut self, number: usize) {
        let framework = &mut self.frameworks[number];
        if std::mem::take(&mut framework.suppressed) {
            self.call(number, call::Type::Revive, |_| {});
        }
        self.state_demand(number);
        if self.now_ns < self.declines_until {
            self.decline(number);
        }
        if self.frameworks[number].teardown_scheduled {
            return;
        }

        let framework = &mut self.frameworks[number];
        let mut kills = Vec::new();
        for (id, task) in &mut framework.tasks {
            // Kill the tasks that never exit on their own. Send each KILL only once, to check that
            // the cluster completes a kill without retries from the framework.
            if !task.has_ended && task.endless && task.confirmed && !task.killed {
                task.killed = true;
                kills.push((id.clone(), task.agent.clone()));
            }
        }
        for (id, agent) in kills {
            self.kill(number, &id, &agent);
        }

        self.reconcile(number);
        self.reconcile_operations(number);
        // Also request an implicit reconciliation, to cover tasks that the framework wrongly
        // believes to have ended. A framework that is not partition-aware gets TASK_LOST when an
        // agent is unreachable. If that agent returns, the correcting update is sent only once, so
        // the framework may miss it.
        self.call(number, call::Type::Reconcile, |call| {
            call.reconcile = Some(call::Reconcile::default());
        });
    }

    /// Sends a call on the framework's subscription.
    pub(crate) fn call(&mut self, number: usize, kind: call::Type, fill: impl FnOnce(&mut Call)) {
        let framework = &self.frameworks[number];
        let id = framework.id.as_ref().map(Into::into);
        let mut call = Call { framework_id: id, r#type: Some(kind as i32), ..Call::default() };
        fill(&mut call);
        let stream = framework.stream;
        self.send_raw_call(number, stream, call);
    }

    pub(super) fn send_raw_call(&mut self, number: usize, stream: Option<u64>, call: Call) {
        let framework = &mut self.frameworks[number];
        let conn = framework.stream.and_then(|stream| self.network.get(stream));
        let Some(master) = conn.map(|conn| conn.master) else { return };
        let id = framework.id.as_ref();
        self.monitor.observe(&Fact::FrameworkCalls { framework: number, id, call: &call });
        if framework.unreachable_until > self.now_ns {
            return;
        }

        let delay = framework.latency_ns + framework.rng.skewed(MS / 100, framework.latency_ns);
        let mut at = self.now_ns + delay;
        if framework.ordered {
            at = at.max(framework.last_call_arrival_ns);
            framework.last_call_arrival_ns = at;
        }
        let call = Box::new(call);
        self.queue.push(at, SimEvent::Call { master, framework: number, stream, call });
    }

    fn acknowledge(&mut self, number: usize, agent: String, task: String, uuid: bytes::Bytes) {
        let framework = &mut self.frameworks[number];
        framework.batch.push(call::Acknowledge {
            agent_id: v1::AgentId { value: agent },
            task_id: v1::TaskId { value: task },
            uuid,
        });

        if framework.is_compact {
            self.act_later(number, BATCH_DELAY_NS, FrameworkAction::AcknowledgeBatch);
        } else {
            self.acknowledge_batch(number);
        }
    }

    fn acknowledge_batch(&mut self, number: usize) {
        let framework = &mut self.frameworks[number];
        let mut batch = std::mem::take(&mut framework.batch);
        if batch.is_empty() || !framework.subscribed {
            return;
        }

        self.call(number, call::Type::Acknowledge, |call| {
            call.acknowledge = Some(batch.remove(0));
            call.more_acknowledgements = batch;
        });
    }

    fn acknowledge_operation(
        &mut self,
        number: usize,
        agent: String,
        operation: String,
        uuid: bytes::Bytes,
    ) {
        if !self.frameworks[number].subscribed {
            return;
        }
        let acknowledge = call::AcknowledgeOperationStatus {
            agent_id: Some(v1::AgentId { value: agent }),
            resource_provider_id: None,
            operation_id: v1::OperationId { value: operation },
            uuid,
        };
        let kind = call::Type::AcknowledgeOperationStatus;
        self.call(number, kind, |call| call.acknowledge_operation_status = Some(acknowledge));
    }

    /// Reconciles all operations without a terminal status.
    fn reconcile_operations(&mut self, number: usize) {
        let pending = self.frameworks[number].pending_operations.iter();
        let operations = Vec::from_iter(pending.map(|id| call::reconcile_operations::Operation {
            operation_id: v1::OperationId { value: id.clone() },
            ..Default::default()
        }));
        if operations.is_empty() {
            return;
        }
        let reconcile = call::ReconcileOperations { operations };
        let kind = call::Type::ReconcileOperations;
        self.call(number, kind, |call| call.reconcile_operations = Some(reconcile));
    }

    fn accept(&mut self, number: usize) {
        let settling = self.settling;
        let framework = &mut self.frameworks[number];
        if settling || !framework.subscribed {
            return;
        }
        let Some(id) = framework.offers.keys().next().cloned() else { return };
        let Some(offer) = framework.offers.remove(&id) else { return };

        let mut unused = offer.resources.clone();
        let mut operations = framework.random_operations(&mut unused);
        // Tasks take the first resources that fit.
        unused.sort_by_key(|resource| resource.revocable.is_none());
        let mut tasks = Vec::new();
        for _ in 0..framework.rng.between(1, 4) {
            if framework.next_task >= TASKS_MAX {
                break;
            }

            let cpus = framework.rng.between(2, 15) as f64 / 10.0;
            let mem = framework.rng.between(32, 400) as f64;
            // Borrow nearly all lent memory, so that most regular launches need an eviction.
            let lent = unused
                .iter()
                .find(|resource| resource.name == "mem" && resource.revocable.is_some());
            let mem = lent
                .and_then(|resource| resource.scalar)
                .map_or(mem, |lent| mem.max(lent.value - 64.0));
            let Some(mut resources) = take_resources(&mut unused, cpus, mem) else { continue };
            resources.extend(framework.take_volume(&mut unused));

            framework.next_task += 1;
            let name = format!("t{}", framework.next_task);
            let endless = framework.rng.chance(25);
            let behaviour = Behaviour {
                run_time_ms: if endless { None } else { Some(framework.rng.skewed(1, 20_000)) },
                exit_code: if framework.rng.chance(70) { 0 } else { 1 },
                exits_on_sigterm: framework.rng.chance(80),
            };

            let known_task = KnownTask {
                agent: offer.agent_id.value.clone(),
                state: TaskState::TaskStaging,
                has_ended: false,
                confirmed: false,
                endless,
                killed: false,
            };
            framework.tasks.insert(name.clone(), known_task);
            let has_limit = framework.rng.chance(10);
            let limit = if has_limit { Some(framework.rng.between(1, 5_000)) } else { None };
            tasks.push(task(&name, &offer.agent_id, resources, behaviour, limit));
        }

        operations.extend(framework.random_group(&mut tasks, &unused));
        let seconds = framework.rng.between(0, 3) as f64;
        let filters = v1::Filters { refuse_seconds: Some(seconds) };
        self.accept_with(number, vec![offer.id], operations, tasks, Some(filters));
    }

    pub(super) fn launch(
        &mut self,
        number: usize,
        offer_ids: Vec<v1::OfferId>,
        task_infos: Vec<v1::TaskInfo>,
        filters: Option<v1::Filters>,
    ) {
        self.accept_with(number, offer_ids, Vec::new(), task_infos, filters);
    }

    fn accept_with(
        &mut self,
        number: usize,
        offer_ids: Vec<v1::OfferId>,
        mut operations: Vec<v1::offer::Operation>,
        task_infos: Vec<v1::TaskInfo>,
        filters: Option<v1::Filters>,
    ) {
        operations.push(v1::offer::Operation {
            r#type: Some(v1::offer::operation::Type::Launch as i32),
            launch: Some(v1::offer::operation::Launch { task_infos }),
            ..v1::offer::Operation::default()
        });
        let accept = call::Accept { offer_ids, operations, filters };
        self.call(number, call::Type::Accept, |call| call.accept = Some(accept));
    }

    fn decline(&mut self, number: usize) {
        let framework = &mut self.frameworks[number];
        let offers = std::mem::take(&mut framework.offers);
        if offers.is_empty() {
            return;
        }
        let seconds = framework.rng.skewed(1, 20_000) as f64 / 1000.0;
        let filters = Some(v1::Filters { refuse_seconds: Some(seconds) });
        let offer_ids = offers.into_values().map(|offer| offer.id).collect();
        let decline = call::Decline { offer_ids, filters };
        self.call(number, call::Type::Decline, |call| call.decline = Some(decline));
    }

    fn kill_random_task(&mut self, number: usize) {
        let framework = &mut self.frameworks[number];
        let unfinished =
            framework.tasks.iter().filter(|(_, task)| !task.has_ended && task.confirmed);
        let unfinished =
            Vec::from_iter(unfinished.map(|(id, task)| (id.clone(), task.agent.clone())));
        let Some((id, agent)) = framework.rng.pick(&unfinished).cloned() else { return };
        self.kill(number, &id, &agent);
    }

    fn kill(&mut self, number: usize, task: &str, agent: &str) {
        let kill = call::Kill {
            task_id: v1::TaskId { value: task.to_owned() },
            agent_id: Some(v1::AgentId { value: agent.to_owned() }),
            kill_policy: None,
        };
        self.call(number, call::Type::Kill, |call| call.kill = Some(kill));
    }

    /// Reconciles all unfinished tasks, except those whose launch may still be on its way to the
    /// master.
    pub(crate) fn reconcile(&mut self, number: usize) {
        let framework = &self.frameworks[number];
        let unfinished =
            framework.tasks.iter().filter(|(_, task)| !task.has_ended && task.confirmed);
        let tasks = Vec::from_iter(unfinished.map(|(id, task)| call::reconcile::Task {
            task_id: v1::TaskId { value: id.clone() },
            agent_id: Some(v1::AgentId { value: task.agent.clone() }),
        }));
        if tasks.is_empty() {
            return;
        }

        let reconcile = call::Reconcile { tasks };
        self.call(number, call::Type::Reconcile, |call| call.reconcile = Some(reconcile));
    }
}

pub(super) fn task(
    name: &str,
    agent: &v1::AgentId,
    resources: Vec<v1::Resource>,
    behaviour: Behaviour,
    limit_ms: Option<u64>,
) -> v1::TaskInfo {
    let to_duration = |ms: u64| v1::DurationInfo { nanoseconds: (ms * MS) as i64 };
    v1::TaskInfo {
        name: name.to_owned(),
        task_id: v1::TaskId { value: name.to_owned() },
        agent_id: agent.clone(),
        resources,
        command: Some(behaviour.to_command()),
        max_completion_time: limit_ms.map(to_duration),
        ..v1::TaskInfo::default()
    }
}

/// Takes `cpus` and `mem` from the remaining resources of an offer. Takes nothing unless both fit.
fn take_resources(
    unused: &mut Vec<v1::Resource>,
    cpus: f64,
    mem: f64,
) -> Option<Vec<v1::Resource>> {
    let mut rest = unused.clone();
    let mut taken = Vec::new();
    for (name, amount) in [("cpus", cpus), ("mem", mem)] {
        let amount_of = |resource: &v1::Resource| resource.scalar.as_ref().map_or(0.0, |s| s.value);
        let source = rest.iter_mut().find(|r| r.name == name && amount_of(r) >= amount)?;
        let mut part = source.clone();
        part.scalar = Some(v1::value::Scalar { value: amount });

        // Round to thousandths, the precision of Mesos resource amounts. This removes the error of
        // the `f64` subtraction.
        let remaining = ((amount_of(source) - amount) * 1000.0).round() / 1000.0;
        source.scalar = Some(v1::value::Scalar { value: remaining });
        taken.push(part);
    }

    *unused = rest;
    Some(taken)
}
