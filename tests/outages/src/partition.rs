//! Network partitions.

use crate::masters::MASTERS;

/// A kind of partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Partition {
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
    /// Separates the leader from one follower. The third master still reaches the leader and that
    /// follower.
    LeaderFromFollower,
    /// Separates all masters from each other, so there is no majority.
    MastersApart,
    /// Isolates the leader repeatedly, for periods both shorter and longer than the election
    /// timeout.
    LeaderFlapping,
}

impl Partition {
    /// Returns the `(from, to)` directions to cut. `hosts` is the number of hosts; the masters come
    /// first.
    pub fn directions(self, leader: usize, follower: usize, hosts: usize) -> Vec<(usize, usize)> {
        let is_cut = |from: usize, to: usize| {
            let involves = |host: usize| from == host || to == host;
            let both_masters = from < MASTERS && to < MASTERS;
            match self {
                Partition::LeaderFromMasters => involves(leader) && both_masters,
                Partition::LeaderFromAll | Partition::LeaderFlapping => involves(leader),
                Partition::LeaderInbound => to == leader,
                Partition::LeaderOutbound => from == leader,
                Partition::LeaderFromClients => involves(leader) && !both_masters,
                Partition::FollowerFromAll => involves(follower),
                Partition::LeaderFromFollower => involves(leader) && involves(follower),
                Partition::MastersApart => both_masters,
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
        let directions = |partition: Partition| partition.directions(1, 2, 5);
        assert_eq!(directions(Partition::LeaderFromMasters), [(0, 1), (1, 0), (1, 2), (2, 1)]);
        assert_eq!(directions(Partition::LeaderFromFollower), [(1, 2), (2, 1)]);
        assert_eq!(directions(Partition::LeaderOutbound), [(1, 0), (1, 2), (1, 3), (1, 4)]);
        assert_eq!(directions(Partition::LeaderInbound), [(0, 1), (2, 1), (3, 1), (4, 1)]);
        assert_eq!(directions(Partition::LeaderFromClients), [(1, 3), (1, 4), (3, 1), (4, 1)]);
        assert_eq!(directions(Partition::LeaderFromAll).len(), 8);
        assert_eq!(directions(Partition::FollowerFromAll).len(), 8);
        assert_eq!(directions(Partition::MastersApart).len(), 6);
    }
}
