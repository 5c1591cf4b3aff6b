//! CRAM-MD5 (RFC 2195), with which a driver authenticates before it subscribes.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use hmac::{Hmac, KeyInit, Mac};
use md5::Md5;
use mezzo_access::{Credentials, Principal};
use subtle::ConstantTimeEq;
use tokio::sync::Mutex;
use uuid::Uuid;

use crate::envelope::Envelope;
use crate::{Error, Upid};

/// Maximum number of open challenges, and of remembered logins. A driver needs each for a few round
/// trips. Beyond the limit, the oldest entry is forgotten.
const ENTRIES_MAX: usize = 1024;
/// Lifetime of a challenge or login. It covers several attempts to subscribe, which are up to a
/// minute apart.
const LIFETIME: Duration = Duration::from_secs(600);
/// Time after a wrong response in which no response is checked.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(100);

/// The error for the driver. Only the log names the cause, so that callers cannot find out which
/// principals exist.
pub(super) const FAILURE: &str = "Master refused authentication: the principal or secret is wrong, or the secret is \
    hashed in the master's --credentials; CRAM-MD5 needs the plain secret there";

/// The latest values by sender. When the table is full, the oldest value is dropped.
pub(super) struct Recent<V>(VecDeque<(IpAddr, Upid, Instant, V)>);

impl<V> Recent<V> {
    pub(super) fn new() -> Self {
        Recent(VecDeque::new())
    }

    pub(super) fn insert(&mut self, peer: IpAddr, upid: Upid, value: V) {
        self.0.truncate(ENTRIES_MAX - 1);
        self.0.push_front((peer, upid, Instant::now(), value));
    }

    pub(super) fn get(&self, envelope: &Envelope) -> Option<&V> {
        self.0.get(self.position(envelope)?).map(|(.., value)| value)
    }

    pub(super) fn remove(&mut self, envelope: &Envelope) -> Option<V> {
        self.0.remove(self.position(envelope)?).map(|(.., value)| value)
    }

    fn position(&self, envelope: &Envelope) -> Option<usize> {
        self.0.iter().position(|(peer, upid, since, _)| {
            *peer == envelope.peer && *upid == envelope.from && since.elapsed() < LIFETIME
        })
    }
}

/// Limits the rate of wrong guesses. Correct responses wait too, or a guesser could take any delay
/// for a refusal.
pub(super) struct Throttle {
    next_check: Mutex<Instant>,
}

impl Throttle {
    pub(super) fn new() -> Self {
        Throttle { next_check: Mutex::new(Instant::now()) }
    }

    pub(super) async fn run(
        &self,
        check: impl FnOnce() -> Result<Principal, Error>,
    ) -> Result<Principal, Error> {
        let mut next_check = self.next_check.lock().await;
        tokio::time::sleep_until((*next_check).into()).await;
        check().inspect_err(|_| *next_check = Instant::now() + PAUSE_AFTER_FAILURE)
    }
}

/// An attempt to authenticate `scheduler`.
pub(super) struct Challenge {
    pub(super) scheduler: Upid,
    pub(super) text: String,
}

impl Challenge {
    pub(super) fn new(scheduler: Upid) -> Self {
        Challenge { scheduler, text: format!("<{}@mezzo>", Uuid::new_v4().as_u128()) }
    }

    /// Checks a response of the form `PRINCIPAL DIGEST`.
    pub(super) fn verify(
        &self,
        response: &[u8],
        credentials: &Credentials,
    ) -> Result<Principal, Error> {
        let response = String::from_utf8_lossy(response);
        let (name, actual) = response.rsplit_once(' ').unwrap_or_default();
        let principal = Principal::new(name);
        let secret = credentials.plain_secret(name);
        let expected = digest(secret.as_deref().unwrap_or_default(), &self.text);
        match secret {
            Some(_) if expected.as_bytes().ct_eq(actual.as_bytes()).into() => Ok(principal),
            None if credentials.contains(&principal) => Err(Error::HashedSecret(name.to_owned())),
            _ => Err(Error::WrongSecret(name.to_owned())),
        }
    }
}

fn digest(secret: &str, challenge: &str) -> String {
    let hmac = Hmac::<Md5>::new_from_slice(secret.as_bytes())
        .unwrap_or_else(|_| unreachable!("HMAC takes keys of any length"));
    let digest = hmac.chain_update(challenge).finalize().into_bytes();
    format!("{:032x}", u128::from_be_bytes(digest.into()))
}

#[cfg(test)]
mod tests {
    #[test]
    fn digest_matches_example_of_rfc_2195() {
        let digest =
            super::digest("tanstaaftanstaaf", "<1896.697170952@postoffice.reston.mci.net>");
        assert_eq!(digest, "b913a602c7eda7a495b4e6e7334d3890");
    }
}
