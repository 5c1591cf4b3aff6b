//! A fair queue of secrets to verify. Each check needs a slow hash, and any client can trigger a
//! check.
//!
//! Principals are served round-robin, so a flood of guesses for one principal delays other
//! principals by only one hash. All unknown principals share one place in that rotation, so an
//! attacker gains nothing by making up names, and a made-up name takes as long to reject as a real
//! name. Callers with the same secret share a check, so a thousand agents that start together need
//! one hash.
//!
//! A secret that was verified before skips the queue, so the queue protects the CPU, not a weak
//! secret. Continuous guessing can lock out a principal with a hashed secret that has not
//! authenticated since the daemon's start.

use std::collections::VecDeque;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

/// Maximum number of distinct queued secrets per principal. Legitimate callers use one secret, or
/// two during rotation. A request with a further secret gets 429.
pub(crate) const WAITING_MAX: usize = 16;

/// The queued secrets. `C` is the reply channel of a caller.
#[derive(Debug)]
pub(crate) struct VerificationQueue<C> {
    /// The principals that have queued secrets, in the order in which they will be served.
    rotation: VecDeque<PrincipalQueue<C>>,
}

#[derive(Debug)]
struct PrincipalQueue<C> {
    principal: Option<String>,
    /// The principal's queued secrets, sorted by rank. Never empty.
    waiting: Vec<UnverifiedSecret<C>>,
}

/// A secret that waits to be verified, with the reply channels of all callers that sent this
/// secret.
#[derive(Debug)]
pub(crate) struct UnverifiedSecret<C> {
    pub(crate) secret: String,
    pub(crate) callers: Vec<C>,
    digest: [u8; 32],
    network: Option<IpAddr>,
    /// Priority in the queue; low ranks are checked first. The rank is the number of earlier
    /// secrets, for the same principal and from the same network, that were waiting when this
    /// secret arrived. A flood from one network therefore cannot crowd out other networks.
    rank: usize,
}

impl<C> Default for VerificationQueue<C> {
    fn default() -> Self {
        Self { rotation: VecDeque::new() }
    }
}

impl<C> VerificationQueue<C> {
    /// Queues a caller's secret for verification. `principal` is `None` if the caller names a
    /// principal that does not exist. If the principal's queue overflows, evicts and returns the
    /// newest secret from the source network with the most queued secrets. The callers that sent
    /// the evicted secret must be rejected.
    pub(crate) fn push(
        &mut self,
        principal: Option<&str>,
        secret: &str,
        address: Option<IpAddr>,
        caller: C,
    ) -> Option<UnverifiedSecret<C>> {
        let digest = digest(secret);
        let network = address.map(network);
        let mut guess = UnverifiedSecret {
            secret: secret.to_owned(),
            callers: vec![caller],
            digest,
            network,
            rank: 0,
        };

        let queue = self.rotation.iter_mut().find(|queue| queue.principal.as_deref() == principal);
        let Some(PrincipalQueue { waiting, .. }) = queue else {
            let principal = principal.map(str::to_owned);
            self.rotation.push_back(PrincipalQueue { principal, waiting: vec![guess] });
            return None;
        };
        if let Some(duplicate) = waiting.iter_mut().find(|other| other.digest.ct_eq(&digest).into())
        {
            duplicate.callers.append(&mut guess.callers);
            return None;
        }

        guess.rank = waiting.iter().filter(|other| other.network == network).count();
        let index = waiting.partition_point(|other| other.rank <= guess.rank);
        waiting.insert(index, guess);
        if waiting.len() > WAITING_MAX { waiting.pop() } else { None }
    }

    /// Removes and returns the next secret to verify, with the principal that it was sent for.
    /// Principals take turns (round-robin).
    pub(crate) fn pop(&mut self) -> Option<(Option<String>, UnverifiedSecret<C>)> {
        let mut queue = self.rotation.pop_front()?;
        let guess = queue.waiting.remove(0);
        let principal = queue.principal.clone();
        if !queue.waiting.is_empty() {
            self.rotation.push_back(queue);
        }
        Some((principal, guess))
    }
}

/// Returns the SHA-256 digest of a secret. The digest lets the server recognize a secret that it
/// has seen before without computing the slow Argon2 hash again. Digests are kept only in memory
/// and compared in constant time.
pub(crate) fn digest(secret: &str) -> [u8; 32] {
    Sha256::digest(secret).into()
}

/// Returns the network of an address, so that a caller cannot pose as many callers by changing its
/// address. The loopback range counts as one network, and so does each IPv6 /64.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        address if address.is_loopback() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOCAL: Option<IpAddr> = Some(IpAddr::V4(Ipv4Addr::LOCALHOST));
    const REMOTE: Option<IpAddr> = Some(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)));

    /// Pops up to `count` secrets.
    fn pop_secrets(queue: &mut VerificationQueue<()>, count: usize) -> Vec<String> {
        let mut next = || queue.pop().map(|(_, guess)| guess.secret);
        (0..count).filter_map(|_| next()).collect()
    }

    #[test]
    fn wrong_secrets_delay_other_principals_by_one_check() {
        let mut queue = VerificationQueue::default();
        for number in 0..300 {
            queue.push(Some("a"), &number.to_string(), LOCAL, ());
        }
        queue.push(Some("b"), "of b", LOCAL, ());
        queue.push(Some("c"), "of c", LOCAL, ());

        assert_eq!(pop_secrets(&mut queue, 4), ["0", "of b", "of c", "1"]);
        assert_eq!(
            pop_secrets(&mut queue, 300).len(),
            WAITING_MAX - 2,
            "the other secrets were evicted"
        );
    }

    #[test]
    fn wrong_secrets_do_not_lock_out_other_networks() {
        let mut queue = VerificationQueue::default();
        for number in 0..300 {
            // Send each guess from a different loopback address, as a local attacker could. These
            // addresses must all count as one network.
            let address = Ipv4Addr::from_bits(Ipv4Addr::LOCALHOST.to_bits() + number);
            queue.push(Some("a"), &number.to_string(), Some(address.into()), ());
        }
        let evicted = queue.push(Some("a"), "right", REMOTE, ()).expect("the queue overflows");
        assert_eq!(evicted.secret, (WAITING_MAX - 1).to_string());
        assert_eq!(pop_secrets(&mut queue, 3), ["0", "right", "1"]);
    }

    #[test]
    fn callers_with_the_same_secret_share_its_check() {
        let mut queue = VerificationQueue::default();
        for caller in 0..1000 {
            assert!(queue.push(Some("agent"), "right", REMOTE, caller).is_none());
        }
        let (principal, guess) = queue.pop().expect("a secret is queued");
        assert_eq!((principal.as_deref(), guess.callers.len()), (Some("agent"), 1000));
        assert!(queue.pop().is_none());
    }

    #[test]
    fn an_ipv6_network_counts_as_one_address() {
        let network_of = |address: &str| network(address.parse().expect("an address"));
        assert_eq!(network_of("2001:db8::1"), network_of("2001:db8::2:3:4:5"));
        assert_ne!(network_of("2001:db8::1"), network_of("2001:db8:0:1::1"));
        assert_eq!(network_of("::ffff:192.0.2.1"), network_of("192.0.2.1"));
        assert_eq!(network_of("::1"), network_of("127.1.2.3"));
    }
}
