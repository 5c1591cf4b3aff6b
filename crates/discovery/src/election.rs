//! Decides which master campaigns under `--election zookeeper`, without I/O.
//!
//! Each master has a znode in ZooKeeper, and the znodes are sorted by sequence number. The master
//! with the first znode campaigns (starts a raft election), unless it is already the leader. Raft
//! still protects the log: the quorum rejects a candidate whose log is behind or that would depose
//! a healthy leader. A candidate that is rejected, or gets no response twice, recreates its znode,
//! which moves the znode to the end of the list. The list thus rotates until a master with a
//! complete log is first.
//!
//! ```text
//!              first, no leader: at once
//!              first, leader known: after a backoff
//!   waiting ────────────────────────────────────▶ asking ──▶ leads
//!      ▲                                            │
//!      │   refused, or not answered twice           │
//!      └────────── gives up its place ◀─────────────┘
//! ```
//!
//! The master with the first znode campaigns even if it has not noticed the leader's failure. If it
//! still knows a leader, it only waits for a backoff first. A failed campaign never blocks other
//! masters.
//!
//! The default, `--election raft`, is better: here a dead leader is replaced only after the session
//! timeout, and no election can take place while ZooKeeper is down. An ephemeral znode that belongs
//! to no master also blocks elections while it is first.

#[cfg(test)]
mod model;

use std::time::Duration;

use mezzo_types::{Backoff, Now, Pauses};

use crate::address::Address;

/// Number of unanswered campaigns after which a master lets the next master campaign, because that
/// master may be able to reach a quorum. To do so, the master moves its znode to the end of the
/// masters' list in ZooKeeper.
const UNANSWERED_MAX: u32 = 2;

/// Maximum time that a master waits before it campaigns against a known leader, as a multiple of
/// [`ElectionSettings::settle`].
const MAX_GROWTH: u32 = 16;

/// Timeouts of the ZooKeeper-ordered election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ElectionSettings {
    /// Time after which a campaign (a request for votes) counts as unanswered. Set it to twice the
    /// raft election timeout.
    pub campaign: Duration,
    /// Time that the master with the first znode waits before it campaigns, if raft still reports
    /// another master as the leader. This is the initial value of an exponential backoff.
    pub settle: Duration,
}

/// One master in the list of masters, which is ordered by the sequence numbers of their znodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    /// The master's address, if its znode contains a valid address.
    pub address: Option<Address>,
    /// True for this master's znode.
    pub is_ours: bool,
}

/// This node's view of raft leadership.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum RaftView {
    /// No leader is known.
    #[default]
    Leaderless,
    /// This node asks for votes.
    Campaigning,
    /// This node leads.
    Leading,
    /// Another node leads.
    Following,
}

/// An input to the state machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Input {
    /// The masters, sorted by the sequence numbers of their znodes; `None` if the list is unknown.
    Candidates(Option<Vec<Candidate>>),
    Raft(RaftView),
}

/// An action for the caller to perform.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    Campaign,
    MoveToEnd,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// This master has no reason to campaign: another master's znode has a lower sequence number,
    /// or this master is already the leader.
    Idle,
    /// This master's znode is first, and the master will campaign at the given time.
    Waiting { until_mono_ns: u64 },
    /// A campaign was requested. `has_started` is set once raft has started it.
    Campaigning { until_mono_ns: u64, has_started: bool },
    /// This master is recreating its znode at the end of the masters' list, so that the next master
    /// campaigns. If its znode is still first at the given time, this master prepares to campaign
    /// again.
    Leaving { until_mono_ns: u64 },
}

/// The state machine that decides when one master campaigns for the leadership.
#[derive(Debug, Clone)]
pub(crate) struct Election {
    settings: ElectionSettings,
    backoff: Backoff,
    /// The position of this master's znode in the sorted list of znodes, and the length of that
    /// list. `None` if the list is unknown or lacks this master's znode.
    position: Option<(usize, usize)>,
    raft: RaftView,
    state: State,
    unanswered: u32,
    effect: Option<Effect>,
}

impl Election {
    pub fn new(settings: ElectionSettings, seed: [u64; 2]) -> Self {
        let pauses = Pauses { first: settings.settle, longest: settings.settle * MAX_GROWTH };
        Election {
            settings,
            backoff: Backoff::new(pauses, seed),
            position: None,
            raft: RaftView::Leaderless,
            state: State::Idle,
            unanswered: 0,
            effect: None,
        }
    }

    pub fn handle(&mut self, now: Now, input: Input) {
        match input {
            Input::Candidates(order) => {
                self.position = order.and_then(|order| {
                    Some((order.iter().position(|candidate| candidate.is_ours)?, order.len()))
                });
            }
            Input::Raft(view) => {
                self.update_campaign(now, view);
                self.raft = view;
            }
        }
        self.decide(now);
    }

    pub fn handle_timeout(&mut self, now: Now) {
        self.decide(now);
    }

    /// Returns the monotonic time at which [`handle_timeout`](Self::handle_timeout) is due.
    pub fn poll_timeout(&self) -> Option<u64> {
        match self.state {
            State::Idle => None,
            State::Waiting { until_mono_ns }
            | State::Campaigning { until_mono_ns, .. }
            | State::Leaving { until_mono_ns } => Some(until_mono_ns),
        }
    }

    pub fn poll_effect(&mut self) -> Option<Effect> {
        self.effect.take()
    }

    /// Updates the state of the campaign (raft election) that this master has requested, from
    /// raft's latest `view` of the leadership. If the campaign was lost, lets the next master
    /// campaign.
    fn update_campaign(&mut self, now: Now, view: RaftView) {
        let State::Campaigning { has_started, .. } = &mut self.state else { return };
        match view {
            RaftView::Campaigning => *has_started = true,
            RaftView::Leading => {}
            // The campaign has ended without a win: a majority rejected this node, or another node
            // won.
            RaftView::Leaderless | RaftView::Following if *has_started => self.move_to_end(now),
            // Another node won before this node's campaign started.
            RaftView::Following if self.raft != view => self.state = State::Idle,
            RaftView::Leaderless | RaftView::Following => {}
        }
    }

    fn decide(&mut self, now: Now) {
        if self.raft == RaftView::Leading {
            self.backoff.reset();
            self.unanswered = 0;
            self.state = State::Idle;
            return;
        }
        if !matches!(self.position, Some((0, _))) {
            self.unanswered = 0;
            self.state = State::Idle;
            return;
        }

        match self.state {
            State::Idle => self.schedule_campaign(now),
            State::Waiting { until_mono_ns }
                if now.reached(until_mono_ns) || self.raft == RaftView::Leaderless =>
            {
                self.campaign(now);
            }
            State::Campaigning { until_mono_ns, .. } if now.reached(until_mono_ns) => {
                self.unanswered += 1;
                if self.unanswered < UNANSWERED_MAX {
                    self.campaign(now);
                } else {
                    self.move_to_end(now);
                }
            }
            State::Leaving { until_mono_ns } if now.reached(until_mono_ns) => {
                self.schedule_campaign(now);
            }
            State::Waiting { .. } | State::Campaigning { .. } | State::Leaving { .. } => {}
        }
    }

    /// Schedules a campaign: immediately if there is no leader, otherwise after a backoff.
    fn schedule_campaign(&mut self, now: Now) {
        if self.raft == RaftView::Leaderless {
            return self.campaign(now);
        }
        self.state = State::Waiting { until_mono_ns: now.plus(self.backoff.next_delay()) };
    }

    fn campaign(&mut self, now: Now) {
        self.effect = Some(Effect::Campaign);
        let until_mono_ns = now.plus(self.settings.campaign);
        self.state = State::Campaigning { until_mono_ns, has_started: false };
    }

    fn move_to_end(&mut self, now: Now) {
        self.unanswered = 0;
        // If this master has the only znode, moving the znode to the end would change nothing.
        if self.position.is_some_and(|(_, count)| count > 1) {
            self.effect = Some(Effect::MoveToEnd);
        }
        self.state = State::Leaving { until_mono_ns: now.plus(self.settings.campaign) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SETTINGS: ElectionSettings =
        ElectionSettings { campaign: Duration::from_secs(2), settle: Duration::from_secs(1) };

    fn at_ms(ms: u64) -> Now {
        Now { mono_ns: ms * 1_000_000, unix_ns: 0 }
    }

    fn order(own_position: usize, count: usize) -> Input {
        let candidate = |number| Candidate { address: None, is_ours: number == own_position };
        Input::Candidates(Some((0..count).map(candidate).collect()))
    }

    fn election() -> Election {
        Election::new(SETTINGS, [1, 2])
    }

    fn effect_after(election: &mut Election, ms: u64, input: Input) -> Option<Effect> {
        election.handle(at_ms(ms), input);
        election.poll_effect()
    }

    #[test]
    fn only_first_contender_campaigns() {
        let mut election = election();
        assert_eq!(effect_after(&mut election, 0, order(1, 3)), None);
        assert_eq!(election.poll_timeout(), None);
        assert_eq!(effect_after(&mut election, 1, order(0, 2)), Some(Effect::Campaign));
        assert_eq!(effect_after(&mut election, 2, Input::Raft(RaftView::Campaigning)), None);
        assert_eq!(effect_after(&mut election, 3, Input::Raft(RaftView::Leading)), None);
        assert_eq!(election.poll_timeout(), None);
    }

    #[test]
    fn rejected_candidate_gives_up_position() {
        let mut election = election();
        effect_after(&mut election, 0, order(0, 3));
        effect_after(&mut election, 1, Input::Raft(RaftView::Campaigning));
        let effect = effect_after(&mut election, 2, Input::Raft(RaftView::Leaderless));
        assert_eq!(effect, Some(Effect::MoveToEnd));
        assert_eq!(effect_after(&mut election, 3, order(2, 3)), None);
        assert_eq!(
            effect_after(&mut election, 4, order(0, 3)),
            Some(Effect::Campaign),
            "the node should campaign again"
        );
    }

    #[test]
    fn unanswered_candidate_tries_twice() {
        let mut election = election();
        effect_after(&mut election, 0, order(0, 3));
        election.handle_timeout(at_ms(1999));
        assert_eq!(election.poll_effect(), None);
        election.handle_timeout(at_ms(2000));
        assert_eq!(election.poll_effect(), Some(Effect::Campaign));
        election.handle_timeout(at_ms(4000));
        assert_eq!(election.poll_effect(), Some(Effect::MoveToEnd));
    }

    #[test]
    fn sole_contender_keeps_position_and_retries() {
        let mut election = election();
        assert_eq!(effect_after(&mut election, 0, order(0, 1)), Some(Effect::Campaign));
        effect_after(&mut election, 1, Input::Raft(RaftView::Campaigning));
        assert_eq!(effect_after(&mut election, 2, Input::Raft(RaftView::Leaderless)), None);
        election.handle_timeout(at_ms(2002));
        assert_eq!(election.poll_effect(), Some(Effect::Campaign));
    }

    #[test]
    fn backs_off_while_leader_is_healthy() {
        let mut election = election();
        effect_after(&mut election, 0, Input::Raft(RaftView::Following));

        let mut waits = Vec::new();
        for round in 0..4 {
            let began = at_ms(round * 100_000);
            election.handle(began, order(0, 3));
            assert_eq!(election.poll_effect(), None);
            let due = election.poll_timeout().expect("a wait");
            waits.push(due - began.mono_ns);

            election.handle_timeout(Now { mono_ns: due, unix_ns: 0 });
            assert_eq!(election.poll_effect(), Some(Effect::Campaign));

            election.handle(Now { mono_ns: due, unix_ns: 0 }, Input::Raft(RaftView::Campaigning));
            election.handle(Now { mono_ns: due, unix_ns: 0 }, Input::Raft(RaftView::Following));
            assert_eq!(election.poll_effect(), Some(Effect::MoveToEnd));
            election.handle(Now { mono_ns: due, unix_ns: 0 }, order(2, 3));
        }

        assert!(waits.is_sorted() && waits[3] > 2 * waits[0], "{waits:?}");
    }

    #[test]
    fn campaigns_immediately_when_leader_is_lost() {
        let mut election = election();
        effect_after(&mut election, 0, Input::Raft(RaftView::Following));
        assert_eq!(effect_after(&mut election, 1, order(0, 3)), None);
        assert_eq!(
            effect_after(&mut election, 2, Input::Raft(RaftView::Leaderless)),
            Some(Effect::Campaign)
        );
    }

    #[test]
    fn does_not_campaign_while_order_is_unknown() {
        let mut election = election();
        effect_after(&mut election, 0, order(0, 3));
        assert_eq!(effect_after(&mut election, 1, Input::Candidates(None)), None);
        assert_eq!(election.poll_timeout(), None);
        election.handle_timeout(at_ms(10_000));
        assert_eq!(election.poll_effect(), None);
        assert_eq!(effect_after(&mut election, 10_001, order(0, 3)), Some(Effect::Campaign));
    }
}
