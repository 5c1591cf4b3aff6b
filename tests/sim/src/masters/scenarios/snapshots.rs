//! Snapshot transfers to a member that has missed compacted entries.

use mezzo_replicated_log::simulation::{Effect, Recipient, Spool, send_state};
use mezzo_replicated_log::{GroupId, LogError, LogEvent, StateError};

use super::*;

/// Creates the snapshot that member `from` would send to member 3, and passes each chunk to
/// `on_frame`.
fn send_snapshot(
    world: &World,
    from: u64,
    on_frame: &mut dyn FnMut(&[u8]) -> Result<(), StateError>,
) {
    let recipient = Recipient { to: 3, from, term: world.status(from).term };
    let families = world.members[&from]
        .config
        .state
        .clone()
        .expect("the snapshot's column families should be configured");
    let mut sink = |frame: Vec<u8>| on_frame(&frame);
    send_state(world.process(from).store(), &families, recipient, &mut sink)
        .expect("the snapshot should be sent");
}

/// Returns a group whose third member is isolated and lags behind. Also returns a snapshot that
/// this member has fully received but not yet installed. The snapshot comes from a leader with a
/// higher term than the member has seen.
pub(super) fn with_received_snapshot() -> (World, Spool) {
    let mut world = World::with_one_behind(Disks::Real);
    let former = world.leader();
    world.hand_over(former, 3 - former);
    world.write_ten();

    let leader = world.leader();
    world.isolate(3);
    world.start(3);
    assert!(
        world.status(3).term < world.status(leader).term,
        "member 3 should not have seen the leader's term"
    );

    let third = world.process(3);
    let mut spool: Option<Spool> = None;
    send_snapshot(&world, leader, &mut |frame| match &mut spool {
        Some(spool) => spool.add(frame).map(drop),
        slot => {
            *slot = Some(Spool::begin(third.store(), third.node.config(), None, frame)?);
            Ok(())
        }
    });
    (world, spool.expect("the transfer should have begun"))
}

#[test]
fn dropping_hold_aborts_restore_and_keeps_state() {
    let (mut world, spool) = with_received_snapshot();
    let registry = world.process(3).registry().clone();
    let applied = world.process(3).applied();

    let mut holds = 0;
    let process = world.members.get_mut(&3).and_then(|member| member.process.as_mut());
    let outcome =
        process.expect("the process should be running").node.restore(spool, &mut |effect| {
            if let Effect::Event(LogEvent::Restoring { hold }) = effect {
                holds += 1;
                drop(hold);
            }
        });
    assert!(matches!(outcome, Err(LogError::StateHeld)), "{outcome:?}");
    assert_eq!(holds, 1);

    // The replicated log has stopped without installing the snapshot. After a restart, the member
    // has its old state and receives the snapshot again.
    world.kill(3, false);
    world.start(3);
    assert_eq!((world.process(3).registry(), world.process(3).applied()), (&registry, applied));
    world.settle();
}

#[test]
fn refused_snapshot_is_retried_with_backoff() {
    let mut world = World::with_one_behind(Disks::Healthy);
    world.members.get_mut(&3).expect("member 3 should exist").config.max_snapshot_bytes = 0;
    world.start(3);

    let trace_start = world.trace.full_text().map_or(0, str::len);
    world.run_ticks(300);
    let trace = &world.trace.full_text().expect("the full trace should be kept")[trace_start..];
    let attempts = trace.lines().filter(|line| line.ends_with("sends a snapshot to member 3"));
    let seconds = |line: &str| line.split_whitespace().next()?.parse::<f64>().ok();
    let attempts = Vec::from_iter(attempts.filter_map(seconds));

    // The leader must back off between its attempts to send the snapshot, so expect only a few
    // attempts. Without backoff it could retry with every heartbeat, which is every second tick.
    assert!((4..10).contains(&attempts.len()), "{attempts:?}");
    let waits = Vec::from_iter(attempts.windows(2).map(|pair| pair[1] - pair[0]));
    assert!(waits.is_sorted() && waits.last() > waits.first(), "{waits:?}");

    world.members.get_mut(&3).expect("member 3 should exist").config.max_snapshot_bytes = u64::MAX;
    world.kill(3, false);
    world.settle();
}

#[test]
fn rejects_snapshot_of_other_group_or_with_missing_frame() {
    let world = World::scenario(3, 1000, Disks::Healthy);
    let mut frames = Vec::new();
    let from = if world.leader() == 3 { 1 } else { world.leader() };
    send_snapshot(&world, from, &mut |frame| {
        frames.push(frame.to_vec());
        Ok(())
    });

    let third = world.process(3);
    let begin =
        |group, frame: &[u8]| Spool::begin(third.store(), third.node.config(), group, frame);
    let begin_error = |group, frame: &[u8]| {
        begin(group, frame).map(drop).expect_err("the snapshot should be refused").to_string()
    };

    let error = begin_error(Some(GroupId([77; 16])), &frames[0]);
    assert!(error.contains("belongs to group"), "{error}");
    assert!(begin_error(None, &frames[1]).contains("header"));

    // Pass only the first and the last frame of the snapshot. The checksum in the last frame must
    // reveal that the frames in between are missing.
    let mut spool = begin(None, &frames[0]).expect("the transfer should begin");
    let last_frame = frames.last().expect("the snapshot should have frames");
    let error =
        spool.add(last_frame).expect_err("the damaged snapshot should be refused").to_string();
    assert!(error.contains("checksum"), "{error}");
}
