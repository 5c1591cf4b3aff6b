//! The disk of one agent, and the share of it that a team may hold in volumes.
//!
//! The share is three quarters of the `disk` that other teams leave, and of the space that other
//! files leave on the file system. A new volume that does not fit goes to another agent, or waits.

use std::collections::BTreeMap;

use mezzo_limits::room_in_share;
use mezzo_types::top_level_role;

/// The disk of an agent's work directory.
#[derive(Clone, Debug, Default)]
pub struct AgentDisk {
    /// The `disk` that is neither reserved nor held by tasks.
    pub unreserved_mb: u64,
    /// The reserved `disk`, including volumes, by top-level role.
    pub reserved_mb: BTreeMap<String, u64>,
    /// The free space of the file system, if the agent was asked. Images and other programs take
    /// space that the resources do not show.
    pub free_mb: Option<u64>,
    /// The persistent volumes of all frameworks.
    pub volumes: Vec<MeasuredVolume>,
}

/// A persistent volume as its agent reports it.
#[derive(Clone, Debug, Default)]
pub struct MeasuredVolume {
    /// The persistence id.
    pub id: String,
    pub role: String,
    pub size_mb: u64,
    pub used_bytes: u64,
    /// Smallest size that allows both the used bytes and the number of files.
    pub needed_bytes: u64,
    /// True if a task has changed a file that a release delivered.
    pub has_changed_files: bool,
}

impl AgentDisk {
    /// Returns the size that the team of `role` may add to its volumes. The sizes in the team's
    /// records, `recorded_mb`, and the disk of an offer can be newer than this reading.
    pub(super) fn room_mb(&self, role: &str, recorded_mb: u64, offered_mb: u64) -> u64 {
        let team = top_level_role(role);
        let total = |amount: fn(&MeasuredVolume) -> u64| {
            let volumes = self.volumes.iter().filter(|volume| top_level_role(&volume.role) == team);
            volumes.map(amount).fold(0, u64::saturating_add)
        };
        let held_mb = total(|volume| volume.size_mb).max(recorded_mb);

        // An offer alone would understate the disk that the other teams leave: a quota cuts it.
        let listed_mb = self.unreserved_mb + self.reserved_mb.get(team).unwrap_or(&0);
        let mut left_mb = listed_mb.max(recorded_mb + offered_mb);
        if let Some(free_mb) = self.free_mb {
            left_mb = left_mb.min(free_mb + (total(|volume| volume.used_bytes) >> 20));
        }
        room_in_share(held_mb as usize, left_mb.saturating_sub(held_mb) as usize) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a disk of 1,200 MiB, on which two teams have half-full volumes of 200 MiB.
    fn disk() -> AgentDisk {
        let volume = |role: &str| MeasuredVolume {
            role: role.to_owned(),
            size_mb: 200,
            used_bytes: 100 << 20,
            ..MeasuredVolume::default()
        };
        AgentDisk {
            unreserved_mb: 800,
            reserved_mb: [("shop".to_owned(), 200), ("bank".to_owned(), 200)].into(),
            free_mb: None,
            volumes: vec![volume("shop/live"), volume("bank")],
        }
    }

    #[test]
    fn team_gets_three_quarters_of_what_other_teams_leave() {
        assert_eq!(disk().room_mb("shop/staging", 0, 0), 750 - 200);
        assert_eq!(disk().room_mb("blog", 0, 0), 600);
    }

    #[test]
    fn newer_volumes_count_but_a_cut_offer_does_not() {
        assert_eq!(disk().room_mb("shop", 700, 10), 50);
    }

    #[test]
    fn files_outside_volumes_reduce_the_share() {
        let disk = AgentDisk { free_mb: Some(300), ..disk() };
        assert_eq!(disk.room_mb("shop", 200, 800), 300 - 200);
    }
}
