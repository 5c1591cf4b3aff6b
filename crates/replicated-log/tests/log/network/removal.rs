//! A removed node learns of its removal without the leader's messages.

use std::collections::BTreeMap;

use mezzo_replicated_log::{MembershipChange, Role};
use tempfile::TempDir;

use super::node::{Node, Wiring, agreed_leader_of, listen, listeners, payload, wait_until};

#[test]
fn node_learns_of_removal_that_it_never_received() {
    let ids = [1, 2, 3];
    let dirs = BTreeMap::from(ids.map(|id| (id, TempDir::new().expect("a directory"))));
    let (listeners, addresses) = listeners(&ids);
    let start = |id: u64, listener| {
        Node::start(id, &ids, dirs[&id].path(), Wiring::plain(&addresses), listener)
    };
    let mut nodes: BTreeMap<u64, Node> =
        listeners.into_iter().map(|(id, listener)| (id, start(id, listener))).collect();

    let leader = agreed_leader_of(&nodes);
    nodes[&leader].commit(1);
    wait_until("the first entry", || nodes.values().all(|node| node.has(&payload(1))));

    // Leave only the connections that the removed node has opened.
    let removed = 1 + leader % 3;
    for node in nodes.values() {
        node.disconnect(removed);
    }
    nodes[&leader].log().change_members(2, MembershipChange::Remove(removed)).expect("runs");
    wait_until("the report on an open stream", || nodes[&removed].status().role == Role::Removed);

    nodes.remove(&removed).expect("runs").kill();
    nodes.insert(removed, start(removed, listen(&addresses[&removed].to_string())));
    wait_until("the report in a handshake", || nodes[&removed].status().role == Role::Removed);
    assert_eq!(nodes[&removed].status().voters, ids, "the node's log should lack the removal");

    nodes[&leader].commit(3);
    for node in nodes.into_values() {
        node.kill();
    }
}
