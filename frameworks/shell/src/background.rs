//! Runs the slow effects of a core beside the leader's loop.

use std::sync::Arc;

use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::Term;

/// Number of results that can wait for the next round.
const RESULTS_MAX: usize = 64;

/// The core limits the number of tasks. They end with the term, because the next leader decides
/// anew.
pub struct Background<Input> {
    tasks: JoinSet<()>,
    sender: mpsc::Sender<Input>,
    results: mpsc::Receiver<Input>,
}

impl<Input> Default for Background<Input> {
    fn default() -> Self {
        let (sender, results) = mpsc::channel(RESULTS_MAX);
        Background { tasks: JoinSet::new(), sender, results }
    }
}

impl<Input: Send + 'static> Background<Input> {
    /// Begins `work`, whose end starts a round.
    pub fn start(
        &mut self,
        term: &Term,
        work: impl Future<Output = Option<Input>> + Send + 'static,
    ) {
        // Ended tasks stay in the set until they are joined.
        while self.tasks.try_join_next().is_some() {}

        let sender = self.sender.clone();
        let wakeup = Arc::clone(&term.wakeup);
        self.tasks.spawn(async move {
            if let Some(result) = work.await
                && sender.send(result).await.is_err()
            {
                return;
            }
            wakeup.notify_one();
        });
    }

    /// Returns the result of a task that has ended.
    pub fn take(&mut self) -> Option<Input> {
        self.results.try_recv().ok()
    }
}
