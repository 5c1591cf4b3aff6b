//! The API for nested and standalone containers, and for sessions in tasks
//! (`docs/reference/api.md`).
//!
//! - `calls`, `listing`: Mesos' calls that have a single response;
//! - `executor_access`: the calls that an executor makes with its token;
//! - `launch`: authorizes and validates a new container;
//! - `session`: connects a caller to a command; `process_io` serves it over HTTP, and `grpc` over
//!   gRPC.

mod calls;
mod executor_access;
mod grpc;
mod launch;
mod listing;
mod process_io;
mod session;

use std::sync::Arc;

use http::StatusCode;
use mezzo_access::{AuditGuard, Caller};
use mezzo_agent_core::TaskStage;
use mezzo_authorization::{Action, Object};
use mezzo_proto::v1;
use mezzo_types::{ContainerId, validate_id};
use tokio::sync::watch;

pub(super) use self::calls::ContainerCall;
pub(crate) use self::executor_access::accept_executor_tokens;
pub(super) use self::listing::list;
pub(super) use self::process_io::is_input_stream;
use super::Files;
use super::encoding::HttpError;
use crate::nested::{Entry, NestedContainers, Owner, Termination};

/// Maximum size of a call or of a message in a stream. Such calls stay in memory while they wait.
const MESSAGE_BYTES_MAX: usize = 256 * 1024;
/// Maximum number of levels in a container id. The containerizer's id for the deepest level must
/// fit a file name.
const LEVELS_MAX: usize = 8;

#[derive(Clone, Debug)]
pub(crate) struct ContainerApi {
    pub(crate) nested: Arc<NestedContainers>,
    pub(crate) files: Files,
    pub(crate) allow_standalone: bool,
    /// The container of the executor that makes the call; `None` for other callers.
    pub(crate) scope: Option<ContainerId>,
}

/// The container that a call refers to.
#[derive(Clone)]
struct Target {
    /// The id in the containerizer.
    id: ContainerId,
    owner: Owner,
    stage: watch::Receiver<TaskStage>,
    /// `None` for the container of a task or an executor.
    entry: Option<Arc<Entry>>,
}

impl Target {
    fn of(entry: Arc<Entry>) -> Target {
        Target {
            id: entry.id(),
            owner: entry.record.owner.clone(),
            stage: entry.stage(),
            entry: Some(entry),
        }
    }

    fn check(&self, caller: &Caller, action: Action) -> Result<(), HttpError> {
        Ok(caller.check_on(action, self.owner.object())?)
    }

    /// Checks that the caller may read the passwords of services, which a command in the container
    /// could print.
    fn check_services(&self, caller: &Caller) -> Result<(), HttpError> {
        for service in &self.owner.services {
            let role = mezzo_types::service_role(&self.owner.role, service);
            caller.check_on(Action::ViewServiceSecrets, Object::new(service, &role))?;
        }
        Ok(())
    }

    /// Checks the action that fits the container. As in Mesos, the children of a standalone
    /// container are standalone.
    fn check_either(
        &self,
        caller: &Caller,
        nested: Action,
        standalone: Action,
    ) -> Result<(), HttpError> {
        self.check(caller, if self.owner.is_standalone { standalone } else { nested })
    }

    async fn ended(&self) {
        self.stage.clone().wait_for(|stage| *stage == TaskStage::Ended).await.ok();
    }
}

impl ContainerApi {
    fn find(&self, name: &ContainerId) -> Result<Target, HttpError> {
        self.check_in_scope(name)?;
        if let Some((owner, stage)) = self.files.view.owner_of(name) {
            let stage = stage.unwrap_or_else(|| self.follow_container(name.clone()));
            return Ok(Target { id: name.clone(), owner, stage, entry: None });
        }

        let unknown = || {
            HttpError::new(
                StatusCode::NOT_FOUND,
                format!("container '{name}' is not known to this agent"),
            )
        };
        self.nested.get(name.as_str()).map(Target::of).ok_or_else(unknown)
    }

    /// Returns a stage that ends with the container, for a container whose stage the view does not
    /// track.
    fn follow_container(&self, id: ContainerId) -> watch::Receiver<TaskStage> {
        let (sender, stage) = watch::channel(TaskStage::Running);
        let containerizer = self.nested.containerizer.clone();
        tokio::spawn(async move {
            tokio::select! {
                () = containerizer.destroy_requested(&id) => {
                    sender.send_modify(|stage| *stage = TaskStage::Ended);
                }
                () = sender.closed() => {}
            }
        });
        stage
    }

    /// Waits until the container has ended.
    async fn termination(&self, target: &Target) -> Termination {
        if let Some(entry) = &target.entry {
            return entry.termination().await;
        }
        target.ended().await;
        let Some(status) = self.files.view.status_in(&target.id) else {
            return Termination::default();
        };
        let exit_status =
            status.termination.and_then(|end| end.signal.or(end.exit_code.map(|code| code << 8)));
        let v1::TaskStatus { state, reason, limitation, message, .. } = *status;
        Termination { exit_status, state: Some(state), reason, limitation, message }
    }
}

/// Validates a container id from a caller.
fn parse_name(id: &v1::ContainerId) -> Result<ContainerId, HttpError> {
    let invalid = |rule: &dyn std::fmt::Display| {
        HttpError::bad_request(format!("invalid container_id: {rule}"))
    };

    for (level, id) in std::iter::successors(Some(id), |id| id.parent.as_deref()).enumerate() {
        validate_id(&id.value).map_err(|error| invalid(&error))?;
        if id.value.contains(['.', ' ']) {
            return Err(invalid(&format_args!("'{}' must contain no dots or spaces", id.value)));
        }
        if level == LEVELS_MAX {
            return Err(invalid(&format_args!("it may have at most {LEVELS_MAX} levels")));
        }
    }
    Ok(id.into())
}

/// Runs `work`, and writes `request` with its outcome to the audit log.
async fn audited<T>(
    caller: &Caller,
    request: String,
    work: impl Future<Output = Result<T, HttpError>>,
) -> Result<T, HttpError> {
    let guard = AuditGuard::new(caller, request);
    let outcome = work.await;
    guard.log_outcome(&outcome.as_ref().map_err(|error| error.message.trim_end()));
    outcome
}
