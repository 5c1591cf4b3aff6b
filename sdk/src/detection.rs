//! Finds the masters or agents to connect to, from an address string in the syntax of the
//! `--master` flag.

use std::sync::Arc;
use std::time::Duration;

use mezzo_access::Identity;
use mezzo_discovery as election;
use mezzo_discovery::{
    Address, DetectError, DetectorSettings, Dialer, Locator, LocatorError, Search, Term,
    successor_in,
};

use crate::endpoint::Target;
use crate::error::{ConnectError, ServerKind, UnreachableAddresses};
use crate::http_api::{Encoding, Peer};
use crate::leader_memory::LeaderMemory;

/// Delay before the long poll for the next leader opens. It spares short-lived clients the
/// connections, and is shorter than an election.
const POLL_DELAY: Duration = Duration::from_millis(500);

/// Resolves an address to a list of candidate servers.
#[derive(Debug, Clone)]
pub(crate) struct Detector {
    server: ServerKind,
    inner: election::Detector,
    identity: Identity,
    memory: Option<Arc<dyn LeaderMemory>>,
}

impl Detector {
    /// Parses `host:port`, `host:port,host:port,…`, `file:///path`, `srv://name` or, for masters
    /// only, `zk://…/path`.
    pub(crate) fn parse(server: ServerKind, text: &str) -> Result<Self, ConnectError> {
        let default_port = match server {
            ServerKind::Master => election::MASTER_PORT,
            ServerKind::Agent => 5051,
            ServerKind::Scheduler => 8080,
            ServerKind::ServiceScheduler => 8090,
        };
        let settings = DetectorSettings { default_port, ..DetectorSettings::default() };
        let inner = election::Detector::with_settings(text, settings)
            .map_err(|error| address_error(server, error))?;

        if let (ServerKind::Agent, Locator::ZooKeeper(url)) = (server, inner.locator()) {
            let problem = "zk:// works only for masters, not for agents";
            return Err(ConnectError::Address {
                server,
                address: url.to_string(),
                problem: problem.to_owned(),
            });
        }
        Ok(Detector { server, inner, identity: Identity::default(), memory: None })
    }

    /// Sets the identity that the client presents to servers.
    pub(crate) fn with_identity(self, identity: Identity) -> Self {
        Detector { identity, ..self }
    }

    pub(crate) fn with_memory(self, memory: Arc<dyn LeaderMemory>) -> Self {
        // ZooKeeper lists the current leader first.
        let is_useful = !matches!(self.inner.locator(), Locator::ZooKeeper(_));
        Detector { memory: is_useful.then_some(memory), ..self }
    }

    /// Returns the servers to try, with the most likely leader first. The list is never empty.
    pub(crate) async fn candidates(&self) -> Result<Vec<Address>, ConnectError> {
        let candidates = self.inner.candidates().await;
        let mut candidates = candidates.map_err(|error| self.detection_error(error))?;
        if let Some(memory) = &self.memory {
            let leaders = memory.recall();
            let age =
                |master: &Address| leaders.iter().position(|leader| leader == master.as_str());
            candidates.sort_by_key(|master| age(master).unwrap_or(usize::MAX));
        }
        Ok(candidates)
    }

    /// Makes `leader` the first candidate of later clients with the same memory.
    pub(crate) async fn remember(&self, leader: &str) {
        let Some(memory) = &self.memory else { return };
        let candidates = self.candidates().await.unwrap_or_default();
        if candidates.iter().skip(1).any(|master| master.as_str() == leader) {
            memory.remember(leader);
        }
    }

    /// Waits until another master proves that the `term` of `leader` has ended, and returns the new
    /// leader. Cancel-safe.
    pub(crate) async fn wait_for_successor(&self, leader: &str, term: &Term) -> Address {
        tokio::time::sleep(POLL_DELAY).await;
        let poll = |master: Address| async move {
            let peer = Peer { target: self.target(&master), encoding: Encoding::Protobuf };
            let mut sender = peer.dial().await.ok()?;
            successor_in(&sender.send_request(peer.get_request(term.poll_uri())).await.ok()?)
        };
        self.inner.wait_for_successor(leader, poll).await
    }

    /// Waits until ZooKeeper announces a leader other than `known`. Never completes without
    /// ZooKeeper. Cancel-safe.
    pub(crate) async fn leader_changed(&self, known: Option<&Address>) {
        self.inner.leader_other_than(known).await;
    }

    /// Waits until ZooKeeper has named a leader other than `known` for one second, and returns that
    /// leader. Ignores `rejected`, a master that has already answered "not the leader" to this
    /// client. Cancel-safe.
    pub(crate) async fn wait_for_new_leader(
        &self,
        known: Option<&Address>,
        rejected: Option<&Address>,
    ) -> Address {
        self.inner.wait_for_leader_change(known, rejected).await
    }

    pub(crate) fn target(&self, address: &Address) -> Target {
        let identity = self.identity.clone();
        Target { server: self.server, address: address.to_string(), identity }
    }

    /// Connects to the first candidate that answers.
    ///
    /// # Errors
    /// Returns the error of the last candidate. An `Unreachable` error names every unreachable
    /// candidate.
    pub(crate) async fn connect_first<T, C: Future<Output = Result<T, ConnectError>> + Send>(
        &self,
        connect: impl Fn(Target) -> C + Send,
    ) -> Result<T, ConnectError> {
        let mut last_error = None;
        let mut unreachable = UnreachableAddresses::default();
        let mut search = Search::single_round(self.candidates().await?);
        let mut dialer = Dialer::new(move |address| connect(self.target(&address)));
        while let Some((_, outcome)) = dialer.next(&mut search).await {
            match outcome {
                Ok(connected) => return Ok(connected),
                Err(error) => last_error = Some(unreachable.merge(error)),
            }
        }
        Err(last_error.unwrap_or(no_address(self.server)))
    }

    fn detection_error(&self, error: DetectError) -> ConnectError {
        let server = self.server;
        match error {
            DetectError::File { path, source } => ConnectError::File { server, path, source },
            DetectError::FileContent { source, .. } => address_error(server, source),
            error => ConnectError::Undetected {
                server,
                is_temporary: error.is_temporary(),
                source: Box::new(error),
            },
        }
    }
}

/// Returns the error to report if there was no server to try. This is only a fallback, because a
/// parsed address always yields at least one server.
pub(crate) fn no_address(server: ServerKind) -> ConnectError {
    ConnectError::Address { server, address: String::new(), problem: "it is empty".to_owned() }
}

fn address_error(server: ServerKind, error: LocatorError) -> ConnectError {
    let (address, problem) = match error {
        LocatorError::Address { text, source } => (text, source.to_string()),
        LocatorError::TooMany => ("…,…".to_owned(), "there are more than 64 addresses".to_owned()),
        // Omit the rest of the URL, which may contain a password.
        LocatorError::ZooKeeper { source } => ("zk://…".to_owned(), source.to_string()),
        LocatorError::RelativePath => (
            "file://…".to_owned(),
            "the path after file:// must be absolute, as in file:///etc/mezzo/master".to_owned(),
        ),
        LocatorError::Srv { text } => (
            text,
            "expected a DNS name after srv://, as in srv://_mezzo._tcp.example.org".to_owned(),
        ),
    };
    ConnectError::Address { server, address, problem }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_refused(server: ServerKind, text: &str, part: &str) {
        let message = Detector::parse(server, text).expect_err(text).to_string();
        assert!(message.contains(part), "{text}: {message}");
    }

    #[tokio::test]
    async fn default_port_depends_on_server_kind() {
        for (server, expected) in [(ServerKind::Master, "a:5050"), (ServerKind::Agent, "a:5051")] {
            let detector = Detector::parse(server, "a").expect("an address");
            let found = detector.candidates().await.expect("a list");
            assert_eq!(detector.target(&found[0]).address, expected);
        }
    }

    impl LeaderMemory for parking_lot::Mutex<Vec<String>> {
        fn recall(&self) -> Vec<String> {
            self.lock().clone()
        }

        fn remember(&self, leader: &str) {
            self.lock().insert(0, leader.to_owned());
        }
    }

    #[tokio::test]
    async fn memory_reorders_the_masters_but_adds_no_master() {
        let memory = Arc::new(parking_lot::Mutex::new(vec!["stranger:1".to_owned()]));
        let detector = Detector::parse(ServerKind::Master, "a:1,b:1,c:1").unwrap();
        let detector = detector.with_memory(memory.clone());
        for leader in ["a:1", "c:1", "c:1", "unlisted:1"] {
            detector.remember(leader).await;
        }
        assert_eq!(memory.recall(), ["c:1", "stranger:1"]);
        let candidates = detector.candidates().await.unwrap();
        assert_eq!(Vec::from_iter(candidates.iter().map(Address::host)), ["c", "a", "b"]);
    }

    #[test]
    fn parse_errors_give_reason_and_omit_password() {
        assert_refused(ServerKind::Master, "a:1,,b", "it is empty");
        assert_refused(ServerKind::Master, &vec!["a"; 65].join(","), "more than 64");
        assert_refused(ServerKind::Master, "file://relative", "must be absolute");
        assert_refused(ServerKind::Master, "zk://me:pw@a", "the path is missing");
        assert_refused(ServerKind::Agent, "zk://me:hunter2@a/m", "only for masters");
        let error =
            Detector::parse(ServerKind::Agent, "zk://me:hunter2@a/m").expect_err("no agents");
        assert!(!format!("{error} {error:?}").contains("hunter2"));
    }

    #[tokio::test]
    async fn reports_missing_or_invalid_address_file() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("master");
        let text = format!("file://{}", path.display());
        let detector = Detector::parse(ServerKind::Master, &text).expect("a form");
        let error = detector.candidates().await.expect_err("no file");
        assert!(matches!(error, ConnectError::File { .. }), "{error}");
        std::fs::write(&path, "zk://a").expect("written");
        let error = detector.candidates().await.expect_err("no address");
        assert!(error.to_string().contains("the path is missing"), "{error}");
    }

    #[cfg(not(feature = "zookeeper"))]
    #[tokio::test]
    async fn zookeeper_address_fails_without_feature() {
        let detector = Detector::parse(ServerKind::Master, "zk://a/m").expect("a form");
        let error = detector.candidates().await.expect_err("not built");
        assert!(!error.is_temporary(), "{error}");
    }
}
