//! Tokens that authenticate callers to a single agent: JWTs that the leading master issues.
//!
//! An attacker who controls an agent learns everything that the agent's callers send. Callers
//! therefore send no secret, only a token that no other server accepts. The master signs the token
//! with a key that only it and this agent know.
//!
//! The masters issue such a token to every authenticated caller, so only the agent's ACLs restrict
//! frameworks and other agents. An agent with `--http-credentials` and without `--jwt-keys` accepts
//! only the principals in that file. The clocks of masters and agents must agree within the token's
//! lifetime.

use std::fmt;
use std::sync::Arc;

use http::HeaderValue;
use jsonwebtoken::{
    Algorithm, DecodingKey, EncodingKey, Header, Validation, decode, encode, get_current_timestamp,
};
use mezzo_types::Principal;
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};

use crate::IssuedAt;
use crate::server::token_keys::TOKEN_BYTES_MAX;

/// Token lifetime. Callers use a token immediately, so the lifetime is this long only to allow for
/// clock skew.
const LIFETIME_SECS: u64 = 300;

/// Required key length, equal to the HMAC digest length. The length is enforced because anyone
/// could sign valid tokens with an empty key.
const KEY_BYTES: usize = 32;

#[derive(Serialize, Deserialize)]
struct Claims {
    sub: String,
    aud: String,
    exp: u64,
    #[serde(default)]
    relayed: bool,
    #[serde(default)]
    issued_ms: IssuedAt,
}

/// Key that a master shares with one agent.
#[derive(Clone, PartialEq, Eq)]
pub struct AgentKey {
    agent_id: String,
    secret: [u8; KEY_BYTES],
}

impl fmt::Debug for AgentKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AgentKey({})", self.agent_id)
    }
}

impl AgentKey {
    /// Returns `None` if `secret` does not have 32 bytes.
    pub fn new(agent_id: impl Into<String>, secret: &[u8]) -> Option<Self> {
        Some(Self { agent_id: agent_id.into(), secret: secret.try_into().ok()? })
    }

    /// Issues a token with which `principal` can authenticate to this key's agent.
    pub fn issue(&self, principal: &str) -> String {
        self.sign(principal, false)
    }

    /// Issues a token that also proves that a request comes from the master's relay. The caller
    /// must never see it.
    pub fn issue_for_relay(&self, principal: &str) -> String {
        self.sign(principal, true)
    }

    fn sign(&self, principal: &str, relayed: bool) -> String {
        let claims = Claims {
            sub: principal.to_owned(),
            aud: self.agent_id.clone(),
            exp: get_current_timestamp() + LIFETIME_SECS,
            relayed,
            issued_ms: IssuedAt::now(),
        };
        let encoding_key = EncodingKey::from_secret(&self.secret);
        // Encoding cannot fail: these claims always serialize to JSON, and HMAC accepts a key of
        // any length.
        encode(&Header::new(Algorithm::HS256), &claims, &encoding_key).unwrap_or_default()
    }

    fn principal(&self, authorization: &HeaderValue) -> Option<Principal> {
        Some(Principal(self.claims(authorization)?.sub.into()))
    }

    fn claims(&self, authorization: &HeaderValue) -> Option<Claims> {
        let token = authorization.to_str().ok()?.strip_prefix("Bearer ")?;
        // Allow twice the limit for external tokens. The principal may come from an external token
        // of the maximum size, and this token adds a few claims.
        if token.len() > 2 * TOKEN_BYTES_MAX {
            return None;
        }
        let mut validation = Validation::new(Algorithm::HS256);
        validation.set_audience(&[&self.agent_id]);
        validation.set_required_spec_claims(&["exp", "aud"]);
        let decoding_key = DecodingKey::from_secret(&self.secret);
        Some(decode(token, &decoding_key, &validation).ok()?.claims)
    }
}

/// The key from this agent's latest registration, shared by all clones.
#[derive(Debug, Clone, Default)]
pub struct OwnAgentKey(Arc<RwLock<Option<AgentKey>>>);

impl OwnAgentKey {
    /// Replaces the key. Without a key, the agent rejects all tokens issued by masters.
    pub fn replace(&self, key: Option<AgentKey>) {
        *self.0.write() = key;
    }

    /// Verifies the token in a request's `Authorization` header and returns the token's principal.
    pub(crate) fn principal(&self, authorization: &HeaderValue) -> Option<Principal> {
        let key = self.0.read();
        key.as_ref()?.principal(authorization)
    }

    /// Returns the time at which the header's token was issued, if the token is valid.
    pub(crate) fn issued_at(&self, authorization: &HeaderValue) -> Option<IssuedAt> {
        let key = self.0.read();
        Some(key.as_ref()?.claims(authorization)?.issued_ms)
    }

    /// Returns whether the header has a valid token of [`AgentKey::issue_for_relay`].
    pub(crate) fn is_relayed(&self, authorization: &HeaderValue) -> bool {
        let key = self.0.read();
        key.as_ref().and_then(|key| key.claims(authorization)).is_some_and(|claims| claims.relayed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bearer_header(token: &str) -> HeaderValue {
        HeaderValue::from_str(&format!("Bearer {token}")).expect("a header")
    }

    #[test]
    fn accepts_tokens_for_this_agent_with_this_key_only() {
        let key = |agent: &str, byte| AgentKey::new(agent, &[byte; KEY_BYTES]).expect("a key");
        let own_key = OwnAgentKey::default();
        let token = bearer_header(&key("a", 1).issue("ops"));
        assert_eq!(own_key.principal(&token), None, "not registered yet");

        own_key.replace(Some(key("a", 1)));
        assert_eq!(own_key.principal(&token), Some(Principal("ops".into())));
        assert!(!own_key.is_relayed(&token));
        assert!(own_key.is_relayed(&bearer_header(&key("a", 1).issue_for_relay("ops"))));
        for other in [key("b", 1), key("a", 2)] {
            assert_eq!(own_key.principal(&bearer_header(&other.issue("ops"))), None, "{other:?}");
        }

        own_key.replace(Some(key("a", 2)));
        assert_eq!(own_key.principal(&token), None, "a new registration has a new key");
    }

    #[test]
    fn rejects_expired_tokens() {
        let key = AgentKey::new("a", &[1; KEY_BYTES]).expect("a key");
        let sign = |exp| {
            let claims = Claims {
                sub: "ops".to_owned(),
                aud: "a".to_owned(),
                exp,
                relayed: false,
                issued_ms: IssuedAt::now(),
            };
            let encoding_key = EncodingKey::from_secret(&key.secret);
            bearer_header(
                &encode(&Header::new(Algorithm::HS256), &claims, &encoding_key).expect("a token"),
            )
        };

        assert!(key.principal(&sign(get_current_timestamp() + 60)).is_some());
        assert_eq!(key.principal(&sign(get_current_timestamp() - LIFETIME_SECS)), None);
    }

    /// The attack: anonymous callers make the agent hash very large tokens. The test signs its
    /// tokens correctly, because the agent would reject an invalid token even without the size
    /// limit.
    #[test]
    fn rejects_oversized_tokens_but_accepts_the_longest_principal() {
        let key = AgentKey::new("a", &[1; KEY_BYTES]).expect("a key");
        let accepts =
            |length| key.principal(&bearer_header(&key.issue(&"p".repeat(length)))).is_some();
        assert!(accepts(TOKEN_BYTES_MAX));
        assert!(!accepts(2 * TOKEN_BYTES_MAX));
    }

    #[test]
    fn rejects_empty_key() {
        assert_eq!(AgentKey::new("a", &[]), None);
    }
}
