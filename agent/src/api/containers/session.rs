//! Connects a caller to a command, whatever the protocol.
//!
//! The output of a command that a session has started comes straight from its supervisor, and the
//! command waits for a slow caller. A caller that attaches must never stall a task. It therefore
//! reads the log files, and gets an error if output is missing there.

use std::os::fd::OwnedFd;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, BoxStream, Stream, StreamExt, TryStreamExt};
use http::StatusCode;
use mezzo_access::Caller;
use mezzo_agent_containerizer::{
    EnterError, Exec, ExecError, ExecEvent, ExecSpec, Input, Output, OutputStream,
};
use mezzo_agent_core::TaskStage;
use mezzo_authorization::Action;
use mezzo_types::ContainerRequest;

use super::launch::Launch;
use super::{ContainerApi, Target};
use crate::api::encoding::HttpError;
use crate::api::files::FileError;
use crate::api::reader::Reader;
use crate::nested::{Entry, NestedContainers, Termination, exited, killed};

pub(super) enum Event {
    Output(Output),
    /// The last event.
    Ended(Termination),
}

/// The events of a command. Dropping them kills the processes that the session has started. An
/// error means that output is missing, and must end the session.
pub(super) type Events = BoxStream<'static, Result<Event, FileError>>;

/// Ends the named session when its caller has gone.
struct SessionGuard {
    containers: Arc<NestedContainers>,
    entry: Arc<Entry>,
}

impl SessionGuard {
    /// Keeps the session for as long as `events`, and records their end for WAIT_CONTAINER.
    fn watch(self, events: Events) -> Events {
        events.inspect_ok(move |event| self.record(event)).boxed()
    }

    fn record(&self, event: &Event) {
        if let Event::Ended(termination) = event {
            self.entry.end(termination.clone());
        }
    }
}

impl Drop for SessionGuard {
    fn drop(&mut self) {
        self.containers.close_session(Arc::clone(&self.entry));
    }
}

impl ContainerApi {
    /// Authorizes and validates a session in `parent`.
    pub(super) fn check_session(
        &self,
        caller: &Caller,
        parent: &Target,
        launch: &Launch,
    ) -> Result<(), HttpError> {
        self.check_parent(
            caller,
            parent,
            launch,
            [
                Action::LaunchNestedContainerSessionsUnderParentWithUser,
                Action::LaunchNestedContainerSessionsAsUser,
            ],
        )?;

        let ContainerRequest { terminal, window_size, open_stdin, .. } = launch.request;
        let is_plain = launch.request
            == ContainerRequest { terminal, window_size, open_stdin, ..Default::default() }
            && launch.user().is_none_or(|user| user == parent.owner.user)
            && launch
                .task
                .command
                .iter()
                .all(|command| command.uris.is_empty() && command.shared_uris.is_empty());
        if launch.request.image.is_none() && !is_plain {
            let rule = "a session without an image has its parent's user and settings; set only the command and tty_info";
            return Err(HttpError::new(StatusCode::BAD_REQUEST, rule));
        }
        Ok(())
    }

    /// Runs the command of a checked session directly in `parent`.
    pub(super) async fn exec(
        &self,
        parent: &Target,
        launch: Launch,
        executable: Option<Arc<OwnedFd>>,
    ) -> Result<(Input, Events), ExecError> {
        let terminal = launch.task.container.and_then(|container| container.tty_info);
        let spec =
            ExecSpec { command: launch.task.command.unwrap_or_default(), terminal, executable };
        let exec = self.nested.containerizer.exec(&parent.id, spec).await?;
        Ok((exec.input(), stream::unfold(Some(exec), next_event).map(Ok).boxed()))
    }

    /// Starts a checked session under its name, so that other calls can refer to it. With an image,
    /// the session is a container that sees the processes of `parent`.
    pub(super) async fn launch_session(
        &self,
        caller: &Caller,
        parent: &Target,
        mut launch: Launch,
    ) -> Result<(Target, Events), HttpError> {
        let record = launch.record(caller, parent.owner.clone(), true);
        let containers = Arc::clone(&self.nested);
        if launch.request.image.is_none() {
            let guard = SessionGuard { entry: containers.add(record)?, containers };
            let (input, events) = self.exec(parent, launch, None).await?;
            guard.entry.start(Some(input));
            return Ok((Target::of(Arc::clone(&guard.entry)), guard.watch(events)));
        }

        let container = launch.task.container.get_or_insert_default();
        container.open_stdin = Some(true);
        container.linux_info.get_or_insert_default().share_pid_namespace.get_or_insert(true);

        let (output, socket) = containers.containerizer.output_stream(&parent.id).await?;
        let entry = self.begin_launch(record, Some(parent), launch, Some(socket))?;
        let guard = SessionGuard { entry, containers };
        self.finish_launch(&guard.entry).await?;

        let target = Target::of(Arc::clone(&guard.entry));
        let events = self.events(&target, packets(output));
        Ok((target, guard.watch(events)))
    }

    /// Opens the input of a container. Returns `None` if its command has ended.
    pub(super) async fn input(&self, target: &Target) -> Result<Option<Input>, HttpError> {
        target.stage.clone().wait_for(|stage| *stage != TaskStage::Launching).await.ok();
        if let Some(entry) = target.entry.as_ref().filter(|entry| !entry.record.has_container()) {
            return Ok(entry.input());
        }

        match self.nested.containerizer.input(&target.id).await {
            Ok(Some(input)) => Ok(Some(input)),
            Ok(None) => {
                let message = "the container accepts no input; launch it with tty_info or open_stdin (`mezzo run -i`)";
                Err(HttpError::new(StatusCode::CONFLICT, message))
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(HttpError::caused_by(StatusCode::INTERNAL_SERVER_ERROR, &error)),
        }
    }

    /// Follows the log files of a container until it ends. With `replay`, begins with the earlier
    /// output.
    pub(super) async fn output(
        &self,
        caller: &Caller,
        target: &Target,
        replay: bool,
    ) -> Result<Events, HttpError> {
        target.stage.clone().wait_for(|stage| *stage != TaskStage::Launching).await.ok();

        let files = self.files.clone();
        let Target { id, owner, .. } = target.clone();
        let find =
            move || files.find_run(&owner.framework.into(), &owner.executor.into(), Some(id));
        let sandbox = self.files.threads.of(caller).run(find).await.ok().flatten();
        let is_session = target.entry.as_ref().is_some_and(|entry| entry.record.is_session);
        let sandbox = match sandbox {
            Some(sandbox) if !is_session => sandbox,
            _ => {
                let message = "the container has no log files to attach to";
                return Err(HttpError::new(StatusCode::CONFLICT, message));
            }
        };

        let follow = |name| {
            self.files.follow_output(caller, sandbox.clone(), name, replay, target.stage.clone())
        };
        let stdout = chunks(follow("stdout").await.map_err(output_error)?).map_ok(Output::Stdout);
        let stderr = chunks(follow("stderr").await.map_err(output_error)?).map_ok(Output::Stderr);
        Ok(self.events(target, stream::select(stdout, stderr)))
    }

    /// Returns `output`, followed by the end of the container.
    pub(super) fn events(
        &self,
        target: &Target,
        output: impl Stream<Item = Result<Output, FileError>> + Send + 'static,
    ) -> Events {
        let api = self.clone();
        let target = target.clone();
        let end = stream::once(async move { Ok(Event::Ended(api.termination(&target).await)) });
        output.map_ok(Event::Output).chain(end).boxed()
    }
}

async fn next_event(exec: Option<Exec>) -> Option<(Event, Option<Exec>)> {
    let mut exec = exec?;
    Some(match exec.next().await {
        ExecEvent::Output(output) => (Event::Output(output), Some(exec)),
        ExecEvent::Exited(status) => (Event::Ended(exited(status)), None),
        ExecEvent::Killed => (Event::Ended(killed()), None),
    })
}

fn chunks(reader: Reader) -> impl Stream<Item = Result<Bytes, FileError>> {
    stream::try_unfold(reader, async |mut reader| {
        Ok(reader.next_contiguous().await?.map(|data| (data, reader)))
    })
}

fn packets(output: OutputStream) -> impl Stream<Item = Result<Output, FileError>> {
    let packets = stream::try_unfold(output, async |mut output| {
        std::io::Result::Ok(output.next().await?.map(|packet| (packet, output)))
    });
    packets.map_err(|source| FileError::Read { path: "stdout".to_owned(), source })
}

fn output_error(error: FileError) -> HttpError {
    let code = if matches!(error, FileError::TooMany(_)) {
        StatusCode::SERVICE_UNAVAILABLE
    } else {
        StatusCode::CONFLICT
    };
    HttpError::caused_by(code, &error)
}

impl From<ExecError> for HttpError {
    fn from(error: ExecError) -> Self {
        let code = match error {
            ExecError::Program { .. } | ExecError::Enter(EnterError::Command(_)) => {
                StatusCode::BAD_REQUEST
            }
            ExecError::TooMany => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::CONFLICT,
        };
        HttpError::caused_by(code, &error)
    }
}
