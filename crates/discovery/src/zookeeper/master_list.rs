//! A client's view of the masters that announced themselves.

use std::net::SocketAddr;

use mezzo_types::Backoff;
use tokio::sync::watch;
use zookeeper_client::{Client, Error, Stat};

use super::protection;
use super::session::{self, SessionError};
use crate::address::Address;
use crate::announcement::{self, NodeName};
use crate::detector::DetectorSettings;
use crate::zookeeper_url::ZooKeeperUrl;

/// Maximum number of masters in the list; further znodes are ignored. No cluster has this many
/// masters.
const MAX_NODES: usize = 16;

/// The latest known list of masters.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct MasterList {
    /// The last non-empty list of masters, leader first. It is kept when all znodes disappear,
    /// because after a long ZooKeeper outage the znodes expire although the masters still run.
    pub masters: Vec<Address>,
    /// True if `masters` comes from the latest read of the znodes. False if that read found no
    /// master, so that `masters` still holds an older list.
    pub is_current: bool,
    /// True once the znodes have been read.
    pub has_read: bool,
    /// True if the latest read of the znodes ignored a master that could not be verified.
    pub has_unverified: bool,
    /// The error that currently prevents reading the znodes.
    pub problem: Option<String>,
}

/// Handle of a task that watches the znodes until all clones are dropped.
#[derive(Debug, Clone)]
pub(crate) struct MasterListWatcher(watch::Receiver<MasterList>);

impl MasterListWatcher {
    /// Spawns a task that watches the masters' znodes under `url`. `seed` seeds the jitter of the
    /// reconnect backoff.
    pub fn start(url: ZooKeeperUrl, settings: DetectorSettings, seed: [u64; 2]) -> Self {
        let (sender, receiver) = watch::channel(MasterList::default());
        let watcher = Watcher { url, settings, sender };
        tokio::spawn(watcher.run(Backoff::new(session::PAUSES, seed)));
        MasterListWatcher(receiver)
    }

    /// Waits until the first attempt to read the masters' znodes has succeeded or failed, and
    /// returns the latest list of masters. Cancel-safe.
    pub async fn wait_for_first_read(&mut self) -> MasterList {
        let is_known =
            |master_list: &MasterList| master_list.has_read || master_list.problem.is_some();
        self.wait_for(is_known).await
    }

    /// Waits for a leader other than `known`, and returns it. Cancel-safe.
    pub async fn leader_other_than(&mut self, known: Option<&Address>) -> Address {
        loop {
            let is_other = |master_list: &MasterList| {
                let leader = master_list.masters.first();
                master_list.is_current && leader.is_some() && leader != known
            };
            if let Some(leader) = self.wait_for(is_other).await.masters.into_iter().next() {
                return leader;
            }
        }
    }

    async fn wait_for(&mut self, predicate: impl Fn(&MasterList) -> bool) -> MasterList {
        let result = self
            .0
            .wait_for(|master_list| predicate(master_list))
            .await
            .ok()
            .map(|current| current.clone());
        match result {
            Some(master_list) => master_list,
            // The watching task has stopped. This should not happen, because that task runs until
            // all receivers are dropped.
            None => std::future::pending().await,
        }
    }
}

struct Watcher {
    url: ZooKeeperUrl,
    settings: DetectorSettings,
    sender: watch::Sender<MasterList>,
}

impl Watcher {
    async fn run(self, mut backoff: Backoff) {
        let closed = async |sender: &watch::Sender<MasterList>| sender.closed().await;
        loop {
            let problem = tokio::select! {
                // Both arms are cancel-safe. The session is cancelled only when all receivers of
                // the list are gone, and then this task ends.
                () = closed(&self.sender) => return,
                problem = self.session(&mut backoff) => problem,
            };
            self.report_problem(problem);

            tokio::select! {
                () = closed(&self.sender) => return,
                () = tokio::time::sleep(backoff.next_delay()) => {}
            }
        }
    }

    /// Runs one session and returns the reason why it ended.
    async fn session(&self, backoff: &mut Backoff) -> String {
        let client = match session::open(&self.url, self.settings.session_timeout).await {
            Ok(client) => client,
            Err(error) => return SessionError::classify(&error, &self.url).message().to_owned(),
        };

        loop {
            match self.read_and_watch(&client).await {
                Ok(()) => backoff.reset(),
                Err(error) => match SessionError::classify(&error, &self.url) {
                    SessionError::Ended(message) => return message,
                    SessionError::Disconnected(message) => {
                        self.report_problem(message);
                        session::reconnected_or_ended(&client).await;
                        tokio::time::sleep(backoff.next_delay()).await;
                    }
                    SessionError::Refused(message) => {
                        self.report_problem(message);
                        tokio::time::sleep(backoff.next_delay()).await;
                    }
                },
            }
        }
    }

    /// Reads the znodes and waits until they change.
    async fn read_and_watch(&self, client: &Client) -> Result<(), Error> {
        let (names, changed) = match client.list_and_watch_children(self.url.path()).await {
            Ok(found) => found,
            Err(Error::NoNode) => {
                // The parent znode is missing, so wait until a master creates it.
                let (stat, appeared) = client.check_and_watch_stat(self.url.path()).await?;
                if stat.is_none() {
                    self.publish_masters(Vec::new(), None);
                    appeared.changed().await;
                }
                return Ok(());
            }
            Err(error) => return Err(error),
        };

        let mut masters = Vec::new();
        let mut unverified = None;
        for node in NodeName::parse_sorted(&names) {
            if masters.len() == MAX_NODES {
                break;
            }

            let path = format!("{}/{}", self.url.path(), node.as_str());
            let znode = session::read_ephemeral(client, &path).await?;
            let announced = znode.and_then(|(content, stat)| {
                Some((announcement::address(&node.decode_content(&content)?)?, stat))
            });
            let Some((address, stat)) = announced else {
                tracing::debug!(path, "ignoring a znode that announces no master");
                continue;
            };

            if self.accepts(client, &address, &path, &stat).await? {
                masters.push(address);
            } else if unverified.is_none() {
                unverified = Some(address);
            }
        }

        self.publish_masters(masters, unverified);
        changed.changed().await;
        Ok(())
    }

    /// Returns whether the client may connect to the master at `address`. `path` and `stat` are the
    /// path and the metadata of the master's znode.
    async fn accepts(
        &self,
        client: &Client,
        address: &Address,
        path: &str,
        stat: &Stat,
    ) -> Result<bool, Error> {
        let socket = address.as_str().parse::<SocketAddr>();
        if socket.is_ok_and(|socket| (self.settings.accepts_unverified)(socket.ip())) {
            return Ok(true);
        }
        protection::verify(client, &self.url, path, stat).await
    }

    /// Publishes the list of masters. `unverified` is the first master that was left out for lack
    /// of verification.
    fn publish_masters(&self, masters: Vec<Address>, unverified: Option<Address>) {
        self.sender.send_if_modified(|master_list| {
            let mut updated = MasterList {
                is_current: !masters.is_empty(),
                has_read: true,
                has_unverified: unverified.is_some(),
                problem: None,
                masters,
            };
            if updated.masters.is_empty() {
                updated.masters.clone_from(&master_list.masters);
            }

            if let Some(master) = &unverified
                && !master_list.has_unverified
            {
                tracing::error!(
                    zookeeper = %self.url, %master,
                    "ignoring a master in ZooKeeper that may be an impostor; do one of the \
                     following: (1) use TLS certificates; (2) list the masters' addresses in \
                     --master; (3) add the user:password from the masters' --zk flag to the URL in \
                     --master, and give only that user write access to the ZooKeeper path; (4) pass \
                     --insecure if all clients of ZooKeeper are trusted"
                );
            }
            if master_list.problem.is_some() {
                tracing::info!(zookeeper = %self.url, "ZooKeeper is available again");
            }

            std::mem::replace(master_list, updated.clone()) != updated
        });
    }

    fn report_problem(&self, problem: String) {
        self.sender.send_if_modified(|master_list| {
            if master_list.problem.is_none() {
                tracing::warn!(
                    zookeeper = %self.url, problem,
                    "could not get the leader from ZooKeeper; using the last known leader meanwhile"
                );
            }
            let previous = master_list.problem.replace(problem.clone());
            previous.as_ref() != Some(&problem)
        });
    }
}
