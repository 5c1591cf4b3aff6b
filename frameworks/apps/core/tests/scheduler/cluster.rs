//! The scripted master, with tasks that move on by themselves. The command of a task chooses its
//! behaviour:
//!
//! | Command | Behaviour |
//! |---|---|
//! | `crash` | Fails before it becomes healthy |
//! | `sick` | Fails its health check, and keeps running |
//! | `exit` | Finishes after two seconds |
//! | `hang` | Never starts |
//! | `slow` | Becomes healthy after 45 seconds |
//! | `picky` | Fails on the first agent, and works on the others |
//! | `/bin/mezzo-backup` | Runs a [step](crate::steps) |
//! | any other | Becomes healthy, and keeps running |

use mezzo_apps_core::{Input, QuotaUsage, Quotas};
use mezzo_backups::Step;
use mezzo_proto::v1::TaskState::{
    self, TaskFailed, TaskFinished, TaskKilled, TaskKilling, TaskRunning, TaskStaging,
};
use mezzo_proto::v1::TaskStatus;
use mezzo_proto::v1::task_status::{Reason, Source};
use mezzo_tests_scripted_master::{Event, Master, Settings, Task};
use mezzo_types::Resources;

use crate::world::START;

pub const ROLE: &str = "apps";
/// The region of the master.
pub const REGION: &str = "home";

pub type Cluster = Master<Input>;

pub fn empty_cluster() -> Cluster {
    Master::new(Settings {
        role: ROLE,
        start_unix_ns: START.unix_ns,
        hides_suspect_tasks: true,
        updates_in_flight_max: 1,
        translate,
    })
}

/// The parts of the cluster that are particular to apps.
pub trait ClusterExt {
    fn add_agent(&mut self);
    /// Gives each agent host ports.
    fn add_ports(&mut self);
    /// Enlarges the disk of each agent.
    fn add_disk(&mut self, size_mb: u64);
    fn quotas(&self) -> Quotas;
    fn subscribe(&mut self, framework: &str);
    fn advance_to(&mut self, now_ms: u64);
}

impl ClusterExt for Cluster {
    fn add_agent(&mut self) {
        self.join("cpus:16;mem:8192;disk:1000".parse::<Resources>().unwrap().allocate(ROLE));
    }

    fn add_ports(&mut self) {
        for agent in &mut self.agents {
            agent.free += "ports:[31000-31999]".parse::<Resources>().unwrap().allocate(ROLE);
        }
    }

    fn add_disk(&mut self, size_mb: u64) {
        for agent in &mut self.agents {
            agent.free += format!("disk:{size_mb}").parse::<Resources>().unwrap().allocate(ROLE);
        }
    }

    fn quotas(&self) -> Quotas {
        let cpus = |cpus: Option<f64>| cpus.iter().map(|cpus| ("cpus".to_owned(), *cpus)).collect();
        let usage = QuotaUsage {
            limits: cpus(self.cpu_limit),
            guarantees: cpus(self.cpu_guarantee),
            consumed: cpus(Some(self.used_cpus())),
            is_preemptible: self.is_preemptible,
        };
        Quotas { roles: [(ROLE.to_owned(), usage)].into(), deficit: cpus(self.cpu_deficit) }
    }

    fn subscribe(&mut self, framework: &str) {
        self.start_stream(Input::Subscribed {
            id: framework.into(),
            region: Some(REGION.to_owned()),
        });
    }

    fn advance_to(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
        let due = self
            .tasks
            .values_mut()
            .filter(|task| task.next_step_ms.is_some_and(|due| due <= now_ms));
        let steps = due.filter_map(|task| Some((task.id.clone(), step(task, now_ms)?)));
        for (id, state) in Vec::from_iter(steps) {
            self.report(&id, state);
        }
    }
}

fn translate(event: Event) -> Option<Input> {
    Some(match event {
        Event::Offers(offers) => Input::Offers(offers),
        Event::InverseOffers(offers) => Input::InverseOffers(offers),
        Event::InverseRescinded(id) => Input::InverseRescinded(id),
        Event::Update(status) => Input::Update(without_stored_result(status)),
        Event::AgentConditions(event) => Input::AgentConditions(event),
        Event::AgentRemoved(agent) => Input::AgentRemoved(agent),
        Event::CommitResult(result) => Input::CommitResult(result),
        Event::OperationUpdate(_) => return None,
    })
}

/// Removes the result of a step from an answer to RECONCILE. Only the agent's own update has it.
fn without_stored_result(mut status: TaskStatus) -> TaskStatus {
    if status.uuid.is_none() && (status.data.is_some() || status.pause.is_some()) {
        status.data = None;
        status.pause = None;
        status.set_source(Source::Master);
        status.set_reason(Reason::Reconciliation);
    }
    status
}

/// Returns a task's next state, and schedules the step after it.
fn step(task: &mut Task, now_ms: u64) -> Option<TaskState> {
    task.next_step_ms = None;
    match (task.status.state(), task.command.as_str()) {
        (TaskKilling, _) => return Some(TaskKilled),
        (TaskStaging, "hang") => return None,
        (TaskStaging, "exit") => task.next_step_ms = Some(now_ms + 2000),
        (TaskStaging, "slow") => task.next_step_ms = Some(now_ms + 45_000),
        (TaskStaging, _) => task.next_step_ms = Some(now_ms + 200),
        (_, Step::PROGRAM) => return None,
        (_, "crash") => return Some(TaskFailed),
        (_, "picky") if task.agent == 0 => return Some(TaskFailed),
        (_, "exit") => return Some(TaskFinished),
        (_, command) => task.status.healthy = Some(command != "sick"),
    }
    Some(TaskRunning)
}
