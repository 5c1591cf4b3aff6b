//! Verifies JWTs (RFC 7519) from external issuers, using keys from a file.

use std::path::Path;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use http::HeaderValue;
use jsonwebtoken::jwk::{Jwk, JwkSet, KeyOperations, PublicKeyUse};
use jsonwebtoken::{
    Algorithm, DecodingKey, Validation, decode, decode_header, get_current_timestamp,
};
use mezzo_types::Principal;
use serde_json::{Map, Value};

use crate::local::secret_file::{self, SecretFileError};
use crate::reload::{self, Current};

const EXAMPLE: &str = r#"{"keys": [{"kty": "RSA", "kid": "1", "n": "…", "e": "AQAB"}]}"#;

/// The required audience. An issuer signs the tokens of all its applications with the same keys.
const AUDIENCE: &str = "mezzo";

/// Maximum length of a token. Anybody can send a token, and its header is parsed before its
/// signature is checked. A longer token gets 401.
pub(crate) const TOKEN_BYTES_MAX: usize = 16 << 10;

/// Accepted algorithms: HS256 for keys with `kty` oct, RS256 for RSA, ES256 for EC.
const ALGORITHMS: [Algorithm; 3] = [Algorithm::HS256, Algorithm::RS256, Algorithm::ES256];

/// The reason why a token is refused. The caller gets the message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum JwtError {
    #[error("the token is invalid, expired or not signed by a trusted issuer")]
    Invalid,
    /// The token is valid, but not for Mezzo.
    #[error(
        "the token's `aud` claim is missing or does not contain \"{AUDIENCE}\"; configure the issuer \
         to add that audience to its tokens for Mezzo, and get a new token"
    )]
    Audience,
}

/// The keys of trusted token issuers, as a JWK set (RFC 7517). Cheap to clone.
#[derive(Debug, Clone)]
pub struct TokenKeys(Current<JwkSet>);

impl TokenKeys {
    /// Reads a JWK set.
    ///
    /// # Errors
    /// The file cannot be read or is invalid.
    pub fn read(path: &Path) -> Result<Self, SecretFileError> {
        reload::read(path, |path| secret_file::read(path, EXAMPLE)).map(Self)
    }

    /// Verifies the token in an `Authorization` header and returns its subject (`sub`).
    ///
    /// `exp` is required and must be in the future. `nbf` and `kid` are checked if present.
    /// No extensions are supported, so a token with a `crit` header is rejected, as RFC 7515
    /// requires.
    ///
    /// # Errors
    /// The token is invalid, or its `aud` does not contain `mezzo`.
    pub fn principal(&self, authorization: &HeaderValue) -> Result<Principal, JwtError> {
        let claims = self.verified_claims(authorization).ok_or(JwtError::Invalid)?;
        if !claims.get("aud").is_some_and(contains_audience) {
            return Err(JwtError::Audience);
        }

        let subject = claims.get("sub").and_then(Value::as_str);
        subject.and_then(Principal::non_empty).ok_or(JwtError::Invalid)
    }

    /// Returns the claims of a token that has a trusted signature and is valid now.
    fn verified_claims(&self, authorization: &HeaderValue) -> Option<Map<String, Value>> {
        let token = authorization.to_str().ok()?.strip_prefix("Bearer ")?;
        if token.len() > TOKEN_BYTES_MAX {
            return None;
        }
        let header = decode_header(token).ok()?;
        if !ALGORITHMS.contains(&header.alg) || has_critical_extensions(token)? {
            return None;
        }

        let mut validation = Validation::new(header.alg);
        // The JWT library would accept an `aud` of the wrong JSON type.
        validation.validate_aud = false;
        let matches_kid = |kid: &Option<String>| header.kid.is_none() || *kid == header.kid;
        let set = self.0.borrow().clone();
        let keys = set.keys.iter().filter(|key| matches_kid(&key.common.key_id) && may_verify(key));

        // Try each key. The key's type needs no check here, because the JWT library rejects a key
        // that does not match the token's algorithm.
        let mut claims = keys.filter_map(|key| {
            let key = DecodingKey::from_jwk(key).ok()?;
            Some(decode::<Map<String, Value>>(token, &key, &validation).ok()?.claims)
        });
        let claims = claims.next()?;

        let now = (get_current_timestamp() + validation.leeway) as f64;
        // Check `nbf` here, because the JWT library ignores it if it has the wrong JSON type.
        let is_past_nbf = |nbf: &Value| nbf.as_f64().is_some_and(|nbf| nbf <= now);
        claims.get("nbf").is_none_or(is_past_nbf).then_some(claims)
    }
}

fn contains_audience(aud: &Value) -> bool {
    match aud {
        Value::Array(audiences) => audiences.iter().any(|audience| audience == AUDIENCE),
        audience => audience == AUDIENCE,
    }
}

/// Returns whether the key's `use` and `key_ops`, which are both optional, allow it to verify
/// signatures.
fn may_verify(key: &Jwk) -> bool {
    let key_use = &key.common.public_key_use;
    let operations = &key.common.key_operations;
    matches!(key_use, None | Some(PublicKeyUse::Signature))
        && operations.as_ref().is_none_or(|operations| operations.contains(&KeyOperations::Verify))
}

/// Returns whether the token's header has a `crit` field, or `None` if the header cannot be
/// decoded.
fn has_critical_extensions(token: &str) -> Option<bool> {
    let header = BASE64_URL_SAFE_NO_PAD.decode(token.split('.').next()?).ok()?;
    let header: Map<String, Value> = serde_json::from_slice(&header).ok()?;
    Some(header.contains_key("crit"))
}

#[cfg(test)]
mod tests {
    use std::time::{SystemTime, UNIX_EPOCH};

    use jsonwebtoken::{EncodingKey, Header, encode};
    use serde_json::json;

    use super::*;

    fn fixed(set: JwkSet) -> TokenKeys {
        TokenKeys(tokio::sync::watch::channel(set.into()).1)
    }

    #[test]
    fn ignores_keys_that_are_not_for_verifying() {
        let claims = json!({ "sub": "ops", "aud": "mezzo", "exp": get_current_timestamp() + 3600 });
        let encoding_key = EncodingKey::from_secret(b"secret");
        let token =
            encode(&Header::new(Algorithm::HS256), &claims, &encoding_key).expect("a token");
        let header = HeaderValue::from_str(&format!("Bearer {token}")).expect("a header");

        for (mut key, is_used) in [
            (json!({ "use": "sig" }), true),
            (json!({ "use": "enc" }), false),
            (json!({ "use": "other" }), false),
            (json!({ "key_ops": ["sign", "verify"] }), true),
            (json!({ "key_ops": ["wrapKey"] }), false),
            (json!({ "use": "sig", "key_ops": [] }), false),
        ] {
            key["kty"] = json!("oct");
            key["k"] = json!("c2VjcmV0");
            let set = serde_json::from_value(json!({ "keys": [key] })).expect("a key set");
            assert_eq!(fixed(set).principal(&header).is_ok(), is_used, "{key}");
        }
    }

    #[test]
    fn accepts_tokens_with_good_claims_only() {
        let key = r#"{"keys":[{"kty":"oct","k":"c2VjcmV0"}]}"#;
        let keys = fixed(serde_json::from_str(key).expect("a key set"));
        let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("a time").as_secs();
        let hour = 3600;

        for (mut claims, is_good) in [
            (json!({ "exp": now + hour }), true),
            (json!({ "exp": now + hour, "nbf": now - hour }), true),
            (json!({ "exp": now + 2 * hour, "nbf": now + hour }), false),
            (json!({ "exp": now - hour }), false),
            (json!({}), false),
            (json!({ "exp": now + hour, "groups": "g".repeat(TOKEN_BYTES_MAX) }), false),
            (json!({ "exp": now + hour, "nbf": "2030-01-01" }), false),
            (json!({ "exp": now + hour, "nbf": null }), false),
            (json!({ "exp": now + hour, "nbf": 1e300 }), false),
            (json!({ "exp": now + hour, "aud": ["shop", "mezzo"] }), true),
            (json!({ "exp": now + hour, "aud": [] }), false),
            (json!({ "exp": now + hour, "aud": ["shop"] }), false),
            (json!({ "exp": now + hour, "aud": 7 }), false),
            (json!({ "exp": now + hour, "aud": null }), false),
            (json!({ "exp": now + hour, "aud": { "shop": true } }), false),
        ] {
            claims["sub"] = json!("ops");
            if claims.get("aud").is_none() {
                claims["aud"] = json!("mezzo");
            }

            let encoding_key = EncodingKey::from_secret(b"secret");
            let token =
                encode(&Header::new(Algorithm::HS256), &claims, &encoding_key).expect("a token");
            let header = HeaderValue::from_str(&format!("Bearer {token}")).expect("a header");
            let expected = is_good.then(|| Principal("ops".into()));
            assert_eq!(keys.principal(&header).ok(), expected, "{claims}");
        }
    }
}
