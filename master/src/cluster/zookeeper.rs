//! This master in ZooKeeper: where tools of Mesos find the leader, and who asks for votes if the order there is to say so.

use std::time::Duration;

use mezzo_proto::v1::MasterInfo;
use mezzo_replicated_log::{Role, Standing};
use mezzo_replicated_log_election::{
    BoardSettings, Contender, ContestSettings, NoticeBoard, RaftView, ZooKeeperUrl,
};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::cluster::membership_requests::Orders;
use crate::flags::Election;

/// The log gives a silent leader up after one to two seconds.
const CONTEST: ContestSettings =
    ContestSettings { campaign: Duration::from_secs(4), settle: Duration::from_secs(1) };

/// See the module.
#[derive(Debug)]
pub(crate) enum Presence {
    /// Whoever leads is put first.
    Announced(NoticeBoard),
    /// Whoever is first asks for votes. Its node is there until `end` is dropped.
    Competing { end: oneshot::Sender<()>, competing: JoinHandle<()> },
}

impl Presence {
    /// Within a tokio runtime only.
    pub(crate) fn start(
        election: Election,
        url: ZooKeeperUrl,
        session_timeout: Duration,
        info: &MasterInfo,
        orders: &Orders,
    ) -> Self {
        let seed = uuid::Uuid::new_v4().as_u64_pair();
        let settings = BoardSettings { session_timeout, seed: [seed.0, seed.1] };
        match election {
            Election::Raft => {
                let board = NoticeBoard::start(url, info, settings);
                board.follow();
                Self::Announced(board)
            }
            Election::Zookeeper => {
                let contender = Contender::start(url, info, settings, CONTEST);
                let (end, ended) = oneshot::channel();
                let competing = tokio::spawn(compete(contender, orders.clone(), ended));
                Self::Competing { end, competing }
            }
        }
    }

    /// This master leads, or does no more.
    pub(crate) fn leads(&self, leads: bool) {
        match self {
            Self::Announced(board) if leads => board.lead(),
            Self::Announced(board) => board.follow(),
            // The log tells the contender itself.
            Self::Competing { .. } => {}
        }
    }

    /// Removes the node; takes a second or two at most.
    pub(crate) async fn close(self) {
        match self {
            Self::Announced(board) => board.close().await,
            Self::Competing { end, competing } => {
                drop(end);
                // It has nothing to say.
                let _ = competing.await;
            }
        }
    }
}

/// Tells the contender how the log stands, and the log when it is its turn.
async fn compete(mut contender: Contender, orders: Orders, mut ended: oneshot::Receiver<()>) {
    let mut standing = orders.standing();
    contender.raft(view(*standing.borrow_and_update()));
    loop {
        // All are cancel-safe.
        tokio::select! {
            _ = &mut ended => break,
            changed = standing.changed() => match changed {
                Ok(()) => contender.raft(view(*standing.borrow_and_update())),
                // The log has ended, and the process with it.
                Err(_) => break,
            },
            () = contender.turn() => {
                // First, so that a campaign that is lost before anybody looks is known for one.
                contender.raft(RaftView::Campaigning);
                if let Err(error) = orders.campaign() {
                    tracing::warn!(%error, "could not ask for votes");
                }
            }
        }
    }
    contender.close().await;
}

fn view(standing: Standing) -> RaftView {
    match standing {
        Standing { role: Role::Leader, .. } => RaftView::Leading,
        Standing { role: Role::Candidate, .. } => RaftView::Campaigning,
        Standing { leader: Some(_), .. } => RaftView::Following,
        Standing { leader: None, .. } => RaftView::Leaderless,
    }
}
