//! The hook for ACME's HTTP-01 challenges (RFC 8555, section 8.3).

use std::fmt;
use std::sync::Arc;

use futures::future::BoxFuture;
use http::Method;
use http::request::Parts;

use crate::limits::CHALLENGE_TOKEN_BYTES;
use crate::route::normalize_host;

type Answer = BoxFuture<'static, Option<String>>;
type Hook = dyn Fn(&str, &str) -> Answer + Send + Sync;

/// Answers ACME challenges before routes and redirects apply.
#[derive(Clone)]
pub struct Challenges(Arc<Hook>);

impl Challenges {
    /// Wraps a function from a host and a token to the key authorization. After `None`, the request
    /// is routed as usual.
    ///
    /// Any client can cause calls, so the function must limit its own rate and time.
    pub fn new(
        answer: impl Fn(&str, &str) -> BoxFuture<'static, Option<String>> + Send + Sync + 'static,
    ) -> Self {
        Challenges(Arc::new(answer))
    }

    /// Calls the hook if the request is a challenge.
    pub(crate) fn ask(&self, host: &str, request: &Parts) -> Option<Answer> {
        let token = request.uri.path().strip_prefix("/.well-known/acme-challenge/")?;
        let is_challenge = request.method == Method::GET
            && (1..=CHALLENGE_TOKEN_BYTES).contains(&token.len())
            && token.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        if !is_challenge {
            return None;
        }
        Some((self.0)(&normalize_host(host), token))
    }
}

impl fmt::Debug for Challenges {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Challenges").finish_non_exhaustive()
    }
}
