//! Tokens that authenticate executors to their agent: JWTs signed with HS256, as in Mesos
//! (`docs/operate/by-hand.md` in Mesos' repository).

use std::fmt;

use http::HeaderValue;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation, decode, encode};
use serde::{Deserialize, Serialize};

/// Identifies the executor that owns a token. The claim names are the same as in Mesos.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecutorClaims {
    /// The framework's id.
    pub fid: String,
    /// The executor's id.
    pub eid: String,
    /// The container's id.
    pub cid: String,
}

/// Issues and verifies executor tokens. Tokens do not expire: they stay valid as long as the
/// signing secret is the same. An executor keeps running while its agent restarts, and must then be
/// able to reconnect with its old token.
#[derive(Clone)]
pub struct ExecutorTokens {
    encoding_key: EncodingKey,
    decoding_key: DecodingKey,
}

impl fmt::Debug for ExecutorTokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ExecutorTokens").finish_non_exhaustive()
    }
}

impl ExecutorTokens {
    pub fn new(secret: &[u8]) -> Self {
        Self {
            encoding_key: EncodingKey::from_secret(secret),
            decoding_key: DecodingKey::from_secret(secret),
        }
    }

    /// Issues a token for an executor.
    pub fn issue(&self, claims: &ExecutorClaims) -> String {
        // Encoding cannot fail: the claims are three strings, which always serialize to JSON, and
        // HMAC accepts a key of any length.
        encode(&Header::new(Algorithm::HS256), claims, &self.encoding_key).unwrap_or_default()
    }

    /// Returns the claims of the token in an `Authorization` header, or `None` unless it is signed
    /// with this secret.
    pub fn verify(&self, authorization: &HeaderValue) -> Option<ExecutorClaims> {
        self.claims(authorization.to_str().ok()?.strip_prefix("Bearer ")?)
    }

    /// Returns the claims of a token, or `None` unless it is signed with this secret.
    pub fn claims(&self, token: &str) -> Option<ExecutorClaims> {
        let mut validation = Validation::new(Algorithm::HS256);
        // Tokens have no expiry time: they last as long as the executor.
        validation.required_spec_claims.clear();
        validation.validate_exp = false;
        Some(decode(token, &self.decoding_key, &validation).ok()?.claims)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_tokens_signed_with_own_secret() {
        let tokens = ExecutorTokens::new(b"secret");
        let claims = ExecutorClaims { fid: "f".into(), eid: "e".into(), cid: "c".into() };
        let token = tokens.issue(&claims);
        let verify = |tokens: &ExecutorTokens, text: &str| {
            tokens.verify(&HeaderValue::from_str(text).expect("a header"))
        };

        assert_eq!(verify(&tokens, &format!("Bearer {token}")), Some(claims));
        assert_eq!(verify(&ExecutorTokens::new(b"other"), &format!("Bearer {token}")), None);

        let (signing_input, _) = token.rsplit_once('.').expect("three parts");
        // An unsigned token (`{"alg":"none"}`) with forged claims.
        let unsigned = "eyJhbGciOiJub25lIn0.eyJmaWQiOiJmIiwiZWlkIjoiZSIsImNpZCI6ImMifQ.";
        for bad in [
            token.as_str(),
            &format!("Bearer {signing_input}."),
            &format!("Bearer {unsigned}"),
            "Bearer ",
        ] {
            assert_eq!(verify(&tokens, bad), None, "{bad}");
        }
    }
}
