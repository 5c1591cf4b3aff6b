//! A simulated task. Its command chooses its behaviour:
//!
//! | Command | Behaviour |
//! |---|---|
//! | `crash` | Fails before it becomes healthy |
//! | `sick` | Fails its health check, and keeps running |
//! | `exit` | Finishes after two seconds |
//! | `hang` | Never starts |
//! | `picky` | Fails on the first agent, and works on the others |
//! | any other | Becomes healthy, and keeps running |

use std::collections::VecDeque;

use mezzo_proto::v1::TaskState::{
    TaskFailed, TaskFinished, TaskKilled, TaskKilling, TaskRunning, TaskStaging,
};
use mezzo_proto::v1::{self, TaskState, TaskStatus};
use mezzo_types::{Resources, is_terminal};

#[derive(Clone, Debug)]
pub struct Task {
    pub id: String,
    pub app: String,
    pub index: u32,
    pub command: String,
    /// The references of the variables with secrets.
    pub secrets: Vec<String>,
    pub agent: usize,
    pub resources: Resources,
    pub discovery: Option<v1::DiscoveryInfo>,
    pub status: TaskStatus,
    /// Updates that have not been acknowledged. Only the first is sent.
    pub updates: VecDeque<TaskStatus>,
    pub next_step_ms: Option<u64>,
}

impl Task {
    pub fn new(info: &v1::TaskInfo, agent: usize, start_ms: u64) -> Task {
        let command = info.command.as_ref().unwrap();
        let variables = &command.environment.as_ref().unwrap().variables;
        let variable =
            |name| variables.iter().find(|variable| variable.name == name).unwrap().value();
        let secrets = variables.iter().filter_map(|variable| variable.secret.clone()?.reference);

        Task {
            id: info.task_id.value.clone(),
            app: variable("MARATHON_APP_ID").to_owned(),
            index: variable("MEZZO_INSTANCE_INDEX").parse().unwrap(),
            command: command.value().to_owned(),
            secrets: secrets.map(|reference| reference.name).collect(),
            agent,
            resources: Resources::from_proto(&info.resources).unwrap(),
            discovery: info.discovery.clone(),
            status: status(&info.task_id, Some(info.agent_id.clone()), TaskStaging),
            updates: VecDeque::new(),
            next_step_ms: (command.value() != "hang").then_some(start_ms),
        }
    }

    pub fn is_live(&self) -> bool {
        !is_terminal(self.status.state())
    }

    pub fn volume(&self) -> Option<&str> {
        self.resources.iter().find_map(|resource| resource.persistence_id())
    }

    /// Returns the task's next state, and schedules the step after it.
    pub fn step(&mut self, now_ms: u64) -> TaskState {
        self.next_step_ms = None;
        match (self.status.state(), self.command.as_str()) {
            (TaskKilling, _) => return TaskKilled,
            (TaskStaging, "exit") => self.next_step_ms = Some(now_ms + 2000),
            (TaskStaging, _) => self.next_step_ms = Some(now_ms + 200),
            (_, "crash") => return TaskFailed,
            (_, "picky") if self.agent == 0 => return TaskFailed,
            (_, "exit") => return TaskFinished,
            (_, command) => self.status.healthy = Some(command != "sick"),
        }
        TaskRunning
    }
}

pub fn status(task: &v1::TaskId, agent_id: Option<v1::AgentId>, state: TaskState) -> TaskStatus {
    let message = Some("simulated".to_owned());
    TaskStatus {
        task_id: task.clone(),
        agent_id,
        state: state as i32,
        message,
        ..TaskStatus::default()
    }
}
