//! The committed state of the cluster network, as the agents' streams read it.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::mem::take;
use std::sync::Arc;

use ipnet::Ipv4Net;
use mezzo_master_network::{Feed, NetworkChange};
use mezzo_proto::internal::v1::{Membership, Peer, StableAddress};
use mezzo_types::{AgentId, Position};
use tokio::sync::watch;

use super::Reader;

/// The addresses of one role. Each role has its own channel, so a launch wakes only the streams
/// that follow its role.
pub(super) type RoleFeed = Feed<u32, ()>;
pub(crate) type RoleFeeds = BTreeMap<String, watch::Receiver<RoleFeed>>;

/// The entries that all agents get. Readers copy the large values after they have released the
/// channel's lock.
#[derive(Debug, Default)]
pub(super) struct Common {
    pub(super) peers: Feed<Ipv4Net, Peer>,
    pub(super) addresses: Feed<u32, Arc<StableAddress>>,
}

#[derive(Debug, Default)]
pub(crate) struct Feeds {
    /// The changes of the current round.
    new: Vec<NetworkChange>,
    /// Earlier changes, and the positions that they wait for.
    uncommitted: VecDeque<(Position, Vec<NetworkChange>)>,
    committed: Position,
    common: watch::Sender<Common>,
    /// The value is `None` until the first membership of the agent's stream is committed.
    memberships: HashMap<AgentId, watch::Sender<Option<Membership>>>,
    roles: HashMap<String, watch::Sender<RoleFeed>>,
    /// The number of roles that were left after unused roles were last removed.
    used_roles: usize,
}

impl Feeds {
    /// Starts an agent's stream, and ends its previous stream.
    pub(super) fn open(&mut self, agent: AgentId, roles: Vec<String>) -> Reader {
        let (sender, membership) = watch::channel(None);
        self.memberships.insert(agent, sender);
        Reader::new(membership, self.common.subscribe(), self.follow(roles))
    }

    pub(super) fn follow(&mut self, roles: Vec<String>) -> RoleFeeds {
        roles.into_iter().map(|role| (role.clone(), self.role(role).subscribe())).collect()
    }

    pub(super) fn add(&mut self, changes: Vec<NetworkChange>) {
        self.new.extend(changes);
    }

    /// Holds the changes of this round back until `position` is committed.
    pub(crate) fn end_round(&mut self, position: Position) {
        if !self.new.is_empty() {
            self.uncommitted.push_back((position, take(&mut self.new)));
            self.commit(self.committed);
        }
    }

    /// Publishes the changes that have waited for `position`, or for an earlier position.
    pub(crate) fn commit(&mut self, position: Position) {
        self.committed = position;
        while let Some((_, changes)) =
            self.uncommitted.pop_front_if(|(after, _)| *after <= position)
        {
            self.publish(changes);
        }
    }

    /// Applies committed changes. Holds the lock of the common entries throughout, so that no
    /// stream ends its snapshot within a round.
    pub(crate) fn publish(&mut self, changes: Vec<NetworkChange>) {
        self.common.clone().send_if_modified(|common| {
            let mut is_modified = false;
            for change in changes {
                match change {
                    NetworkChange::Peer(subnet, peer) => {
                        is_modified |= common.peers.set(subnet, peer);
                    }
                    NetworkChange::Address(address, entry) => {
                        is_modified |= common.addresses.set(address, entry.map(Arc::new));
                    }
                    NetworkChange::RoleAddress { role, address, exists } => {
                        self.role(role)
                            .send_if_modified(|feed| feed.set(address, exists.then_some(())));
                    }
                    NetworkChange::Membership(agent, membership) => {
                        self.set_membership(&agent, membership);
                    }
                }
            }
            is_modified
        });
    }

    fn set_membership(&mut self, agent: &AgentId, membership: Option<Membership>) {
        if membership.is_none() {
            self.memberships.remove(agent);
        } else if let Some(sender) = self.memberships.get(agent)
            && *sender.borrow() != membership
        {
            sender.send_replace(membership);
        }
    }

    fn role(&mut self, role: String) -> &watch::Sender<RoleFeed> {
        if self.roles.len() > 2 * self.used_roles {
            self.roles.retain(|_, feed| !feed.is_closed() || !feed.borrow().is_empty());
            self.used_roles = self.roles.len();
        }
        self.roles.entry(role).or_default()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use mezzo_proto::internal::v1::{RoleAddresses, WatchResponse};

    use super::*;

    fn round(feeds: &mut Feeds, position: u64, changes: impl IntoIterator<Item = NetworkChange>) {
        feeds.add(Vec::from_iter(changes));
        feeds.end_round(Position(position));
    }

    fn open(feeds: &mut Feeds) -> Reader {
        let reader = feeds.open("a".into(), vec!["shop".to_owned()]);
        round(feeds, 0, [NetworkChange::Membership("a".into(), Some(Membership::default()))]);
        reader
    }

    fn read(reader: &mut Reader) -> Vec<WatchResponse> {
        std::iter::from_fn(|| reader.next().now_or_never()).map(Result::unwrap).collect()
    }

    fn address(address: u32) -> NetworkChange {
        let names = vec!["x".repeat(100)];
        NetworkChange::Address(
            address,
            Some(StableAddress { address, names, ..Default::default() }),
        )
    }

    fn task(role: &str, address: u32, exists: bool) -> NetworkChange {
        NetworkChange::RoleAddress { role: role.to_owned(), address, exists }
    }

    #[test]
    fn snapshot_waits_for_the_commit_and_comes_in_pages() {
        let feeds = &mut Feeds::default();
        round(feeds, 2, (0..3000).map(address));
        let reader = &mut open(feeds);
        feeds.commit(Position(1));
        assert_eq!(read(reader), []);
        feeds.commit(Position(2));
        let pages = read(reader);
        assert!(pages.len() > 1 && pages[0].membership.is_some());
        assert_eq!(pages.iter().map(|page| page.addresses.len()).sum::<usize>(), 3000);
        assert_eq!(pages.iter().position(|page| page.synced), Some(pages.len() - 1));

        round(feeds, 3, [address(1), NetworkChange::Address(2, None)]);
        assert_eq!(read(reader), []);
        feeds.commit(Position(3));
        assert_eq!(
            read(reader),
            [WatchResponse { removed_addresses: vec![2], ..Default::default() }]
        );
    }

    #[test]
    fn stream_gets_only_the_roles_that_it_follows() {
        let feeds = &mut Feeds::default();
        let reader = &mut open(feeds);
        let role = |role: &str, replace, added: &[u32], removed: &[u32]| RoleAddresses {
            role: role.to_owned(),
            replace,
            added: added.to_vec(),
            removed: removed.to_vec(),
        };
        assert_eq!(read(reader)[0].roles, [role("shop", true, &[], &[])]);

        round(feeds, 0, [task("bank", 1, true)]);
        assert_eq!(read(reader), []);

        round(feeds, 0, [task("shop", 2, true), task("shop", 3, true), task("shop", 2, false)]);
        reader.follow(feeds.follow(vec!["bank".to_owned(), "shop".to_owned()]));
        let expected = [role("bank", true, &[1], &[]), role("shop", false, &[3], &[2])];
        assert_eq!(read(reader)[0].roles, expected);

        for number in 0..100 {
            feeds.follow(vec![number.to_string()]);
        }
        assert!(feeds.roles.len() <= 5, "unused roles should be removed");
    }

    #[test]
    fn stream_ends_when_it_is_replaced_or_has_missed_removals() {
        let feeds = &mut Feeds::default();
        let has_ended = |reader: &mut Reader| matches!(reader.next().now_or_never(), Some(Err(_)));
        let first = &mut open(feeds);
        let second = &mut open(feeds);
        assert!(has_ended(first) && !has_ended(second));
        round(feeds, 0, (0..5000).flat_map(|id| [address(id), NetworkChange::Address(id, None)]));
        assert!(has_ended(second));
        assert!(!has_ended(&mut open(feeds)));
    }
}
