//! Interactive access to running tasks: commands, attachment, ports and files.

use bytes::Bytes;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::Agent;
use crate::error::OperatorError;
use crate::v1;
use crate::v1::agent::session_request::{CloseStdin, Message};
use crate::v1::agent::sessions_client::SessionsClient;
use crate::v1::agent::{
    SessionRequest, SessionResponse, StartSession, session_response, start_session,
};

const CALL_NAME: &str = "the session";
/// Maximum size of the data in one request. Daemons need not reserve memory for a message of this
/// size.
const CHUNK_BYTES: usize = 32 << 10;

/// The sending half of a session. Its methods wait while the command does not read, and do nothing
/// after the session has ended.
#[derive(Debug, Clone)]
pub struct SessionInput(mpsc::Sender<Message>);

/// The receiving half of a session. The command waits while its output is not read.
#[derive(Debug)]
pub struct SessionOutput {
    agent: Agent,
    responses: Streaming<SessionResponse>,
}

impl Agent {
    /// Starts a session in a running task. Dropping both halves kills the processes that the
    /// session started. A Mezzo extension that requires gRPC.
    ///
    /// ```no_run
    /// # use mezzo_sdk::{Agent, OperatorError, v1};
    /// # async fn example(agent: Agent, task: v1::Task) -> Result<u32, OperatorError> {
    /// use v1::agent::session_response::Message;
    /// use v1::agent::start_session::{Exec, Kind};
    ///
    /// let command = v1::CommandInfo { value: Some("wc -c".into()), ..Default::default() };
    /// let exec = Kind::Exec(Exec { command: Some(command), ..Default::default() });
    /// let (input, mut output) = agent.session(task.framework_id, task.task_id, exec).await?;
    /// input.write(b"abc").await;
    /// input.close().await;
    /// loop {
    ///     match output.next().await? {
    ///         Message::Exited(exited) => return Ok(exited.code),
    ///         message => println!("{message:?}"),
    ///     }
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns an [`OperatorError`] if the agent refuses the call or the connection is lost.
    pub async fn session(
        &self,
        framework_id: v1::FrameworkId,
        task_id: v1::TaskId,
        kind: start_session::Kind,
    ) -> Result<(SessionInput, SessionOutput), OperatorError> {
        let start = StartSession {
            framework_id: Some(framework_id),
            task_id: Some(task_id),
            kind: Some(kind),
        };
        let (input, messages) = mpsc::channel(1);
        let requests = tokio_stream::once(Message::Start(start))
            .chain(ReceiverStream::new(messages))
            .map(|message| SessionRequest { message: Some(message) });

        let answer = SessionsClient::new(self.channel(CALL_NAME)?).connect(requests).await;
        let responses = answer.map_err(|status| self.status_error(CALL_NAME, status))?.into_inner();
        Ok((SessionInput(input), SessionOutput { agent: self.clone(), responses }))
    }
}

impl SessionInput {
    /// Sends data to the command's standard input.
    pub async fn write(&self, data: &[u8]) {
        for chunk in data.chunks(CHUNK_BYTES) {
            self.send(Message::Stdin(Bytes::copy_from_slice(chunk))).await;
        }
    }

    /// Closes the command's standard input.
    pub async fn close(&self) {
        self.send(Message::CloseStdin(CloseStdin {})).await;
    }

    /// Changes the size of the command's terminal.
    pub async fn resize(&self, size: v1::tty_info::WindowSize) {
        self.send(Message::Resize(size)).await;
    }

    async fn send(&self, message: Message) {
        // The receiving half reports why the session has ended.
        let _ = self.0.send(message).await;
    }
}

impl SessionOutput {
    /// Returns the next message. `Exited` is the last message. Cancel-safe.
    ///
    /// # Errors
    /// Returns an [`OperatorError`] if the agent refuses the session, or the stream ends before
    /// `Exited`.
    pub async fn next(&mut self) -> Result<session_response::Message, OperatorError> {
        loop {
            let response = self.responses.message().await;
            let response = response.map_err(|status| self.agent.status_error(CALL_NAME, status))?;
            // A newer agent may send kinds of messages that this release does not know.
            if let Some(message) = self.agent.required_field(CALL_NAME, "exited", response)?.message
            {
                return Ok(message);
            }
        }
    }
}
