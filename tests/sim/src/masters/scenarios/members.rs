//! Membership changes.

use mezzo_replicated_log::{MembershipChange, Role};

use super::*;

#[test]
fn group_grows_from_one_to_three_and_removes_first_member() {
    let mut world = World::scenario(1, 200, Disks::Healthy);
    for id in [2, 3] {
        world.add(id, &[]);
        world.run_until("the new member starts", |world| world.alive().contains(&id));
        assert_eq!(world.status(id).role, Role::Joining);
        world.propose_change(1, MembershipChange::AddLearner(id));
        world.settle();
        world.propose_change(1, MembershipChange::Promote(id));
        world.settle();
    }
    let status = world.status(1);
    assert_eq!((status.role, status.voters), (Role::Leader, vec![1, 2, 3]));

    // A leader refuses to remove itself, so this request has no effect. The removal succeeds below,
    // after member 1 has handed leadership to member 2.
    world.propose_change(1, MembershipChange::Remove(1));
    world.hand_over(1, 2);
    world.settle();
    assert_eq!(world.leader(), 2);

    world.propose_change(2, MembershipChange::Remove(1));
    world.settle();
    world.run_until("member 1 learns of its removal", |world| world.process(1).is_removed());
    assert_eq!(world.status(1).role, Role::Removed);

    let term = world.status(1).term;
    world.run_ticks(100);
    assert_eq!(world.status(1).term, term, "a removed member should not start elections");

    world.kill(1, false);
    world.start(1);
    world.run_until("member 1 learns of its removal after a restart", |world| {
        world.process(1).is_removed()
    });
}

#[test]
fn probed_learner_is_promoted_although_the_log_is_idle() {
    let mut world = World::scenario(1, 200, Disks::Healthy);
    world.add(2, &[]);
    world.run_until("the new member starts", |world| world.alive().contains(&2));
    world.propose_change(1, MembershipChange::AddLearner(2));
    world.settle();
    world.run_ticks(10);

    world.act(1, |node, _| {
        node.unreachable(2);
        Ok(())
    });
    // The learner may be dead, and must not become part of the quorum before it has answered.
    world.propose_change(1, MembershipChange::Promote(2));
    world.run_ticks(10);
    assert_eq!(world.status(1).voters, [1]);

    world.propose_change(1, MembershipChange::Promote(2));
    world.run_ticks(10);
    assert_eq!(world.status(1).voters, [1, 2]);
}

/// Returns a group and the id of its leader. The leader's log holds an uncommitted entry that
/// removes the leader itself from the group. Another master proposed that entry while it was
/// briefly the leader.
fn with_leader_being_removed() -> (World, u64) {
    let mut world = World::scenario(3, 1000, Disks::Healthy);
    let leader = world.leader();
    let next = 1 + leader % 3;
    let third = 1 + (leader + 1) % 3;

    world.hand_over(leader, next);
    // Wait until the former leader has acknowledged the new leader's first entry. Until then, raft
    // sends the former leader no further entries.
    world.run_ticks(2);

    // The new leader proposes to remove the former leader. Only the former leader receives that
    // entry, and its response is lost, so the entry stays uncommitted.
    world.network.cut(&[(next, third), (third, next), (leader, next)]);
    world.propose_change(next, MembershipChange::Remove(leader));
    world.run_for(10 * MS);

    world.isolate(next);
    world.forget_leader(leader, 1);
    world.forget_leader(third, 5);
    world
        .run_until("the former leader is elected again", |world| world.leaders().contains(&leader));
    (world, leader)
}

fn wait_for_removal(world: &mut World, leader: u64) {
    world.run_until("the leader is removed from the group", |world| {
        world.status(leader).role == Role::Removed
    });
}

#[test]
fn removed_member_answers_pending_proposal() {
    let (mut world, leader) = with_leader_being_removed();
    let token = world.write(leader);
    assert!(world.clients.is_waiting(token));
    // In the log, the entry that removes the leader comes before the client's write. So the removal
    // can commit while the write is still pending. The removed leader must still answer the client.
    wait_for_removal(&mut world, leader);
    world.run_ticks(1);
    assert!(!world.clients.is_waiting(token));
    world.settle();
}

/// A leader is partitioned and then removed from the group without noticing. It must still answer
/// its pending write. The simulation found this bug with seed 252802697.
#[test]
fn leader_removed_during_partition_answers_pending_proposal() {
    let mut world = World::scenario(3, 1000, Disks::Healthy);
    let former = world.leader();
    world.isolate(former);
    let token = world.write(former);

    let successor = |world: &World| world.leaders().into_iter().find(|id| *id != former);
    world.run_until("another master is elected", |world| successor(world).is_some());
    let successor = successor(&world).expect("another master should lead");
    world.run_ticks(2);

    world.propose_change(successor, MembershipChange::Remove(former));
    world.run_until("the former leader is removed", |world| {
        !world.status(successor).voters.contains(&former)
    });
    world.run_ticks(2);
    assert!(world.clients.is_waiting(token));

    // The new leader sends nothing to a master outside its group, and the simulated network has no
    // handshake that could report the removal. So the former leader never learns of its removal or
    // of the outcome of its write, and keeps campaigning. `settle` checks that it answers the write
    // anyway.
    world.settle();
    assert_eq!(world.status(former).role, Role::Candidate);
}

#[test]
fn removed_member_answers_pending_read() {
    let (mut world, leader) = with_leader_being_removed();
    let token = world.read(leader);
    assert!(world.clients.is_waiting(token), "the read should wait for a majority");
    wait_for_removal(&mut world, leader);
    world.run_ticks(1);
    assert!(!world.clients.is_waiting(token));
    let token = world.read(leader);
    world.run_ticks(1);
    assert!(!world.clients.is_waiting(token), "the request should be refused immediately");
    world.settle();
}

#[test]
fn follower_is_active_until_it_stops_responding() {
    let mut world = World::scenario(3, 200, Disks::Healthy);
    world.run_ticks(30);
    let leader = world.leader();
    let end = world.now_ns + 30 * Member::TICK_NS;
    let active =
        |world: &World| world.status(leader).peers.iter().filter(|peer| peer.is_active).count();

    world.run_until("the leader has checked its quorum several times", |world| {
        assert_eq!(active(world), 2);
        world.now_ns >= end
    });

    world.isolate(leader % 3 + 1);
    world.run_until("the isolated follower is silent", |world| active(world) == 1);
}
