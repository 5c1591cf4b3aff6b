//! Executors: processes of frameworks that run tasks.
//!
//! ```text
//!  first task ─► Registering ──SUBSCRIBE──► Subscribed ──SHUTDOWN──► Terminating ─► ended
//!                    │                        ▲    │                     ▲
//!                    │                        │    └─agent restarted─► Recovering
//!                    │                        └───────SUBSCRIBE──────────┤
//!                    └─registration timeout──────────────────────────────┘ re-registration timeout
//! ```
//!
//! An executor shares a container with its tasks, and the agent resizes that container as tasks
//! come and go. A task is queued until its executor has subscribed and the container has the task's
//! resources. When an executor exits, its tasks end too.
//!
//! | module | contents |
//! |---|---|
//! | `table`, `executor`, `queue` | the state: all executors, a single executor, and its undelivered tasks |
//! | `launch` | launching tasks in a new or a running executor |
//! | `container` | the start, resizing and exit of the container |
//! | `call`, `validation` | calls of executors, and framework messages |
//! | `subscription` | SUBSCRIBE, and the delivery of tasks |
//! | `update` | status updates from executors |
//! | `shutdown` | KILL, SHUTDOWN and timeouts |
//! | `pod` | executors of type DEFAULT, whose tasks the agent runs itself |
//! | `recovery` | executors after a restart of the agent |

mod call;
mod container;
mod executor;
mod launch;
mod pod;
mod queue;
mod recovery;
mod shutdown;
mod subscription;
mod table;
mod update;
mod validation;

use std::sync::Arc;

use mezzo_proto::storage::v1::ExecutorRecord;
use mezzo_proto::v1;
use mezzo_proto::v1::executor::{Event, event};
use mezzo_types::{ExecutorId, FrameworkId, Resources};

pub use self::call::ExecutorRefusal;
pub(crate) use self::executor::Executor;
pub use self::executor::ExecutorPhase;
pub(crate) use self::launch::ExecutorLaunch;
pub(crate) use self::table::Executors;
pub use self::update::REPLAYED_UPDATES_MAX;
pub use self::validation::{InvalidCall, validate_call};
use crate::core::Core;
use crate::effect::{Change, ExecutorEvent, ViewChange};

pub(crate) type ExecutorKey = (FrameworkId, ExecutorId);

impl Core {
    fn insert_executor(
        &mut self,
        key: ExecutorKey,
        executor: Executor,
        framework: Arc<v1::FrameworkInfo>,
    ) {
        self.frameworks.put(&key.0, framework, &mut self.output);
        self.executors.insert(key, executor, &mut self.frameworks);
    }

    /// Returns the resources of an executor's container.
    pub(crate) fn executor_resources(&self, key: &ExecutorKey) -> Resources {
        self.executors.get(key).map(Executor::container_resources).unwrap_or_default()
    }

    /// Checkpoints an executor together with `changes`.
    fn persist_executor(&mut self, key: &ExecutorKey, mut changes: Vec<Change>) {
        let Some(executor) = self.executors.get(key) else { return };
        let descriptions = &mut self.descriptions;
        let record = ExecutorRecord {
            framework_info: self.frameworks.info_for_record(&key.0, descriptions, &mut changes),
            ..executor.record(key, descriptions, &mut changes)
        };
        changes.push(Change::PutExecutor(key.0.clone(), key.1.clone(), Box::new(record)));
        self.output.persist(changes);
    }

    fn publish_executor(&mut self, key: &ExecutorKey) {
        if let Some(executor) = self.executors.get(key) {
            let view = executor.view(key, &self.containers);
            self.output.view(ViewChange::Executor(Box::new(view)));
        }
    }

    /// Sends an event if the executor is connected. `fill` sets the payload.
    fn send_event(&mut self, key: &ExecutorKey, kind: event::Type, fill: impl FnOnce(&mut Event)) {
        let Some(executor) = self.executors.get(key) else { return };
        let mut event = Event { r#type: Some(kind as i32), ..Event::default() };
        fill(&mut event);
        executor.send(ExecutorEvent::Other(event), &mut self.output);
    }
}
