//! Decides how a master maintains its znode, without I/O.
//!
//! The logic is level-triggered: it compares the existing znodes with the desired state and returns
//! one step, such as creating or deleting a znode. It runs again after every step and every change.
//! A step that fails because the ZooKeeper connection broke is therefore simply repeated.
//!
//! Clients take the znode with the lowest sequence number for the leader, so a leader deletes all
//! znodes with a lower number than its own. Those znodes belong to a dead leader whose session has
//! not expired, or to live followers, which then create new znodes with higher numbers. If two
//! masters both believe they are the leader, their deletions are rate-limited until raft deposes
//! one of them.

use std::time::Duration;

use mezzo_types::Now;

use crate::announcement::NodeName;

/// The owner of a znode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ZnodeOwner {
    /// The znode was created by this master in its current ZooKeeper session.
    CurrentSession,
    /// The znode contains this master's address, so this master is assumed to have created it in an
    /// earlier session.
    EarlierSession,
    Other,
}

/// A master's znode.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Node {
    pub name: NodeName,
    pub owner: ZnodeOwner,
}

/// The desired state of this master's znode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum DesiredState {
    /// This master should have no znode, so that it is not announced.
    #[default]
    Absent,
    /// This master should have a znode, at any position in the list of masters.
    Listed,
    /// This master's znode should have the lowest sequence number, which marks the master as the
    /// leader.
    First,
}

/// The next action that brings this master's znode closer to its desired state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Step {
    Create,
    Delete(NodeName),
    /// Do nothing until the znodes change, or until the given time.
    Wait {
        until_mono_ns: Option<u64>,
    },
}

/// Time that a leader waits before deleting znodes again after another master deleted its znode.
const DISPUTE_DELAY: Duration = Duration::from_secs(1);

/// The state that a master keeps between two steps of maintaining its znode.
#[derive(Debug, Clone, Default)]
pub(crate) struct Announcement {
    /// True while this master still has to delete and recreate its znode after a failed campaign.
    /// The new znode gets the highest sequence number, so another master becomes first in the list
    /// and campaigns.
    must_step_back: bool,
    /// Monotonic time until which this leader deletes no znodes of other masters. It is set to
    /// [`DISPUTE_DELAY`] from now when a rival leader has deleted this master's znode, so that the
    /// two do not delete each other's znodes in a loop.
    quiet_until_mono_ns: u64,
    /// True if this leader's znode was first when it was last seen. If the znode then disappears, a
    /// rival leader has deleted it.
    was_first: bool,
}

impl Announcement {
    /// Requests that this master's znode is deleted and recreated, which moves it to the end of the
    /// list of masters.
    pub fn step_back(&mut self) {
        self.must_step_back = true;
    }

    /// Records that this master became the leader. Clients assume that the znode with the lowest
    /// sequence number belongs to the leader. The next calls to `step` therefore delete all znodes
    /// with a lower number than this master's znode, without delay.
    pub fn begin_to_lead(&mut self) {
        self.quiet_until_mono_ns = 0;
        self.was_first = false;
    }

    /// Records that a new ZooKeeper session has begun. This master's znode expired with the old
    /// session, so a missing znode does not mean that a rival leader has deleted it.
    pub fn begin_session(&mut self) {
        self.was_first = false;
    }

    /// Returns the next action that brings this master's znode closer to the `desired` state.
    /// `nodes` are the znodes of all masters, sorted by sequence number.
    pub fn step(&mut self, now: Now, desired: DesiredState, nodes: &[Node]) -> Step {
        let is_ours = |node: &&Node| node.owner == ZnodeOwner::CurrentSession;
        let position = nodes.iter().position(|node| node.owner == ZnodeOwner::CurrentSession);

        // If the response to a create request was lost, the retry may have created a second znode
        // for this master.
        if let Some(duplicate) = nodes.iter().filter(is_ours).nth(1) {
            return Step::Delete(duplicate.name.clone());
        }
        if let Some(former) = nodes.iter().find(|node| node.owner == ZnodeOwner::EarlierSession) {
            return Step::Delete(former.name.clone());
        }

        let Some(position) = position else {
            self.must_step_back = false;
            return match desired {
                DesiredState::Absent => Step::Wait { until_mono_ns: None },
                DesiredState::Listed => Step::Create,
                DesiredState::First => {
                    if self.was_first {
                        self.was_first = false;
                        self.quiet_until_mono_ns = now.plus(DISPUTE_DELAY);
                    }
                    Step::Create
                }
            };
        };

        let wait = Step::Wait { until_mono_ns: None };
        match desired {
            DesiredState::Absent => Step::Delete(nodes[position].name.clone()),
            DesiredState::Listed if self.must_step_back => {
                Step::Delete(nodes[position].name.clone())
            }
            DesiredState::Listed => wait,
            DesiredState::First if position == 0 => {
                self.was_first = true;
                wait
            }
            DesiredState::First if !now.reached(self.quiet_until_mono_ns) => {
                Step::Wait { until_mono_ns: Some(self.quiet_until_mono_ns) }
            }
            DesiredState::First => Step::Delete(nodes[0].name.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn at(mono_ns: u64) -> Now {
        Now { mono_ns, unix_ns: 0 }
    }

    fn node(sequence: u32, owner: ZnodeOwner) -> Node {
        let name = NodeName::parse(&format!("json.info_{sequence:010}")).expect("a name");
        Node { name, owner }
    }

    fn others(sequences: &[u32]) -> Vec<Node> {
        sequences.iter().map(|sequence| node(*sequence, ZnodeOwner::Other)).collect()
    }

    /// Returns whether `step` deletes the znode with this sequence number.
    fn deletes(step: &Step, sequence: u32) -> bool {
        *step == Step::Delete(node(sequence, ZnodeOwner::Other).name)
    }

    const WAIT: Step = Step::Wait { until_mono_ns: None };

    #[test]
    fn follower_keeps_one_node_and_deletes_it_on_leaving() {
        let mut announcement = Announcement::default();
        assert_eq!(announcement.step(at(0), DesiredState::Absent, &others(&[1])), WAIT);
        assert_eq!(announcement.step(at(0), DesiredState::Listed, &others(&[1])), Step::Create);

        let mut nodes = others(&[1]);
        nodes.push(node(2, ZnodeOwner::CurrentSession));
        assert_eq!(announcement.step(at(0), DesiredState::Listed, &nodes), WAIT);

        nodes.push(node(3, ZnodeOwner::CurrentSession));
        assert!(
            deletes(&announcement.step(at(0), DesiredState::Listed, &nodes), 3),
            "our duplicate znode should be deleted"
        );

        nodes.pop();
        assert!(deletes(&announcement.step(at(0), DesiredState::Absent, &nodes), 2));
    }

    #[test]
    fn leader_deletes_earlier_nodes() {
        let mut announcement = Announcement::default();
        announcement.begin_to_lead();
        let mut nodes = others(&[1, 2]);
        nodes.push(node(3, ZnodeOwner::CurrentSession));
        assert!(deletes(&announcement.step(at(0), DesiredState::First, &nodes), 1));
        nodes.remove(0);
        assert!(deletes(&announcement.step(at(0), DesiredState::First, &nodes), 2));
        nodes.remove(0);
        assert_eq!(announcement.step(at(0), DesiredState::First, &nodes), WAIT);
    }

    #[test]
    fn displaced_leader_waits_before_deleting_nodes() {
        let mut announcement = Announcement::default();
        announcement.begin_to_lead();
        assert_eq!(
            announcement.step(at(0), DesiredState::First, &[node(1, ZnodeOwner::CurrentSession)]),
            WAIT
        );

        // A rival leader has deleted our znode.
        assert_eq!(announcement.step(at(5), DesiredState::First, &others(&[2])), Step::Create);
        let mut nodes = others(&[2]);
        nodes.push(node(3, ZnodeOwner::CurrentSession));
        let until = at(5).plus(DISPUTE_DELAY);
        assert_eq!(
            announcement.step(at(6), DesiredState::First, &nodes),
            Step::Wait { until_mono_ns: Some(until) }
        );
        assert!(
            deletes(&announcement.step(at(until), DesiredState::First, &nodes), 2),
            "the other master's znode should be deleted after the dispute period"
        );

        announcement.begin_to_lead();
        assert!(
            deletes(&announcement.step(at(6), DesiredState::First, &nodes), 2),
            "a new leader does not wait"
        );
    }

    #[test]
    fn leader_does_not_wait_after_session_loss() {
        let mut announcement = Announcement::default();
        announcement.begin_to_lead();
        assert_eq!(
            announcement.step(at(0), DesiredState::First, &[node(1, ZnodeOwner::CurrentSession)]),
            WAIT
        );
        announcement.begin_session();
        assert_eq!(announcement.step(at(5), DesiredState::First, &others(&[2])), Step::Create);
        let nodes = [node(2, ZnodeOwner::Other), node(3, ZnodeOwner::CurrentSession)];
        assert!(deletes(&announcement.step(at(6), DesiredState::First, &nodes), 2));
    }

    #[test]
    fn step_back_moves_node_once() {
        let mut announcement = Announcement::default();
        announcement.step_back();
        let nodes = [node(1, ZnodeOwner::CurrentSession), node(2, ZnodeOwner::Other)];
        assert!(deletes(&announcement.step(at(0), DesiredState::Listed, &nodes), 1));
        assert_eq!(announcement.step(at(0), DesiredState::Listed, &nodes[1..]), Step::Create);
        let nodes = [node(2, ZnodeOwner::Other), node(3, ZnodeOwner::CurrentSession)];
        assert_eq!(announcement.step(at(0), DesiredState::Listed, &nodes), WAIT);
    }

    #[test]
    fn deletes_own_node_from_earlier_session() {
        let mut announcement = Announcement::default();
        let nodes = [node(1, ZnodeOwner::EarlierSession), node(2, ZnodeOwner::CurrentSession)];
        assert!(deletes(&announcement.step(at(0), DesiredState::Listed, &nodes), 1));
    }

    /// A model of several masters that change the same znodes in any order.
    #[derive(Debug, Clone)]
    struct Ensemble {
        nodes: Vec<(u32, usize)>,
        next: u32,
        announcements: Vec<Announcement>,
    }

    impl Ensemble {
        fn step(&mut self, now: Now, master: usize, desired: DesiredState) -> Step {
            let owner = |index: usize| {
                if index == master { ZnodeOwner::CurrentSession } else { ZnodeOwner::Other }
            };
            let nodes =
                Vec::from_iter(self.nodes.iter().map(|(seq, index)| node(*seq, owner(*index))));

            let step = self.announcements[master].step(now, desired, &nodes);
            match &step {
                Step::Create => {
                    self.nodes.push((self.next, master));
                    self.next += 1;
                }
                Step::Delete(name) => {
                    let position = nodes
                        .iter()
                        .position(|node| node.name == *name)
                        .expect("the znode should exist");
                    self.nodes.remove(position);
                }
                Step::Wait { .. } => {}
            }
            step
        }
    }

    proptest! {
        /// However the masters' actions interleave, the list of znodes becomes stable: the leader's
        /// znode is first, and every other master has a znode after it.
        #[test]
        fn the_leader_ends_up_first(
            actions in prop::collection::vec((0usize..4, 0u8..3, any::<bool>()), 0..60),
            leader in 0usize..4,
        ) {
            let mut ensemble = Ensemble {
                nodes: Vec::new(),
                next: 0,
                announcements: vec![Announcement::default(); 4],
            };
            let mut now = at(0);
            for (master, desired, expires) in actions {
                now = now.advanced(Duration::from_millis(10));
                if expires {
                    ensemble.nodes.retain(|(_, owner)| *owner != master);
                }
                let desired = [DesiredState::Absent, DesiredState::Listed, DesiredState::First]
                    [usize::from(desired)];
                ensemble.step(now, master, desired);
            }

            ensemble.announcements[leader].begin_to_lead();
            for _ in 0..20 {
                now = now.advanced(Duration::from_millis(200));
                for master in 0..4 {
                    let desired =
                        if master == leader { DesiredState::First } else { DesiredState::Listed };
                    ensemble.step(now, master, desired);
                }
            }
            prop_assert_eq!(ensemble.nodes.len(), 4);
            prop_assert_eq!(ensemble.nodes[0].1, leader);

            let before = ensemble.nodes.clone();
            for master in 0..4 {
                let desired =
                    if master == leader { DesiredState::First } else { DesiredState::Listed };
                prop_assert_eq!(ensemble.step(now, master, desired), WAIT);
            }
            prop_assert_eq!(ensemble.nodes, before);
        }
    }
}
