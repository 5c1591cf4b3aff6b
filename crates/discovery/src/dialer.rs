//! Connects to the masters of a [`Search`] in parallel, so that a silent machine does not cost a
//! connect timeout.
//!
//! Only the connection attempts overlap. The client gets one connection at a time, so no call
//! reaches two masters at once.

use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio::time::timeout;

use crate::address::Address;
use crate::search::Search;

/// Time after which an unfinished connection attempt no longer delays the next attempt, as RFC 8305
/// recommends.
pub const DIAL_DELAY: Duration = Duration::from_millis(250);

/// Maximum number of times per round that masters are tried again. The repetitions last about as
/// long as a connect timeout. Without a limit, slow connections could keep each other's round
/// alive.
const REPETITIONS_MAX: usize = 20;

type Attempt<'a, C, E> = BoxFuture<'a, (Address, Result<C, E>)>;

/// The connection attempts of a search. `C` is a connection, and `E` the error of an attempt.
pub struct Dialer<'a, C, E> {
    connect: Box<dyn Fn(Address) -> Attempt<'a, C, E> + Send + 'a>,
    pending: FuturesUnordered<Attempt<'a, C, E>>,
    /// Masters that have accepted a connection in this round, oldest first.
    reachable: VecDeque<Address>,
    repetitions: usize,
}

impl<'a, C, E> Dialer<'a, C, E> {
    /// Creates a dialer. `connect` must have its own timeout.
    pub fn new<F>(connect: impl Fn(Address) -> F + Send + 'a) -> Self
    where
        F: Future<Output = Result<C, E>> + Send + 'a,
    {
        let connect = Box::new(move |address: Address| {
            connect(address.clone()).map(|outcome| (address, outcome)).boxed()
        });
        Self {
            connect,
            pending: FuturesUnordered::new(),
            reachable: VecDeque::new(),
            repetitions: 0,
        }
    }

    /// Returns the next attempt that ends, or `None` at the end of the round. Report the master's
    /// answer to `search`. Cancel-safe.
    ///
    /// While only silent masters remain, the reachable masters are returned again: they redirect to
    /// a dead leader until they have elected its successor.
    pub async fn next(&mut self, search: &mut Search) -> Option<(Address, Result<C, E>)> {
        let mut next = search.next_untried();
        loop {
            self.pending.extend(next.map(&self.connect));
            match timeout(DIAL_DELAY, self.pending.next()).await {
                Ok(Some((address, outcome))) => {
                    search.record_attempt(&address);
                    if outcome.is_ok() {
                        self.reachable.push_back(address.clone());
                    }
                    return Some((address, outcome));
                }
                Ok(None) => {
                    self.reset();
                    return None;
                }
                Err(_) => next = search.next_untried().or_else(|| self.next_repetition()),
            }
        }
    }

    /// Cancels the remaining attempts of the round.
    pub fn reset(&mut self) {
        self.pending.clear();
        self.reachable.clear();
        self.repetitions = 0;
    }

    fn next_repetition(&mut self) -> Option<Address> {
        self.repetitions += 1;
        let address = self.reachable.pop_front()?;
        (self.repetitions <= REPETITIONS_MAX).then_some(address)
    }
}

impl<C, E> fmt::Debug for Dialer<'_, C, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Dialer").field("pending", &self.pending.len()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    /// Runs a round in which no master accepts the client. Returns each outcome as
    /// `HOST MILLISECONDS`.
    async fn round(hosts: &str) -> Vec<String> {
        let addresses = hosts.split(' ').map(|host| Address::parse(host, 1).unwrap());
        let mut search = Search::single_round(addresses.collect());
        let mut dialer = Dialer::new(|address: Address| async move {
            let (delay_ms, outcome) = match address.host() {
                "silent" => (900, Err(())),
                "closed" => (0, Err(())),
                "far" | "distant" => (600, Ok(())),
                _ => (0, Ok(())),
            };
            sleep(Duration::from_millis(delay_ms)).await;
            outcome
        });

        let start = Instant::now();
        let mut outcomes = Vec::new();
        while let Some((address, _)) = dialer.next(&mut search).await {
            outcomes.push(format!("{} {}", address.host(), start.elapsed().as_millis()));
        }
        outcomes
    }

    #[tokio::test(start_paused = true)]
    async fn tries_responsive_masters_once_without_delay() {
        assert_eq!(round("closed a b").await, ["closed 0", "a 0", "b 0"]);
    }

    #[tokio::test(start_paused = true)]
    async fn passes_silent_master_and_asks_the_reachable_masters_again() {
        assert_eq!(round("silent a b").await, ["a 250", "b 250", "a 500", "b 750", "silent 900"]);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_connections_succeed_and_their_round_ends() {
        let outcomes = round("far silent distant").await;
        assert_eq!(outcomes[0], "far 600");
        assert!(outcomes.len() <= 3 + REPETITIONS_MAX);
    }
}
