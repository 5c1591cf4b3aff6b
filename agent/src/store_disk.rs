//! Makes a full disk below the agent's store one of the machine's problems.
//!
//! The kernel does not announce free space. The agent therefore looks before each launch, and
//! before it answers a question about a launch. It polls only while a disk is short.

use std::convert::Infallible;
use std::time::Duration;

use mezzo_agent_containerizer::Containerizer;
use mezzo_store::Store;
use mezzo_types::{AgentProblems, ProblemKind};
use tokio::sync::watch;

/// Time between two looks at a disk that is short. Each change goes to all schedulers.
const INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub(crate) struct StoreDisk {
    store: Store,
    containers: Containerizer,
    problems: watch::Receiver<AgentProblems>,
}

impl StoreDisk {
    pub(crate) fn new(store: Store, containers: Containerizer) -> Self {
        Self { store, problems: containers.problems(), containers }
    }

    /// Begins or ends the problem. Returns whether that is a change.
    pub(crate) fn refresh(&self) -> bool {
        let shortage = self.store.check_disk_space().err();
        let is_reported = self.problems.borrow().get(&ProblemKind::FullDisk).is_some();

        // The first message stays, because its figures keep changing.
        let has_changed = shortage.is_some() != is_reported;
        if has_changed {
            self.containers.report_full_disk(shortage.map(|shortage| shortage.to_string()));
        }
        has_changed
    }

    /// Refreshes the problem while the agent refuses any tasks for lack of space.
    pub(crate) async fn watch(mut self) -> Infallible {
        loop {
            self.refresh();
            // The wait cannot fail, because `containers` owns the sender.
            let _ = self.problems.wait_for(|problems| problems.refusal(false).is_some()).await;
            tokio::time::sleep(INTERVAL).await;
        }
    }
}
