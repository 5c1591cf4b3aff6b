//! Network partitions.

use crate::masters::MASTERS;

/// A kind of partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cut {
    /// Separates the leader from the other masters. Agents and frameworks still reach all masters.
    LeaderFromMasters,
    LeaderFromAll,
    /// Drops all packets to the leader.
    LeaderInbound,
    /// Drops all packets from the leader.
    LeaderOutbound,
    /// Separates the leader from agents and clients. The masters still reach each other.
    LeaderFromClients,
    FollowerFromAll,
    /// Separates the leader from one follower. The third master still reaches the leader and that follower.
    LeaderFromFollower,
    /// Separates all masters from each other, so there is no majority.
    MastersApart,
    /// Isolates the leader repeatedly, for periods both shorter and longer than the election timeout.
    LeaderFlapping,
}

impl Cut {
    /// Returns the `(from, to)` directions to cut. `hosts` is the number of hosts; the masters come first.
    pub fn directions(self, leader: usize, follower: usize, hosts: usize) -> Vec<(usize, usize)> {
        let is_cut = |from: usize, to: usize| {
            let involves = |host: usize| from == host || to == host;
            let both_masters = from < MASTERS && to < MASTERS;
            match self {
                Cut::LeaderFromMasters => involves(leader) && both_masters,
                Cut::LeaderFromAll | Cut::LeaderFlapping => involves(leader),
                Cut::LeaderInbound => to == leader,
                Cut::LeaderOutbound => from == leader,
                Cut::LeaderFromClients => involves(leader) && !both_masters,
                Cut::FollowerFromAll => involves(follower),
                Cut::LeaderFromFollower => involves(leader) && involves(follower),
                Cut::MastersApart => both_masters,
            }
        };
        let directions = (0..hosts).flat_map(|from| (0..hosts).map(move |to| (from, to)));
        directions.filter(|(from, to)| from != to && is_cut(*from, *to)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_cut_expected_directions() {
        let directions = |cut: Cut| cut.directions(1, 2, 5);
        assert_eq!(directions(Cut::LeaderFromMasters), [(0, 1), (1, 0), (1, 2), (2, 1)]);
        assert_eq!(directions(Cut::LeaderFromFollower), [(1, 2), (2, 1)]);
        assert_eq!(directions(Cut::LeaderOutbound), [(1, 0), (1, 2), (1, 3), (1, 4)]);
        assert_eq!(directions(Cut::LeaderInbound), [(0, 1), (2, 1), (3, 1), (4, 1)]);
        assert_eq!(directions(Cut::LeaderFromClients), [(1, 3), (1, 4), (3, 1), (4, 1)]);
        assert_eq!(directions(Cut::LeaderFromAll).len(), 8);
        assert_eq!(directions(Cut::FollowerFromAll).len(), 8);
        assert_eq!(directions(Cut::MastersApart).len(), 6);
    }
}
