//! The record of a volume.

use mezzo_apps_model::{InstanceId, VolumeKey};
use mezzo_toolkit::{AgentProfile, Demand, OwnedVolume, VolumeDemand};
use mezzo_types::Scalar;
use serde::{Deserialize, Serialize};

use crate::{FormerInstance, VolumeHistory, VolumeId, VolumeRefusal};

/// A persistent volume of a project or of an instance.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct VolumeRecord {
    pub(crate) id: VolumeId,
    pub(crate) attachment: Attachment,
    pub(crate) key: VolumeKey,
    pub(crate) role: String,
    pub(crate) agent: AgentProfile,
    pub(crate) size_mb: u64,
    /// The directory of the volume's disk; `None` for the agent's default disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) root: Option<String>,
    /// The hard limit in the latest mounts of a view.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) fixed_mb: Option<u64>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) receives_files: bool,
    pub(crate) phase: VolumePhase,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_doubtful: bool,
    pub(crate) creation: VolumeCreation,
    /// Set while a resource has no instance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) former: Option<FormerInstance>,
    #[serde(default, skip_serializing_if = "VolumeHistory::is_empty")]
    pub(crate) history: VolumeHistory,
    #[serde(skip)]
    pub(crate) wanted_mb: u64,
    #[serde(skip)]
    pub(crate) missing_since_ns: Option<u64>,
}

/// The way in which a task gets a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Attachment {
    /// The volume belongs to a project. Any number of tasks mount it without holding it.
    View,
    /// The volume belongs to the reservation of an instance, whose task holds it, as in Marathon.
    Resource,
}

/// The relation of a volume to its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumePhase {
    /// An operation fills the volume. No app gets it before that operation is complete.
    Incoming,
    /// Tasks get this volume.
    Current,
    /// The volume claims its name, but no task gets it yet. A resource waits for an app with the
    /// same id, and a view for a user's choice.
    Kept,
    /// The volume has lost its name, and stays until a user deletes or chooses it.
    Replaced,
    /// The volume is destroyed when its last tasks have ended.
    Deleted,
}

/// The knowledge about a volume's existence and use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum VolumeCreation {
    /// The ACCEPT may have been lost, and the volume has no data.
    Requested,
    /// The master knows the volume, but its agent may have failed to make it.
    Created,
    /// The volume may have data, so it is never created again.
    Used,
    /// A user has returned to a view, which a task that was given up may still use. No task starts
    /// until the master's list of tasks has ruled that out.
    Reinstated,
}

impl VolumeRecord {
    /// Describes a current volume that may have data.
    pub(crate) fn new(
        id: VolumeId,
        attachment: Attachment,
        key: VolumeKey,
        role: &str,
        agent: &AgentProfile,
        size_mb: u64,
    ) -> VolumeRecord {
        VolumeRecord {
            id,
            attachment,
            key,
            role: role.to_owned(),
            agent: agent.clone(),
            size_mb,
            root: None,
            fixed_mb: None,
            receives_files: false,
            phase: VolumePhase::Current,
            is_doubtful: false,
            creation: VolumeCreation::Used,
            former: None,
            history: VolumeHistory::default(),
            wanted_mb: 0,
            missing_since_ns: None,
        }
    }

    /// Describes a view that does not exist yet. An id [for an import](VolumeId::for_import) makes
    /// it [incoming](VolumePhase::Incoming).
    pub fn planned(
        (id, key): (VolumeId, VolumeKey),
        role: &str,
        agent: &AgentProfile,
        size_mb: u64,
        fixed_mb: Option<u64>,
    ) -> VolumeRecord {
        let phase = if id.is_of_import() { VolumePhase::Incoming } else { VolumePhase::Current };
        let volume = VolumeRecord::new(id, Attachment::View, key, role, agent, size_mb);
        VolumeRecord { phase, fixed_mb, creation: VolumeCreation::Requested, ..volume }
    }

    /// Describes this resource as the view that it becomes by
    /// [passing to a project](crate::Volumes::pass_to_project).
    pub fn as_view(&self, key: VolumeKey) -> VolumeRecord {
        let VolumeRecord { id, role, agent, size_mb, history, .. } = self.clone();
        let view = VolumeRecord::new(id, Attachment::View, key, &role, &agent, size_mb);
        VolumeRecord { history, ..view }
    }

    pub fn id(&self) -> &VolumeId {
        &self.id
    }

    pub fn is_view(&self) -> bool {
        self.attachment == Attachment::View
    }

    /// Returns the volume's name. The key of a resource has its app in the place of the project.
    pub fn key(&self) -> &VolumeKey {
        &self.key
    }

    pub fn role(&self) -> &str {
        &self.role
    }

    /// Returns the agent on which the volume was last seen.
    pub fn agent(&self) -> &AgentProfile {
        &self.agent
    }

    pub fn size_mb(&self) -> u64 {
        self.size_mb
    }

    /// Returns the hard limit; `None` if the size follows the use.
    pub fn fixed_mb(&self) -> Option<u64> {
        if self.is_view() { self.fixed_mb } else { Some(self.size_mb) }
    }

    /// Returns the size towards which the volume grows.
    pub fn wanted_mb(&self) -> u64 {
        self.wanted_mb.max(self.size_mb)
    }

    /// Returns whether the volume's latest mounts deliver files with content.
    pub fn receives_files(&self) -> bool {
        self.receives_files
    }

    pub fn phase(&self) -> VolumePhase {
        self.phase
    }

    /// Returns whether the volume may have become current after the backup of the masters.
    pub fn is_doubtful(&self) -> bool {
        self.is_doubtful
    }

    pub fn creation(&self) -> VolumeCreation {
        self.creation
    }

    pub fn history(&self) -> &VolumeHistory {
        &self.history
    }

    /// Returns the id that the volume's data keeps through all its moves.
    pub fn lineage(&self) -> &VolumeId {
        self.history.origin.as_ref().unwrap_or(&self.id)
    }

    /// Returns the instance in whose reservation a resource is.
    pub fn reservation(&self) -> Option<InstanceId> {
        if self.is_view() { None } else { self.id.instance() }
    }

    /// Returns whether the volume is a resource of an instance that exists.
    pub fn has_instance(&self) -> bool {
        !self.is_view() && self.former.is_none()
    }

    pub fn is_current(&self) -> bool {
        self.phase == VolumePhase::Current
    }

    /// Returns whether the volume has, or may have, the data of its name.
    pub fn claims_name(&self) -> bool {
        matches!(self.phase, VolumePhase::Current | VolumePhase::Kept) || self.is_doubtful
    }

    /// Returns whether the volume must never be created again.
    pub fn may_have_data(&self) -> bool {
        self.creation >= VolumeCreation::Used
    }

    /// Returns whether the master's list has yet to show that no former task uses the volume.
    pub(crate) fn awaits_inventory(&self) -> bool {
        self.creation == VolumeCreation::Reinstated && self.is_current()
    }

    /// Returns whether the master has yet to show that the volume exists.
    pub fn is_unconfirmed(&self) -> bool {
        self.creation == VolumeCreation::Requested || self.missing_since_ns.is_some()
    }

    pub(crate) fn check_confirmed(&self) -> Result<(), VolumeRefusal> {
        if self.is_unconfirmed() {
            let host = self.agent.name().to_owned();
            return Err(VolumeRefusal::Unconfirmed { key: self.key.clone(), host });
        }
        Ok(())
    }

    /// Returns the time since which its agent's offers have lacked a view that no task has used.
    pub fn missing_since_ns(&self) -> Option<u64> {
        self.missing_since_ns
    }

    /// Returns whether the volume waits for more space.
    pub fn must_grow(&self) -> bool {
        matches!(self.phase, VolumePhase::Current | VolumePhase::Incoming)
            && self.wanted_mb > self.size_mb
    }

    /// Returns the demand for this volume with the given size.
    pub fn demand(&self, size_mb: u64) -> Demand {
        let volumes = vec![disk_demand(self.id.disk_name(), size_mb)];
        Demand { role: self.role.clone(), volumes, ..Demand::default() }
    }

    /// Returns the sentence with which a harm names the volume's deletion.
    pub fn loss(&self) -> String {
        let VolumeRecord { id, key, agent, .. } = self;
        let host = agent.name();
        format!("the volume {key} of {} on {host} (ID {}) is deleted", key.project, id.short())
    }

    /// Describes the volume for a snapshot.
    pub fn for_snapshot(&self) -> mezzo_backups::Volume {
        mezzo_backups::Volume {
            name: self.key.name.clone(),
            index: self.key.index,
            lineage: self.lineage().short(),
            chosen: self.history.is_chosen,
            fixed_mb: self.fixed_mb(),
        }
    }

    /// Gives the volume its name. A resource is only kept until its app has an instance for it.
    pub(crate) fn make_current(&mut self, creation: VolumeCreation) {
        if self.is_view() {
            self.phase = VolumePhase::Current;
        } else if !(self.has_instance() && self.is_current()) {
            self.phase = VolumePhase::Kept;
        }
        self.is_doubtful = false;
        self.creation = creation;
        self.missing_since_ns = None;
    }

    pub(crate) fn disk(&self) -> OwnedVolume {
        let name = self.key.name.clone();
        OwnedVolume { name, size_mb: self.size_mb as f64, root: self.root.clone() }
    }

    pub(crate) fn record_name(&self) -> String {
        self.id.record_name(&self.key, self.attachment)
    }
}

/// Returns the demand for a volume on an agent's default disk.
pub fn disk_demand(name: &str, size_mb: u64) -> VolumeDemand {
    VolumeDemand {
        container_path: name.to_owned(),
        size_mb: Scalar::from_f64(size_mb as f64).unwrap_or(Scalar::MAX),
        ..VolumeDemand::default()
    }
}
