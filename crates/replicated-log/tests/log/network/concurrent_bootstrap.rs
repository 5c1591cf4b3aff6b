//! Two groups are founded at the same time, and each group has a node that was given an address in
//! the other group.

use tempfile::TempDir;

use super::node::{Addresses, Node, Wiring, listeners, payload, wait_until};

const FOUNDERS: [u64; 2] = [1, 2];

fn start(
    id: u64,
    dir: &TempDir,
    addresses: &Addresses,
    bootstrap_data: &str,
    listener: std::net::TcpListener,
) -> Node {
    let wiring =
        Wiring { bootstrap_data: bootstrap_data.as_bytes().to_vec(), ..Wiring::plain(addresses) };
    Node::start(id, &FOUNDERS, dir.path(), wiring, listener)
}

#[test]
fn groups_with_mixed_up_addresses_do_not_merge() {
    let (mut here, addresses_here) = listeners(&FOUNDERS);
    let (mut there, addresses_there) = listeners(&FOUNDERS);
    let dirs = [(); 4].map(|()| TempDir::new().expect("a directory"));
    let mut listener = |is_here_group: bool, id: u64| {
        if is_here_group { &mut here } else { &mut there }.remove(&id).expect("bound")
    };

    // Misconfigure node 1 of group "here" and node 2 of group "there": each takes the other for its
    // partner.
    let mixed = Addresses::from([(1, addresses_here[&1]), (2, addresses_there[&2])]);
    let first_here = start(1, &dirs[0], &mixed, "here", listener(true, 1));
    let second_there = start(2, &dirs[1], &mixed, "there", listener(false, 2));
    // The other node of each group starts with the correct addresses of its own group.
    let second_here = start(2, &dirs[2], &addresses_here, "here", listener(true, 2));
    let first_there = start(1, &dirs[3], &addresses_there, "there", listener(false, 1));

    // So far no two nodes can reach each other in both directions, so there is no leader.
    // Correcting the addresses lets each group form.
    for (node, addresses) in [(&first_here, &addresses_here), (&second_there, &addresses_there)] {
        node.connect(addresses);
    }
    let group = |node: &Node| node.status().group;
    for (node, partner) in [(&first_here, &second_here), (&first_there, &second_there)] {
        wait_until("a group", || group(node).is_some() && group(node) == group(partner));
    }
    assert_ne!(group(&first_here), group(&first_there));

    let leads = |node: &&&Node| node.status().leading.is_some();
    let mut leader = None;
    wait_until("a leader", || {
        leader = [&first_here, &second_here].iter().find(leads).copied();
        leader.is_some()
    });
    leader.expect("a leader should exist").commit(1);
    wait_until("the entry", || {
        [&first_here, &second_here].iter().all(|node| node.has(&payload(1)))
    });

    for node in [first_here, second_here, first_there, second_there] {
        node.kill();
    }
}
