//! The credentials that a server accepts.

use std::collections::HashMap;
use std::fmt;
use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::thread::available_parallelism;

use argon2::Argon2;
use argon2::password_hash::phc::PasswordHash;
use argon2::password_hash::{PasswordHasher, PasswordVerifier};
use mezzo_types::Principal;
use parking_lot::Mutex;
use serde::Deserialize;
use subtle::ConstantTimeEq;
use tokio::sync::oneshot;

use crate::client::credential::Credential;
use crate::local::secret_file::{self, CredentialError, SecretFileError};
use crate::reload::{self, Current};
use crate::server::verification_queue::{VerificationQueue, digest};

const EXAMPLE: &str = r#"{"credentials": [{"principal": "ops", "secret": "…"}]}"#;

/// Maximum number of hashing threads; also limited to half of the CPUs. Each hash takes 19 MiB and
/// tens of milliseconds, and any client can trigger hashing.
const THREADS_MAX: usize = 2;

/// Principals and their secrets. Cheap to clone.
#[derive(Clone)]
pub struct Credentials {
    shared: Current<Shared>,
}

struct Shared {
    secrets: HashMap<String, StoredSecret>,
    pool: Mutex<VerifierPool>,
}

impl PartialEq for Shared {
    fn eq(&self, other: &Self) -> bool {
        self.secrets == other.secrets
    }
}

/// The queue of unverified secrets and the number of threads that check them.
#[derive(Default)]
struct VerifierPool {
    /// The queued secrets, each with the reply channels of its callers. Dropping a channel rejects
    /// that caller with [`AuthFailure::QueueFull`].
    queue: VerificationQueue<oneshot::Sender<bool>>,
    threads: usize,
}

/// Reason why authentication with a secret or a token failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AuthFailure {
    Wrong,
    /// The token was issued for another application.
    Audience,
    /// Too many other secrets for the same principal wait to be checked.
    QueueFull,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.shared.borrow().secrets.keys()).finish()
    }
}

/// The stored form of a secret.
struct StoredSecret {
    /// The Argon2 hash, if the file contains the secret in hashed form.
    hash: Option<String>,
    /// The secret itself, if the file contains it in plain form.
    plain: Option<String>,
    /// Digest of the secret that is cheap to compute, so that logins can skip the slow Argon2 hash.
    /// Set at load time if the credentials file has the plain secret, and otherwise after the first
    /// successful login.
    digest: OnceLock<[u8; 32]>,
}

impl PartialEq for StoredSecret {
    fn eq(&self, other: &Self) -> bool {
        (&self.hash, &self.plain) == (&other.hash, &other.plain)
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    credentials: Vec<Credential>,
}

impl Credentials {
    /// Reads a file in the format of Mesos' `--credentials`:
    /// `{"credentials": [{"principal": "ops", "secret": "…"}]}`. A secret may be a hash from
    /// [`hash_secret`].
    ///
    /// # Errors
    /// The file cannot be read or parsed, or contains a duplicate or invalid entry.
    pub fn read(path: &Path) -> Result<Self, SecretFileError> {
        Ok(Self { shared: reload::read(path, Self::load)? })
    }

    fn load(path: &Path) -> Result<Shared, SecretFileError> {
        let File { credentials } = secret_file::read(path, EXAMPLE)?;
        let entry_error = |principal, problem| SecretFileError::Entry {
            path: path.to_owned(),
            principal,
            problem,
        };

        let mut secrets = HashMap::new();
        for credential in credentials {
            if let Err(problem) = credential.validate() {
                return Err(entry_error(credential.principal, problem));
            }
            let Credential { principal, secret } = credential;
            let Some(secret) = StoredSecret::parse(secret) else {
                return Err(entry_error(principal, CredentialError::InvalidHash));
            };
            if secrets.insert(principal.clone(), secret).is_some() {
                return Err(entry_error(principal, CredentialError::Duplicate));
            }
        }
        Ok(Shared { secrets, pool: Mutex::default() })
    }

    /// Returns bytes that change whenever the principal's entry in the file changes. Keep them
    /// secret.
    pub fn fingerprint(&self, principal: &str) -> Option<Vec<u8>> {
        let shared = self.shared.borrow();
        let StoredSecret { hash, digest, .. } = shared.secrets.get(principal)?;
        hash.as_deref().map(str::as_bytes).or(digest.get().map(|digest| &digest[..])).map(Vec::from)
    }

    /// Returns a principal's secret, for challenge-response authentication. Returns `None` if the
    /// secret is hashed or the principal is unknown.
    pub fn plain_secret(&self, principal: &str) -> Option<String> {
        self.shared.borrow().secrets.get(principal)?.plain.clone()
    }

    /// Returns whether the file lists the principal.
    pub fn contains(&self, principal: &Principal) -> bool {
        self.shared.borrow().secrets.contains_key(&*principal.0)
    }

    /// Verifies a secret from a caller at `address`. A previously verified secret is accepted
    /// immediately. Any other secret waits in a queue for a slow Argon2 check, which limits the CPU
    /// time that guesses cost.
    ///
    /// # Errors
    /// The principal is unknown, the secret is wrong, or the queue is full.
    pub(crate) async fn verify(
        &self,
        credential: &Credential,
        address: Option<IpAddr>,
    ) -> Result<(), AuthFailure> {
        let Credential { principal, secret } = credential;
        let shared = Arc::clone(&self.shared.borrow());
        let stored = shared.secrets.get(principal);
        if stored.is_some_and(|stored| stored.matches_digest(secret)) {
            return Ok(());
        }

        let (reply, verdict) = oneshot::channel();
        {
            let mut pool = shared.pool.lock();
            // If the queue overflows, `push` evicts a secret and returns it. Dropping the evicted
            // secret closes the reply channels of the requests that wait for it, so those requests
            // fail with `QueueFull`.
            drop(pool.queue.push(stored.map(|_| &**principal), secret, address, reply));

            let processors = available_parallelism().map_or(1, usize::from);
            if pool.threads < (processors / 2).clamp(1, THREADS_MAX) {
                pool.threads += 1;
                let shared = Arc::clone(&shared);
                tokio::task::spawn_blocking(move || shared.check_all());
            }
        }

        match verdict.await {
            Ok(true) => Ok(()),
            Ok(false) => Err(AuthFailure::Wrong),
            Err(_) => Err(AuthFailure::QueueFull),
        }
    }
}

impl Shared {
    /// Verifies the queued secrets one at a time, and sends each result to the waiting callers.
    /// Returns when the queue is empty.
    fn check_all(&self) {
        loop {
            let (principal, guess) = {
                let mut pool = self.pool.lock();
                let Some(next) = pool.queue.pop() else {
                    pool.threads -= 1;
                    return;
                };
                next
            };
            if guess.callers.iter().all(oneshot::Sender::is_closed) {
                continue;
            }

            let stored = principal.and_then(|principal| self.secrets.get(&principal));
            let is_correct = match stored {
                Some(stored) => stored.check(&guess.secret),
                None => dummy_hash(&guess.secret),
            };
            for caller in guess.callers {
                // Ignore a send error: the caller may have disconnected.
                let _ = caller.send(is_correct);
            }
        }
    }
}

impl StoredSecret {
    /// Returns `None` if the secret is a malformed Argon2 hash.
    fn parse(secret: String) -> Option<Self> {
        if !secret.starts_with("$argon2") {
            return Some(Self {
                hash: None,
                digest: OnceLock::from(digest(&secret)),
                plain: Some(secret),
            });
        }
        PasswordHash::new(&secret).ok()?;
        Some(Self { hash: Some(secret), plain: None, digest: OnceLock::new() })
    }

    fn matches_digest(&self, secret: &str) -> bool {
        self.digest.get().is_some_and(|expected| expected.ct_eq(&digest(secret)).into())
    }

    fn check(&self, secret: &str) -> bool {
        // Skip the slow hash if another caller's check has verified the same secret while this one
        // was queued.
        if self.matches_digest(secret) {
            return true;
        }
        let Some(hash) = &self.hash else { return dummy_hash(secret) };
        let is_correct = is_hash_of(hash, secret);
        if is_correct {
            self.digest.get_or_init(|| digest(secret));
        }
        is_correct
    }
}

/// Hashes `secret` and returns `false`. This takes as long as [`is_hash_of`], so that timing does
/// not reveal why a secret was rejected.
fn dummy_hash(secret: &str) -> bool {
    let _ = hash_secret(secret);
    false
}

fn is_hash_of(hash: &str, secret: &str) -> bool {
    let Ok(hash) = PasswordHash::new(hash) else { return false };
    Argon2::default().verify_password(secret.as_bytes(), &hash).is_ok()
}

/// Hashes a secret for a credentials file, using Argon2id with the parameters that OWASP
/// recommends.
///
/// # Errors
/// The system's random number generator failed.
pub fn hash_secret(secret: &str) -> Result<String, argon2::password_hash::Error> {
    let hash: PasswordHash = Argon2::default().hash_password(secret.as_bytes())?;
    Ok(hash.to_string())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::server::verification_queue::WAITING_MAX;

    fn read(text: &str) -> Result<Credentials, SecretFileError> {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), text).expect("written");
        Credentials::read(file.path())
    }

    #[tokio::test]
    async fn verifies_plain_and_hashed_secrets() {
        let hash = hash_secret("s3cret").expect("random numbers");
        assert!(hash.starts_with("$argon2id$") && !hash.contains("s3cret"));
        let text = format!(
            r#"{{"credentials":[{{"principal":"a","secret":"plain"}},{{"principal":"b","secret":"{hash}"}}]}}"#
        );
        let credentials = read(&text).expect("valid");

        // Run the checks twice: the second pass uses the fast digest that the first successful
        // login stored.
        for _ in 0..2 {
            for (principal, secret, is_correct) in [
                ("a", "plain", true),
                ("a", "s3cret", false),
                ("b", "s3cret", true),
                ("b", hash.as_str(), false),
                ("b", "", false),
                ("c", "plain", false),
            ] {
                let credential = Credential::new(principal, secret);
                let result = credentials.verify(&credential, None).await;
                assert_eq!(result.is_ok(), is_correct, "{principal} {secret}");
            }
        }

        assert!(credentials.shared.borrow().secrets["b"].digest.get().is_some());
        assert!(!format!("{credentials:?}").contains("plain"));
    }

    /// Sends 300 wrong secrets for `a`, then the correct secret for `b`.
    #[tokio::test]
    async fn guesses_do_not_delay_the_first_login_of_another_principal() {
        let hash = hash_secret("right").expect("random numbers");
        let entry = |principal| format!(r#"{{"principal":"{principal}","secret":"{hash}"}}"#);
        let text = format!(r#"{{"credentials":[{},{}]}}"#, entry("a"), entry("b"));
        let credentials = read(&text).expect("valid");

        let [started, checked] = [(); 2].map(|()| Arc::new(AtomicUsize::new(0)));
        let mut guesses = tokio::task::JoinSet::new();
        for number in 0..300 {
            let started = Arc::clone(&started);
            let checked = Arc::clone(&checked);
            let credentials = credentials.clone();
            guesses.spawn(async move {
                started.fetch_add(1, Ordering::Relaxed);
                let credential = Credential::new("a", number.to_string());
                let failure = credentials
                    .verify(&credential, None)
                    .await
                    .expect_err("a wrong secret should be refused");
                checked.fetch_add(usize::from(failure == AuthFailure::Wrong), Ordering::Relaxed);
            });
        }

        // Wait until all 300 wrong secrets for principal `a` are submitted, so that the login of
        // principal `b` comes after them.
        while started.load(Ordering::Relaxed) < 300 {
            tokio::task::yield_now().await;
        }

        let credential = Credential::new("b", "right");
        assert_eq!(credentials.verify(&credential, None).await, Ok(()));
        let checked = checked.load(Ordering::Relaxed);
        assert!(
            checked <= WAITING_MAX + THREADS_MAX,
            "{checked} guesses were checked before the login"
        );
    }

    #[test]
    fn rejects_invalid_files() {
        let error_for = |entries: &str| {
            read(&format!(r#"{{"credentials":[{entries}]}}"#)).expect_err(entries).to_string()
        };
        let twice = r#"{"principal":"a","secret":"x"},{"principal":"a","secret":"y"}"#;
        assert!(error_for(twice).contains("invalid entry for 'a': the principal is listed twice"));
        assert!(error_for(r#"{"principal":"a:b","secret":"x"}"#).contains("contain a colon"));
        assert!(
            error_for(r#"{"principal":"a","secret":"$argon2id$v=19$"}"#)
                .contains("not a valid hash")
        );
        assert!(error_for(r#"{"principal":"a"}"#).contains("expected JSON such as"));
    }
}
