//! The question that a client asks the schedulers before it calls a master or an agent.
//!
//! The app scheduler answers at `POST /mezzo/v1/impact`, and the service scheduler at `POST
//! /v1/impact`. The answers name only the apps and services that the caller may view.

use mezzo_types::SecretName;
use serde::{Deserialize, Serialize};

use crate::Harm;

/// A change that a scheduler cannot refuse, because another server carries it out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(tag = "action", rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Action {
    /// Ends the tasks of an agent, by a drain or for maintenance.
    Drain {
        agent_id: String,
        /// True if the volumes of apps move first.
        moves_volumes: bool,
        /// The ids of the other agents that stop at the same time.
        #[serde(default)]
        #[cfg_attr(test, ts(as = "Option<_>", optional))]
        together_with: Vec<String>,
    },
    /// Marks an agent as gone. `machine` is the name that the user knows.
    RemoveAgent {
        agent_id: String,
        machine: String,
    },
    KillTask {
        framework_id: String,
        task_id: String,
    },
    RemoveFramework {
        framework_id: String,
    },
    /// Removes one version of a secret, or all its versions.
    RemoveSecret {
        role: String,
        name: String,
        version: Option<u64>,
        latest: Option<u64>,
    },
    /// Destroys the persistent volume with this persistence id.
    RemoveVolume {
        id: String,
    },
    RemoveService {
        name: String,
        role: String,
    },
    RemoveBackupStorage {
        role: String,
    },
}

impl Action {
    /// Returns whether the action removes a secret that a task needs. A reference without a version
    /// stands for the latest version.
    pub fn removes_secret(&self, needed: &SecretName) -> bool {
        let Action::RemoveSecret { name, version, latest, .. } = self else { return false };
        needed.name == *name && (version.is_none() || needed.version.or(*latest) == *version)
    }
}

/// The effects of an [`Action`] on the apps or the services of one scheduler.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Impact {
    pub harms: Vec<Harm>,
    /// The instances that stop without a replacement, including those that are no harm.
    pub stopped: Vec<StoppedInstance>,
    /// The volumes on a removed agent that the scheduler has judged, and that the caller may view.
    /// The persistence ids of a service's volumes continue with `#`.
    pub volumes: Vec<String>,
    /// The reason why no confirmation allows the action.
    pub refusal: Option<String>,
}

impl Impact {
    /// Returns whether [`volumes`](Self::volumes) has a persistence id.
    pub fn has_judged(&self, id: &str) -> bool {
        let stem = id.split_once('#').map_or(id, |(stem, _)| stem);
        self.volumes.iter().any(|known| known == id || known == stem)
    }
}

/// An instance of an app, or a node of a service, that cannot move to another agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct StoppedInstance {
    /// `app` or `service`.
    pub kind: String,
    pub name: String,
    /// The index of an app's instance, or the name of a service's node.
    pub instance: String,
    pub reason: String,
}
