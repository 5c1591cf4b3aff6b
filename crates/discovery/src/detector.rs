//! Leader detection: resolves a [`Locator`] to candidate masters and chooses which to try next.

use std::fs::File;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::io::{Read, read_to_string};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use mezzo_types::Pauses;
#[cfg(any(feature = "dns", feature = "zookeeper"))]
use tokio::sync::Mutex;

use crate::address::{Address, MASTER_PORT};
use crate::dialer::Dialer;
use crate::error::DetectError;
use crate::locator::{Locator, LocatorError};
use crate::search::{Search, SearchStep};
#[cfg(feature = "zookeeper")]
use crate::zookeeper::{MasterList, MasterListWatcher};
#[cfg(feature = "zookeeper")]
use crate::zookeeper_url::ZooKeeperUrl;

/// Maximum number of bytes read from an address file.
const MAX_FILE_BYTES: u64 = 64 << 10;

/// Timeout for ZooKeeper's first response.
#[cfg(feature = "zookeeper")]
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Time for which ZooKeeper must name a different leader before a connected client switches to that
/// leader. The old leader may be healthy and have lost only its znode, and the delay lets it
/// recreate the znode. The delay does not slow down a real failover, because the client's
/// connection to a dead leader breaks.
const LEADER_CHANGE_DELAY: Duration = Duration::from_secs(1);

/// Settings for finding masters.
#[derive(Debug, Clone)]
pub struct DetectorSettings {
    /// The port for addresses without a port.
    pub default_port: u16,
    /// Timeout of the ZooKeeper session. A client only watches znodes and creates none, so the
    /// expiry of its session does not affect the leader election.
    pub session_timeout: Duration,
    /// Name servers for SRV lookups. If empty, `/etc/resolv.conf` is used.
    pub name_servers: Vec<SocketAddr>,
    /// Returns whether a master that ZooKeeper lists at this IP address may be used without
    /// verifying it. The default returns true for every address. If the function returns false, the
    /// master is used only if the `zk://` URL has a password, and that password write-protects both
    /// the ZooKeeper path and the master's znode.
    pub accepts_unverified: fn(IpAddr) -> bool,
}

impl Default for DetectorSettings {
    fn default() -> Self {
        DetectorSettings {
            default_port: MASTER_PORT,
            session_timeout: Duration::from_secs(10),
            name_servers: Vec::new(),
            accepts_unverified: |_| true,
        }
    }
}

/// Finds the addresses of the masters that may be the leader. All clones share one ZooKeeper watch.
/// The watch starts with the first query, and ends when the last clone is dropped.
#[derive(Debug, Clone)]
pub struct Detector {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    locator: Locator,
    settings: DetectorSettings,
    #[cfg(feature = "dns")]
    resolver: crate::dns::Resolver,
    /// The watch on the most recently used ZooKeeper URL. An address file may name a different URL
    /// at any time.
    #[cfg(feature = "zookeeper")]
    zookeeper_watch: Mutex<Option<(ZooKeeperUrl, MasterListWatcher)>>,
    /// The result of the last successful DNS SRV lookup. It is the fallback if a later lookup
    /// fails, because the DNS server may be down at the same time as the leading master.
    #[cfg(feature = "dns")]
    last_srv: Mutex<Vec<Address>>,
}

impl Detector {
    /// Parses a [`Locator`] and uses the default settings.
    ///
    /// # Errors
    /// See [`Locator::parse`].
    pub fn parse(text: &str) -> Result<Self, LocatorError> {
        Self::with_settings(text, DetectorSettings::default())
    }

    /// Parses a [`Locator`] and uses the given settings.
    ///
    /// # Errors
    /// See [`Locator::parse`].
    pub fn with_settings(text: &str, settings: DetectorSettings) -> Result<Self, LocatorError> {
        let locator = Locator::parse(text, settings.default_port)?;
        Ok(Detector {
            inner: Arc::new(Inner {
                locator,
                #[cfg(feature = "dns")]
                resolver: crate::dns::Resolver::new(settings.name_servers.clone()),
                #[cfg(feature = "zookeeper")]
                zookeeper_watch: Mutex::new(None),
                #[cfg(feature = "dns")]
                last_srv: Mutex::new(Vec::new()),
                settings,
            }),
        })
    }

    /// Returns the source of master addresses.
    pub fn locator(&self) -> &Locator {
        &self.inner.locator
    }

    /// Returns whether the locator names only servers on loopback. Reads an address file, but does
    /// not wait for DNS or ZooKeeper.
    pub fn is_on_loopback(&self) -> bool {
        let Locator::File(path) = self.locator() else { return self.locator().is_on_loopback() };
        let text = File::open(path).and_then(|file| read_to_string(file.take(MAX_FILE_BYTES)));
        let locator = Locator::parse(&text.unwrap_or_default(), self.inner.settings.default_port);
        locator.is_ok_and(|locator| locator.is_on_loopback())
    }

    /// Returns at least one candidate, the most likely leader first. Each call reads files and
    /// resolves names again. While ZooKeeper is unreachable, its last result is used. Requires a
    /// tokio runtime. Cancel-safe.
    ///
    /// # Errors
    /// The file, DNS or ZooKeeper provides no address.
    pub async fn candidates(&self) -> Result<Vec<Address>, DetectError> {
        match &self.inner.locator {
            Locator::File(path) => match self.inner.read_locator_file(path).await? {
                Locator::File(_) => Err(DetectError::NestedFile { path: path.clone() }),
                locator => self.inner.resolve(&locator).await,
            },
            locator => self.inner.resolve(locator).await,
        }
    }

    /// Waits until ZooKeeper names a leader other than `known`, and returns it. Never returns for
    /// other locators. Requires a tokio runtime. Cancel-safe.
    pub async fn leader_other_than(&self, known: Option<&Address>) -> Address {
        #[cfg(feature = "zookeeper")]
        {
            if let Locator::ZooKeeper(url) = &self.inner.locator {
                return self.inner.master_lists(url).await.leader_other_than(known).await;
            }

            // An address file may contain a ZooKeeper URL. In that case the ZooKeeper watch exists
            // only after `candidates` has read the file for the first time.
            let zookeeper_watch = self.inner.zookeeper_watch.lock().await.clone();
            if let Some((_, mut master_lists)) = zookeeper_watch {
                return master_lists.leader_other_than(known).await;
            }
        }
        #[cfg(not(feature = "zookeeper"))]
        let _ = known;
        std::future::pending().await
    }

    /// Waits until ZooKeeper has named a leader other than `current` for one second, and returns
    /// that leader. Cancel-safe.
    ///
    /// Never returns `non_leader`, a master that has told this client that it is not the leader.
    /// ZooKeeper may still name that master if ZooKeeper's data is stale, or if the real leader
    /// cannot reach ZooKeeper.
    pub async fn wait_for_leader_change(
        &self,
        current: Option<&Address>,
        non_leader: Option<&Address>,
    ) -> Address {
        loop {
            let leader = self.leader_other_than(current).await;
            if non_leader == Some(&leader) {
                self.leader_other_than(non_leader).await;
                continue;
            }

            tokio::time::sleep(LEADER_CHANGE_DELAY).await;
            // Return `leader` if ZooKeeper still names it after the sleep. The zero timeout polls
            // once, so this checks only the current leader and does not wait for another change.
            let recheck = self.leader_other_than(current);
            if let Ok(latest) = tokio::time::timeout(Duration::ZERO, recheck).await
                && latest == leader
            {
                return leader;
            }
        }
    }

    /// Starts a search for the leader, with its own backoff.
    pub fn leader_search(&self, pauses: Pauses) -> LeaderSearch {
        LeaderSearch {
            detector: self.clone(),
            search: Search::new(pauses, random_seed()),
            likely_leader: None,
            current: None,
            non_leader: None,
        }
    }
}

impl Inner {
    async fn read_locator_file(&self, path: &Path) -> Result<Locator, DetectError> {
        let text = read_bounded(path)
            .await
            .map_err(|source| DetectError::File { path: path.to_owned(), source })?;
        Locator::parse(&text, self.settings.default_port)
            .map_err(|source| DetectError::FileContent { path: path.to_owned(), source })
    }

    async fn resolve(&self, locator: &Locator) -> Result<Vec<Address>, DetectError> {
        match locator {
            Locator::List(addresses) => Ok(addresses.clone()),
            Locator::Srv(name) => self.look_up(name).await,
            #[cfg(feature = "zookeeper")]
            Locator::ZooKeeper(url) => self.announced_masters(url).await,
            #[cfg(not(feature = "zookeeper"))]
            Locator::ZooKeeper(_) => Err(DetectError::NotBuilt { feature: "ZooKeeper" }),
            // The caller has already replaced a `file://` locator with the file's content. Another
            // `file://` locator here means that the file points to a second file.
            Locator::File(path) => Err(DetectError::NestedFile { path: path.clone() }),
        }
    }

    #[cfg(feature = "dns")]
    async fn look_up(&self, name: &str) -> Result<Vec<Address>, DetectError> {
        let mut last = self.last_srv.lock().await;
        match self.resolver.targets(name).await {
            Ok(targets) => {
                last.clone_from(&targets);
                Ok(targets)
            }
            Err(DetectError::Srv { .. }) if !last.is_empty() => Ok(last.clone()),
            Err(error) => Err(error),
        }
    }

    #[cfg(not(feature = "dns"))]
    async fn look_up(&self, _name: &str) -> Result<Vec<Address>, DetectError> {
        Err(DetectError::NotBuilt { feature: "support for DNS SRV records" })
    }

    #[cfg(feature = "zookeeper")]
    async fn announced_masters(&self, url: &ZooKeeperUrl) -> Result<Vec<Address>, DetectError> {
        let zookeeper_error = |problem: &str| DetectError::ZooKeeper {
            servers: url.servers_text(),
            problem: problem.to_owned(),
        };
        let mut master_lists = self.master_lists(url).await;
        let Ok(master_list) =
            tokio::time::timeout(FIRST_RESPONSE_TIMEOUT, master_lists.wait_for_first_read()).await
        else {
            return Err(zookeeper_error("no server answers"));
        };

        match master_list {
            MasterList { masters, .. } if !masters.is_empty() => Ok(masters),
            MasterList { problem: Some(problem), .. } => Err(zookeeper_error(&problem)),
            MasterList { has_unverified: true, .. } => {
                Err(DetectError::Unverified { url: url.to_string() })
            }
            _ => Err(DetectError::NoMasterAnnounced { url: url.to_string() }),
        }
    }

    #[cfg(feature = "zookeeper")]
    async fn master_lists(&self, url: &ZooKeeperUrl) -> MasterListWatcher {
        let mut zookeeper_watch = self.zookeeper_watch.lock().await;
        match &*zookeeper_watch {
            Some((watched_url, master_lists)) if watched_url == url => master_lists.clone(),
            _ => {
                let settings = self.settings.clone();
                let master_lists = MasterListWatcher::start(url.clone(), settings, random_seed());
                *zookeeper_watch = Some((url.clone(), master_lists.clone()));
                master_lists
            }
        }
    }
}

/// A client's search for the leader. Drives a [`Search`] with a clock and the detector's
/// candidates.
#[derive(Debug)]
pub struct LeaderSearch {
    detector: Detector,
    search: Search,
    /// The first address in the last fetched list of candidate masters, which was the most likely
    /// leader at that time. If ZooKeeper names a different leader, the client stops its backoff
    /// wait and retries.
    likely_leader: Option<Address>,
    /// The master that the client most recently tried to connect to.
    current: Option<Address>,
    /// The last candidate that denied being the leader. The client does not switch to this master
    /// even if ZooKeeper names it as the leader.
    non_leader: Option<Address>,
}

impl LeaderSearch {
    /// Returns the next master to try. Once every candidate master has been tried, waits for a
    /// backoff delay and starts over. The wait ends early if ZooKeeper names a new leader.
    /// Cancel-safe: cancelling only changes the length of that wait.
    ///
    /// # Errors
    /// The masters' addresses could not be looked up. Call again to retry with backoff.
    pub async fn next(&mut self) -> Result<Address, DetectError> {
        loop {
            match self.search.step() {
                SearchStep::Try(address) => {
                    self.current = Some(address.clone());
                    return Ok(address);
                }
                SearchStep::FetchCandidates { after } => self.begin_round(after).await?,
            }
        }
    }

    /// Like [`next`](Self::next), but also connects to the master. See [`Dialer::next`].
    ///
    /// # Errors
    /// The masters' addresses could not be looked up. Call again to retry with backoff.
    pub async fn dial<C, E>(
        &mut self,
        dialer: &mut Dialer<'_, C, E>,
    ) -> Result<(Address, Result<C, E>), DetectError> {
        loop {
            if let Some((address, outcome)) = dialer.next(&mut self.search).await {
                self.current = Some(address.clone());
                return Ok((address, outcome));
            }
            let pause = self.search.next_pause();
            self.begin_round(pause).await?;
        }
    }

    async fn begin_round(&mut self, pause: Duration) -> Result<(), DetectError> {
        if !pause.is_zero() {
            let leader_changed = tokio::select! {
                () = tokio::time::sleep(pause) => false,
                _ = self.detector.leader_other_than(self.likely_leader.as_ref()) => true,
            };
            if leader_changed {
                self.search.candidates_changed();
            }
        }

        let candidates = self.detector.candidates().await?;
        self.likely_leader = candidates.first().cloned();
        self.search.begin_round(candidates);
        Ok(())
    }

    /// Records that the most recently tried master has accepted the client, and is therefore the
    /// leader.
    pub fn established(&mut self) {
        self.search.established();
    }

    /// Records that the most recently tried master is not the leader. `leader` is the `host:port`
    /// to which that master redirected the client, if any.
    pub fn refused(&mut self, leader: Option<&str>) {
        self.non_leader.clone_from(&self.current);
        self.search.refused(leader.and_then(|text| Address::parse(text, MASTER_PORT).ok()));
    }

    /// Records that the leader disconnected or stepped down. If the connection had been healthy
    /// (`was_healthy`), the next attempt starts at once. Otherwise the backoff applies, so that a
    /// server that accepts clients and drops them immediately cannot cause a busy loop.
    pub fn lost(&mut self, was_healthy: bool) {
        self.search.lost(was_healthy);
    }

    /// Waits until ZooKeeper names a leader other than the master that the client is connected to,
    /// and returns the new leader. See [`Detector::wait_for_leader_change`]. The caller should then
    /// close its connection, call [`lost`](Self::lost), and pass the returned leader to
    /// [`refused`](Self::refused), so that this leader is tried next. Cancel-safe.
    pub async fn wait_for_leader_change(&self) -> Address {
        self.detector.wait_for_leader_change(self.current.as_ref(), self.non_leader.as_ref()).await
    }
}

async fn read_bounded(path: &Path) -> std::io::Result<String> {
    use tokio::io::AsyncReadExt;
    let mut text = String::new();
    tokio::fs::File::open(path).await?.take(MAX_FILE_BYTES).read_to_string(&mut text).await?;
    Ok(text)
}

/// Returns a seed that is good enough for jitter: the standard library seeds each `RandomState`
/// differently.
pub fn random_seed() -> [u64; 2] {
    [(); 2].map(|()| RandomState::new().build_hasher().finish())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn is_on_loopback_only_if_all_servers_are() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let url = format!("file://{}", file.path().display());
        for (text, expected) in [
            ("127.0.0.1,localhost:1,[::1]:2", true),
            ("zk://127.0.0.1/mezzo", true),
            ("127.0.0.1,10.0.0.1", false),
            ("m1.example.org", false),
        ] {
            std::fs::write(&file, text).unwrap();
            assert_eq!(Detector::parse(text).unwrap().is_on_loopback(), expected, "{text}");
            assert_eq!(Detector::parse(&url).unwrap().is_on_loopback(), expected, "{text}");
        }
    }

    async fn candidates(text: &str) -> Result<Vec<String>, DetectError> {
        let detector = Detector::parse(text).expect(text);
        let found = detector.candidates().await?;
        Ok(found.iter().map(Address::to_string).collect())
    }

    #[tokio::test]
    async fn rereads_address_file_for_each_query() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), "a:1\n").expect("written");
        let text = format!("file://{}", file.path().display());
        let detector = Detector::parse(&text).expect("a file");
        let query = async || {
            detector
                .candidates()
                .await
                .map(|found| Vec::from_iter(found.iter().map(Address::to_string)))
        };
        assert_eq!(query().await.expect("a list"), ["a:1"]);

        std::fs::write(file.path(), "b:2,c:3\n").expect("written");
        assert_eq!(query().await.expect("a list"), ["b:2", "c:3"]);

        std::fs::write(file.path(), "file:///x").expect("written");
        assert!(matches!(query().await, Err(DetectError::NestedFile { .. })));
        std::fs::write(file.path(), "zk://a").expect("written");
        assert!(matches!(query().await, Err(DetectError::FileContent { .. })));

        drop(file);
        let error = query().await.expect_err("a missing file should be an error");
        assert!(matches!(error, DetectError::File { .. }) && !error.is_temporary(), "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn search_cycles_through_candidates_and_follows_hints() {
        let detector = Detector::parse("a:1,b:2").expect("a list");
        let pauses = Pauses { first: Duration::from_millis(4), longest: Duration::from_secs(1) };
        let mut leader_search = detector.leader_search(pauses);
        let began = tokio::time::Instant::now();

        assert_eq!(leader_search.next().await.expect("one").as_str(), "a:1");
        leader_search.refused(Some("c:3"));
        assert_eq!(leader_search.next().await.expect("one").as_str(), "c:3");
        leader_search.refused(Some("not an address"));
        assert_eq!(leader_search.next().await.expect("one").as_str(), "b:2");
        assert_eq!(
            began.elapsed(),
            Duration::ZERO,
            "attempts within a round should not be delayed"
        );

        leader_search.refused(None);
        assert_eq!(leader_search.next().await.expect("one").as_str(), "a:1");
        assert!((2..=5).contains(&began.elapsed().as_millis()), "{:?}", began.elapsed());

        leader_search.established();
        leader_search.lost(true);
        assert_eq!(
            leader_search.next().await.expect("one").as_str(),
            "b:2",
            "the other masters should be tried first"
        );
    }

    #[cfg(not(feature = "zookeeper"))]
    #[tokio::test]
    async fn reports_missing_zookeeper_feature() {
        let error = candidates("zk://a/m")
            .await
            .expect_err("a zk:// URL should need the ZooKeeper feature");
        assert!(error.to_string().contains("without ZooKeeper"), "{error}");
    }

    #[cfg(feature = "zookeeper")]
    #[tokio::test]
    async fn error_names_unreachable_ensemble() {
        // Simulate an unreachable ZooKeeper server with a socket that is bound but does not listen.
        // Connections are refused, and no other process can take the port.
        let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
        socket.bind(([127, 0, 0, 1], 0).into()).expect("bound");
        let address = socket.local_addr().expect("an address");

        let error = candidates(&format!("zk://u:hunter2@{address}/m"))
            .await
            .expect_err("no server should be listening");
        let text = error.to_string();
        assert!(
            text.contains(&address.to_string()) && text.contains("no server answers"),
            "{text}"
        );
        assert!(error.is_temporary() && !text.contains("hunter2"), "{text}");
    }
}
