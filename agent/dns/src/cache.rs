//! Fetches names from the master on demand, and keeps the answers for times when no master leads.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use mezzo_proto::internal::v1::{Instance, LookupRequest, LookupResponse};
use moka::policy::EvictionPolicy;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::{Instant, timeout, timeout_at};

/// Time after a lookup during which the master is not asked for the same name again.
const FRESH: Duration = Duration::from_secs(1);
/// Time after which a lookup is abandoned. Clients wait five seconds by default.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(4);
/// Time from the start of a lookup after which clients get the previous answer instead (RFC 8767).
const STALE_AFTER: Duration = Duration::from_millis(250);
/// Maximum number of concurrent lookups. They share the agent's connection to the master with its
/// status updates.
const LOOKUPS_MAX: usize = 16;
/// Maximum memory of the answers; enough for 10,000 names with three instances each. Beyond it, the
/// least recently used names are forgotten.
const ANSWER_BYTES_MAX: u64 = 32 << 20;
/// Estimated memory of an answer without its instances.
const ANSWER_OVERHEAD_BYTES: usize = 512;
/// Maximum number of remembered lookups.
const RECENT_MAX: u64 = 4096;

/// The source of names: the leading master.
pub trait Directory: Debug + Send + Sync {
    /// Sets `request.agent_id`, and looks the name up. Returns `None` if no leading master answers.
    fn lookup(&self, request: LookupRequest) -> BoxFuture<'_, Option<LookupResponse>>;

    /// Waits until the agent is registered with a master.
    fn connected(&self) -> BoxFuture<'_, ()>;

    /// Returns whether the agent is registered with a master.
    fn is_connected(&self) -> bool;
}

/// A name that the master can look up.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Key {
    /// The labels of `NAME.FRAMEWORK.mesos`.
    Mesos { framework: String, name: String },
    /// A full name on the cluster network.
    Cluster(String),
}

impl Key {
    /// Returns a cluster name without its first label.
    fn cluster_domain(&self) -> Option<&str> {
        let Key::Cluster(name) = self else { return None };
        Some(name.split_once('.')?.1)
    }

    fn request(&self) -> LookupRequest {
        match self.clone() {
            Key::Mesos { framework, name } => {
                LookupRequest { framework, name, ..Default::default() }
            }
            Key::Cluster(cluster_name) => LookupRequest { cluster_name, ..Default::default() },
        }
    }
}

/// A running or finished lookup, which all queries for its name share.
#[derive(Debug, Clone)]
struct Lookup {
    started: Instant,
    /// Becomes true if the name certainly has no instances. Closes when the lookup ends.
    is_absent: watch::Receiver<bool>,
}

#[derive(Debug)]
pub(crate) struct Cache {
    directory: Arc<dyn Directory>,
    /// The last answer for each name that has instances. Queries for random names cannot displace
    /// these answers.
    answers: moka::sync::Cache<Key, Arc<[Instance]>>,
    recent: moka::sync::Cache<Key, Lookup>,
    lookups: Semaphore,
    /// Signals changes of `answers`.
    pub(crate) changed: Notify,
}

impl Cache {
    pub(crate) fn new(directory: Arc<dyn Directory>) -> Arc<Self> {
        let weigh = |_: &Key, instances: &Arc<[Instance]>| {
            let bytes = instances.iter().map(mezzo_proto::memory_of).sum::<usize>();
            (ANSWER_OVERHEAD_BYTES + bytes).try_into().unwrap_or(u32::MAX)
        };

        // The default policy may reject a new entry before the waiting queries have read it.
        let answers = moka::sync::Cache::builder().eviction_policy(EvictionPolicy::lru());
        let recent = moka::sync::Cache::builder().eviction_policy(EvictionPolicy::lru());
        Arc::new(Self {
            directory,
            answers: answers.weigher(weigh).max_capacity(ANSWER_BYTES_MAX).build(),
            recent: recent.max_capacity(RECENT_MAX).build(),
            lookups: Semaphore::new(LOOKUPS_MAX),
            changed: Notify::new(),
        })
    }

    pub(crate) fn has_master(&self) -> bool {
        self.directory.is_connected()
    }

    pub(crate) fn contains(&self, key: &Key) -> bool {
        self.answers.contains_key(key)
    }

    pub(crate) fn export(&self) -> impl Iterator<Item = LookupRequest> {
        self.answers
            .iter()
            .map(|(key, instances)| LookupRequest { cached: instances.to_vec(), ..key.request() })
    }

    pub(crate) fn import(&self, request: LookupRequest) {
        let LookupRequest { framework, name, cluster_name, cached, .. } = request;
        let key = if cluster_name.is_empty() {
            Key::Mesos { framework, name }
        } else {
            Key::Cluster(cluster_name)
        };
        self.answers.insert(key, cached.into());
    }

    /// Returns a name's instances, or `None` if they are unknown. Asks the master only if
    /// `may_look_up` agrees.
    pub(crate) async fn get(
        self: &Arc<Self>,
        key: &Key,
        may_look_up: impl FnOnce() -> bool,
    ) -> Option<Arc<[Instance]>> {
        let mut lookup = match self.recent.get(key).filter(|lookup| !lookup.is_outdated()) {
            Some(lookup) => lookup,
            None if may_look_up() => {
                let entry = self.recent.entry(key.clone());
                entry
                    .or_insert_with_if(|| self.start(key.clone()), Lookup::is_outdated)
                    .into_value()
            }
            None => return self.answers.get(key),
        };

        let patience = if self.contains(key) { STALE_AFTER } else { LOOKUP_TIMEOUT };
        timeout_at(lookup.started + patience, lookup.is_absent.changed()).await.ok();
        self.answers.get(key).or_else(|| lookup.is_absent.borrow().then(Arc::default))
    }

    /// Asks the master, and neither reads nor changes the cache.
    pub(crate) async fn get_uncached(&self, key: &Key) -> Option<LookupResponse> {
        timeout(LOOKUP_TIMEOUT, self.fetch(key)).await.ok()?
    }

    /// Drops the answers and the recent lookups of the cluster names directly below `domain`.
    pub(crate) fn forget_below(&self, domain: &str) {
        let answered = self.answers.iter().map(|(key, _)| key);
        let keys = answered.chain(self.recent.iter().map(|(key, _)| key));
        for key in Vec::from_iter(keys.filter(|key| key.cluster_domain() == Some(domain))) {
            self.answers.invalidate(&*key);
            self.recent.invalidate(&*key);
        }
        self.changed.notify_one();
    }

    fn start(self: &Arc<Self>, key: Key) -> Lookup {
        let cache = Arc::clone(self);
        let (absence, is_absent) = watch::channel(false);
        tokio::spawn(async move {
            let Ok(Some(response)) = timeout(LOOKUP_TIMEOUT, cache.fetch(&key)).await else {
                return;
            };

            let has_changed = *cache.answers.get(&key).unwrap_or_default() != *response.instances;
            if response.instances.is_empty() {
                cache.answers.invalidate(&key);
                absence.send_replace(!response.incomplete);
            } else {
                cache.answers.insert(key, response.instances.into());
            }
            if has_changed {
                cache.changed.notify_one();
            }
        });
        Lookup { started: Instant::now(), is_absent }
    }

    async fn fetch(&self, key: &Key) -> Option<LookupResponse> {
        // After SERVFAIL, glibc asks the host's resolver, which denies that the name exists. A late
        // answer is better.
        if !self.contains(key) {
            self.directory.connected().await;
        }

        let _permit = self.lookups.acquire().await.ok()?;
        let request = key.request();
        let response = self.directory.lookup(request.clone()).await?;

        // A new leader may lack some of the cached instances. Let it decide which of them to keep.
        if let Some(cached) = self.answers.get(key)
            && response.incomplete
        {
            return self
                .directory
                .lookup(LookupRequest { cached: cached.to_vec(), ..request })
                .await;
        }
        Some(response)
    }
}

impl Lookup {
    fn is_outdated(&self) -> bool {
        let has_ended = self.is_absent.has_changed().is_err();
        has_ended && self.started.elapsed() >= FRESH
    }
}
