//! The page's terminal. The stream `terminal` runs a command, and the call `terminalInput` steers
//! it.

use std::collections::HashMap;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use futures::{Stream, StreamExt, stream};
use mezzo_proto::v1::agent::session_request::Message as Request;
use mezzo_proto::v1::agent::session_response::Message as Response;
use mezzo_proto::v1::agent::sessions_client::SessionsClient;
use mezzo_proto::v1::agent::start_session::{Exec, Kind};
use mezzo_proto::v1::agent::{SessionRequest, SessionResponse, StartSession};
use mezzo_proto::v1::environment::Variable;
use mezzo_proto::v1::tty_info::WindowSize;
use mezzo_proto::v1::{CommandInfo, Environment, FrameworkId, TaskId, TtyInfo};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, mpsc};
use tonic::Streaming;
use uuid::Uuid;

use super::{Client, Reply, TaskRef};
use crate::RelayError;

/// Amount of output after which the page must ask for more. A browser reads its socket however
/// slowly it draws.
const UNDRAWN_BYTES_MAX: usize = 128 << 10;

/// The open terminals by their ids. An id is a secret that only the terminal's page knows. Each
/// terminal holds one of the relay's slots, which limit their number.
#[derive(Debug, Clone, Default)]
pub(crate) struct Terminals(Arc<Mutex<HashMap<String, Arc<Controls>>>>);

#[derive(Debug)]
struct Controls {
    requests: mpsc::Sender<Request>,
    resumed: Notify,
}

/// A running command. Dropping it ends the command.
struct Terminal {
    id: String,
    table: Terminals,
    controls: Arc<Controls>,
    responses: Streaming<SessionResponse>,
    undrawn_bytes: usize,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(rename = "OpenTerminal"))]
pub(super) struct Open {
    #[serde(flatten)]
    task: TaskRef,
    command: Vec<String>,
    rows: u32,
    columns: u32,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(rename = "TerminalInput"))]
pub(super) struct Input {
    id: String,
    #[serde(flatten)]
    action: Action,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(rename = "TerminalAction"))]
#[serde(tag = "type", rename_all = "camelCase")]
pub(super) enum Action {
    Keys { text: String },
    Resize { rows: u32, columns: u32 },
    Resume,
}

/// `data` is Base64. After `paused`, the relay waits for [`Action::Resume`].
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS), ts(rename = "TerminalEvent"))]
#[serde(tag = "type", rename_all = "camelCase")]
pub(super) enum Event {
    Started { id: String },
    Output { data: String, paused: bool },
    Exited { code: u32, message: String },
}

pub(super) async fn open(
    client: Client,
    params: Open,
) -> Result<impl Stream<Item = Reply<Event>>, RelayError> {
    let mut agent = SessionsClient::new(client.agent(&client.locate(&params.task)?.agent_id));
    let (requests, mut queued) = mpsc::channel(1);
    let messages = stream::iter([Request::Start(params.into())])
        .chain(stream::poll_fn(move |context| queued.poll_recv(context)))
        .map(|message| SessionRequest { message: Some(message) });
    let responses = agent.connect(messages).await?.into_inner();

    let id = Uuid::new_v4().to_string();
    let table = client.relay.terminals;
    let controls = Arc::new(Controls { requests, resumed: Notify::new() });
    table.0.lock().insert(id.clone(), Arc::clone(&controls));
    let terminal = Terminal { id, table, controls, responses, undrawn_bytes: 0 };
    Ok(stream::try_unfold(terminal, |mut terminal| async {
        Ok(terminal.next().await?.map(|reply| (reply, terminal)))
    }))
}

/// Ignores input for a terminal that has ended, because its stream reports the end.
pub(super) async fn input(client: Client, Input { id, action }: Input) -> Reply<()> {
    let Some(controls) = client.relay.terminals.0.lock().get(&id).cloned() else {
        return Ok(());
    };

    let send = |request| controls.requests.send(request);
    match action {
        Action::Keys { text } => _ = send(Request::Stdin(text.into())).await,
        Action::Resize { rows, columns } => {
            _ = send(Request::Resize(WindowSize { rows, columns })).await;
        }
        Action::Resume => controls.resumed.notify_one(),
    }
    Ok(())
}

impl From<Open> for StartSession {
    fn from(Open { task, command, rows, columns }: Open) -> Self {
        let term =
            Variable { name: "TERM".into(), value: Some("xterm".into()), ..Variable::default() };
        let command = CommandInfo {
            shell: Some(false),
            value: command.first().cloned(),
            arguments: command,
            environment: Some(Environment { variables: vec![term] }),
            ..CommandInfo::default()
        };
        let tty_info = Some(TtyInfo { window_size: Some(WindowSize { rows, columns }) });
        StartSession {
            framework_id: Some(FrameworkId { value: task.framework_id }),
            task_id: Some(TaskId { value: task.task_id }),
            kind: Some(Kind::Exec(Exec { command: Some(command), tty_info, image: None })),
        }
    }
}

impl Terminal {
    async fn next(&mut self) -> Result<Option<Event>, RelayError> {
        if self.is_paused() {
            self.controls.resumed.notified().await;
            self.undrawn_bytes = 0;
        }

        let message = self.responses.message().await?.and_then(|response| response.message);
        let Some(message) = message else { return Ok(None) };
        let event = match message {
            Response::Started(_) => Event::Started { id: self.id.clone() },
            Response::Stdout(data) | Response::Stderr(data) => {
                self.undrawn_bytes += data.len();
                Event::Output { data: BASE64_STANDARD.encode(data), paused: self.is_paused() }
            }
            Response::Exited(end) => Event::Exited { code: end.code, message: end.message },
        };
        Ok(Some(event))
    }

    fn is_paused(&self) -> bool {
        self.undrawn_bytes >= UNDRAWN_BYTES_MAX
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.table.0.lock().remove(&self.id);
    }
}
