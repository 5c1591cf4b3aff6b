//! The client's side of the long poll for the next leader.
//!
//! The leader names its [`Term`] in its responses. Any master answers `GET /next-leader?after=TERM`
//! once it knows the leader of a later term. That answer proves that the client's leader was
//! replaced. Silence proves nothing, so a client never leaves a leader that is only slow.

use std::future::pending;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::{HeaderMap, Response, StatusCode, Uri};
use mezzo_types::{Backoff, Pauses};
use tokio::time::{sleep, timeout};

use crate::address::{Address, LEADER_METADATA, MASTER_PORT};
use crate::detector::{Detector, random_seed};

/// The response header in which the leader names its term.
pub const TERM_HEADER: &str = "mezzo-term";
/// The path of the long poll.
pub const NEXT_LEADER_PATH: &str = "/next-leader";

/// Maximum number of masters that a client polls. Of five masters, they include a member of every
/// majority, even if one address is another name of the old leader.
const POLLED_MAX: usize = 3;
/// Time after which the polls start again, with the current addresses and new connections. Masters
/// wait 30 s.
const POLL_DURATION: Duration = Duration::from_secs(25);
/// Pauses after a failed poll. The master may be restarting, or too old to know the path.
const PAUSES: Pauses =
    Pauses { first: Duration::from_millis(250), longest: Duration::from_secs(4) };

/// The period in which one master leads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Term {
    poll_uri: Uri,
}

impl Term {
    /// Reads the term from the headers of a leader's response. Returns `None` for Mesos.
    pub fn from_headers(headers: &HeaderMap) -> Option<Self> {
        let term = headers.get(TERM_HEADER)?.to_str().ok()?;
        Some(Term { poll_uri: format!("{NEXT_LEADER_PATH}?after={term}").parse().ok()? })
    }

    /// Returns the path and query of the long poll for the end of this term.
    pub fn poll_uri(&self) -> Uri {
        self.poll_uri.clone()
    }
}

/// Returns the new leader that the response to a long poll names.
pub fn successor_in<B>(response: &Response<B>) -> Option<Address> {
    if response.status() != StatusCode::OK {
        return None;
    }

    let leader = response.headers().get(LEADER_METADATA)?.to_str().ok()?;
    Address::parse(leader, MASTER_PORT).ok()
}

impl Detector {
    /// Waits until another master names the successor of `leader`. `poll` gets [`Term::poll_uri`]
    /// from the given master, and returns [`successor_in`] the response. Cancel-safe.
    pub async fn wait_for_successor<F: Future<Output = Option<Address>>>(
        &self,
        leader: &str,
        poll: impl Fn(Address) -> F,
    ) -> Address {
        loop {
            if let Ok(successor) = timeout(POLL_DURATION, self.poll_followers(leader, &poll)).await
            {
                return successor;
            }
        }
    }

    async fn poll_followers<F: Future<Output = Option<Address>>>(
        &self,
        leader: &str,
        poll: &impl Fn(Address) -> F,
    ) -> Address {
        let mut followers = self.candidates().await.unwrap_or_default();
        followers.retain(|master| master.as_str() != leader);
        let mut polls = FuturesUnordered::new();
        for follower in followers.into_iter().take(POLLED_MAX) {
            polls.push(poll_until_answered(follower, poll));
        }
        match polls.next().await {
            Some(successor) => successor,
            None => pending().await,
        }
    }
}

async fn poll_until_answered<F: Future<Output = Option<Address>>>(
    master: Address,
    poll: &impl Fn(Address) -> F,
) -> Address {
    let mut backoff = Backoff::new(PAUSES, random_seed());
    loop {
        if let Some(successor) = poll(master.clone()).await {
            return successor;
        }
        sleep(backoff.next_delay()).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn waits_for_proof_despite_silent_and_failing_masters() {
        let detector = Detector::parse("leader,silent,old,follower").unwrap();
        let election = Instant::now() + Duration::from_secs(60);
        let poll = |master: Address| async move {
            match master.host() {
                "silent" => pending().await,
                "old" => None,
                "follower" => {
                    tokio::time::sleep_until(election).await;
                    Some(master)
                }
                other => panic!("polled {other}"),
            }
        };

        assert_eq!(detector.wait_for_successor("leader:5050", poll).await.host(), "follower");
        assert_eq!(Instant::now(), election);
    }
}
