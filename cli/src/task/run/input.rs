//! Standard input and terminal of the task.

use std::convert::Infallible;
use std::future::pending;

use futures::future::LocalBoxFuture;
use mezzo_sdk::v1::agent::start_session::{Attach, Kind};
use mezzo_sdk::{OperatorError, Task, v1};
use tokio::io::sink;

use crate::arguments::Global;
use crate::client::find;
use crate::output::failure::Failure;
use crate::task::session::{Console, TERM, Target, window_size};

#[derive(Debug, clap::Args)]
pub(crate) struct InputArguments {
    /// Pass standard input to the task. With --detach, keep its input open for `mezzo attach`.
    #[arg(short, long, conflicts_with = "instances")]
    pub(crate) interactive: bool,

    /// Run the task in a terminal.
    #[arg(short, long)]
    tty: bool,
}

impl InputArguments {
    pub(crate) fn apply(&self, task: Task) -> Task {
        match self {
            InputArguments { tty: true, .. } => task.terminal(window_size()).env("TERM", TERM),
            InputArguments { interactive: true, .. } => task.open_stdin(),
            _ => task,
        }
    }
}

/// Passes standard input to the task while [`failure`](Self::failure) is awaited. Dropping it
/// restores the terminal.
#[derive(Default)]
pub(crate) struct Input<'g>(Option<LocalBoxFuture<'g, Result<Infallible, Failure>>>);

impl<'g> Input<'g> {
    pub(crate) fn start(
        global: &'g Global,
        agent_id: v1::AgentId,
        framework_id: v1::FrameworkId,
        task_id: v1::TaskId,
    ) -> Self {
        Input(Some(Box::pin(async move {
            let master = global.connect().await?;
            let agent = find::agent(&master, &agent_id).await?;
            let attach = Kind::Attach(Attach { stdin: true, replay: false, no_output: true });
            let _raw_mode =
                match (Target { master, agent, framework_id, task_id }).open(attach).await {
                    // The output comes from the task's log, which also has the output from before
                    // the session.
                    Ok(session) => Console::Interactive.run(session, sink(), sink()).await?.1,
                    // The task has already ended.
                    Err(OperatorError::Refused { code: 404 | 409, .. }) => None,
                    Err(error) => return Err(error.into()),
                };
            pending().await
        })))
    }

    /// Returns if the task can no longer get its input, which may never happen. Cancel-safe.
    pub(crate) async fn failure(&mut self) -> Failure {
        let Some(session) = &mut self.0 else { return pending().await };
        let Err(failure) = session.await;
        self.0 = None;
        failure
    }
}
