//! Calls that read the output of tasks with its times. They are Mezzo extensions, and require gRPC.

use mezzo_access::AuthChannel;
use tonic::Streaming;

use super::Agent;
use crate::endpoint::MAX_MESSAGE_BYTES;
use crate::error::OperatorError;
use crate::v1::agent::logs_client::LogsClient;
use crate::v1::agent::{EndedTasks, EndedTasksRequest, LogPage, LogRequest};

/// The output of a task as it is written; see [`Agent::follow_log`].
#[derive(Debug)]
pub struct LogPages {
    agent: Agent,
    pages: Streaming<LogPage>,
}

impl Agent {
    /// Returns one page of a task's stdout and stderr.
    ///
    /// # Errors
    /// Returns an [`OperatorError`] if the agent refuses the call or the connection is lost.
    pub async fn read_log(&self, request: LogRequest) -> Result<LogPage, OperatorError> {
        let answer = self.logs("ReadLog")?.read(request).await;
        Ok(answer.map_err(|status| self.status_error("ReadLog", status))?.into_inner())
    }

    /// Streams a task's stdout and stderr until the task ends.
    ///
    /// # Errors
    /// Returns the same errors as [`read_log`](Self::read_log).
    pub async fn follow_log(&self, request: LogRequest) -> Result<LogPages, OperatorError> {
        let answer = self.logs("FollowLog")?.follow(request).await;
        let pages = answer.map_err(|status| self.status_error("FollowLog", status))?.into_inner();
        Ok(LogPages { agent: self.clone(), pages })
    }

    /// Returns ended tasks, which the master may have forgotten.
    ///
    /// # Errors
    /// Returns the same errors as [`read_log`](Self::read_log).
    pub async fn ended_tasks(
        &self,
        request: EndedTasksRequest,
    ) -> Result<EndedTasks, OperatorError> {
        let answer = self.logs("ListEnded")?.list_ended(request).await;
        Ok(answer.map_err(|status| self.status_error("ListEnded", status))?.into_inner())
    }

    fn logs(&self, call: &'static str) -> Result<LogsClient<AuthChannel>, OperatorError> {
        Ok(LogsClient::new(self.channel(call)?).max_decoding_message_size(MAX_MESSAGE_BYTES))
    }
}

impl LogPages {
    /// Returns the next page, or `None` after the task's end. Cancel-safe.
    ///
    /// # Errors
    /// Returns an [`OperatorError`] if the stream fails. To resume, pass the last page's `start`.
    pub async fn next(&mut self) -> Result<Option<LogPage>, OperatorError> {
        self.pages.message().await.map_err(|status| self.agent.status_error("FollowLog", status))
    }
}
