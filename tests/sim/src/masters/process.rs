//! A simulated master process: a raft node that the simulation drives step by step, and the code
//! that applies its committed entries to the registry.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use mezzo_master_core::{NEWEST_FORMAT, Registry};
use mezzo_proto::storage::v1::CommandBatch;
use mezzo_replicated_log::simulation::{Effect, Emit, Node};
use mezzo_replicated_log::{Config, LogError, LogEvent, StartError};
use mezzo_store::{Store, simulated};
use prost::Message;

use super::clients::Answer;
use super::monitor::Monitor;
use crate::registry::store::{RegistryError, RegistryStore};

/// The in-memory state of a master, which a crash destroys.
pub(crate) struct Process {
    pub(crate) node: Node,
    /// If set, the process crashes after its raft node has emitted this many more effects, such as
    /// messages.
    pub(crate) dies_at_effect: Option<u32>,
    consumer: Consumer,
}

/// The receiver of the replicated log's events in a master. It applies committed entries to the
/// registry.
struct Consumer {
    id: u64,
    store: RegistryStore,
    registry: Registry,
    applied: u64,
    /// Index of the last entry that the log delivered.
    delivered: u64,
    /// Events that were delivered but not yet processed.
    waiting: VecDeque<LogEvent>,
    answers: Vec<Answer>,
    /// The log has reported that this master was removed from the group.
    is_removed: bool,
}

/// The reason why a process ended.
#[derive(Debug)]
pub(crate) enum Exit {
    /// The simulation killed the process during an operation.
    Crashed,
    /// The process exited with this error.
    Failed(String),
}

impl From<LogError> for Exit {
    fn from(error: LogError) -> Self {
        Exit::Failed(format!("{error:?}"))
    }
}

impl From<RegistryError> for Exit {
    fn from(error: RegistryError) -> Self {
        Exit::Failed(format!("{error:?}"))
    }
}

/// Runs `action` and catches a simulated crash.
pub(crate) fn catch_crash<T>(action: impl FnOnce() -> Result<T, Exit>) -> Result<T, Exit> {
    catch_unwind(AssertUnwindSafe(action)).unwrap_or_else(|panic| {
        if panic.is::<simulated::SimulatedCrash>() {
            Err(Exit::Crashed)
        } else {
            resume_unwind(panic)
        }
    })
}

impl Process {
    pub(crate) fn start(
        store: Store,
        config: &Config,
        monitor: &mut Monitor,
    ) -> Result<Self, StartError> {
        let registry_store = RegistryStore::of(store.clone(), NEWEST_FORMAT);
        let (registry, applied) = registry_store.load().expect("the registry should load");
        monitor.check_registry(config.node_id, applied, &registry);

        let node = Node::open(store, config, applied)?;
        let consumer = Consumer {
            id: config.node_id,
            store: registry_store,
            registry,
            applied,
            delivered: applied,
            waiting: VecDeque::new(),
            answers: Vec::new(),
            is_removed: false,
        };
        Ok(Self { node, dies_at_effect: None, consumer })
    }

    /// Applies `action` to the raft node, then lets the node do its pending work. If `is_busy` is
    /// set, a leader may skip the wait for its disk sync, as a real leader does under load. The
    /// node's outputs, such as messages, are appended to `effects`, even if the process then
    /// crashes.
    pub(crate) fn act(
        &mut self,
        is_busy: bool,
        monitor: &mut Monitor,
        effects: &mut Vec<Effect>,
        action: impl FnOnce(&mut Node, Emit<'_>) -> Result<(), LogError>,
    ) -> Result<(), Exit> {
        let Self { node, dies_at_effect, consumer } = self;
        let mut emit = |effect: Effect| {
            match dies_at_effect {
                Some(0) => resume_unwind(Box::new(simulated::SimulatedCrash)),
                Some(remaining) => *remaining -= 1,
                None => {}
            }

            match effect {
                Effect::Event(event) => {
                    consumer.receive_event(event, monitor);
                    return;
                }
                Effect::Send { ref message, .. } => {
                    monitor.check_message(consumer.id, consumer.store.store(), message);
                }
                Effect::SendState(_) => {}
            }
            effects.push(effect);
        };

        catch_crash(|| {
            action(node, &mut emit)?;
            if !is_busy {
                return Ok(node.drive(&mut emit)?);
            }
            node.drive_ahead(&mut emit)?;
            if node.is_at_write_limit() {
                node.finish_write(&mut emit)?;
            }
            Ok(())
        })
    }

    /// Returns true if the replicated log has delivered events that this master has not processed
    /// yet.
    pub(crate) fn is_behind(&self) -> bool {
        !self.consumer.waiting.is_empty()
    }

    /// Processes up to `limit` events from the replicated log, and reports the last applied index
    /// to the raft node.
    pub(crate) fn consume(&mut self, limit: usize, monitor: &mut Monitor) -> Result<(), Exit> {
        let Self { node, consumer, .. } = self;
        catch_crash(|| {
            for _ in 0..limit {
                let Some(event) = consumer.waiting.pop_front() else { break };
                consumer.apply_event(event, monitor)?;
            }
            Ok(node.applied(consumer.applied).map_err(LogError::Write)?)
        })
    }

    pub(crate) fn take_answers(&mut self) -> Vec<Answer> {
        std::mem::take(&mut self.consumer.answers)
    }

    pub(crate) fn registry(&self) -> &Registry {
        &self.consumer.registry
    }

    pub(crate) fn applied(&self) -> u64 {
        self.consumer.applied
    }

    /// Returns true if the master knows that it was removed from the group.
    pub(crate) fn is_removed(&self) -> bool {
        self.consumer.is_removed
    }

    pub(crate) fn store(&self) -> &Store {
        self.consumer.store.store()
    }
}

impl Consumer {
    fn receive_event(&mut self, event: LogEvent, monitor: &mut Monitor) {
        monitor.check_event(self.id, self.delivered, &event);
        match event {
            LogEvent::Committed { index, .. } => self.delivered = index,
            LogEvent::Restored { index } => self.delivered = index,
            // The replicated log is about to install a snapshot. It waits until the master has
            // processed all earlier events and released `hold`.
            LogEvent::Restoring { hold } => {
                while let Some(event) = self.waiting.pop_front() {
                    // If an event cannot be processed, return without calling `hold.release()`. The
                    // replicated log then stops instead of installing the snapshot, as it would if
                    // the process had exited.
                    if self.apply_event(event, monitor).is_err() {
                        return;
                    }
                }
                hold.release();
                return;
            }
            _ => {}
        }
        self.waiting.push_back(event);
    }

    fn apply_event(&mut self, event: LogEvent, monitor: &mut Monitor) -> Result<(), Exit> {
        match event {
            LogEvent::Committed { index, payload, token, .. } => {
                let entry = CommandBatch::decode(payload.as_slice())
                    .expect("the committed entry should decode");
                self.store.apply(index, &entry)?;
                for command in &entry.commands {
                    self.registry.apply(command);
                }
                self.applied = index;

                monitor.check_registry(self.id, index, &self.registry);
                self.answers.extend(token.map(Answer::Done));
            }
            LogEvent::Restored { index } => {
                let before = self.applied;
                (self.registry, self.applied) = self.store.load()?;
                monitor.check_restored(self.id, before, self.applied, index);
                monitor.check_registry(self.id, self.applied, &self.registry);
            }
            LogEvent::ReadIndex { token, .. } => {
                self.answers.push(Answer::Read(token, self.registry.weights.clone()));
            }
            LogEvent::Dropped { token, .. } => self.answers.push(Answer::Refused(token)),
            LogEvent::Uncertain { token } => self.answers.push(Answer::Uncertain(token)),
            LogEvent::Members { token, .. } => self.answers.extend(token.map(Answer::Done)),
            LogEvent::Removed => self.is_removed = true,
            LogEvent::Leader { .. }
            | LogEvent::NotLeader { .. }
            | LogEvent::Restoring { .. }
            | LogEvent::Failed { .. } => {}
        }
        Ok(())
    }
}
