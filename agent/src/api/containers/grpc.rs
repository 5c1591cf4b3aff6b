//! The gRPC service `Sessions`, behind `mezzo exec`, `attach`, `debug`, `cp` and `port-forward`.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::{Arc, OnceLock};

use futures::stream::{self, BoxStream, StreamExt};
use http::StatusCode;
use mezzo_access::{AuditGuard, Caller};
use mezzo_agent_containerizer::{ExecError, Input, Output};
use mezzo_agent_core::TaskStage;
use mezzo_authorization::Action;
use mezzo_http_server::{Messages, send_messages};
use mezzo_proto::v1;
use mezzo_proto::v1::agent::call::LaunchContainer;
use mezzo_proto::v1::agent::session_request::Message as Incoming;
use mezzo_proto::v1::agent::session_response::{Exited, Message as Outgoing, Started};
use mezzo_proto::v1::agent::sessions_server::Sessions;
use mezzo_proto::v1::agent::start_session::{Attach, Exec, Kind};
use mezzo_proto::v1::agent::{SessionRequest, SessionResponse, StartSession};
use mezzo_telemetry::chain;
use mezzo_types::{FrameworkId, TaskId};
use tokio_util::task::AbortOnDropHandle;
use tonic::{Request, Response, Status, Streaming};

use super::launch::Launch;
use super::session::{Event, Events};
use super::{ContainerApi, MESSAGE_BYTES_MAX, Target, audited};
use crate::api::encoding::HttpError;
use crate::api::operator::missing_field;
use crate::api::operator_grpc::{file_error_status, http_error_status};
use crate::nested::{Termination, exited};

/// Exit codes of a program that is missing or cannot be executed, as in a shell.
const NOT_FOUND: i32 = 127;
const NOT_EXECUTABLE: i32 = 126;

struct Session {
    input: Option<Input>,
    events: Events,
}

#[tonic::async_trait]
impl Sessions for ContainerApi {
    type ConnectStream = BoxStream<'static, Result<SessionResponse, Status>>;

    async fn connect(
        &self,
        request: Request<Streaming<SessionRequest>>,
    ) -> Result<Response<Self::ConnectStream>, Status> {
        let (_, extensions, _) = request.into_parts();
        let mut requests = Messages::from_extensions(&extensions, MESSAGE_BYTES_MAX)?;
        let Some(Incoming::Start(start)) = receive(&mut requests).await? else {
            return Err(Status::invalid_argument("the first message must be 'start'"));
        };

        let caller = Caller::of(&extensions);
        let Session { input, events } =
            self.open(&caller, start).await.map_err(http_error_status)?;
        let started =
            Outgoing::Started(Started { tty: input.as_ref().is_some_and(Input::is_terminal) });

        // The input has its own task, so that it flows while the caller is not reading.
        let forwarding = AbortOnDropHandle::new(tokio::spawn(forward(requests, input)));
        let messages = stream::unfold((events, Some(forwarding)), next_message);
        let messages = stream::iter([Ok(started)]).chain(messages);
        Ok(send_messages(messages.map(|message| Ok(SessionResponse { message: Some(message?) }))))
    }
}

impl ContainerApi {
    async fn open(&self, caller: &Caller, start: StartSession) -> Result<Session, HttpError> {
        let task = TaskId::from(start.task_id.ok_or_else(|| missing_field("task_id"))?);
        let kind = start.kind.ok_or_else(|| missing_field("kind"))?;
        let target =
            self.find_task(caller, start.framework_id.map(FrameworkId::from), &task, &kind)?;
        let subject = format!("task '{task}' of framework {}", target.owner.framework);

        let (exec, executable) = match kind {
            Kind::Attach(attach) => {
                let request =
                    format!("ATTACH to {subject}{}", if attach.stdin { " with input" } else { "" });
                return audited(caller, request, self.attach(caller, &target, attach)).await;
            }
            Kind::Exec(exec) => (exec, None),
            Kind::PortForward(forward) => helper("connect", forward.port.to_string())?,
            Kind::Download(archive) => helper("download", archive.path)?,
            Kind::Upload(archive) => helper("upload", archive.path)?,
        };

        let launch = self.launch_of(&target, exec)?;
        let request = format!("EXEC in {subject}: {}", launch.describe());
        audited(caller, request, self.run(caller, &target, launch, executable)).await
    }

    fn find_task(
        &self,
        caller: &Caller,
        framework: Option<FrameworkId>,
        task: &TaskId,
        kind: &Kind,
    ) -> Result<Target, HttpError> {
        let may_have_ended = matches!(kind, Kind::Attach(Attach { replay: true, .. }));
        let error = |code, problem| HttpError::new(code, format!("task '{task}' {problem}"));

        let location = self.files.view.locate(caller, framework.as_ref(), task);
        let location = location.map_err(|_| {
            error(StatusCode::BAD_REQUEST, "exists in several frameworks; set framework_id")
        })?;
        let location = location.ok_or_else(|| unknown_task(caller, task, kind))?;

        let stage = *location.stage.borrow();
        match (stage, location.container) {
            (TaskStage::Ended, _) if !may_have_ended => {
                Err(error(StatusCode::CONFLICT, "has ended"))
            }
            (TaskStage::Launching, _) | (_, None) => {
                Err(error(StatusCode::CONFLICT, "has not started"))
            }
            (_, Some(container)) => Ok(Target { stage: location.stage, ..self.find(&container)? }),
        }
    }

    fn launch_of(
        &self,
        parent: &Target,
        Exec { command, tty_info, image }: Exec,
    ) -> Result<Launch, HttpError> {
        let container = v1::ContainerInfo {
            r#type: v1::container_info::Type::Mesos as i32,
            mesos: Some(v1::container_info::MesosInfo { image }),
            tty_info,
            ..Default::default()
        };
        let container_id = self.nested.new_id(Some(&parent.id)).to_proto();
        Launch::parse(LaunchContainer {
            container_id,
            command,
            container: Some(container),
            ..Default::default()
        })
    }

    async fn run(
        &self,
        caller: &Caller,
        parent: &Target,
        launch: Launch,
        executable: Option<Arc<OwnedFd>>,
    ) -> Result<Session, HttpError> {
        self.check_session(caller, parent, &launch)?;
        if launch.request.image.is_some() {
            let (target, events) = self.launch_session(caller, parent, launch).await?;
            return Ok(Session { input: self.input(&target).await?, events });
        }

        let error = match self.exec(parent, launch, executable).await {
            Ok((input, events)) => return Ok(Session { input: Some(input), events }),
            Err(error) => error,
        };

        let ExecError::Program { source, .. } = &error else { return Err(error.into()) };
        let code =
            if source.kind() == io::ErrorKind::NotFound { NOT_FOUND } else { NOT_EXECUTABLE };
        let end = Event::Ended(Termination {
            message: Some(chain(&error).to_string()),
            ..exited(code << 8)
        });
        Ok(Session { input: None, events: stream::iter([Ok(end)]).boxed() })
    }

    async fn attach(
        &self,
        caller: &Caller,
        target: &Target,
        attach: Attach,
    ) -> Result<Session, HttpError> {
        target.check(caller, Action::AttachContainersOutput)?;

        let mut input = None;
        if attach.stdin {
            target.check(caller, Action::AttachContainersInput)?;
            target.check_services(caller)?;
            input = self.input(target).await?;
        }

        let events = if attach.no_output {
            self.events(target, stream::empty())
        } else {
            self.output(caller, target, attach.replay).await?
        };
        Ok(Session { input, events })
    }
}

/// Returns the error for a task that is unknown, or hidden from the caller. The error does not
/// reveal which.
fn unknown_task(caller: &Caller, task: &TaskId, kind: &Kind) -> HttpError {
    let (request, action) = match kind {
        Kind::Attach(_) => ("ATTACH to", Action::AttachContainersOutput),
        _ => ("EXEC in", Action::LaunchNestedContainerSessionsUnderParentWithUser),
    };
    let Err(denied) = caller.check_all(action) else {
        return HttpError::new(
            StatusCode::NOT_FOUND,
            format!("task '{task}' is not known to this agent"),
        );
    };

    AuditGuard::new(caller, format!("{request} task '{task}'")).log_outcome(&Err::<(), _>(&denied));
    denied.into()
}

/// Returns a command of `mezzo-helper`, and that program.
fn helper(verb: &str, argument: String) -> Result<(Exec, Option<Arc<OwnedFd>>), HttpError> {
    const NAME: &str = "mezzo-helper";
    static PROGRAM: OnceLock<Arc<OwnedFd>> = OnceLock::new();

    if PROGRAM.get().is_none() {
        let file = mezzo_agent_sys::executable_memfd(c"mezzo-helper", mezzo_agent_helper::PROGRAM);
        let file =
            file.map_err(|error| HttpError::caused_by(StatusCode::SERVICE_UNAVAILABLE, &error))?;
        PROGRAM.get_or_init(|| Arc::new(file));
    }

    let arguments = vec![NAME.to_owned(), verb.to_owned(), argument];
    let command = v1::CommandInfo {
        shell: Some(false),
        value: Some(NAME.to_owned()),
        arguments,
        ..Default::default()
    };
    Ok((Exec { command: Some(command), ..Exec::default() }, PROGRAM.get().cloned()))
}

async fn receive(requests: &mut Messages) -> Result<Option<Incoming>, Status> {
    let Some(bytes) = requests.message().await? else { return Ok(None) };
    // The command may take long to read the message, which must not hold up the server's memory
    // budget.
    requests.release();
    let request: SessionRequest = mezzo_proto::decode_checked(&bytes)
        .map_err(|error| Status::invalid_argument(error.to_string()))?;
    request
        .message
        .map(Some)
        .ok_or_else(|| Status::invalid_argument("the message is empty or unknown"))
}

async fn forward(mut requests: Messages, input: Option<Input>) -> Result<(), Status> {
    while let Some(message) = receive(&mut requests).await? {
        let Some(input) = &input else { continue };
        // Input fails only if the command has ended, which the caller learns from the output.
        let _ = match message {
            Incoming::Stdin(bytes) => input.write(&bytes).await,
            Incoming::CloseStdin(_) => input.close().await,
            Incoming::Resize(size) => input.resize(size).await,
            Incoming::Start(_) => {
                return Err(Status::invalid_argument("the session has already started"));
            }
        };
    }
    Ok(())
}

/// The events of a session, and the task that forwards its input until the request stream ends.
type Streams = (Events, Option<AbortOnDropHandle<Result<(), Status>>>);

async fn next_message(
    (mut events, mut forwarding): Streams,
) -> Option<(Result<Outgoing, Status>, Streams)> {
    let message = |event: Result<Event, _>| event.map(Outgoing::from).map_err(file_error_status);
    if let Some(task) = &mut forwarding {
        // Both branches are cancel-safe.
        tokio::select! {
            event = events.next() => return Some((message(event?), (events, forwarding))),
            outcome = task => if let Ok(Err(status)) = outcome {
                return Some((Err(status), (events, None)));
            },
        }
    }
    Some((message(events.next().await?), (events, None)))
}

impl From<Event> for Outgoing {
    fn from(event: Event) -> Self {
        match event {
            Event::Output(Output::Stdout(bytes)) => Outgoing::Stdout(bytes),
            Event::Output(Output::Stderr(bytes)) => Outgoing::Stderr(bytes),
            Event::Ended(Termination { exit_status, message, .. }) => {
                let code = match exit_status.map(i32::unsigned_abs) {
                    Some(status) if status & 0x7f != 0 => 128 + (status & 0x7f),
                    Some(status) => (status >> 8) & 0xff,
                    None => 1,
                };
                let message = if code == 0 { String::new() } else { message.unwrap_or_default() };
                Outgoing::Exited(Exited { code, message })
            }
        }
    }
}
