//! Maintains a master's znode in ZooKeeper.

use std::time::Duration;

use mezzo_proto::v1::MasterInfo;
use mezzo_types::{Backoff, Now};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use zookeeper_client::{Acls, Client, CreateMode, Error, OneshotWatcher};

use super::protection;
use super::session::{self, SessionError};
use crate::address::Address;
use crate::announcement::{self, NodeName, PREFIX};
use crate::election::Candidate;
use crate::znode::{Announcement, DesiredState, Node, Step, ZnodeOwner};
use crate::zookeeper_url::ZooKeeperUrl;

/// Maximum number of znodes that are read under the masters' path; further znodes are ignored. No
/// cluster has this many masters, so the limit matters only if another application uses the same
/// path.
const MAX_NODES: usize = 64;

/// Maximum number of consecutive znode creations and deletions before this master backs off. A new
/// leader deletes each znode with a lower sequence number once, which stays below this limit.
/// Reaching the limit suggests that masters keep deleting each other's znodes.
const MAX_STEPS: u32 = 2 * MAX_NODES as u32;

/// Timeout for deleting the znode on shutdown. If the deletion times out, the znode expires with
/// the session.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Settings for a master's znode.
#[derive(Debug, Clone)]
pub struct AnnouncerSettings {
    /// The value of `--zk_session_timeout`: a master that does not contact ZooKeeper for this long
    /// loses its znode. By default the ZooKeeper server limits the timeout to between 2 and 20
    /// times its `tickTime` setting.
    pub session_timeout: Duration,
    /// Seed for the backoff jitter.
    pub seed: [u64; 2],
}

/// This master's view of the masters' znodes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AnnouncerStatus {
    /// The masters, sorted by the sequence numbers of their znodes, so that the leader is first.
    /// `None` while ZooKeeper is unreachable.
    pub order: Option<Vec<Candidate>>,
    /// The error that keeps this master's znode from its desired state.
    pub problem: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct Requests {
    desired: DesiredState,
    /// Number of calls to [`Announcer::start_as_leader`]. An increase tells the background task
    /// that this master has become the leader again.
    lead_calls: u64,
    /// Number of calls to [`Announcer::step_back`]. Each call asks to move this master's znode to
    /// the end of the list of masters.
    step_back_calls: u64,
}

/// Announces a master in ZooKeeper with a znode, as Mesos does, so that clients can find the
/// leader. The announcement has no influence on which master leads.
///
/// Methods such as `lead` and `follow` never wait for ZooKeeper. A background task updates the
/// znode when ZooKeeper is reachable, and recreates the znode after a session is lost.
///
/// Dropping this handle ends the session, which deletes the znode.
#[derive(Debug)]
pub struct Announcer {
    requests: watch::Sender<Requests>,
    status: watch::Receiver<AnnouncerStatus>,
    task: JoinHandle<()>,
}

impl Announcer {
    /// Opens a session. The master is announced only after [`lead`](Self::lead) or
    /// [`follow`](Self::follow). Requires a tokio runtime.
    pub fn start(url: ZooKeeperUrl, info: &MasterInfo, settings: AnnouncerSettings) -> Self {
        let (requests, requests_receiver) = watch::channel(Requests::default());
        let (status_sender, status) = watch::channel(AnnouncerStatus::default());
        let announcer_task = AnnouncerTask {
            url,
            address: announcement::address(info),
            content: announcement::encode_content(info),
            session_timeout: settings.session_timeout,
            requests: requests_receiver,
            status: status_sender,
            announcement: Announcement::default(),
            handled_requests: Requests::default(),
            last_logged_stray: None,
            must_protect: false,
            started_at: Instant::now(),
            backoff: Backoff::new(session::PAUSES, settings.seed),
        };

        let task = tokio::spawn(announcer_task.run());
        Announcer { requests, status, task }
    }

    /// Announces this master as the leader. Clients take the znode with the lowest sequence number
    /// for the leader, so this deletes all znodes with a lower number than this master's znode.
    pub fn lead(&self) {
        self.requests.send_modify(|requests| {
            requests.desired = DesiredState::First;
            requests.lead_calls += 1;
        });
    }

    /// Announces this master as a follower: it keeps a znode, at any position in the list of
    /// masters.
    pub fn follow(&self) {
        self.requests.send_if_modified(|requests| {
            std::mem::replace(&mut requests.desired, DesiredState::Listed) != DesiredState::Listed
        });
    }

    /// Withdraws the announcement by deleting the znode.
    pub fn leave(&self) {
        self.requests.send_if_modified(|requests| {
            std::mem::replace(&mut requests.desired, DesiredState::Absent) != DesiredState::Absent
        });
    }

    /// Deletes and recreates this follower's znode, which moves the znode to the end of the list of
    /// masters.
    pub fn step_back(&self) {
        self.requests.send_modify(|requests| requests.step_back_calls += 1);
    }

    /// Returns a watch on the list of masters in ZooKeeper, and on the current ZooKeeper error, if
    /// any.
    pub fn status(&self) -> watch::Receiver<AnnouncerStatus> {
        self.status.clone()
    }

    /// Deletes this master's znode and stops the background task. Takes at most a second.
    pub async fn close(self) {
        let Announcer { requests, task, .. } = self;
        drop(requests);
        // Ignore a timeout: ZooKeeper deletes the znode anyway when the session expires.
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, task).await;
    }
}

struct AnnouncerTask {
    url: ZooKeeperUrl,
    address: Option<Address>,
    content: Vec<u8>,
    session_timeout: Duration,
    requests: watch::Receiver<Requests>,
    status: watch::Sender<AnnouncerStatus>,
    announcement: Announcement,
    /// The value of `requests` that was last passed to `announcement`, the znode's state machine. A
    /// difference between the two values shows that the [`Announcer`] has made a new request.
    handled_requests: Requests,
    /// The highest-numbered znode that was logged as impossible to delete. Prevents repeated
    /// warnings.
    last_logged_stray: Option<NodeName>,
    /// True if the URL has a password and this session has not yet restricted write access to the
    /// masters' path.
    must_protect: bool,
    started_at: Instant,
    backoff: Backoff,
}

/// The [`Announcer`] was dropped.
struct HandleGone;

impl AnnouncerTask {
    async fn run(mut self) {
        loop {
            let opened = {
                let opening = session::open(&self.url, self.session_timeout);
                tokio::select! {
                    // Cancel-safe: a ZooKeeper session that is still being opened has created no
                    // znodes, so nothing needs cleaning up.
                    opened = opening => opened,
                    () = handle_dropped(&mut self.requests) => return,
                }
            };
            match opened {
                Ok(client) => {
                    if self.session(&client).await.is_err() {
                        return;
                    }
                }
                Err(error) => self.report_error(SessionError::classify(&error, &self.url)),
            }

            if self.pause().await.is_err() {
                return;
            }
        }
    }

    /// Runs one session until it ends.
    async fn session(&mut self, client: &Client) -> Result<(), HandleGone> {
        let mut steps = 0;
        self.announcement.begin_session();
        self.must_protect = self.url.user().is_some();

        loop {
            match self.reconcile_znode(client, &mut steps).await {
                Ok(()) => {}
                Err(StepError::HandleGone) => {
                    self.remove_own_znodes(client).await;
                    return Err(HandleGone);
                }
                Err(StepError::ZooKeeper(error)) => {
                    let session_error = SessionError::classify(&error, &self.url);
                    let has_ended = matches!(session_error, SessionError::Ended(_));
                    let is_disconnected = matches!(session_error, SessionError::Disconnected(_));
                    self.report_error(session_error);
                    if has_ended {
                        return Ok(());
                    }

                    if is_disconnected {
                        tokio::select! {
                            () = session::reconnected_or_ended(client) => {}
                            () = handle_dropped(&mut self.requests) => return Err(HandleGone),
                        }
                    }
                    self.pause().await?;
                }
            }
        }
    }

    /// Reads the masters' znodes. Then creates or deletes one znode to bring this master's znode
    /// closer to its desired state, or waits for a change if there is nothing to do.
    async fn reconcile_znode(&mut self, client: &Client, steps: &mut u32) -> Result<(), StepError> {
        let requests = *self.requests.borrow_and_update();
        if requests.lead_calls != self.handled_requests.lead_calls {
            self.announcement.begin_to_lead();
        }
        if requests.step_back_calls != self.handled_requests.step_back_calls {
            self.announcement.step_back();
        }
        self.handled_requests = requests;

        let Some((nodes, addresses, changed)) = self.read_znodes(client, requests.desired).await?
        else {
            // The parent znode of the masters' znodes does not exist, and this master currently
            // wants no znode. Leave the parent missing, and wait for the next request.
            self.publish(AnnouncerStatus { order: Some(Vec::new()), problem: None });
            return match self.requests.changed().await {
                Ok(()) => Ok(()),
                Err(_) => Err(StepError::HandleGone),
            };
        };

        if self.must_protect {
            protection::protect(client, &self.url).await.map_err(StepError::ZooKeeper)?;
            self.must_protect = false;
            // Protecting the path may have deleted znodes, so read them again.
            return Ok(());
        }
        self.publish(AnnouncerStatus { order: Some(candidates(&nodes, addresses)), problem: None });

        let now = Now { mono_ns: self.mono_ns(), unix_ns: 0 };
        let step = self.announcement.step(now, requests.desired, &nodes);
        if matches!(step, Step::Wait { .. }) {
            *steps = 0;
            self.backoff.reset();
        } else {
            *steps += 1;
            if *steps > MAX_STEPS {
                self.pause().await.map_err(|HandleGone| StepError::HandleGone)?;
            }
        }

        match step {
            Step::Create => {
                let acl = protection::acl(&self.url);
                let options = CreateMode::EphemeralSequential.with_acls(Acls::new(&acl));
                let path = format!("{}/{PREFIX}", self.url.path());
                client
                    .create(&path, &self.content, &options)
                    .await
                    .map_err(StepError::ZooKeeper)?;
                Ok(())
            }
            Step::Delete(name) => match client.delete(&self.path_of(&name), None).await {
                Ok(()) | Err(Error::NoNode) => Ok(()),
                Err(error) => Err(StepError::ZooKeeper(error)),
            },
            Step::Wait { until_mono_ns } => {
                let until = until_mono_ns.map(|ns| self.started_at + Duration::from_nanos(ns));
                tokio::select! {
                    // All arms are cancel-safe: they only wait for a change, and the next call to
                    // `reconcile_znode` reads the znodes and the requests again.
                    _ = changed.changed() => Ok(()),
                    () = session::disconnected(client) => {
                        Err(StepError::ZooKeeper(Error::ConnectionLoss))
                    }
                    changed = self.requests.changed() => match changed {
                        Ok(()) => Ok(()),
                        Err(_) => Err(StepError::HandleGone),
                    },
                    () = sleep_until(until) => Ok(()),
                }
            }
        }
    }

    /// Returns the masters' znodes sorted by sequence number, the master address in each znode, and
    /// a watcher that fires when the list changes. If the parent znode is missing, creates it
    /// first. Exception: if `desired` is `Absent`, a missing parent is not created and the result
    /// is `None`.
    async fn read_znodes(
        &mut self,
        client: &Client,
        desired: DesiredState,
    ) -> Result<Option<(Vec<Node>, Vec<Option<Address>>, OneshotWatcher)>, StepError> {
        let (names, changed) = match client.list_and_watch_children(self.url.path()).await {
            Ok(found) => found,
            Err(Error::NoNode) if desired == DesiredState::Absent => return Ok(None),
            Err(Error::NoNode) => {
                let acl = protection::acl(&self.url);
                let options = CreateMode::Persistent.with_acls(Acls::new(&acl));
                client.mkdir(self.url.path(), &options).await.map_err(StepError::ZooKeeper)?;
                client
                    .list_and_watch_children(self.url.path())
                    .await
                    .map_err(StepError::ZooKeeper)?
            }
            Err(error) => return Err(StepError::ZooKeeper(error)),
        };

        let mut nodes = Vec::new();
        let mut addresses = Vec::new();
        for name in NodeName::parse_sorted(&names) {
            if nodes.len() == MAX_NODES {
                break;
            }
            let path = self.path_of(&name);
            let Some((content, stat)) =
                session::read_ephemeral(client, &path).await.map_err(StepError::ZooKeeper)?
            else {
                self.remove_stray(client, name).await.map_err(StepError::ZooKeeper)?;
                continue;
            };

            let address = name.decode_content(&content).as_ref().and_then(announcement::address);
            let owner = if stat.ephemeral_owner == client.session_id().0 {
                ZnodeOwner::CurrentSession
            } else if address.is_some() && address == self.address {
                ZnodeOwner::EarlierSession
            } else {
                ZnodeOwner::Other
            };
            nodes.push(Node { name, owner });
            addresses.push(address);
        }

        Ok(Some((nodes, addresses, changed)))
    }

    /// Deletes a znode that no master created, because Mesos clients would take that znode for a
    /// master.
    async fn remove_stray(&mut self, client: &Client, name: NodeName) -> Result<(), Error> {
        let path = self.path_of(&name);
        match client.delete(&path, None).await {
            Ok(()) => {
                tracing::warn!(path, "deleted a stray ZooKeeper node: no master had created it");
            }
            Err(Error::NoNode) => {}
            Err(error @ (Error::NotEmpty | Error::NoAuth)) => {
                if self.last_logged_stray.as_ref().is_none_or(|last| *last < name) {
                    tracing::warn!(
                        path, %error,
                        "could not delete a stray ZooKeeper node that no master created; Mesos \
                         clients may mistake it for the leader, so remove it with `deleteall` in \
                         zkCli.sh"
                    );
                    self.last_logged_stray = Some(name);
                }
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Deletes our znodes on shutdown, so that clients need not wait for the session timeout.
    async fn remove_own_znodes(&mut self, client: &Client) {
        if let Ok(Some((nodes, _, _))) = self.read_znodes(client, DesiredState::Absent).await {
            for node in nodes.iter().filter(|node| node.owner == ZnodeOwner::CurrentSession) {
                // Ignore a failed deletion: ZooKeeper deletes the znode anyway when the session
                // ends.
                let _ = client.delete(&self.path_of(&node.name), None).await;
            }
        }
    }

    fn path_of(&self, name: &NodeName) -> String {
        format!("{}/{}", self.url.path(), name.as_str())
    }

    fn mono_ns(&self) -> u64 {
        u64::try_from(self.started_at.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    async fn pause(&mut self) -> Result<(), HandleGone> {
        let pause = self.backoff.next_delay();
        tokio::select! {
            () = tokio::time::sleep(pause) => Ok(()),
            () = handle_dropped(&mut self.requests) => Err(HandleGone),
        }
    }

    fn report_error(&self, error: SessionError) {
        // If ZooKeeper only rejected a request, it is still reachable, so the last known list of
        // masters stays valid.
        let order = match &error {
            SessionError::Refused(_) => self.status.borrow().order.clone(),
            SessionError::Ended(_) | SessionError::Disconnected(_) => None,
        };
        self.publish(AnnouncerStatus { order, problem: Some(error.message().to_owned()) });
    }

    /// Publishes the status, and logs when a problem starts or ends.
    fn publish(&self, status: AnnouncerStatus) {
        self.status.send_if_modified(|current| {
            match (&current.problem, &status.problem) {
                (None, Some(problem)) => tracing::warn!(
                    zookeeper = %self.url, problem,
                    "could not announce the master in ZooKeeper; the master keeps running and will retry"
                ),
                (Some(_), None) => {
                    tracing::info!(
                        zookeeper = %self.url,
                        "the master is announced again in ZooKeeper"
                    );
                }
                _ => {}
            }
            std::mem::replace(current, status.clone()) != status
        });
    }
}

/// Reason why a step was not completed.
enum StepError {
    ZooKeeper(Error),
    HandleGone,
}

fn candidates(nodes: &[Node], addresses: Vec<Option<Address>>) -> Vec<Candidate> {
    let candidate = |(node, address): (&Node, _)| Candidate {
        address,
        is_ours: node.owner == ZnodeOwner::CurrentSession,
    };
    nodes.iter().zip(addresses).map(candidate).collect()
}

/// Waits until the [`Announcer`] is dropped. Watches a clone of `requests`, so that the caller
/// still sees new requests as unread.
async fn handle_dropped(requests: &mut watch::Receiver<Requests>) {
    let mut requests = requests.clone();
    while requests.changed().await.is_ok() {}
}

async fn sleep_until(until: Option<Instant>) {
    match until {
        Some(until) => tokio::time::sleep_until(until).await,
        None => std::future::pending().await,
    }
}
