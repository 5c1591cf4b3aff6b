//! Tests of the log through the interface that an application uses, with crashes at every possible
//! point.

use std::collections::BTreeMap;
use std::path::Path;

use mezzo_store::{Batch, Layout, Store, crashed_copy, written_logs};
use prost_raft::Message as _;
use raft::eraftpb::{Entry, Message, MessageType};
use tempfile::TempDir;

use crate::effect::Effect;
use crate::node::Node;
use crate::queue::Proposal;
use crate::{Config, FAMILIES, Log, LogEvent, MembershipChange, StartError};

const MACHINE: &str = "machine";

fn open(dir: &Path) -> Store {
    Store::open(dir, &Layout::new("test", 1, FAMILIES.into_iter().chain([MACHINE]))).expect("opens")
}

/// A test state machine that stores each payload and the applied index in one batch, as a master
/// does.
struct Machine {
    store: Store,
    node: Node,
    applied: u64,
    events: Vec<String>,
}

impl Machine {
    fn try_start(dir: &Path, config: &Config) -> Result<Self, StartError> {
        let store = open(dir);
        let applied = store
            .get(MACHINE, "applied")
            .expect("reads")
            .map_or(0, |value| u64::from_be_bytes(value.try_into().expect("eight bytes")));
        let node = Node::open(store.clone(), config, applied)?;
        let mut machine = Self { store, node, applied, events: Vec::new() };
        machine.drive();
        machine.node.campaign().expect("campaigns");
        machine.drive();
        Ok(machine)
    }

    fn start(dir: &Path, retain_bytes: u64) -> Self {
        Self::try_start(dir, &Config { retain_bytes, ..Config::new(1) }).expect("starts")
    }

    fn propose(&mut self, token: u64) {
        let mut events = Vec::new();
        let payload = format!("payload {token}").into_bytes();
        self.node.propose(Proposal { token, payload }, &mut |effect| events.push(effect));
        self.apply_effects(events);
    }

    fn drive(&mut self) {
        let mut events = Vec::new();
        self.node.drive(&mut |effect| events.push(effect)).expect("the node should keep running");
        self.apply_effects(events);
        self.node.check_invariants();
    }

    fn apply_effects(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            // A single-node group sends no messages.
            let Effect::Event(event) = effect else { continue };
            self.events.push(match event {
                LogEvent::Leader { term } => format!("leader in {term}"),
                LogEvent::NotLeader { leader } => format!("not leader but {leader:?}"),
                LogEvent::Committed { index, term, payload, token } => {
                    assert!(index > self.applied, "entry {index} came after {}", self.applied);
                    self.applied = index;
                    let applied = Batch::new()
                        .put(MACHINE, index.to_be_bytes(), payload.clone())
                        .put(MACHINE, "applied", index.to_be_bytes());
                    self.store.write(applied).expect("writes");
                    let payload = String::from_utf8(payload).expect("text");
                    format!("{index} in {term} is {payload} of {token:?}")
                }
                LogEvent::Dropped { token, reason } => format!("dropped {token}: {reason:?}"),
                other => panic!("{other:?}"),
            });
        }
    }

    /// Compacts the applied entries if the log has grown beyond its size limit.
    fn compact(&mut self) {
        self.node.applied(self.applied).expect("writes");
        self.node.check_invariants();
    }

    fn payloads(&self) -> Vec<String> {
        let mut payloads = BTreeMap::new();
        for item in self.store.scan(MACHINE, "") {
            let (key, value) = item.expect("reads");
            if *key != *b"applied" {
                payloads.insert(key, String::from_utf8(value.into_vec()).expect("text"));
            }
        }
        payloads.into_values().collect()
    }
}

fn expected(tokens: std::ops::Range<u64>) -> Vec<String> {
    tokens.map(|token| format!("payload {token}")).collect()
}

#[test]
fn single_node_leads_immediately_and_commits_in_order() {
    let dir = TempDir::new().expect("a directory");
    let mut machine = Machine::start(dir.path(), u64::MAX);
    assert_eq!(machine.events, ["leader in 1"]);

    for token in [7, 8] {
        machine.propose(token);
    }
    machine.drive();
    machine.propose(9);
    machine.drive();

    let lines = [
        "2 in 1 is payload 7 of Some(7)",
        "3 in 1 is payload 8 of Some(8)",
        "4 in 1 is payload 9 of Some(9)",
    ];
    assert_eq!(machine.events[1..], lines);
}

#[test]
fn queued_proposals_share_one_sync() {
    let dir = TempDir::new().expect("a directory");
    let mut machine = Machine::start(dir.path(), u64::MAX);
    let before = machine.store.counts().synced_writes;
    for token in 0..10_000 {
        machine.propose(token);
    }
    machine.drive();
    assert_eq!(machine.store.counts().synced_writes - before, 1);
    // A slow disk can hold back the machine's own writes, so count the events instead of the stored
    // payloads.
    assert_eq!(machine.events.iter().filter(|event| event.contains("is payload")).count(), 10_000);
}

#[test]
fn restart_replays_unapplied_entries_then_leads_in_new_term() {
    let dir = TempDir::new().expect("a directory");
    let mut machine = Machine::start(dir.path(), u64::MAX);
    for token in 0..4 {
        machine.propose(token);
    }
    machine.drive();
    let rewind_batch = Batch::new().put(MACHINE, "applied", 3_u64.to_be_bytes());
    machine.store.write(rewind_batch).expect("writes");
    drop(machine);

    let machine = Machine::start(dir.path(), u64::MAX);
    // A token is the id that a proposer gives its proposal. Tokens are not persisted, so the
    // entries that are replayed after a restart have the token `None`.
    assert_eq!(
        machine.events,
        ["4 in 1 is payload 2 of None", "5 in 1 is payload 3 of None", "leader in 2"]
    );
}

#[test]
fn deposed_leader_reports_outcome_of_its_proposals() {
    let dir = TempDir::new().expect("a directory");
    let mut machine = Machine::start(dir.path(), u64::MAX);
    // The entry is appended in term 1, but the term ends before it is committed.
    machine.propose(1);
    machine.node.depose();
    machine.propose(2);
    machine.drive();
    assert_eq!(machine.events[1..], ["dropped 2: NotLeader", "not leader but None"]);
    machine.node.campaign().expect("campaigns");
    machine.drive();
    assert_eq!(machine.events[3..], ["2 in 1 is payload 1 of Some(1)", "leader in 3"]);
}

#[test]
fn new_leader_overwrites_uncommitted_entries() {
    let dir = TempDir::new().expect("a directory");
    let mut machine = Machine::start(dir.path(), u64::MAX);
    machine.propose(1);
    machine.propose(2);

    let replacement = Entry { index: 2, term: 5, data: b"payload 99".to_vec(), ..Entry::default() };
    let mut append =
        Message { from: 2, to: 1, term: 5, index: 1, log_term: 1, commit: 2, ..Message::default() };
    append.set_msg_type(MessageType::MsgAppend);
    append.entries.push(replacement);
    machine
        .node
        .step(None, &append.encode_to_vec(), &mut |_| {})
        .expect("raft should accept the message");
    machine.drive();

    // Node 2 has committed an entry of term 5 at index 2. This node's two proposals are from an
    // earlier term and can no longer be committed, so both are dropped.
    let lines = [
        "not leader but Some(2)",
        "dropped 1: Overwritten",
        "dropped 2: Overwritten",
        "2 in 5 is payload 99 of None",
    ];
    assert_eq!(machine.events[1..], lines);

    machine.node.campaign().expect("campaigns");
    machine.drive();
    assert_eq!(machine.events[5..], ["leader in 6"]);

    drop(machine);
    assert_eq!(Machine::start(dir.path(), u64::MAX).payloads(), ["payload 99"]);
}

#[test]
fn compaction_bounds_log_but_keeps_unapplied_entries() {
    let dir = TempDir::new().expect("a directory");
    let mut machine = Machine::start(dir.path(), 1000);

    for token in 0..500 {
        machine.propose(token);
        machine.drive();
        machine.compact();
        let status = machine.node.status();
        assert!(status.retained_bytes <= 1000, "{status:?}");
    }
    let status = machine.node.status();
    assert!(status.first_index > 400 && status.last_index == 501, "{status:?}");

    // Entries that the application has not applied are kept.
    let applied = machine.applied;
    for token in 500..600 {
        machine.propose(token);
    }
    machine.drive();
    machine.node.applied(applied).expect("writes");
    assert_eq!(machine.node.status().first_index, applied + 1);

    machine.compact();
    assert_eq!(machine.node.status().retained_bytes, 0);
    drop(machine);

    // Restart with a fully compacted log. No entries are left to deliver again, so the only event
    // says that this node leads in term 2.
    let mut machine = Machine::start(dir.path(), 1000);
    assert_eq!(machine.events, ["leader in 2"]);
    machine.propose(600);
    machine.drive();
    assert_eq!(machine.events[1], "603 in 2 is payload 600 of Some(600)");
    assert_eq!(machine.payloads(), expected(0..601));
}

/// Copies a store as `kill -9` leaves it. Cuts `lost` bytes off the write-ahead log to simulate a
/// power loss.
fn after_crash(from: &Path, lost: u64) -> TempDir {
    let copy = TempDir::new().expect("a directory");
    crashed_copy(from, copy.path(), lost).expect("copies");
    copy
}

/// Returns the total written bytes of a store's write-ahead logs.
fn log_length(dir: &Path) -> u64 {
    written_logs(dir).expect("reads").iter().map(|(_, written)| written).sum()
}

#[test]
fn a_crash_after_any_step_loses_nothing_that_was_delivered() {
    let dir = TempDir::new().expect("a directory");
    let mut machine = Machine::start(dir.path(), 150);

    // Each round proposes and delivers one entry. `delivered` counts the entries of earlier rounds,
    // and also serves as the id (token) of this round's proposal.
    for delivered in 0..12 {
        machine.propose(delivered);
        let proposed = after_crash(dir.path(), 0);
        machine.drive();
        let committed = after_crash(dir.path(), 0);
        machine.compact();
        let compacted = after_crash(dir.path(), 0);

        for (copy, payload_count) in
            [(proposed, delivered), (committed, delivered + 1), (compacted, delivered + 1)]
        {
            let mut restarted = Machine::start(copy.path(), 150);
            assert_eq!(restarted.payloads(), expected(0..payload_count));

            restarted.propose(payload_count);
            restarted.drive();
            restarted.compact();
            drop(restarted);
            assert_eq!(Machine::start(copy.path(), 150).payloads(), expected(0..payload_count + 1));
        }
    }

    assert!(machine.node.status().first_index > 5, "the steps should include compactions");
}

#[test]
fn a_power_loss_at_any_byte_leaves_a_log_that_starts() {
    let dir = TempDir::new().expect("a directory");
    let mut machine = Machine::start(dir.path(), 100);
    for token in 0..6 {
        machine.propose(token);
        machine.drive();
        machine.compact();
    }

    let length = log_length(dir.path());
    let mut seen = std::collections::BTreeSet::new();
    for lost in (0..length).step_by(17) {
        let copy = after_crash(dir.path(), lost);
        // If the truncation of the write-ahead log also removes the store's format marker, the
        // store looks as if its creation was interrupted. The node then starts with a new log.
        let machine = Machine::start(copy.path(), 100);
        machine.node.check_invariants();
        let payloads = machine.payloads();
        assert_eq!(payloads, expected(0..payloads.len() as u64), "{lost} of {length} bytes lost");
        seen.insert(payloads.len());
    }
    assert_eq!(seen.into_iter().collect::<Vec<_>>(), [0, 1, 2, 3, 4, 5, 6]);
}

fn start_error(dir: &Path, node_id: u64) -> String {
    match Machine::try_start(dir, &Config::new(node_id)) {
        Ok(_) => panic!("must not start"),
        Err(error) => error.to_string(),
    }
}

#[test]
fn refuses_to_start_if_log_and_state_are_inconsistent() {
    let dir = TempDir::new().expect("a directory");
    assert!(start_error(dir.path(), 0).contains("number the masters from 1"));

    let mut machine = Machine::start(dir.path(), 10);
    for token in 0..5 {
        machine.propose(token);
    }
    machine.drive();
    machine.compact();
    let store = machine.store.clone();
    drop(machine);

    let set_applied = |applied: u64| {
        store.write(Batch::new().put(MACHINE, "applied", applied.to_be_bytes())).expect("writes");
    };
    let check = |node_id: u64, expected_text: &str| {
        let config = Config::new(node_id);
        let applied = store.get(MACHINE, "applied").expect("reads").expect("set");
        let applied = u64::from_be_bytes(applied.try_into().expect("eight bytes"));
        let error = Node::open(store.clone(), &config, applied)
            .map(drop)
            .expect_err("must not start")
            .to_string();
        assert!(error.contains(expected_text), "{error}");
    };

    check(2, "the voting nodes recorded on disk are [1]");

    set_applied(5);
    check(1, "up to log entry 5, but the replicated log begins at entry 7");
    set_applied(7);
    check(1, "up to log entry 7, but the replicated log ends at entry 6");

    // Store an empty entry under the key 8, and then an entry that has only the index 8.
    set_applied(6);
    store.write(Batch::new().put(FAMILIES[1], 8_u64.to_be_bytes(), [])).expect("writes");
    check(1, "entry 0 is stored under");
    store.write(Batch::new().put(FAMILIES[1], 8_u64.to_be_bytes(), [0x18, 0x08])).expect("writes");
    check(1, "found entry 8 but expected entry 7");

    store
        .write(Batch::new().delete(FAMILIES[1], 8_u64.to_be_bytes()).delete(FAMILIES[0], "base"))
        .expect("writes");
    check(1, "only partly present (hard_state: true, conf_state: true, base: false)");
}

#[test]
fn opens_log_from_before_multi_node_support() {
    let dir = TempDir::new().expect("a directory");
    let mut machine = Machine::start(dir.path(), u64::MAX);
    for token in 0..3 {
        machine.propose(token);
    }
    machine.drive();

    let batch = Batch::new().delete(FAMILIES[0], "node").delete(FAMILIES[0], "group");
    machine.store.write(batch).expect("writes");
    drop(machine);

    assert!(start_error(dir.path(), 2).contains("the voting nodes recorded on disk are [1]"));
    let machine = Machine::start(dir.path(), u64::MAX);
    assert_eq!(machine.events, ["leader in 2"]);
    assert_eq!(machine.payloads(), expected(0..3));
    let group = machine.node.group();
    assert!(group.is_some(), "the group should now have an id");

    drop(machine);
    assert_eq!(Machine::start(dir.path(), u64::MAX).node.group(), group);
}

#[test]
fn rejects_invalid_founder_configuration() {
    let state = crate::StateFamilies { families: vec![MACHINE], applied: (MACHINE, b"applied") };
    let check = |founders: &[u64], state: Option<crate::StateFamilies>, expected_text: &str| {
        let dir = TempDir::new().expect("a directory");
        let config = Config { founders: founders.to_vec(), state, ..Config::new(1) };
        let error = Node::open(open(dir.path()), &config, 0).map(drop).expect_err("must not start");
        assert!(error.to_string().contains(expected_text), "{error}");
    };

    check(&[1, 2, 2], Some(state.clone()), "list each node once");
    check(&[2, 3], Some(state.clone()), "is not among the initial members");
    check(&[1, 0], Some(state.clone()), "number the masters from 1");
    check(&[1, 2, 3, 4, 5, 6, 7, 8], Some(state.clone()), "too many initial members");
    check(&[1, 2, 3], None, "requires Config::state");
    let reserved = crate::StateFamilies { families: vec![FAMILIES[0]], ..state.clone() };
    check(&[1, 2, 3], Some(reserved), "reserved for the log");
    check(
        &[1],
        Some(crate::StateFamilies { families: vec![], ..state.clone() }),
        "not part of the state",
    );

    // A store that initial member 1 has created cannot be opened with another node id.
    let dir = TempDir::new().expect("a directory");
    let config = |node_id| Config {
        founders: vec![1, 2, 3],
        state: Some(state.clone()),
        ..Config::new(node_id)
    };
    drop(Node::open(open(dir.path()), &config(1), 0).expect("the node should start"));
    let error = Node::open(open(dir.path()), &config(2), 0).map(drop).expect_err("must not start");
    assert!(error.to_string().contains("belongs to node 1, not to node 2"), "{error}");

    // A node with an existing single-node log cannot be an initial member of a larger group,
    // because it would mistake its old entries for entries of that group's leader.
    let dir = TempDir::new().expect("a directory");
    let alone = Config { founders: vec![1], ..config(1) };
    drop(Node::open(open(dir.path()), &alone, 0).expect("the node should start"));
    let error = Node::open(open(dir.path()), &config(1), 0).map(drop).expect_err("must not start");
    assert!(error.to_string().contains("add them as learners"), "{error}");
    drop(Node::open(open(dir.path()), &alone, 0).expect("the node should start alone"));
}

#[test]
fn rejects_messages_that_would_panic_raft() {
    use prost_raft::Message as _;
    use raft::eraftpb::{Entry, Message, MessageType};

    let state = crate::StateFamilies { families: vec![MACHINE], applied: (MACHINE, b"applied") };
    let dir = TempDir::new().expect("a directory");
    let config = Config { founders: vec![1, 2, 3], state: Some(state), ..Config::new(1) };
    let mut node = Node::open(open(dir.path()), &config, 0).expect("the node should start");

    let mut step = |kind: MessageType, change: &dyn Fn(&mut Message)| {
        let mut message = Message { to: 1, from: 2, term: 2, ..Message::default() };
        message.set_msg_type(kind);
        change(&mut message);
        let result = node.step(None, &message.encode_to_vec(), &mut |_| {});
        node.drive(&mut |_| {}).expect("the node should keep running");
        result
    };

    let entry = |index, term| Entry { index, term, ..Entry::default() };
    type Case<'a> = (MessageType, &'a dyn Fn(&mut Message));
    let refused: [Case<'_>; 7] = [
        (MessageType::MsgHeartbeat, &|message| message.term = u64::MAX),
        (MessageType::MsgHeartbeat, &|message| message.commit = 7),
        (MessageType::MsgAppend, &|message| message.index = 9),
        (MessageType::MsgAppend, &|message| {
            message.index = 1;
            message.log_term = 1;
            message.entries = vec![entry(2, 2), entry(4, 2)];
        }),
        (MessageType::MsgAppend, &|message| {
            message.index = 1;
            message.log_term = 1;
            message.entries = vec![entry(2, 3)];
        }),
        (MessageType::MsgAppend, &|message| {
            message.index = u64::MAX;
            message.log_term = 1;
            message.entries = vec![entry(0, 2)];
        }),
        (MessageType::MsgAppendResponse, &|message| message.index = u64::MAX),
    ];
    for (index, (kind, change)) in refused.into_iter().enumerate() {
        let error = step(kind, change).expect_err("the message should be rejected");
        assert!(matches!(error, crate::MessageError::Invalid { from: 2, .. }), "{index}: {error}");
    }

    // The node still accepts a valid message.
    step(MessageType::MsgAppend, &|message| {
        message.index = 1;
        message.log_term = 1;
        message.entries = vec![entry(2, 2), entry(3, 2)];
    })
    .expect("taken");
    assert_eq!((node.status().last_index, node.status().term), (3, 2));

    let mut heartbeat = Message { to: 1, from: 2, term: 2, ..Message::default() };
    heartbeat.set_msg_type(MessageType::MsgHeartbeat);
    let error = node
        .step(Some(3), &heartbeat.encode_to_vec(), &mut |_| {})
        .expect_err("the message should be rejected");
    assert!(
        error.to_string().contains("node 3 sent a raft message that claims to be from node 2"),
        "{error}"
    );
    node.step(Some(2), &heartbeat.encode_to_vec(), &mut |_| {}).expect("taken");

    // Each pair of bytes encodes an empty entry.
    let oversized_message = [0x3a, 0].repeat((1 << 20) + 1);
    let error = node
        .step(Some(2), &oversized_message, &mut |_| {})
        .expect_err("the message should be rejected");
    assert!(error.to_string().contains("more entries"), "{error}");
}

#[test]
fn joining_node_tells_a_former_leader_of_the_term() {
    let state = crate::StateFamilies { families: vec![MACHINE], applied: (MACHINE, b"applied") };
    let dir = TempDir::new().expect("a directory");
    let config = Config { founders: Vec::new(), state: Some(state), ..Config::new(4) };
    let mut node =
        Node::open(open(dir.path()), &config, 0).expect("the node should start without a group");

    let mut step = |kind: MessageType, term: u64| {
        let mut message = Message { to: 4, from: 1, term, ..Message::default() };
        message.set_msg_type(kind);
        let mut response = None;
        let mut emit = |effect: Effect| {
            if let Effect::Send { message, .. } = effect {
                response = Some(
                    Message::decode(message.as_slice()).expect("raft's message should decode"),
                );
            }
        };

        node.step(Some(1), &message.encode_to_vec(), &mut emit).expect("taken");
        node.drive(&mut emit).expect("the node should keep running");
        response.expect("an answer")
    };

    step(MessageType::MsgHeartbeat, 9);
    let response = step(MessageType::MsgAppend, 8);
    assert_eq!((response.term, response.request_snapshot), (9, 0), "{response:?}");

    let response = step(MessageType::MsgAppend, 9);
    assert_eq!(response.term, 9);
    assert!(response.reject && response.request_snapshot > 0, "{response:?}");
}

#[test]
fn rejects_leadership_transfer_while_entries_are_unsynced() {
    let state = crate::StateFamilies { families: vec![MACHINE], applied: (MACHINE, b"applied") };
    let dir = TempDir::new().expect("a directory");
    let config = Config { founders: vec![1], state: Some(state), ..Config::new(1) };
    let mut node = Node::open(open(dir.path()), &config, 0).expect("the node should start");
    let emit = &mut |_: Effect| {};
    node.drive(emit).and_then(|()| node.campaign()).and_then(|()| node.drive(emit)).expect("leads");
    node.propose_change(1, MembershipChange::AddLearner(2), emit);
    node.drive(emit).expect("the learner should be added");

    node.propose_all(vec![Proposal { token: 2, payload: vec![7] }], emit);
    node.drive_ahead(emit).expect("the node should keep running");
    assert!(node.is_writing());

    let mut message =
        Message { to: 1, from: 2, term: node.status().term + 1, ..Message::default() };
    message.set_msg_type(MessageType::MsgTimeoutNow);
    let error = node
        .step(Some(2), &message.encode_to_vec(), emit)
        .expect_err("the message should be rejected");
    assert!(error.to_string().contains("before this node has persisted"), "{error}");

    node.drive(emit).expect("writes");
    node.step(Some(2), &message.encode_to_vec(), emit).expect("taken");
    node.drive(emit).expect("the node should lead again");
    // The node adopted the message's term and campaigned in the next term.
    assert_eq!((node.is_leader(), node.status().term), (true, message.term + 1));
}

/// Reads events until `token` is committed. Returns all committed tokens.
fn read_until_committed(events: &mut crate::Events, token: u64) -> Vec<Option<u64>> {
    let mut tokens = Vec::new();
    loop {
        match events.blocking_recv().expect("the log should keep running") {
            LogEvent::Committed { token: committed, .. } => {
                tokens.push(committed);
                if committed == Some(token) {
                    return tokens;
                }
            }
            LogEvent::Leader { .. } => {}
            other => panic!("{other:?}"),
        }
    }
}

/// Stops the log and reads its remaining events. When the event stream ends, the log's thread has
/// dropped its store handle, so the store can be reopened.
fn finish(log: Log, mut events: crate::Events) {
    drop(log);
    while let Some(event) = events.blocking_recv() {
        assert!(!matches!(event, LogEvent::Failed { .. }), "{event:?}");
    }
}

#[test]
fn thread_batches_queued_proposals() {
    let dir = TempDir::new().expect("a directory");
    let store = open(dir.path());
    let (log, mut events) = Log::start(store.clone(), &Config::new(1), 0).expect("starts");
    for token in 0..6000 {
        log.propose(token, vec![1; 10]).expect("the queue should have room");
    }
    assert_eq!(read_until_committed(&mut events, 5999).len(), 6000);
    finish(log, events);

    // Restart the log. It delivers the 6000 entries again, which overfills the event channel and
    // blocks the log's thread until the test reads events. The new proposals therefore pile up in
    // the queue.
    let before = store.counts().synced_writes;
    let (log, mut events) = Log::start(store.clone(), &Config::new(1), 0).expect("starts");
    for token in 0..10_000 {
        log.propose(token, vec![1; 10]).expect("the queue should have room");
    }

    let tokens = read_until_committed(&mut events, 9999);
    let replayed = std::iter::repeat_n(None, 6000);
    assert!(
        tokens.into_iter().eq(replayed.chain((0..10_000).map(Some))),
        "every entry should be delivered once, in order"
    );

    // The restarted log synced twice: once to store its new raft term, and once for all 10,000
    // proposals together.
    assert_eq!(store.counts().synced_writes - before, 2);
    assert_eq!(log.status().leading, Some(2));
    finish(log, events);
}

#[test]
fn log_stops_when_last_handle_or_receiver_is_dropped() {
    let dir = TempDir::new().expect("a directory");
    let (log, mut events) = Log::start(open(dir.path()), &Config::new(1), 0).expect("starts");
    log.propose(1, b"x".to_vec()).expect("the queue should have room");
    assert_eq!(read_until_committed(&mut events, 1), [Some(1)]);

    let other = log.clone();
    drop(log);
    other.propose(2, b"y".to_vec()).expect("a cloned handle should keep the log running");
    assert_eq!(read_until_committed(&mut events, 2), [Some(2)]);
    finish(other, events);
    drop(open(dir.path()));

    // Dropping the event receiver also stops the log. The log's thread notices this only when a
    // proposal wakes it.
    let store = open(dir.path());
    // A thread that closes RocksDB while the process exits would abort it.
    std::mem::forget(store.clone());
    let (log, events) = Log::start(store, &Config::new(1), 0).expect("starts");
    drop(events);

    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(30);
    // Wait for `Stopped` and ignore other results: proposals may succeed, or find the queue full,
    // until the log notices that the event receiver is gone.
    while log.propose(3, b"z".to_vec()) != Err(crate::ProposeError::Stopped) {
        assert!(
            std::time::Instant::now() < deadline,
            "the log did not stop after its consumer was dropped"
        );
        std::thread::yield_now();
    }
}

#[test]
fn syncs_only_term_vote_and_entries() {
    let dir = TempDir::new().expect("a directory");
    let mut machine = Machine::start(dir.path(), 1);
    let before = machine.store.counts();
    machine.propose(1);
    machine.drive();
    machine.compact();
    let after = machine.store.counts();
    assert_eq!(after.synced_writes - before.synced_writes, 1);
    // Three writes: the entry, the application's record and the compaction.
    assert_eq!(after.writes - before.writes, 3);
}
