//! Elections after broken connections, and the behaviour of a deposed leader.

use super::*;

/// Returns a converged group of three and its members, with the leader first.
fn group_of_three(retain_bytes: u64) -> (World, [u64; 3]) {
    let world = World::scenario(3, retain_bytes, Disks::Healthy);
    let leader = world.leader();
    (world, [leader, 1 + leader % 3, 1 + (leader + 1) % 3])
}

/// Cuts the leader off from both followers, and makes the followers act as if they had noticed the
/// broken connection: `next` campaigns first. Checks that `next` is leader within two raft ticks,
/// long before an election timeout.
fn replace_leader(world: &mut World, [leader, next, third]: [u64; 3]) {
    world.isolate(leader);
    world.forget_leader(next, 1);
    world.forget_leader(third, 5);
    world.run_ticks(2);
    assert!(world.leaders().contains(&next), "{:?}", world.leaders());
}

#[test]
fn disconnected_leader_is_replaced_before_lease_expires() {
    let (mut world, members) = group_of_three(1000);
    replace_leader(&mut world, members);
    world.write(members[1]);
    world.run_until("a majority commits", |world| world.clients.unanswered().is_none());
    world.settle();
}

#[test]
fn leader_stays_when_one_follower_disconnects() {
    let (mut world, [leader, next, _]) = group_of_three(1000);
    let term = world.status(leader).term;
    // One follower loses its connection to the leader and campaigns. The other follower stays
    // connected.
    world.forget_leader(next, 1);
    world.run_ticks(30);
    assert_eq!((world.status(leader).leading, world.leader()), (Some(term), leader));
    assert_eq!(world.status(next).leader, Some(leader));
}

#[test]
fn deposed_leader_does_not_answer_reads() {
    let (mut world, members) = group_of_three(1000);
    replace_leader(&mut world, members);
    let [leader, next, _] = members;
    world.write(next);
    world.run_until("a majority commits", |world| world.clients.unanswered().is_none());

    world.read(leader);
    world.run_ticks(2);
    assert!(
        world.leaders().contains(&leader),
        "the isolated leader should not know yet that it was deposed"
    );
    assert!(world.clients.unanswered().is_some(), "the read should still be pending");
    world.settle();
}

#[test]
fn proposal_overtaken_by_snapshot_is_uncertain() {
    let (mut world, members) = group_of_three(60);
    let [leader, next, third] = members;

    let token = world.write(leader);
    // The proposal reaches the followers, but their responses are lost.
    world.network.cut(&[(next, leader), (third, leader)]);
    world.run_for(20 * MS);

    replace_leader(&mut world, members);
    world.isolate(leader);
    for _ in 0..6 {
        world.write(next);
        world.run_for(100 * MS);
    }

    world.settle();
    let trace = world.trace.full_text().expect("the full trace should be kept");
    assert!(
        trace.contains(&format!("member {leader} does not know the outcome of request {token}")),
        "{trace}"
    );
}
