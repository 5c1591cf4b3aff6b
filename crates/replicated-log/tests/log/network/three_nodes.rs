//! Three nodes elect a leader, commit, fail over when the leader dies, and let it rejoin.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use mezzo_replicated_log::{MembershipChange, ProposeError, Role};
use tempfile::TempDir;

use super::node::{
    Node, Wiring, agreed_leader_of, leader_of, listen, listeners, payload, wait_until,
};

#[test]
fn group_fails_over_readmits_old_leader_and_adds_fourth_node() {
    let ids = [1, 2, 3, 4];
    let dirs = BTreeMap::from(ids.map(|id| (id, TempDir::new().expect("a directory"))));
    let (mut listeners, addresses) = listeners(&ids);
    let wiring = || Wiring::plain(&addresses);

    let founders = [1, 2, 3];
    let mut nodes = BTreeMap::new();
    for id in founders {
        let listener = listeners.remove(&id).expect("bound");
        let dir = dirs[&id].path();
        nodes.insert(id, Node::start(id, &founders, dir, wiring(), listener));
    }

    let first_leader = agreed_leader_of(&nodes);
    for token in 1..20 {
        nodes[&first_leader].commit(token);
    }
    wait_until("the last entry", || nodes.values().all(|node| node.has(&payload(19))));

    let start = Instant::now();
    nodes.remove(&first_leader).expect("leads").kill();
    let second_leader = agreed_leader_of(&nodes);
    nodes[&second_leader].commit(20);
    // The election timeout is at least five seconds, so a faster failover shows that the broken
    // connection triggered the election.
    let failover_time = start.elapsed();
    assert!(failover_time < Duration::from_secs(4), "{failover_time:?}");

    // Commit more than the log retains, so that the old leader needs a snapshot.
    for token in 21..60 {
        nodes[&second_leader].commit(token);
    }
    let status = nodes[&second_leader].status();
    assert!(status.first_index > 25, "the log was not compacted: {status:?}");

    let listener = listen(&addresses[&first_leader].to_string());
    let dir = dirs[&first_leader].path();
    nodes.insert(first_leader, Node::start(first_leader, &founders, dir, wiring(), listener));
    let has_caught_up = |node: &Node| (1..60).all(|token| node.has(&payload(token)));
    wait_until("the state", || has_caught_up(&nodes[&first_leader]));

    let listener = listeners.remove(&4).expect("bound");
    nodes.insert(4, Node::start(4, &[], dirs[&4].path(), wiring(), listener));
    assert_eq!(nodes[&4].status().role, Role::Joining);

    let leader = leader_of(&nodes);
    nodes[&leader].log().change_members(1, MembershipChange::AddLearner(4)).expect("runs");
    wait_until("the fourth's state", || has_caught_up(&nodes[&4]));

    wait_until("the fourth's vote", || {
        let leader = leader_of(&nodes);
        let result = nodes[&leader].log().change_members(2, MembershipChange::Promote(4));
        // Accept `Full`: the test repeats the promotion request, and with a slow disk the repeats
        // can fill the log's queue.
        assert!(matches!(result, Ok(()) | Err(ProposeError::Full)), "{result:?}");
        nodes[&4].status().voters == [1, 2, 3, 4]
    });
    let groups = nodes.values().map(|node| node.status().group.expect("known"));
    assert_eq!(groups.collect::<std::collections::BTreeSet<_>>().len(), 1);

    for (_, node) in nodes {
        node.kill();
    }
}
