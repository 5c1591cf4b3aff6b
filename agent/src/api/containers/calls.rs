//! Mesos' calls that launch, await, kill and remove containers.

use http::StatusCode;
use mezzo_access::Caller;
use mezzo_authorization::Action;
use mezzo_proto::memory_of;
use mezzo_proto::v1::agent::call::{LaunchContainer, LaunchNestedContainer, Type};
use mezzo_proto::v1::agent::response::{self, WaitNestedContainer};
use mezzo_proto::v1::agent::{Call, Response};
use mezzo_types::ContainerId;
use nix::sys::signal::Signal;

use super::launch::Launch;
use super::{ContainerApi, MESSAGE_BYTES_MAX, Target, audited, parse_name};
use crate::api::encoding::HttpError;
use crate::api::operator::missing_field;
use crate::nested::{Entry, Termination};

/// A call in one form for both of Mesos' spellings, such as `WAIT_CONTAINER` and
/// `WAIT_NESTED_CONTAINER`.
pub(in crate::api) enum ContainerCall {
    Launch(Box<LaunchContainer>),
    Wait { name: ContainerId, is_deprecated: bool },
    Kill(ContainerId, Option<i32>),
    Remove(ContainerId),
}

impl ContainerCall {
    #[expect(deprecated, reason = "old Mesos clients still make the deprecated calls")]
    pub(in crate::api) fn parse(call: &Call) -> Result<Self, HttpError> {
        check_size(call)?;
        let kind = call.r#type();
        let call = call.clone();

        let missing = || missing_field(&kind.as_str_name().to_lowercase());
        let wait =
            |id, is_deprecated| parse_name(&id).map(|name| Self::Wait { name, is_deprecated });
        let kill = |id, signal| parse_name(&id).map(|name| Self::Kill(name, signal));
        let remove = |id| parse_name(&id).map(Self::Remove);

        let parsed = match kind {
            Type::LaunchContainer => {
                call.launch_container.map(|launch| Ok(Self::Launch(Box::new(launch))))
            }
            Type::LaunchNestedContainer => call.launch_nested_container.map(Self::launch_nested),
            Type::WaitContainer => call.wait_container.map(|call| wait(call.container_id, false)),
            Type::WaitNestedContainer => {
                call.wait_nested_container.map(|call| wait(call.container_id, true))
            }
            Type::KillContainer => {
                call.kill_container.map(|call| kill(call.container_id, call.signal))
            }
            Type::KillNestedContainer => {
                call.kill_nested_container.map(|call| kill(call.container_id, call.signal))
            }
            Type::RemoveContainer => call.remove_container.map(|call| remove(call.container_id)),
            Type::RemoveNestedContainer => {
                call.remove_nested_container.map(|call| remove(call.container_id))
            }
            Type::Unknown => return Err(missing_field("type")),
            _ => {
                return Err(HttpError::bad_request(format!(
                    "{} is a streaming call; use application/recordio over HTTP, or the gRPC service Sessions",
                    kind.as_str_name()
                )));
            }
        };
        parsed.ok_or_else(missing)?
    }

    fn launch_nested(
        LaunchNestedContainer { container_id, command, container }: LaunchNestedContainer,
    ) -> Result<Self, HttpError> {
        if container_id.parent.is_none() {
            return Err(missing_field("container_id.parent"));
        }
        Ok(Self::Launch(Box::new(LaunchContainer {
            container_id,
            command,
            container,
            ..Default::default()
        })))
    }
}

pub(super) fn check_size(call: &Call) -> Result<(), HttpError> {
    match memory_of(call) {
        ..=MESSAGE_BYTES_MAX => Ok(()),
        bytes => Err(HttpError::bad_request(format!(
            "the call has {bytes} bytes, but the limit is {MESSAGE_BYTES_MAX}"
        ))),
    }
}

impl ContainerApi {
    pub(in crate::api) async fn invoke(
        &self,
        caller: &Caller,
        call: ContainerCall,
    ) -> Result<Response, HttpError> {
        match call {
            ContainerCall::Launch(call) => {
                let launch = Launch::parse(*call)?;
                let request = format!("LAUNCH_CONTAINER {}: {}", launch.name, launch.describe());
                audited(caller, request, self.launch(caller, launch)).await?;
            }
            ContainerCall::Wait { name, is_deprecated } => {
                let target = self.find(&name)?;
                target.check_either(
                    caller,
                    Action::WaitNestedContainers,
                    Action::WaitStandaloneContainers,
                )?;
                return Ok(wait_response(self.termination(&target).await, is_deprecated));
            }
            ContainerCall::Kill(name, signal) => {
                let signal = signal.unwrap_or(Signal::SIGKILL as i32);
                let request = format!("KILL_CONTAINER {name} with signal {signal}");
                audited(caller, request, self.kill(caller, &name, signal)).await?;
            }
            ContainerCall::Remove(name) => {
                audited(caller, format!("REMOVE_CONTAINER {name}"), async {
                    self.remove(caller, &name)
                })
                .await?;
            }
        }
        Ok(Response::default())
    }

    async fn kill(
        &self,
        caller: &Caller,
        name: &ContainerId,
        signal: i32,
    ) -> Result<(), HttpError> {
        let target = self.find(name)?;
        target.check_either(
            caller,
            Action::KillNestedContainers,
            Action::KillStandaloneContainers,
        )?;
        let entry = launched_entry(&target)?;
        let signal = Signal::try_from(signal).map_err(|_| {
            HttpError::bad_request(format!("invalid signal {signal}: must be between 1 and 31"))
        })?;

        if !entry.record.has_container() {
            entry.launched().await;
        }
        match entry.input() {
            // The signal fails only if the command has ended.
            Some(input) => drop(input.signal(signal).await),
            None if signal == Signal::SIGKILL => {}
            None => self.nested.containerizer.signal(&target.id, signal as i32),
        }

        if signal == Signal::SIGKILL {
            entry.kill();
            entry.ending().await;
        }
        Ok(())
    }

    /// As in Mesos, removing an unknown container succeeds, so that the call can be repeated.
    fn remove(&self, caller: &Caller, name: &ContainerId) -> Result<(), HttpError> {
        self.check_in_scope(name)?;
        let Ok(target) = self.find(name) else { return Ok(()) };
        target.check_either(
            caller,
            Action::RemoveNestedContainers,
            Action::RemoveStandaloneContainers,
        )?;

        let entry = launched_entry(&target)?;
        if !entry.has_ended() {
            let message =
                format!("container '{name}' has not ended; kill it and wait for it first");
            return Err(HttpError::new(StatusCode::CONFLICT, message));
        }

        self.nested.remove(entry);
        Ok(())
    }
}

fn launched_entry(target: &Target) -> Result<&Entry, HttpError> {
    target.entry.as_deref().ok_or_else(|| {
        HttpError::bad_request(format!(
            "container '{}' belongs to a task; kill the task instead",
            target.id
        ))
    })
}

fn wait_response(termination: Termination, is_deprecated: bool) -> Response {
    if !is_deprecated {
        let r#type = Some(response::Type::WaitContainer as i32);
        return Response { r#type, wait_container: Some(termination), ..Response::default() };
    }
    let Termination { exit_status, state, reason, limitation, message } = termination;
    #[expect(deprecated, reason = "the caller has made the deprecated call")]
    let r#type = Some(response::Type::WaitNestedContainer as i32);
    let wait_nested_container =
        Some(WaitNestedContainer { exit_status, state, reason, limitation, message });
    Response { r#type, wait_nested_container, ..Response::default() }
}
