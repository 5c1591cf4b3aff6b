//! The record of a project's volume.

use mezzo_apps_model::VolumeKey;
use mezzo_toolkit::{AgentProfile, Demand, VolumeDemand};
use mezzo_types::Scalar;
use serde::{Deserialize, Serialize};

use super::VolumeId;

/// A persistent volume that belongs to a project. Tasks mount it without holding it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ProjectVolume {
    pub id: VolumeId,
    pub key: VolumeKey,
    pub role: String,
    /// The agent on which the volume was last seen.
    pub agent: AgentProfile,
    pub size_mb: u64,
    /// The hard limit in the volume's latest mounts; `None` if its size follows its use.
    pub fixed_mb: Option<u64>,
    /// True if the volume's latest mounts deliver files with content.
    #[serde(default)]
    pub receives_files: bool,
    pub standing: VolumeStanding,
    pub(crate) stage: VolumeStage,
    /// The size towards which the volume grows.
    #[serde(skip)]
    pub wanted_mb: u64,
    /// For a volume that no task has used, the time since which its agent's offers have lacked it.
    #[serde(skip)]
    pub(crate) missing_since_ns: Option<u64>,
}

/// The relation of a volume to its name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeStanding {
    /// Tasks that mount the name get this volume.
    Current,
    /// An operation fills the volume. No app gets it before that operation is complete.
    Prepared,
    /// The volume has lost its name, and stays until a user deletes it.
    Replaced,
    /// The volume may be the current volume, but only a user can tell.
    Rival,
    /// The volume is destroyed when its last tasks have ended.
    Deleted,
}

/// The knowledge about a volume's existence and use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum VolumeStage {
    /// The ACCEPT may have been lost. No task starts on the volume, so it has no data.
    Requested,
    /// An offer has shown the volume, but the master offers a volume before its agent has made it.
    Created,
    /// The volume may have data, so it is never created again.
    Used,
    /// A user has returned to the volume, which a task that was given up may still use. No task
    /// starts until an inventory has ruled that out.
    Reinstated,
}

impl ProjectVolume {
    /// Describes a current volume that may have data.
    pub(crate) fn new(
        id: VolumeId,
        key: VolumeKey,
        role: &str,
        agent: &AgentProfile,
        size_mb: u64,
    ) -> ProjectVolume {
        ProjectVolume {
            id,
            key,
            role: role.to_owned(),
            agent: agent.clone(),
            size_mb,
            fixed_mb: None,
            receives_files: false,
            standing: VolumeStanding::Current,
            stage: VolumeStage::Used,
            wanted_mb: 0,
            missing_since_ns: None,
        }
    }

    /// Returns whether new tasks can get the volume.
    pub(crate) fn is_mountable(&self) -> bool {
        self.standing == VolumeStanding::Current
    }

    /// Returns whether the volume waits for more space.
    pub(crate) fn must_grow(&self) -> bool {
        matches!(self.standing, VolumeStanding::Current | VolumeStanding::Prepared)
            && self.wanted_mb > self.size_mb
    }

    /// Returns whether running apps may have the volume under its name.
    pub(crate) fn claims_name(&self) -> bool {
        matches!(self.standing, VolumeStanding::Current | VolumeStanding::Rival)
    }

    /// Returns whether the volume must never be created again.
    pub(crate) fn may_have_data(&self) -> bool {
        matches!(self.stage, VolumeStage::Used | VolumeStage::Reinstated)
    }

    /// Returns whether an inventory has yet to show that no former task uses the volume.
    pub(crate) fn awaits_inventory(&self) -> bool {
        self.stage == VolumeStage::Reinstated && self.is_mountable()
    }

    /// Returns whether an offer has yet to show that the volume exists.
    pub(crate) fn is_unconfirmed(&self) -> bool {
        self.stage == VolumeStage::Requested || self.missing_since_ns.is_some()
    }

    /// Returns the demand for this volume with the given size.
    pub(crate) fn demand(&self, size_mb: u64) -> Demand {
        let volumes = vec![disk_demand(self.id.disk_name(), size_mb)];
        Demand { role: self.role.clone(), volumes, ..Demand::default() }
    }
}

/// Returns the demand for a volume on an agent's default disk.
pub(crate) fn disk_demand(name: &str, size_mb: u64) -> VolumeDemand {
    VolumeDemand {
        container_path: name.to_owned(),
        size_mb: Scalar::from_f64(size_mb as f64).unwrap_or(Scalar::MAX),
        ..VolumeDemand::default()
    }
}
