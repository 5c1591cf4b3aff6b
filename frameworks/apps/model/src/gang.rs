//! Jobs whose tasks start together and end together.

use serde::{Deserialize, Serialize};

use crate::App;

/// Maximum number of tasks of a gang. Each task gets the names of all tasks in one variable.
pub const GANG_SIZE_MAX: u32 = 256;
/// The port on which PyTorch's first rank listens by default. Each task has its own address.
const PYTORCH_PORT: u16 = 29500;

/// The key `mezzo.job.gang`. A run consists of attempts, each of which starts all tasks at once.
/// The loss of any task ends the attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct Gang {
    /// Number of tasks. Their ranks count from 0.
    pub size: u32,
    /// True if the run succeeds with rank 0, and then stops the other ranks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[cfg_attr(test, ts(as = "Option<_>", optional))]
    pub until_first: bool,
}

/// The values that all tasks of an attempt share.
#[derive(Clone, Debug)]
pub struct GangLaunch {
    /// A name of the run that no other run gets, not even after the job is created again.
    pub run_id: String,
    /// Counts the attempts of the run, from 1.
    pub attempt: u32,
    /// The DNS name of each rank.
    pub hosts: Vec<String>,
    /// The DNS name that lists all ranks. Each command waits until those ranks have addresses.
    pub peers_name: Option<String>,
    /// A secret with which the tasks can authenticate each other.
    pub token: String,
}

impl GangLaunch {
    /// Returns Mezzo's variables for one rank, and the variables from which `torchrun` takes its
    /// options.
    pub(crate) fn variables(&self, rank: u32, gpus: u32) -> Vec<(&'static str, String)> {
        let size = self.hosts.len();
        let mut variables = vec![
            ("MEZZO_GANG_RANK", rank.to_string()),
            ("MEZZO_GANG_SIZE", size.to_string()),
            ("MEZZO_GANG_HOSTS", self.hosts.join(",")),
            ("MEZZO_GANG_RUN_ID", self.run_id.clone()),
            ("MEZZO_GANG_ATTEMPT", self.attempt.to_string()),
            ("MEZZO_GANG_TOKEN", self.token.clone()),
            ("PET_NNODES", size.to_string()),
            ("PET_NODE_RANK", rank.to_string()),
            ("PET_MASTER_PORT", PYTORCH_PORT.to_string()),
        ];

        if let Some(first) = self.hosts.first() {
            variables.push(("PET_MASTER_ADDR", first.clone()));
        }
        if gpus > 0 {
            variables.push(("PET_NPROC_PER_NODE", gpus.to_string()));
        }
        variables
    }
}

impl App {
    /// Returns `mezzo.job.gang`.
    pub fn gang(&self) -> Option<Gang> {
        self.mezzo.job.as_ref()?.gang
    }
}
