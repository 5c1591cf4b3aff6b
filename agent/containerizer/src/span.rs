//! The tracing span that adds a container's ids to every log line about the container.
//!
//! The span has the level `error`, so that it is enabled at every log level. It has no parent,
//! because a container outlives the request that launched it. A command task is its own executor,
//! so `executor` is the id of that task.

use mezzo_agent_container::ContainerSpec;
use mezzo_proto::storage::v1::ContainerRecord;
use mezzo_types::ContainerId;
use tracing::{Span, error_span};

/// Returns the span of a new container.
pub fn of_spec(spec: &ContainerSpec) -> Span {
    new(spec.container_id.as_str(), spec.framework_id.as_str(), spec.executor_id.as_str())
}

/// Returns the span of a stored container.
pub fn of_record(record: &ContainerRecord) -> Span {
    new(&record.container_id, &record.framework_id, &record.executor_id)
}

/// Returns the span of a container that has no record.
pub(crate) fn of_orphan(container: &ContainerId) -> Span {
    error_span!(parent: None, "container", %container)
}

fn new(container: &str, framework: &str, executor: &str) -> Span {
    // The ids that a framework chooses are quoted, so that they cannot forge a part of the line.
    error_span!(parent: None, "container", %container, framework, executor)
}
