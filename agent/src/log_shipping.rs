//! Sends the output of tasks to a syslog collector, the *sink*.
//!
//! ```text
//!  stdout ──▶ follower ──┐ one chunk at a time
//!  stderr ──▶ follower ──┴──────────────────────▶ sender ──▶ sink
//! ```
//!
//! The output files are the only buffer. Tasks, rotation and garbage collection therefore never
//! wait for the sink.
//!
//! Tasks cannot choose or avoid the sink. The output of `mezzo exec`, and of other containers that
//! are launched through the agent's API, is not sent. Lines are lost if the sink crashes before it
//! has stored lines that are settled, or if the task deletes its own output file.
//!
//! | Module | Contents |
//! |---|---|
//! | `address` | The value of `--log-sink` |
//! | `sink` | Connects to the sink |
//! | `stream` | One output file, and the progress in it |
//! | `records` | Stores the progress |
//! | `follower` | Decides when to measure and read an output file |
//! | `output_file` | Opens and reads an output file safely |
//! | `syslog` | Turns output into messages |
//! | `throttle` | Limits the rate of each role |
//! | `sender` | Writes the messages, and reconnects |
//! | `window` | Decides which messages to repeat after a broken connection |

mod address;
mod follower;
mod output_file;
mod records;
mod sender;
mod sink;
mod stream;
mod syslog;
mod throttle;
mod window;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use mezzo_agent_container::{ContainerSpec, Tenant, Workload};
use mezzo_agent_containerizer::Containerizer;
use mezzo_agent_containerizer::sandbox::OUTPUTS;
use mezzo_agent_core::TaskStage;
use mezzo_proto::storage::v1::LogStreamRecord;
use mezzo_store::{ReadError, Store};
use mezzo_telemetry::Metrics;
use mezzo_types::ContainerId;
use tokio::sync::watch;
use tokio::task::JoinSet;

pub(crate) use self::address::SinkAddress;
use self::follower::Followers;
use self::records::Records;
use self::sender::Sender;
use self::sink::Sink;
pub use self::sink::SinkError;
use self::stream::{Stream, Totals};
use self::throttle::Throttle;
use crate::flags::Flags;
use crate::view::View;

/// Maximum length of a task's name, which every message repeats.
const NAME_BYTES_MAX: usize = 255;

/// Failure to start log shipping.
#[derive(Debug, thiserror::Error)]
pub enum LogShippingError {
    #[error(transparent)]
    Sink(#[from] SinkError),
    #[error("could not read the stored positions; run `mezzo agent repair` to salvage them")]
    Records(#[from] ReadError),
    #[error("could not create an inotify instance; check the sysctl fs.inotify.max_user_instances")]
    Inotify(#[source] io::Error),
}

/// The event loop's handle to log shipping. Its methods never wait. Dropping the handle stops the
/// shipping.
#[derive(Debug)]
pub(crate) struct LogShipper {
    containers: Containerizer,
    records: Records,
    totals: Totals,
    followers: Arc<Followers>,
    /// The containers that can still write output.
    stages: BTreeMap<ContainerId, watch::Sender<TaskStage>>,
    tasks: JoinSet<()>,
}

impl LogShipper {
    /// Resumes the shipping of the previous run. Returns `None` if the agent has no sink. Must be
    /// called before the event loop starts.
    pub(crate) fn start(
        flags: &Flags,
        hostname: &str,
        store: &Store,
        containers: &Containerizer,
        view: &View,
        metrics: &Metrics,
    ) -> Result<Option<LogShipper>, LogShippingError> {
        let Some(sink) = Sink::from_flags(&flags.log_sink)? else { return Ok(None) };

        let records = Records::new(store.clone());
        let (sender, chunks) = Sender::new(sink, records.clone(), metrics);
        let locks = containers.sandboxes().locks();
        let throttle = Throttle::new(flags.log_sink.log_sink_rate, metrics);
        let followers = Followers::new(hostname, records.clone(), locks, throttle, chunks)
            .map_err(LogShippingError::Inotify)?;
        let mut shipper = LogShipper {
            containers: containers.clone(),
            records,
            totals: Totals::register(metrics),
            followers: Arc::new(followers),
            stages: BTreeMap::new(),
            tasks: JoinSet::new(),
        };

        shipper.tasks.spawn(sender.run());
        shipper.recover(view)?;
        Ok(Some(shipper))
    }

    fn recover(&mut self, view: &View) -> Result<(), ReadError> {
        for record in self.records.load()? {
            let exists = self.records.container(&record.container_id)?.is_some();
            self.follow(record, if exists { TaskStage::Running } else { TaskStage::Ended });
        }

        // The remaining containers were launched while the agent had no sink.
        for running in view.meter_targets(None) {
            if !self.stages.contains_key(&running.container)
                && let Some(container) = self.records.container(running.container.as_str())?
            {
                let record = LogStreamRecord {
                    container_id: container.container_id,
                    sandbox: container.sandbox,
                    principal: container.principal,
                    role: running.role,
                    framework_id: container.framework_id,
                    task_id: running.task.to_string(),
                    task_name: shorten(&running.name),
                    ..LogStreamRecord::default()
                };
                self.add_streams(&record, TaskStage::Running);
            }
        }
        Ok(())
    }

    /// Records a container before its launch, so that its output is shipped even if the agent
    /// crashes.
    pub(crate) fn launching(&mut self, spec: &ContainerSpec) {
        let (id, name) = match &spec.workload {
            Workload::Task(task) => (&task.task_id.value, task.name.as_str()),
            Workload::Executor(_) if spec.is_pod() => return,
            Workload::Executor(executor) => (&executor.executor_id.value, executor.name()),
        };
        let ContainerSpec { agent_id, framework_id, executor_id, container_id, .. } = spec;
        // With invalid ids, the launch fails before it creates a sandbox.
        let Ok(paths) = self.containers.paths(agent_id, framework_id, executor_id, container_id)
        else {
            return;
        };

        let Tenant { principal, role } = spec.tenant();
        let record = LogStreamRecord {
            container_id: container_id.to_string(),
            sandbox: paths.sandbox.to_string_lossy().into_owned(),
            principal,
            role,
            framework_id: framework_id.to_string(),
            task_id: id.clone(),
            task_name: shorten(name),
            ..LogStreamRecord::default()
        };
        self.add_streams(&record, TaskStage::Launching);
    }

    /// Starts reading the output files of a container, which now exist.
    pub(crate) fn started(&self, container: &ContainerId) {
        if let Some(stage) = self.stages.get(container) {
            stage.send_replace(TaskStage::Running);
        }
    }

    /// Finishes the output of a container. The container's own record must be deleted already.
    /// Otherwise a restarted agent could take the container for new, and ship its whole output
    /// again.
    pub(crate) fn ended(&mut self, container: &ContainerId) {
        if let Some(stage) = self.stages.remove(container) {
            stage.send_replace(TaskStage::Ended);
        }
        // A finished follower keeps its memory until it is joined.
        while self.tasks.try_join_next().is_some() {}
    }

    fn add_streams(&mut self, common: &LogStreamRecord, stage: TaskStage) {
        let records =
            OUTPUTS.map(|name| LogStreamRecord { stream: name.to_owned(), ..common.clone() });
        self.records.put(&records);
        for record in records {
            self.follow(record, stage);
        }
    }

    fn follow(&mut self, record: LogStreamRecord, stage: TaskStage) {
        let sender = watch::Sender::new(stage);
        let stage = if stage == TaskStage::Ended {
            sender.subscribe()
        } else {
            self.stages.entry(record.container_id.as_str().into()).or_insert(sender).subscribe()
        };
        let stream = Arc::new(Stream::new(record, self.totals.clone()));
        self.tasks.spawn(Arc::clone(&self.followers).follow(stream, stage));
    }
}

fn shorten(name: &str) -> String {
    name[..name.floor_char_boundary(NAME_BYTES_MAX)].to_owned()
}
