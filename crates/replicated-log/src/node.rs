//! A raft node that is driven step by step, without a thread, clock or network.
//!
//! Inputs change raft's in-memory state. [`Node::drive`] then persists the changes and emits
//! [`Effect`]s. A message that depends on a vote or on entries is sent only after they are synced.
//! A leader may send appends earlier (raft thesis, 10.2.1), so that all disks write in parallel. It
//! may also prepare the next round during a sync ([`Node::drive_ahead`]).
//!
//! Workarounds for raft 0.7:
//! - Membership changes apply only between rounds, and a removed leader steps down immediately
//!   (`membership_changes`).
//! - Reads wait until the leader has committed in its term, because raft silently drops earlier
//!   reads (`reads`).
//! - Raft's own election timeout is disabled (`election`).
//! - [`Node::drive`] delivers all committed entries before a campaign, because a campaign loads
//!   them all into memory.
//!
//! This module opens the node and runs rounds. A *round* processes one raft `Ready`.

mod activity;
mod campaigns;
mod delivery;
mod membership_changes;
mod messages;
mod proposals;
mod reads;
mod removal;
mod retention;
mod state_transfers;
mod status;
mod writes;

use std::collections::{BTreeMap, VecDeque};

use mezzo_store::Store;
use prost_raft::Message as _;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};
use raft::{RawNode, Ready, StateRole};

use self::proposals::UNCOMMITTED_BYTES;
use self::reads::Reads;
use self::writes::Write;
use crate::config::{Config, FoundingTag, GroupId};
use crate::drain;
use crate::effect::{Effect, Emit, Recipient};
use crate::election::{Election, NEVER};
use crate::error::{LogError, StartError};
use crate::pending_proposals::PendingProposals;
use crate::spool::{self, Spool};
use crate::storage::LogStorage;

/// Maximum total size of the committed entries in one raft `Ready`. Limits the memory that the
/// replay of a long log takes.
const READY_BYTES_MAX: u64 = 4 << 20;

/// Maximum total size of the entries in one raft message. A single larger entry is sent in a
/// message of its own. The limit equals the size of one batch of proposals (`ROUND_BYTES`), so that
/// a batch usually fits in one message.
const MESSAGE_BYTES: u64 = 4 << 20;

/// Maximum number of in-flight append messages per follower.
const INFLIGHT_MESSAGES_MAX: usize = 64;

pub struct Node {
    pub(crate) raw: RawNode<LogStorage>,
    config: Config,
    election: Election,
    /// The number of ticks for which each follower still counts as active; see `activity`.
    active_ticks: BTreeMap<u64, usize>,
    /// A pre-vote request that raft ignored because this node still had a leader. It is processed
    /// again if that leader is lost.
    ignored_pre_vote: Option<Message>,
    /// This node's proposals that are appended to the log but not committed yet.
    pub(crate) pending: PendingProposals,
    writes: VecDeque<Write>,
    reads: Reads,
    /// The term in which the pending reads were requested.
    reads_term: u64,
    /// The term that was announced in the last `Leader` event, while this node leads.
    leading: Option<u64>,
    /// The `leader` field of the last `NotLeader` event sent to the application. Used to detect
    /// that the leader has changed and a new event is due.
    reported_leader: Option<u64>,
    has_reported_removal: bool,
    /// Other nodes report when their membership does not include this node. This is the highest log
    /// index of such a membership, or 0 if there was no report; see `removal`.
    absent_at: u64,
    /// The term in which this node, as the first leader of a new group, has proposed the group's
    /// id. It prevents a second proposal in the same term.
    group_proposed_term: Option<u64>,
    /// Index of the last entry that was delivered to the application or is already part of the
    /// application's state.
    delivered: u64,
    /// Index of the last entry that the application has applied to the store.
    applied: u64,
    /// A received snapshot that is being passed to raft.
    received_snapshot: Option<Spool>,
}

impl Node {
    pub fn open(store: Store, config: &Config, applied: u64) -> Result<Self, StartError> {
        let dir = store.dir().to_owned();
        let storage = LogStorage::open(store, config, applied)?;
        spool::clear(&dir)?;

        let applied = storage.effective_applied(applied);
        // Cap the applied index at the commit index, as raft requires. The cap is needed because
        // `effective_applied` always counts the first log entry as applied, although a single-node
        // group may not have committed it yet.
        let applied = applied.min(storage.hard_state().commit);
        let raft_config = raft::Config {
            id: config.node_id,
            election_tick: config.election_ticks,
            heartbeat_tick: config.heartbeat_ticks,
            min_election_tick: NEVER,
            max_election_tick: NEVER + 1,
            applied,
            max_committed_size_per_ready: READY_BYTES_MAX,
            max_size_per_msg: MESSAGE_BYTES,
            max_inflight_msgs: INFLIGHT_MESSAGES_MAX,
            max_uncommitted_size: UNCOMMITTED_BYTES,
            check_quorum: true,
            pre_vote: true,
            // Send no extra message when the commit index advances. Followers learn the index from
            // the next append or heartbeat, which saves each follower a message, a write and a
            // wake-up per commit. The commit of a membership change is still broadcast immediately.
            skip_bcast_commit: true,
            ..raft::Config::default()
        };
        let raw = RawNode::new(&raft_config, storage, &drain::logger())
            .map_err(|error| StartError::Raft { reason: error.to_string() })?;

        Ok(Self {
            raw,
            election: Election::new(config.seed, config.node_id, config.election_ticks),
            active_ticks: BTreeMap::new(),
            ignored_pre_vote: None,
            config: config.clone(),
            pending: PendingProposals::default(),
            writes: VecDeque::new(),
            reads: Reads::default(),
            reads_term: 0,
            leading: None,
            reported_leader: None,
            has_reported_removal: false,
            absent_at: 0,
            group_proposed_term: None,
            delivered: applied,
            applied,
            received_snapshot: None,
        })
    }

    pub fn group(&self) -> Option<GroupId> {
        self.raw.store().group()
    }

    pub(crate) fn founding_tag(&self) -> Option<FoundingTag> {
        self.raw.store().founding_tag()
    }

    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Returns whether this node is the only member, and so needs neither ticks nor messages.
    pub fn is_alone(&self) -> bool {
        let members = self.raw.store().members();
        members.voters == [self.config.node_id] && members.learners.is_empty()
    }

    pub fn is_leader(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    /// Runs raft until it is idle: persists all new proposals in one synced batch, then delivers
    /// the committed entries.
    pub fn drive(&mut self, emit: Emit<'_>) -> Result<(), LogError> {
        self.drive_ahead(emit)?;
        while self.is_writing() {
            self.finish_write(emit)?;
        }
        Ok(())
    }

    /// Like [`Node::drive`], but on a leader returns without waiting until the new entries are
    /// synced to disk. [`Node::is_writing`] tells whether unsynced entries remain.
    pub fn drive_ahead(&mut self, emit: Emit<'_>) -> Result<(), LogError> {
        self.notify_removed(emit);

        loop {
            self.propose_group_id();
            self.request_reads();
            if !self.raw.has_ready() {
                break;
            }
            self.process_ready(emit)?;
            self.election.note_term(self.raw.raft.term);
        }

        self.abandon_proposals(emit);
        self.abandon_reads(emit);
        self.answer_reads(emit);
        Ok(())
    }

    fn process_ready(&mut self, emit: Emit<'_>) -> Result<(), LogError> {
        let mut ready = self.raw.ready();

        let stored = self.raw.store().hard_state();
        let has_new_term_or_vote =
            ready.hs().is_some_and(|new| (new.term, new.vote) != (stored.term, stored.vote));
        let mut messages = ready.take_messages();
        let mut synced_messages = ready.take_persisted_messages();
        if has_new_term_or_vote {
            // Hold back all messages until the new term and vote are synced to disk. Raft does not
            // ensure this for a sole voter: that voter becomes the leader within one `Ready`, and
            // would send entries of the new term to a learner before the term is durable. After a
            // crash, the node could then lead a second time in the same term.
            synced_messages.append(&mut messages);
        }
        self.send_messages(messages, emit);

        self.notify_leader(emit);
        for state in ready.take_read_states() {
            self.reads.confirm(&state.request_ctx, state.index);
        }

        // A membership change must not be applied in the middle of a `Ready`. Defer the first
        // change, and all committed entries after it, until the rest of this `Ready` is processed.
        let mut committed = ready.take_committed_entries();
        let is_change = |entry: &Entry| entry.entry_type() != EntryType::EntryNormal;
        let mut deferred = committed
            .iter()
            .position(is_change)
            .map_or_else(Vec::new, |position| committed.split_off(position));
        self.deliver(committed, emit)?;

        // Decide whether the write may be synced in the background. That is allowed only on a
        // leader, and only if this `Ready` has no new term or vote, no membership change and no
        // snapshot.
        let may_defer_sync = self.is_leader()
            && !has_new_term_or_vote
            && deferred.is_empty()
            && ready.snapshot().is_empty()
            && !ready.entries().iter().any(is_change);
        if !may_defer_sync {
            // Wait for the earlier background syncs first: advancing this `Ready` tells raft that
            // all earlier writes are durable too.
            self.await_writes()?;
        }
        if ready.snapshot().is_empty() {
            self.persist(&mut ready, may_defer_sync)?;
        } else {
            self.install(&ready, emit)?;
        }

        if self.is_writing() {
            // The disk sync is still pending, so advance raft without marking this `Ready`'s
            // entries as durable; `finish_write` does that later. No messages or membership changes
            // wait for the sync, because a `Ready` that has any is synced above and takes the
            // `else` branch.
            debug_assert!(synced_messages.is_empty() && deferred.is_empty());
            self.raw.advance_append_async(ready);
        } else {
            self.send_messages(synced_messages, emit);
            let mut light_ready = self.raw.advance_append(ready);
            if let Some(commit) = light_ready.commit_index() {
                self.raw.mut_store().set_commit(commit);
            }
            self.send_messages(light_ready.take_messages(), emit);
            deferred.append(&mut light_ready.take_committed_entries());
            self.deliver(deferred, emit)?;
        }

        self.raw.advance_apply();
        Ok(())
    }

    /// Writes the entries and the hard state of `ready` to the store. If `may_defer_sync` is set,
    /// leaves the disk sync pending instead of waiting for it. The caller sets the flag if this
    /// node is the leader and `ready` has no new vote, membership change or snapshot.
    fn persist(&mut self, ready: &mut Ready, may_defer_sync: bool) -> Result<(), LogError> {
        let mut sync = ready.must_sync();
        let entries = ready.take_entries();
        if may_defer_sync && !sync {
            // Only the commit index has changed. Keep it in memory; it is written with the next
            // entries.
            let commit = ready.hs().map_or(0, |hard_state| hard_state.commit);
            self.raw.mut_store().set_commit(commit);
            return Ok(());
        }
        if entries.is_empty() && ready.hs().is_none() {
            return Ok(());
        }

        if deliberate_bug!(LogForgetsVotes) {
            sync &= !entries.is_empty();
        }
        if deliberate_bug!(LogConfirmsUnsynced) {
            sync &= entries.is_empty();
        }

        mezzo_fault_points::hit!("raft.persisting");
        let written = self.raw.mut_store().persist(entries, ready.hs());
        let unsynced = written.map_err(LogError::Write)?;

        // If raft requires no sync, then only the commit index has changed, and raft can recover
        // that index after a crash.
        if sync && may_defer_sync {
            self.writes.push_back(Write { number: ready.number(), unsynced, is_syncing: false });
        } else if sync {
            unsynced.wait().map_err(LogError::Write)?;
            mezzo_fault_points::hit!("raft.persisted");
        }
        Ok(())
    }

    fn send_messages(&mut self, messages: Vec<Message>, emit: Emit<'_>) {
        for message in messages {
            let to = message.to;
            if message.msg_type == MessageType::MsgSnapshot as i32 {
                let index = message.snapshot.and_then(|snapshot| snapshot.metadata);
                let from = message.from;
                let term = message.term;
                let index = index.map_or(0, |metadata| metadata.index);
                self.raw.mut_store().transfers.begin(to, term, index);
                emit(Effect::SendState(Recipient { to, from, term }));
            } else {
                emit(Effect::Send { to, message: message.encode_to_vec() });
            }
        }
    }

    #[cfg(any(test, feature = "simulation"))]
    pub fn check_invariants(&self) {
        self.raw.store().check_invariants();
    }

    /// Makes this node a follower in the next term, as if it had received a message from a newer
    /// leader.
    #[cfg(test)]
    pub fn depose(&mut self) {
        let term = self.raw.raft.term + 1;
        self.raw.raft.become_follower(term, raft::INVALID_ID);
    }
}

pub(crate) fn raft_failed(error: raft::Error) -> LogError {
    LogError::Raft { reason: error.to_string() }
}
