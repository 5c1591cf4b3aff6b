//! Connects [`Lending`](super::Lending) to tasks and executors.
//!
//! An eviction is checkpointed as the container's limitation. It thus decides the terminal status
//! of the container's tasks, and a restarted agent completes it.

use std::collections::BTreeMap;
use std::fmt;

use mezzo_agent_container::Limitation;
use mezzo_proto::internal::v1::{Preempt, preempt};
use mezzo_proto::storage::v1::{ContainerRecord, TaskRecord};
use mezzo_proto::v1;
use mezzo_proto::v1::task_status::Reason;
use mezzo_types::{ContainerId, Now, Resources, is_pod};

use super::ledger::Request;
use super::{Amount, CpuSample, DEFICIT_MAX};
use crate::containers::ContainerOwner;
use crate::core::Core;
use crate::executors::{Executor, ExecutorKey};
use crate::tasks::{Failure, ReceivedTask, Task, TaskKey};
use crate::time::elapsed_since;

/// The cause of an eviction.
#[derive(Clone, Debug)]
pub(crate) enum Cause {
    Reclaimed {
        pool: Amount,
        borrowed: Amount,
    },
    PoolShrank {
        pool: Amount,
        borrowed: Amount,
    },
    Delay {
        delay: f64,
        throttled: f64,
        max: f64,
    },
    /// The master preempted the container, with this message.
    Preempted(String),
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Cause::Reclaimed { pool, borrowed } => write!(
                f,
                "Evicted: a regular task needs lent resources; {borrowed} were borrowed, but only \
                 {pool} are left to lend"
            ),
            Cause::PoolShrank { pool, borrowed } => write!(
                f,
                "Evicted: for {} s, {borrowed} were borrowed, but only {pool} were left to lend",
                DEFICIT_MAX.as_secs()
            ),
            Cause::Delay { delay, throttled, max } => write!(
                f,
                "Evicted: a regular task waited {delay:.2} s for a CPU per second of work (limit \
                 {max}), but only {throttled:.2} s while revocable tasks were throttled"
            ),
            Cause::Preempted(message) => f.write_str(message),
        }
    }
}

impl Core {
    /// Applies the consequences that an input or a timer has for lending.
    pub(crate) fn settle_lending(&mut self, now: Now) {
        if !self.lending.is_changed {
            return;
        }

        for (victim, cause) in self.lending.choose_victims(now) {
            self.evict(now, &victim, &cause);
        }
        let link = if self.departure.stays_registered() { self.link.registered_id() } else { None };
        self.lending.settle(now, link, &self.containers, &mut self.statistics, &mut self.output);
    }

    pub(crate) fn cpu_sampled(&mut self, now: Now, samples: &BTreeMap<ContainerId, CpuSample>) {
        if let Some((victim, cause)) =
            self.lending.sampled(now, samples, &mut self.statistics, &mut self.output)
        {
            self.evict(now, &victim, &cause);
        }
    }

    pub(crate) fn preempt(&mut self, now: Now, request: Preempt) {
        let framework = request.framework_id.into();
        let container = match request.container {
            Some(preempt::Container::TaskId(id)) => {
                self.tasks.live(&(framework, id.into())).and_then(Task::container)
            }
            Some(preempt::Container::ExecutorId(id)) => {
                self.executors.get(&(framework, id.into())).map(Executor::container)
            }
            None => None,
        };
        if let Some(container) = container.cloned() {
            self.evict(now, &container, &Cause::Preempted(request.message));
        }
    }

    fn evict(&mut self, now: Now, id: &ContainerId, cause: &Cause) {
        self.lending.ledger.mark_evicted(id);
        let Some(owner) = self.live_owner(id) else { return };

        // A task that is ending for another reason keeps that reason, and only has less time.
        let is_killed = matches!(
            &owner,
            ContainerOwner::Task(key) if self.tasks.get(key).is_some_and(Task::is_being_killed)
        );
        if !is_killed && self.containers.limitation(id).is_none() {
            let limitation = Limitation {
                reason: Reason::ContainerPreempted,
                message: cause.to_string(),
                resources: Vec::new(),
                memory_limit_bytes: None,
            };
            self.containers.set_limitation(id, limitation);
            self.persist_container(id);
            self.statistics.evictions += 1;
            self.statistics.qos_evictions += u64::from(matches!(cause, Cause::Delay { .. }));
        }

        self.stop_owner(now, id, self.config.lending.eviction_grace);
    }

    /// Returns the terminal status of a task whose container is being evicted, or stopped for its
    /// disk usage.
    pub(crate) fn evicted_status(&self, now: Now, key: &TaskKey) -> Option<v1::TaskStatus> {
        let limitation = self.containers.limitation(self.tasks.get(key)?.container()?)?;
        matches!(limitation.reason, Reason::ContainerPreempted | Reason::ContainerLimitationDisk)
            .then(|| self.limitation_status(now, key, limitation))
    }

    /// Checks that a launch in an executor fits into the pool. An eviction ends the whole executor,
    /// so its tasks must be all revocable or all regular.
    pub(crate) fn admit_to_executor(
        &mut self,
        now: Now,
        key: &ExecutorKey,
        executor: &v1::ExecutorInfo,
        tasks: &[ReceivedTask],
    ) -> Result<(), Failure> {
        let borrows =
            |list: &Vec<v1::Resource>| list.iter().any(|resource| resource.revocable.is_some());
        let running = self
            .executors
            .get(key)
            .map(|executor| self.lending.ledger.is_revocable(executor.container()));
        let tasks = tasks.iter().map(|task| &task.info.resources);
        let lists = tasks.clone().chain(running.is_none().then_some(&executor.resources));
        if running != Some(true) && !lists.clone().any(borrows) {
            return Ok(());
        }

        let mut containers = tasks.chain(is_pod(executor).then_some(&executor.resources));
        if running == Some(false) || !containers.all(borrows) {
            let message = format!(
                "executor '{}' cannot run both revocable and regular tasks; use two executors",
                key.1
            );
            return Err(Failure::error(Reason::TaskInvalid, message));
        }

        self.lending
            .admit(now, &lists.map(|list| Resources::from_proto(list).unwrap_or_default()).sum())
    }

    /// Enters the containers of this boot into the ledger, oldest first. This runs before the tasks
    /// are recovered.
    pub(crate) fn recover_lending(
        &mut self,
        now: Now,
        checkpoint: &[ContainerRecord],
        tasks: &[TaskRecord],
    ) {
        let mut resources = checkpoint.iter().flat_map(|record| &record.resources);
        self.lending.is_active |= resources.any(|resource| resource.revocable.is_some());
        if !self.lending.is_active {
            return;
        }

        let starts = BTreeMap::from_iter(
            tasks.iter().map(|task| (&task.container_id, task.started_unix_ns)),
        );
        let mut records = Vec::from_iter(
            checkpoint.iter().filter(|record| record.boot_id == self.config.boot_id),
        );
        records.sort_by_key(|record| record.start_time_ticks);

        for record in records {
            let started = starts.get(&record.container_id).copied().unwrap_or_default();
            let request =
                Request::from(&Resources::from_proto(&record.resources).unwrap_or_default());
            self.lending.ledger.recover(
                &record.container_id.as_str().into(),
                request,
                elapsed_since(now, started).as_secs(),
            );
        }

        for record in checkpoint.iter().filter(|record| record.limitation.is_some()) {
            self.lending.ledger.mark_evicted(&record.container_id.as_str().into());
        }
        self.lending.is_changed = true;
    }
}
