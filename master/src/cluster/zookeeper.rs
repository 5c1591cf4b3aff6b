//! Registers this master in ZooKeeper, where Mesos tools look for the leader. With
//! `--election=zookeeper`, the order there also decides which master campaigns.

use std::time::Duration;

use mezzo_discovery::{
    Announcer, AnnouncerSettings, Contender, ElectionSettings, RaftView, ZooKeeperUrl,
};
use mezzo_proto::v1::MasterInfo;
use mezzo_replicated_log::{Leadership, Role};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::cluster::membership_requests::MembershipRequests;
use crate::flags::Election;

/// Timeouts for `--election=zookeeper`. They are based on raft's election timeout, which is one to
/// two seconds.
const ELECTION: ElectionSettings =
    ElectionSettings { campaign: Duration::from_secs(4), settle: Duration::from_secs(1) };

/// This master's registration in ZooKeeper.
#[derive(Debug)]
pub(crate) enum ZooKeeperRegistration {
    /// `--election=raft`: raft elects the leader by itself. ZooKeeper only publishes the result:
    /// the leader's znode is made the first in sequence order, where Mesos tools look for the
    /// leader.
    Announced(Announcer),
    /// `--election=zookeeper`: the master whose znode has the lowest sequence number starts a raft
    /// election. This master's znode exists until `stop` is dropped.
    Competing { stop: oneshot::Sender<()>, task: JoinHandle<()> },
}

impl ZooKeeperRegistration {
    /// Starts to register this master in ZooKeeper, in the background. Requires a Tokio runtime.
    pub(crate) fn start(
        election: Election,
        url: ZooKeeperUrl,
        session_timeout: Duration,
        info: &MasterInfo,
        membership: &MembershipRequests,
    ) -> Self {
        let seed = uuid::Uuid::new_v4().as_u64_pair();
        let settings = AnnouncerSettings { session_timeout, seed: [seed.0, seed.1] };
        match election {
            Election::Raft => {
                let announcer = Announcer::start(url, info, settings);
                announcer.follow();
                Self::Announced(announcer)
            }
            Election::Zookeeper => {
                let contender = Contender::start(url, info, settings, ELECTION);
                let (stop, stopped) = oneshot::channel();
                let task = tokio::spawn(compete(contender, membership.clone(), stopped));
                Self::Competing { stop, task }
            }
        }
    }

    /// Publishes whether this master is the leader.
    pub(crate) fn set_leading(&self, is_leader: bool) {
        match self {
            Self::Announced(announcer) if is_leader => announcer.lead(),
            Self::Announced(announcer) => announcer.follow(),
            // With `--election=zookeeper` there is nothing to do here: the `compete` task watches
            // raft's leadership itself.
            Self::Competing { .. } => {}
        }
    }

    /// Removes this master's znode, which takes at most a second or two.
    pub(crate) async fn close(self) {
        match self {
            Self::Announced(announcer) => announcer.close().await,
            Self::Competing { stop, task } => {
                drop(stop);
                // Wait until the task has removed the znode. The task returns no result.
                let _ = task.await;
            }
        }
    }
}

/// Runs the election of `--election=zookeeper`. Passes raft's leadership changes to `contender`,
/// and starts a raft election whenever `contender` reports that it is this master's turn.
async fn compete(
    mut contender: Contender,
    membership: MembershipRequests,
    mut stopped: oneshot::Receiver<()>,
) {
    let mut leadership = membership.leadership();
    contender.report_raft_view(raft_view(*leadership.borrow_and_update()));

    loop {
        // All arms are cancel-safe.
        tokio::select! {
            _ = &mut stopped => break,
            changed = leadership.changed() => match changed {
                Ok(()) => contender.report_raft_view(raft_view(*leadership.borrow_and_update())),
                // The replicated log has stopped, so the process is about to exit.
                Err(_) => break,
            },
            () = contender.wait_for_turn() => {
                // Report the campaign to `contender` directly instead of relying on the
                // `leadership` watch. The election may be lost so quickly that the watch never
                // shows this master as a candidate.
                contender.report_raft_view(RaftView::Campaigning);
                if let Err(error) = membership.campaign() {
                    tracing::warn!(%error, "could not start a raft leader election");
                }
            }
        }
    }

    contender.close().await;
}

fn raft_view(leadership: Leadership) -> RaftView {
    match leadership {
        Leadership { role: Role::Leader, .. } => RaftView::Leading,
        Leadership { role: Role::Candidate, .. } => RaftView::Campaigning,
        Leadership { leader: Some(_), .. } => RaftView::Following,
        Leadership { leader: None, .. } => RaftView::Leaderless,
    }
}
