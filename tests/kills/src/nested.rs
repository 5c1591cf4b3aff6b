//! A load of nested and standalone containers, which two clients launch through the agent's API.
//!
//! - `api`: makes a call, and repeats it until the agent answers.
//! - `client`: takes containers from their launch to their removal, and checks every answer.
//! - `container`: the commands of the containers, and the outcomes that the agent may report.

mod api;
mod client;
mod container;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;

use anyhow::{Context, Result, anyhow};
use mezzo_tests_harness::Cluster;
use mezzo_tests_load::Random;
use parking_lot::{Mutex, MutexGuard};

use self::api::Api;
use self::client::Client;

/// The knowledge that the clients and the testbed share.
#[derive(Debug, Default)]
pub struct Ledger {
    /// Names of the tasks and containers whose init the test has killed. Add a name before the
    /// kill.
    pub killed_inits: BTreeSet<String>,
    /// Number of kills of the launcher or its zygote. Count a kill afterwards, but before the agent
    /// restarts.
    pub launcher_kills: u32,
    pub agent_kills: u32,
    pub tally: NestedTally,
    pub is_stopping: bool,
}

/// Numbers of nested and standalone containers.
#[derive(Clone, Copy, Debug, Default)]
pub struct NestedTally {
    pub launched: usize,
    /// Containers that ended as planned.
    pub completed: usize,
    /// Completed containers whose parent is a task.
    pub completed_in_task: usize,
    /// Completed nested containers that existed during a kill of the agent.
    pub survivors: usize,
}

/// The running clients.
#[derive(Default)]
pub struct NestedLoad {
    ledger: Arc<Mutex<Ledger>>,
    clients: Vec<JoinHandle<Result<()>>>,
}

impl NestedLoad {
    /// Starts a client that nests containers in `task`, and a client that nests them in standalone
    /// containers. Each container records its starts in a file in the new directory `witnesses`.
    pub fn start(&mut self, agent: &str, task: String, witnesses: &Path, seed: u64) -> Result<()> {
        std::fs::create_dir(witnesses).context("cannot create the directory for witness files")?;
        for (stream, task) in (0..).zip([Some(task), None]) {
            let client = Client {
                api: Api::new(agent),
                ledger: Arc::clone(&self.ledger),
                random: Random::new(!seed, stream),
                witnesses: witnesses.to_owned(),
            };
            self.clients.push(std::thread::spawn(move || client.run(task)));
        }
        Ok(())
    }

    pub fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock()
    }

    /// Collects the clients that have ended. Fails if a client has found a violation.
    pub fn check_guarantees(&mut self) -> Result<()> {
        for client in self.clients.extract_if(.., |client| client.is_finished()) {
            client.join().map_err(|_| anyhow!("a client of nested containers panicked"))??;
        }
        Ok(())
    }

    /// Returns true once all clients have removed their containers, and have been collected.
    pub fn is_settled(&self) -> bool {
        self.clients.is_empty()
    }
}

/// Lists the records and cgroups of nested containers. Call it while the parent task still runs,
/// because the end of a parent removes both.
pub fn leaks(cluster: &Cluster) -> Vec<String> {
    let entries = |directory: PathBuf| std::fs::read_dir(directory).into_iter().flatten().flatten();
    let records = entries(cluster.directory().join("run/nested"));
    let cgroups = cluster.container_cgroups().into_iter().flat_map(entries);
    let cgroups = cgroups.filter(|entry| entry.file_name().to_string_lossy().contains(".sub-"));
    records.chain(cgroups).map(|entry| entry.path().display().to_string()).collect()
}
