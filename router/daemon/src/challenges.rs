//! Answers to ACME's HTTP-01 challenges.
//!
//! The leader sends each challenge to all routers. The certificate authority's request can overtake
//! that message, so a router also asks the leader for unknown tokens.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::ready;
use mezzo_limits::{Rate, TokenBucket};
use mezzo_router::Challenges;
use mezzo_router_protocol::CHALLENGES_PATH;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::certificates::Certificates;
use crate::leader::{Leader, read_text};

/// Rate of lookups. Any client on the internet can cause them, and each lookup costs the leader a
/// TLS handshake.
const LOOKUP_RATE: Rate = Rate { per_second: NonZeroU64::new(5).expect("5 is not 0"), burst: 20 };

/// Time for a lookup; well below the 10 s for which Let's Encrypt waits.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) fn hook(
    certificates: Arc<Certificates>,
    leaders: watch::Receiver<Option<Leader>>,
) -> Challenges {
    let started = Instant::now();
    let lookups = Lookups::default();
    Challenges::new(move |host, token| {
        if let Some(answer) = certificates.served().answer(host, token) {
            return ready(Some(answer.to_owned())).boxed();
        }
        let leader = leaders.borrow().clone();
        let path = lookups.admit(started.elapsed(), host, token);
        let asking = async move { read_text(leader?.get(&path?).await.ok()?).await };
        async move { timeout(LOOKUP_TIMEOUT, asking).await.ok()? }.boxed()
    })
}

#[derive(Default)]
struct Lookups(Mutex<TokenBucket>);

impl Lookups {
    /// Returns the path at which the leader answers, if the router may ask now. The router has
    /// validated `token`.
    fn admit(&self, now: Duration, host: &str, token: &str) -> Option<String> {
        let is_name =
            host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte));
        if !is_name {
            return None;
        }

        let is_admitted = self.0.lock().try_take(now.as_nanos() as u64, LOOKUP_RATE, 1);
        is_admitted.then(|| format!("{CHALLENGES_PATH}/{token}?host={host}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_lookups_and_keeps_clients_out_of_the_query() {
        let lookups = Lookups::default();
        assert_eq!(lookups.admit(Duration::ZERO, "web.test&a=b", "token"), None);
        let flood = |seconds| {
            let now = Duration::from_secs(seconds);
            (0..100).filter_map(|_| lookups.admit(now, "web.test", "token")).count()
        };
        assert_eq!([0, 1].map(flood), [20, 5]);
    }
}
