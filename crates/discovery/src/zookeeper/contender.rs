//! A master's participation in the ZooKeeper-ordered election.

use std::time::Duration;

use mezzo_proto::v1::MasterInfo;
use mezzo_types::Now;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::announcer::{Announcer, AnnouncerSettings, AnnouncerStatus};
use crate::address::Address;
use crate::election::{Candidate, Effect, Election, ElectionSettings, Input, RaftView};
use crate::zookeeper_url::ZooKeeperUrl;

/// Tells the master when to campaign (start a raft election) under `--election zookeeper`. A master
/// campaigns when its znode has the lowest sequence number. If the master cannot win, it recreates
/// its znode with a higher number, so that the next master campaigns.
///
/// Clients take the znode with the lowest number for the leader. In this mode the winner already
/// has that znode, so it does not need to delete the znodes of other masters.
///
/// Dropping the contender ends the ZooKeeper session, which deletes the znode.
#[derive(Debug)]
pub struct Contender {
    raft: watch::Sender<RaftReport>,
    campaign_signals: mpsc::Receiver<()>,
    status: watch::Receiver<AnnouncerStatus>,
    task: JoinHandle<()>,
}

/// The latest leadership state that raft has reported, and the number of campaigns that this master
/// has lost. The count is needed because a campaign can start and end before the background task
/// reads the state again.
#[derive(Debug, Clone, Copy, Default)]
struct RaftReport {
    view: RaftView,
    lost_campaigns: u64,
}

impl Contender {
    /// Announces the master and joins the election. Requires a tokio runtime.
    pub fn start(
        url: ZooKeeperUrl,
        info: &MasterInfo,
        settings: AnnouncerSettings,
        election: ElectionSettings,
    ) -> Self {
        let election = Election::new(election, settings.seed);
        // Wait two session timeouts before warning that there is no leader: a dead leader's znode
        // stays first until its session times out.
        let warn_after = settings.session_timeout.saturating_mul(2);

        let announcer = Announcer::start(url, info, settings);
        announcer.follow();
        let status = announcer.status();

        let (raft, reports) = watch::channel(RaftReport::default());
        // This channel tells the master that it is its turn to campaign. One unread signal is
        // enough, so the capacity is 1 and further signals are dropped.
        let (campaign_sender, campaign_signals) = mpsc::channel(1);
        let task =
            tokio::spawn(run_election(election, announcer, reports, campaign_sender, warn_after));
        Contender { raft, campaign_signals, status, task }
    }

    /// Tells the contender that raft's view of the leadership has changed. The caller should report
    /// `Leaderless` when the leader has sent nothing for an election timeout.
    pub fn report_raft_view(&self, view: RaftView) {
        self.raft.send_modify(|report| {
            let is_campaign_over = matches!(view, RaftView::Leaderless | RaftView::Following);
            report.lost_campaigns +=
                u64::from(report.view == RaftView::Campaigning && is_campaign_over);
            report.view = view;
        });
    }

    /// Waits until it is this master's turn to ask for votes. Cancel-safe.
    pub async fn wait_for_turn(&mut self) {
        if self.campaign_signals.recv().await.is_none() {
            std::future::pending::<()>().await;
        }
    }

    /// Returns a watch on the list of masters in ZooKeeper, and on the current ZooKeeper error, if
    /// any.
    pub fn status(&self) -> watch::Receiver<AnnouncerStatus> {
        self.status.clone()
    }

    /// Deletes the znode and stops. Takes at most a second or two.
    pub async fn close(self) {
        let Contender { raft, task, .. } = self;
        drop(raft);
        let _ = task.await;
    }
}

/// Runs the election. Logs a warning if another znode stays first for `warn_after` while there is
/// no leader.
async fn run_election(
    mut election: Election,
    announcer: Announcer,
    mut reports: watch::Receiver<RaftReport>,
    campaign_sender: mpsc::Sender<()>,
    warn_after: Duration,
) {
    let started_at = Instant::now();
    let mut status = announcer.status();
    status.mark_changed();
    let mut seen_lost_campaigns = 0;
    let mut blocker: Option<Candidate> = None;
    let mut warn_at = None;

    loop {
        let due = election.poll_timeout().map(|ns| started_at + Duration::from_nanos(ns));
        let inputs = tokio::select! {
            // All arms are cancel-safe: watches keep their value, and an expired deadline stays
            // expired.
            changed = status.changed() => match changed {
                Ok(()) => vec![Input::Candidates(status.borrow_and_update().order.clone())],
                Err(_) => break,
            },
            changed = reports.changed() => match changed {
                Ok(()) => inputs_from(*reports.borrow_and_update(), &mut seen_lost_campaigns),
                Err(_) => break,
            },
            () = sleep_until(due) => Vec::new(),
            () = sleep_until(warn_at) => {
                warn_at = None;
                let address = blocker.as_ref().and_then(|first| first.address.as_ref());
                tracing::warn!(
                    announced = address.map_or("no valid master address", Address::as_str),
                    "the ZooKeeper node with the lowest sequence number blocks the election, \
                     because only its owner may stand for election; if the owner is not a master of \
                     this cluster, delete that node and add user:password to the --zk URL"
                );
                Vec::new()
            }
        };

        let is_leaderless = reports.borrow().view == RaftView::Leaderless;
        let first = status.borrow().order.as_ref().and_then(|order| order.first().cloned());
        let first = first.filter(|first| is_leaderless && !first.is_ours);
        if first != blocker {
            warn_at = first.as_ref().and_then(|_| Instant::now().checked_add(warn_after));
            blocker = first;
        }

        let mono_ns = u64::try_from(started_at.elapsed().as_nanos()).unwrap_or(u64::MAX);
        let now = Now { mono_ns, unix_ns: 0 };
        for input in inputs {
            election.handle(now, input);
        }
        election.handle_timeout(now);

        while let Some(effect) = election.poll_effect() {
            match effect {
                Effect::Campaign => {
                    tracing::info!(
                        "this master is first in ZooKeeper's list of candidates; starting a raft \
                         election"
                    );
                    // If the channel is full, the master has an unread signal to campaign already.
                    let _ = campaign_sender.try_send(());
                }
                Effect::MoveToEnd => {
                    tracing::info!(
                        "this master did not win the election; moving it to the end of ZooKeeper's \
                         list of candidates so that the next master can try"
                    );
                    announcer.step_back();
                }
            }
        }
    }

    announcer.close().await;
}

/// Converts raft's latest state to inputs for the [`Election`] state machine. A campaign may have
/// started and been lost since the previous report. In that case a `Campaigning` input comes first,
/// so that the state machine notices the loss.
fn inputs_from(report: RaftReport, seen_lost_campaigns: &mut u64) -> Vec<Input> {
    let missed =
        std::mem::replace(seen_lost_campaigns, report.lost_campaigns) != report.lost_campaigns;
    let campaign = missed.then_some(Input::Raft(RaftView::Campaigning));
    campaign.into_iter().chain([Input::Raft(report.view)]).collect()
}

async fn sleep_until(due: Option<Instant>) {
    match due {
        Some(due) => tokio::time::sleep_until(due).await,
        None => std::future::pending().await,
    }
}
