//! Tracks the state of the tasks of a run. Does no I/O.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use mezzo_sdk::Task;
use mezzo_sdk::v1::{
    self, TaskStatus,
    task_status::{Reason, Source},
};
use mezzo_toolkit::{
    AcceptedResources, AgentProfile, Constraint, Demand, Mismatch, OfferPool, Phase, Placement,
    PortDemand, Rejections, Statement, Transition,
};
use mezzo_types::{ResourceName, Scalar};

use crate::task::run::problems::ProblemFilter;

#[derive(Debug)]
struct Entry {
    task: Task,
    phase: Phase,
    agent: Option<Arc<AgentProfile>>,
    /// True once an agent has reported on the task, which means that a sandbox exists.
    has_sandbox: bool,
    last_status: Option<TaskStatus>,
}

#[derive(Debug)]
pub(crate) struct Batch {
    entries: Vec<Entry>,
    by_id: HashMap<String, usize>,
    waiting: VecDeque<usize>,
    unfinished: usize,
    demand: Demand,
    placement: Placement,
    problems: ProblemFilter,
    rejections: Rejections,
}

impl Batch {
    /// Creates a batch of one or more tasks that all need the same resources.
    pub(crate) fn new(tasks: Vec<Task>, role: &str, constraints: Vec<Constraint>) -> Self {
        let demand = demand_of(&tasks[0], role);
        let problems = ProblemFilter::new(&tasks[0]);
        let by_id =
            tasks.iter().enumerate().map(|(index, task)| (task.id().to_owned(), index)).collect();
        let waiting = (0..tasks.len()).collect();
        let unfinished = tasks.len();
        let entries = tasks
            .into_iter()
            .map(|task| Entry {
                task,
                phase: Phase::Waiting,
                agent: None,
                has_sandbox: false,
                last_status: None,
            })
            .collect();

        Batch {
            entries,
            by_id,
            waiting,
            unfinished,
            demand,
            placement: Placement::new(constraints),
            problems,
            rejections: Rejections::default(),
        }
    }

    /// Returns whether one of the tasks has this id.
    pub(crate) fn contains(&self, id: &str) -> bool {
        self.by_id.contains_key(id)
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn task(&self, index: usize) -> &Task {
        &self.entries[index].task
    }

    pub(crate) fn task_id(&self, index: usize) -> v1::TaskId {
        v1::TaskId { value: self.entries[index].task.id().to_owned() }
    }

    /// Returns the agent that the task was last launched on.
    pub(crate) fn agent(&self, index: usize) -> Option<&AgentProfile> {
        self.entries[index].agent.as_deref()
    }

    pub(crate) fn agent_id(&self, index: usize) -> Option<v1::AgentId> {
        self.agent(index).map(|agent| agent.id.to_proto())
    }

    /// Returns the agent that has the task's sandbox, once that agent has reported on the task.
    pub(crate) fn sandbox_agent(&self, index: usize) -> Option<v1::AgentId> {
        if self.entries[index].has_sandbox { self.agent_id(index) } else { None }
    }

    /// Returns the ended tasks that have a status, each with its last status.
    pub(crate) fn ended_tasks(&self) -> impl Iterator<Item = (&Task, &TaskStatus)> {
        self.entries
            .iter()
            .filter(|entry| entry.phase == Phase::Ended)
            .filter_map(|entry| Some((&entry.task, entry.last_status.as_ref()?)))
    }

    pub(crate) fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Returns the number of tasks that wait for an offer.
    pub(crate) fn waiting_count(&self) -> usize {
        self.waiting.len()
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.unfinished == 0
    }

    /// Returns whether every task is running or has ended. `--detach` waits for this.
    pub(crate) fn has_started(&self) -> bool {
        self.entries.iter().all(|entry| matches!(entry.phase, Phase::Running | Phase::Ended))
    }

    pub(crate) fn problems(&self) -> &ProblemFilter {
        &self.problems
    }

    /// Returns false, and records the reason, if a problem of the agent would affect the tasks.
    pub(crate) fn admit(&mut self, pool: &OfferPool) -> bool {
        let Some(problem) = self.problems.check_offer(pool) else { return true };
        self.rejections.record(pool.agent(), vec![problem]);
        false
    }

    /// Returns whether problems of agents, and no lack of resources, explain the rejected offers.
    pub(crate) fn waits_for_repair(&self) -> bool {
        let all = self.rejections.iter().flat_map(|(_, rejection)| &rejection.mismatches);
        let mut reasons =
            all.filter(|reason| !matches!(reason, Mismatch::Constraint { .. })).peekable();
        reasons.peek().is_some()
            && reasons.all(|reason| {
                matches!(
                    reason,
                    Mismatch::Problem { .. } | Mismatch::Policy(_) | Mismatch::VolumeDriver(_)
                )
            })
    }

    /// Spreads waiting tasks over the offers, and marks those tasks as launched. Returns the
    /// indexes of the tasks that were added to each pool.
    pub(crate) fn place(&mut self, pools: &mut [OfferPool]) -> Vec<Vec<usize>> {
        let target = u32::try_from(self.len()).unwrap_or(u32::MAX);
        let reject = |agent: &AgentProfile, mismatches| self.rejections.record(agent, mismatches);
        let placed = Vec::from_iter(
            self.placement.spread(pools, &self.demand, target, reject).take(self.waiting.len()),
        );

        let mut launched = vec![Vec::new(); pools.len()];
        for (index, (position, allocation)) in self.waiting.drain(..placed.len()).zip(placed) {
            let entry = &mut self.entries[index];
            let pool = &mut pools[position];
            entry.phase = Phase::Launched { answered: true };
            entry.agent = Some(Arc::clone(pool.agent()));
            pool.launch(entry.task.on(pool.agent().id.to_proto(), allocation.resources.to_proto()));
            launched[position].push(index);
        }
        launched
    }

    /// Returns what each task needs, and the rules for choosing agents.
    pub(crate) fn requirements(&self) -> (Demand, Placement) {
        (self.demand.clone(), self.placement.clone())
    }

    /// Describes the next waiting task for the master. Returns `None` if no task waits, or no agent
    /// is allowed.
    pub(crate) fn stated_demand(&self, preempt: bool) -> Option<v1::scheduler::Demand> {
        if !self.is_waiting() {
            return None;
        }
        let mut statement = Statement::new(&self.demand)?;
        statement.constrain(&self.placement, u32::try_from(self.len()).unwrap_or(u32::MAX));
        self.problems.restrict(&mut statement);
        statement.into_message(preempt && !self.problems.needs_drivers())
    }

    /// Marks the waiting tasks as launched by a commit of `tasks`, which are in the same order.
    pub(crate) fn mark_committed(&mut self, tasks: Vec<v1::TaskInfo>) {
        for (index, v1::TaskInfo { agent_id, .. }) in self.waiting.drain(..).zip(tasks) {
            let agent = AgentProfile::of(&v1::Offer { agent_id, ..v1::Offer::default() });
            self.placement.add(&agent);
            self.entries[index].phase = Phase::Launched { answered: true };
            self.entries[index].agent = Some(Arc::new(agent));
        }
    }

    /// Records that the connection broke before the master answered the launch of these tasks.
    pub(crate) fn mark_launch_unanswered(&mut self, indexes: &[usize]) {
        for index in indexes {
            self.entries[*index].phase = Phase::Launched { answered: false };
        }
    }

    /// Applies a status update. Returns the task's index and the effect, unless the task is not
    /// active in this run.
    pub(crate) fn update(&mut self, status: &TaskStatus) -> Option<(usize, Transition)> {
        let index = *self.by_id.get(&status.task_id.value)?;
        let entry = self.entries.get_mut(index).filter(|entry| entry.phase.is_active())?;

        let mut transition = entry.phase.update(status);
        // The agent drops a revocable task if the lent resources were taken back after the offer.
        if entry.task.is_revocable() && status.reason() == Reason::ResourcesUnknown {
            entry.phase = Phase::Waiting;
            transition = Transition::NeverRan;
        }
        if let Some(agent) = &entry.agent
            && !entry.phase.is_active()
        {
            self.placement.remove(agent);
        }

        if transition == Transition::NeverRan {
            entry.agent = None;
            self.waiting.push_back(index);
        } else {
            entry.has_sandbox |=
                status.source.is_some_and(|source| source != Source::Master as i32);
            entry.last_status = Some(super::ending::with_program_name(&entry.task, status));
            self.unfinished -= usize::from(transition == Transition::Ended);
        }
        Some((index, transition))
    }

    /// Replaces the constraints. No task may be active.
    pub(crate) fn set_constraints(&mut self, constraints: Vec<Constraint>) {
        self.placement = Placement::new(constraints);
        self.rejections.clear();
    }

    /// Adds these resources to every task.
    pub(crate) fn with_custom_resources(mut self, resources: &[(ResourceName, Scalar)]) -> Self {
        self.demand.custom = resources.to_vec();
        self
    }

    /// Describes the resources that the waiting tasks need, and why the offers so far did not fit.
    pub(crate) fn explain_wait(&self) -> String {
        let Demand { cpus, mem_mb, disk_mb, gpus, ports, custom, .. } = &self.demand;
        let ports = &Scalar::from_units(ports.len() as u32);
        let amounts: String =
            [("cpus", cpus), ("mem", mem_mb), ("disk", disk_mb), ("gpus", gpus), ("ports", ports)]
                .into_iter()
                .chain(custom.iter().map(|(name, amount)| (name.as_str(), amount)))
                .filter(|(_, amount)| !amount.is_zero())
                .map(|(name, amount)| format!("{name}:{amount}; "))
                .collect();

        let reason = match self.rejections.summary() {
            Some(summary) => format!("offers so far:\n  {summary}"),
            None => "no offers so far: `mezzo agents` shows the free resources".to_owned(),
        };
        match self.waiting.len() {
            1 => format!("a task is waiting for an offer with {amounts}{reason}"),
            count => format!("{count} tasks are waiting for an offer with {amounts}{reason}"),
        }
    }

    /// Forgets the rejected offers, whose agents may be gone after a reconnection.
    pub(crate) fn forget_offers(&mut self) {
        self.rejections.clear();
    }

    /// Marks the tasks that were never launched as ended.
    pub(crate) fn abandon_waiting(&mut self) {
        while let Some(index) = self.waiting.pop_front() {
            self.entries[index].phase = Phase::Ended;
            self.unfinished -= 1;
        }
    }

    /// Returns the launched tasks that have not ended, for killing or reconciliation.
    pub(crate) fn launched(&self) -> Vec<(v1::TaskId, Option<v1::AgentId>)> {
        let active = (0..self.len()).filter(|index| self.entries[*index].phase.is_active());
        active.map(|index| (self.task_id(index), self.agent_id(index))).collect()
    }
}

fn demand_of(task: &Task, role: &str) -> Demand {
    let mezzo_sdk::Demand { cpus, mem_mb, disk_mb, ports, gpus } = task.demand();
    // The flags allow only positive amounts, so an invalid amount is larger than any agent.
    let [cpus, mem_mb, disk_mb, gpus] = [cpus, mem_mb, disk_mb, gpus.into()]
        .map(|amount| Scalar::from_f64(amount).unwrap_or(Scalar::MAX));
    let any_ports = std::iter::repeat_n(PortDemand::Any, ports);
    let ports = task.fixed_ports().map(PortDemand::Fixed).chain(any_ports).collect();
    let accepted =
        if task.is_revocable() { AcceptedResources::Revocable } else { AcceptedResources::Any };

    Demand {
        role: role.to_owned(),
        accepted,
        cpus,
        mem_mb,
        disk_mb,
        gpus,
        ports,
        ..Demand::default()
    }
}

#[cfg(test)]
mod tests {
    use mezzo_sdk::v1::task_status::Reason;
    use mezzo_sdk::v1::{Offer, TaskState};

    use super::*;

    fn batch(count: usize) -> Batch {
        Batch::new(
            (0..count).map(|n| Task::command(format!("t.{n}"), "t").cpus(0.5).shell("x")).collect(),
            "*",
            Vec::new(),
        )
    }

    fn offer(cpus: f64) -> Offer {
        Offer {
            agent_id: v1::AgentId { value: "a".to_owned() },
            resources: vec![v1::Resource {
                name: "cpus".to_owned(),
                scalar: Some(v1::value::Scalar { value: cpus }),
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    fn place(batch: &mut Batch, cpus: f64) -> Vec<usize> {
        batch.place(&mut [OfferPool::new(&offer(cpus))]).concat()
    }

    fn status(id: &str, state: TaskState) -> TaskStatus {
        TaskStatus {
            task_id: v1::TaskId { value: id.to_owned() },
            state: state as i32,
            ..Default::default()
        }
    }

    fn with_reason(reason: Reason, status: TaskStatus) -> TaskStatus {
        TaskStatus { reason: Some(reason as i32), ..status }
    }

    #[test]
    fn lists_requested_and_offered_resources() {
        let mut batch = batch(3);
        assert!(
            batch
                .explain_wait()
                .starts_with("3 tasks are waiting for an offer with cpus:0.5; no offers so far")
        );

        place(&mut batch, 1.2);
        assert_eq!(
            batch.explain_wait(),
            "a task is waiting for an offer with cpus:0.5; offers so far:\n  \
             not enough cpus on 1 agent (needs 0.5, offered at most 0.2)"
        );
    }

    #[test]
    fn states_a_demand_with_its_agent_while_a_task_waits() {
        let task = Task::command("t", "t").cpus(0.5).shell("x");
        let mut batch = Batch::new(vec![task], "*", vec!["@agent:IS:a".parse().unwrap()]);
        let demand = batch.stated_demand(true).unwrap();
        assert!(demand.preempt());
        assert_eq!(demand.quantities["cpus"].value, 0.5);
        assert_eq!(demand.agent_id.unwrap().value, "a");

        place(&mut batch, 1.0);
        assert_eq!(batch.stated_demand(true), None);
        batch.update(&with_reason(Reason::InvalidOffers, status("t", TaskState::TaskDropped)));
        assert!(batch.stated_demand(false).is_some(), "the offer had been rescinded");
    }

    #[test]
    fn tasks_fill_offers_in_order() {
        let mut batch = batch(3);
        assert_eq!(place(&mut batch, 1.2), [0, 1]);
        assert!(batch.is_waiting());
        assert!(place(&mut batch, 0.4).is_empty());
        assert_eq!(place(&mut batch, 0.5).len(), 1);
        assert!(!batch.is_waiting());
        assert_eq!(batch.launched().len(), 3);
    }

    #[test]
    fn tracks_task_from_launch_to_finish() {
        let mut batch = batch(1);
        place(&mut batch, 1.0);
        assert_eq!(
            batch.update(&status("t.0", TaskState::TaskStarting)),
            Some((0, Transition::None))
        );
        assert!(!batch.has_started());
        assert_eq!(batch.sandbox_agent(0), None);

        let running = TaskStatus {
            source: Some(Source::Executor as i32),
            ..status("t.0", TaskState::TaskRunning)
        };
        assert_eq!(batch.update(&running), Some((0, Transition::Running)));
        assert_eq!(batch.sandbox_agent(0).map(|agent| agent.value).as_deref(), Some("a"));
        assert_eq!(batch.update(&running), Some((0, Transition::None)));
        assert!(batch.has_started() && !batch.is_finished());

        assert_eq!(
            batch.update(&status("t.0", TaskState::TaskFinished)),
            Some((0, Transition::Ended))
        );
        assert!(batch.is_finished());

        // The agent resends an update whose acknowledgement was lost.
        assert_eq!(batch.update(&status("t.0", TaskState::TaskFinished)), None);
        assert_eq!(batch.ended_tasks().count(), 1);
    }

    #[test]
    fn retries_launch_after_stale_offer() {
        let mut batch = batch(1);
        place(&mut batch, 1.0);
        let dropped = with_reason(Reason::InvalidOffers, status("t.0", TaskState::TaskDropped));
        assert_eq!(batch.update(&dropped), Some((0, Transition::NeverRan)));
        assert_eq!(place(&mut batch, 1.0).len(), 1);
        // TASK_DROPPED with a reason other than invalid offers is not retried. It ends the task.
        let dropped = with_reason(Reason::AgentRestarted, status("t.0", TaskState::TaskDropped));
        assert_eq!(batch.update(&dropped), Some((0, Transition::Ended)));
    }

    #[test]
    fn retries_unanswered_launch_only_if_task_is_unknown() {
        let unknown = with_reason(Reason::Reconciliation, status("t.0", TaskState::TaskGone));
        let mut batch = batch(1);
        place(&mut batch, 1.0);
        batch.mark_launch_unanswered(&[0]);
        assert_eq!(batch.update(&unknown), Some((0, Transition::NeverRan)));

        place(&mut batch, 1.0);
        batch.mark_launch_unanswered(&[0]);
        assert_eq!(
            batch.update(&status("t.0", TaskState::TaskStaging)),
            Some((0, Transition::None))
        );
        assert_eq!(
            batch.update(&unknown),
            Some((0, Transition::Ended)),
            "a confirmed task that becomes unknown has ended"
        );
    }

    #[test]
    fn abandons_waiting_tasks_but_not_launched_tasks() {
        let mut batch = batch(2);
        place(&mut batch, 0.5);
        batch.abandon_waiting();
        assert!(!batch.is_finished() && !batch.is_waiting());
        assert_eq!(batch.launched().len(), 1);
        batch.update(&status("t.0", TaskState::TaskKilled));
        assert!(batch.is_finished());
        assert_eq!(batch.ended_tasks().count(), 1, "t.1 never had a status");
    }

    #[test]
    fn an_unreachable_agent_may_come_back() {
        let mut batch = batch(1);
        place(&mut batch, 0.5);
        batch.update(&status("t.0", TaskState::TaskRunning));
        let lost = status("t.0", TaskState::TaskUnreachable);
        assert_eq!(batch.update(&lost), Some((0, Transition::Unreachable)));
        assert!(!batch.is_finished());
        assert_eq!(
            batch.update(&status("t.0", TaskState::TaskFinished)),
            Some((0, Transition::Ended))
        );
    }
}
