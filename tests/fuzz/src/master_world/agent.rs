//! The simulated agents of the master fuzzer, and the messages that they send.

use std::collections::{BTreeMap, VecDeque};

use mezzo_master_core::{Input, LinkId};
use mezzo_proto::internal::v1::agent_to_master::Message as ToMaster;
use mezzo_proto::internal::v1::master_to_agent::Message as ToAgent;
use mezzo_proto::internal::v1::{
    AgentOperation, AgentTask, AgentToMaster, LaunchPosition, OperationUpdate, Register,
    StatusUpdate,
};
use mezzo_proto::{decode_checked, v1};
use mezzo_types::{Resource, ResourceOperation, Resources, is_terminal};
use prost::Message;

use super::{World, encoded};
use crate::plausible::{Tape, message};

const MAX_AGENTS: usize = 3;

pub(super) struct Agent {
    pub(super) link: Option<LinkId>,
    pub(super) id: Option<String>,
    last_launch: LaunchPosition,
    /// The agent's tasks, each with its last reported state.
    tasks: BTreeMap<(String, String), (v1::TaskInfo, v1::TaskState)>,
    total: Resources,
    operations: BTreeMap<Vec<u8>, AgentOperation>,
    /// Messages that the agent has yet to send to the master, oldest first. They are discarded if
    /// the connection breaks.
    outbox: VecDeque<ToMaster>,
}

impl Agent {
    /// Returns true if the operation destroys a volume that a running task uses.
    fn destroys_used_volume(&self, operation: &ResourceOperation) -> bool {
        let ResourceOperation::Destroy { volumes } = operation else { return false };
        let running = self.tasks.values().filter(|(_, state)| !is_terminal(*state));
        running.into_iter().any(|(task, _)| {
            let resources =
                Resources::from_proto(&task.resources).unwrap_or_default().unallocated();
            volumes.iter().any(|volume| resources.contains_resource(volume))
        })
    }

    /// Handles a message from the master.
    pub(super) fn receive(&mut self, message: ToAgent) {
        match message {
            ToAgent::Registered(registered) => self.id = Some(registered.agent_id),
            // The agent was shut down and will register as a new agent.
            ToAgent::Refused(refused) if refused.shutdown => {
                self.id = None;
                self.tasks.clear();
                self.operations.clear();
            }
            ToAgent::RunTask(run) => {
                self.last_launch = run.position.unwrap_or_default();
                let framework = run.framework_info.and_then(|info| info.id);
                let task = v1::TaskInfo::decode(run.task_info);
                let (Some(framework), Ok(task)) = (framework, task) else { return };

                // Drop a task whose reservation or volume does not exist on this agent.
                let resources = Resources::from_proto(&task.resources).unwrap_or_default();
                let created = resources.unallocated().filter(Resource::is_made_by_operation);
                if created.iter().any(|resource| !self.total.contains_resource(resource)) {
                    let state = v1::TaskState::TaskDropped;
                    self.outbox.push_back(status_update(
                        &framework.value,
                        &task.task_id.value,
                        state,
                        1,
                    ));
                    return;
                }

                let key = (framework.value, task.task_id.value.clone());
                self.tasks.insert(key, (task, v1::TaskState::TaskStaging));
            }
            ToAgent::ApplyOperation(apply) => {
                self.last_launch = apply.position.unwrap_or_default();
                let info = apply.info.unwrap_or_default();
                let parsed =
                    ResourceOperation::from_proto(&info).map(|operation| operation.unallocated());
                let applicable =
                    parsed.ok().filter(|operation| !self.destroys_used_volume(operation));
                let total = applicable.and_then(|o| self.total.convert(&o.conversions()).ok());
                let state = match total {
                    Some(total) => {
                        self.total = total;
                        v1::OperationState::OperationFinished
                    }
                    None => v1::OperationState::OperationFailed,
                };

                let status = v1::OperationStatus {
                    operation_id: info.id.clone(),
                    state: state as i32,
                    uuid: Some(v1::Uuid { value: vec![1; 16].into() }),
                    ..v1::OperationStatus::default()
                };
                let operation = AgentOperation {
                    operation_uuid: apply.operation_uuid.clone(),
                    framework_id: apply.framework_id,
                    info: Some(info),
                    latest: Some(status),
                };
                self.outbox.push_back(operation_update(&operation));
                self.operations.insert(apply.operation_uuid.to_vec(), operation);
            }
            ToAgent::AcknowledgeOperation(acknowledge) => {
                self.operations.remove(&acknowledge.operation_uuid[..]);
            }
            ToAgent::Acknowledge(acknowledge) => {
                let key = (acknowledge.framework_id, acknowledge.task_id);
                if self.tasks.get(&key).is_some_and(|(_, state)| is_terminal(*state)) {
                    self.tasks.remove(&key);
                }
            }
            ToAgent::ShutdownFramework(shutdown) => {
                self.tasks.retain(|(framework, _), _| *framework != shutdown.framework_id);
            }
            _ => {}
        }
    }
}

impl World {
    /// Registers a well-behaved agent, or re-registers it with all its tasks.
    pub(super) fn register_agent(&mut self) {
        let disconnected = self.agents.iter().position(|agent| agent.link.is_none());
        let index = match disconnected {
            Some(index) => index,
            None if self.agents.len() < MAX_AGENTS => {
                self.agents.push(Agent {
                    link: None,
                    id: None,
                    last_launch: LaunchPosition::default(),
                    tasks: BTreeMap::new(),
                    total: configured_resources(),
                    operations: BTreeMap::new(),
                    outbox: VecDeque::new(),
                });
                self.agents.len() - 1
            }
            None => return,
        };

        let link = LinkId(self.next_id());
        let agent = &mut self.agents[index];
        agent.link = Some(link);
        agent.outbox.clear();

        let agent_info = v1::AgentInfo {
            hostname: "host".to_owned(),
            resources: configured_resources().to_proto(),
            id: agent.id.clone().map(|value| v1::AgentId { value }),
            ..v1::AgentInfo::default()
        };
        let tasks = agent.tasks.iter().map(|((framework_id, task), (info, state))| {
            let status = v1::TaskStatus {
                task_id: v1::TaskId { value: task.clone() },
                state: *state as i32,
                ..v1::TaskStatus::default()
            };
            AgentTask {
                framework_id: framework_id.clone(),
                task_info: info.encode_to_vec().into(),
                latest: Some(status),
                acknowledged: Vec::new(),
            }
        });
        let register = Register {
            agent_info: Some(agent_info),
            boot_id: "boot".to_owned(),
            last_launch: Some(agent.last_launch),
            tasks: tasks.collect(),
            total_resources: agent.total.to_proto(),
            operations: agent.operations.values().cloned().collect(),
            ..Register::default()
        };

        let message =
            Box::new(AgentToMaster { message: Some(ToMaster::Register(Box::new(register))) });
        self.handle_input(Input::AgentMessage {
            link,
            peer: Some([10, 0, 0, 1].into()),
            principal: None,
            message,
        });

        let ids: Vec<v1::AgentId> = self
            .agents
            .iter()
            .filter_map(|agent| agent.id.clone())
            .map(|value| v1::AgentId { value })
            .collect();
        self.dictionary.messages.insert(".mezzo.v1.AgentID", encoded(&ids));
    }

    /// Sends a status update or another agent message, but never a registration.
    pub(super) fn send_agent_message(&mut self, tape: &mut Tape<'_>) {
        let index = tape.below(self.agents.len());
        let Some(agent) = self.agents.get_mut(index) else { return };
        let Some(link) = agent.link else { return };

        let message = if let Some(message) = agent.outbox.pop_front() {
            message
        } else if tape.byte() < 160 && !agent.tasks.is_empty() {
            let task_index = tape.below(agent.tasks.len());
            let Some(((framework_id, task), (_, state))) = agent.tasks.iter_mut().nth(task_index)
            else {
                return;
            };

            let next = v1::TaskState::try_from(i32::from(tape.byte() % 14));
            // A terminal state is final.
            if !is_terminal(*state) {
                *state = next.unwrap_or(v1::TaskState::TaskRunning);
            }
            let uuid = 1 + tape.byte() % 2;
            status_update(framework_id, task, *state, uuid)
        } else if let Some(operation) = agent.operations.values().next() {
            operation_update(operation)
        } else {
            let bytes = message(".mezzo.internal.v1.AgentToMaster", &self.dictionary, tape);
            match decode_checked::<AgentToMaster>(&bytes).map(|message| message.message) {
                // Do not send random registrations or status updates. The master trusts their
                // content, so they could break its invariants without a bug in the master.
                Ok(Some(ToMaster::Register(_) | ToMaster::StatusUpdate(_)) | None) | Err(_) => {
                    return;
                }
                Ok(Some(message)) => message,
            }
        };

        let message = Box::new(AgentToMaster { message: Some(message) });
        self.handle_input(Input::AgentMessage {
            link,
            peer: Some([10, 0, 0, 1].into()),
            principal: None,
            message,
        });
    }
}

fn configured_resources() -> Resources {
    let resources = "cpus:8;mem:4096;disk:4096;ports:[31000-31009];cpus(web):2";
    Resources::parse(resources, "*").expect("the resources should be valid")
}

fn status_update(framework: &str, task: &str, state: v1::TaskState, uuid: u8) -> ToMaster {
    let status = v1::TaskStatus {
        task_id: v1::TaskId { value: task.to_owned() },
        state: state as i32,
        uuid: Some(vec![uuid; 16].into()),
        ..v1::TaskStatus::default()
    };
    let latest_state = state as i32;
    let framework_id = framework.to_owned();
    ToMaster::StatusUpdate(Box::new(StatusUpdate {
        framework_id,
        status: Some(status),
        latest_state,
        last_launch: None,
    }))
}

fn operation_update(operation: &AgentOperation) -> ToMaster {
    ToMaster::OperationUpdate(Box::new(OperationUpdate {
        framework_id: operation.framework_id.clone(),
        operation_uuid: operation.operation_uuid.clone(),
        status: operation.latest.clone(),
    }))
}
