//! The volumes between which a user must choose.

use mezzo_toolkit::AgentProfile;

use crate::{VolumeRecord, VolumeRefusal};

/// The volumes that may have the data of one name. A newer volume may also be an unfinished copy,
/// so only a user can tell.
pub struct Conflict<'a> {
    first: &'a VolumeRecord,
    candidates: Vec<&'a VolumeRecord>,
}

impl<'a> Conflict<'a> {
    /// Returns `None` if the volumes that claim one name leave nothing to choose.
    pub(crate) fn among(mut candidates: Vec<&'a VolumeRecord>) -> Option<Conflict<'a>> {
        candidates.sort_by_key(|volume| !volume.has_instance());
        let first = *candidates.first()?;

        // Even the only candidate for a view may be an incomplete import.
        let is_open = candidates.iter().any(|volume| volume.is_doubtful)
            && (candidates.len() > 1 || first.is_view());
        is_open.then_some(Conflict { first, candidates })
    }

    /// Returns the volume of the app's instance if it has an instance, or else any candidate.
    pub fn first(&self) -> &'a VolumeRecord {
        self.first
    }

    pub fn agents(&self) -> impl Iterator<Item = &'a AgentProfile> + use<'a, '_> {
        self.candidates.iter().map(|volume| &volume.agent)
    }

    /// Names the candidates, and the command that chooses between them.
    pub fn refusal(&self) -> VolumeRefusal {
        let places = self
            .candidates
            .iter()
            .map(|volume| format!("{} on {}", volume.id.short(), volume.agent.name()));
        let candidates = Vec::from_iter(places).join(", ");
        VolumeRefusal::Contested { key: self.first.key.clone(), candidates }
    }
}
