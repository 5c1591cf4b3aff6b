//! Keeps the results of open queries up to date.
//!
//! A *feed* is a task that computes one query for one viewer, and holds only the newest result.
//! Tabs with the same query share the feed, which ends when its last tab leaves.

use std::collections::HashMap;
use std::fmt;
use std::num::NonZeroU64;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, StreamExt};
use http::Extensions;
use mezzo_access::{Caller, Principal};
use mezzo_http_server::{HeavyWork, MemoryGuard, ResponseMemory, for_same_connection};
use mezzo_limits::{Rate, TokenBucket};
use mezzo_permits::Permits;
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::{JoinError, spawn_blocking};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::content::Content;
use crate::message::{Failure, Replies};
use crate::query::{Query, Subject};
use crate::reader::Reader;
use crate::source::Source;
use crate::viewer::Viewer;

/// A feed pauses this many times as long as it computed, so that an expensive feed leaves time for
/// cheap feeds.
const PAUSE_FACTOR: u32 = 100;
/// The shortest pause allows four updates a second.
const PAUSE_MIN: Duration = Duration::from_millis(250);
/// The longest pause, and the interval for [sampled](Query::is_sampled) queries.
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// Microseconds that the updates of all feeds may take: 4 % of a CPU. Beyond that, updates become
/// less frequent.
const UPDATE_RATE: Rate =
    Rate { per_second: NonZeroU64::new(40_000).expect("not zero"), burst: 250_000 };
/// Memory that is counted for each row until the size of the first result is known.
const ROW_BYTES: usize = 1024;

/// A user waits for a feed's first result, so it is exempt from [`UPDATE_RATE`].
static FIRST_RESULTS: HeavyWork = HeavyWork::new();

type Key = Arc<(Viewer, Query)>;

/// The open feeds of one term as the leader.
pub struct Feeds {
    source: Arc<Source>,
    by_key: Mutex<HashMap<Key, Weak<Feed>>>,
    /// Lets one feed of each principal wait for `update_time`, so that principals take turns.
    turns: Permits<Option<Principal>>,
    update_time: tokio::sync::Mutex<TokenBucket>,
    created: Instant,
}

struct Feed {
    feeds: Arc<Feeds>,
    key: Key,
    /// A receiver that has seen no result.
    results: watch::Receiver<Option<Arc<Content>>>,
    _task: AbortOnDropHandle<Result<(), JoinError>>,
}

struct Computed {
    content: Content,
    duration: Duration,
    outdated: BoxFuture<'static, ()>,
}

/// One tab's use of a feed.
struct Subscription {
    _feed: Arc<Feed>,
    results: watch::Receiver<Option<Arc<Content>>>,
    sent: Option<Arc<Content>>,
    connection: Arc<Extensions>,
    memory: Option<MemoryGuard>,
}

impl Feeds {
    /// Creates an empty set of feeds, which does no work.
    pub fn new(source: Arc<Source>) -> Arc<Self> {
        Arc::new(Self {
            source,
            by_key: Mutex::default(),
            turns: Permits::new(1),
            update_time: tokio::sync::Mutex::default(),
            created: Instant::now(),
        })
    }

    /// Returns the result of a query and its updates, as JSON texts. The results count against the
    /// memory of the connection whose request has the extensions `connection`.
    pub fn subscribe(
        self: &Arc<Self>,
        caller: &Caller,
        query: Query,
        connection: Arc<Extensions>,
    ) -> Replies {
        let memory = ResponseMemory::count(&connection, query.rows() as usize * ROW_BYTES);
        let is_call = matches!(query.0, Subject::Search(_));
        let feed = self.feed(caller, query);
        let subscription = Subscription {
            results: feed.results.clone(),
            _feed: feed,
            sent: None,
            connection,
            memory,
        };

        let updates = stream::unfold(subscription, |mut subscription| async {
            Some((subscription.next().await.ok_or_else(Failure::internal), subscription))
        });
        if is_call { updates.take(1).boxed() } else { updates.boxed() }
    }

    fn feed(self: &Arc<Self>, caller: &Caller, query: Query) -> Arc<Feed> {
        let key = Arc::new((Viewer::of(caller), query));
        let mut by_key = self.by_key.lock();
        if let Some(feed) = by_key.get(&key).and_then(Weak::upgrade) {
            return feed;
        }

        let (sender, results) = watch::channel(None);
        let running =
            Arc::clone(self).run(Arc::clone(&key), caller.name().map(Principal::new), sender);
        let task = AbortOnDropHandle::new(tokio::spawn(for_same_connection(running)));
        let feed =
            Arc::new(Feed { feeds: Arc::clone(self), key: Arc::clone(&key), results, _task: task });
        by_key.insert(key, Arc::downgrade(&feed));
        feed
    }

    async fn run(
        self: Arc<Self>,
        key: Key,
        principal: Option<Principal>,
        results: watch::Sender<Option<Arc<Content>>>,
    ) -> Result<(), JoinError> {
        let (_, query) = &*key;
        let mut computed = FIRST_RESULTS.run(self.computation(&key)).await?;
        loop {
            let Computed { content, duration, outdated } = computed;
            if results.borrow().as_deref() != Some(&content) {
                results.send_replace(Some(Arc::new(content)));
            }

            sleep((duration * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX)).await;
            if query.is_sampled() {
                timeout(PAUSE_MAX, outdated).await.unwrap_or_default();
            } else {
                outdated.await;
            }

            let _turn = self.turns.acquire(principal.clone(), 1).await;
            let mut update_time = self.update_time.lock().await;
            // The previous duration is the estimate. Paying in advance means that leaving a feed
            // avoids no payment.
            let cost = UPDATE_RATE.burst.min(duration.as_micros() as u64);
            while !update_time.try_take(self.created.elapsed().as_nanos() as u64, UPDATE_RATE, cost)
            {
                sleep(PAUSE_MIN).await;
            }
            computed = spawn_blocking(self.computation(&key)).await?;
        }
    }

    fn computation(&self, key: &Key) -> impl FnOnce() -> Computed + use<> {
        let source = Arc::clone(&self.source);
        let key = Arc::clone(key);
        move || {
            let (viewer, query) = &*key;
            // Subscribe first, so that no change during the computation is missed.
            let outdated = source.cluster.next_change();
            let started = thread_cpu_time();
            let content = Reader::new(&source, viewer).read(query);
            Computed { content, duration: thread_cpu_time().saturating_sub(started), outdated }
        }
    }
}

/// Returns the CPU time of this thread. The elapsed time would charge a feed for other work on a
/// busy machine.
fn thread_cpu_time() -> Duration {
    let time =
        getrusage(UsageWho::RUSAGE_THREAD).map(|usage| usage.user_time() + usage.system_time());
    Duration::from_micros(time.map_or(0, |time| time.num_microseconds().unsigned_abs()))
}

impl fmt::Debug for Feeds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Feeds").finish_non_exhaustive()
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        let mut by_key = self.feeds.by_key.lock();
        // Another tab may have started a new feed for the key in the meantime.
        if by_key.get(&self.key).is_some_and(|feed| feed.strong_count() == 0) {
            by_key.remove(&self.key);
        }
    }
}

impl Subscription {
    /// Waits for a result that the tab does not have. Returns `None` if the computation panicked.
    async fn next(&mut self) -> Option<String> {
        self.results.changed().await.ok()?;
        let content = self.results.borrow_and_update().clone()?;
        let update = content.update(self.sent.as_deref());
        self.memory = ResponseMemory::count(&self.connection, content.bytes());
        self.sent = Some(content);
        Some(update)
    }
}
