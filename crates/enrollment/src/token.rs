//! The text of a token: `mezzo-KIND-DATA`, where DATA is the CA's fingerprint, the secret and the
//! masters in Base64.

use std::fmt::{self, Display};
use std::str::FromStr;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use mezzo_access::Fingerprint;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::Holder;

/// Length of the checksum that detects an incompletely copied token.
const CHECKSUM_BYTES: usize = 2;

/// The kind of member that a token admits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TokenKind {
    Agent,
    Master,
    Router,
    User,
    /// A CI login, which works for any number of commands.
    Ci,
}

impl TokenKind {
    /// Returns whether a token of this kind gives `holder` a certificate.
    pub fn admits(self, holder: Holder) -> bool {
        match self {
            Self::Agent => holder == Holder::Agent,
            Self::Master => holder != Holder::User,
            Self::Router => holder == Holder::Router,
            Self::User | Self::Ci => holder == Holder::User,
        }
    }
}

impl Display for TokenKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Agent => "agent",
            Self::Master => "master",
            Self::Router => "router",
            Self::User => "user",
            Self::Ci => "ci",
        })
    }
}

/// The secret of a token, with 122 random bits.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret([u8; 16]);

impl Secret {
    pub fn generate() -> Self {
        Self(Uuid::new_v4().into_bytes())
    }

    /// Returns the digest that the masters store instead of the secret.
    pub fn digest(&self) -> Fingerprint {
        Fingerprint::of(&self.0)
    }

    /// Returns the token's public id.
    pub fn id(&self) -> String {
        short_id(self.digest())
    }
}

/// Returns the public id of a token or login: the first twelve hexadecimal digits of the digest of
/// its secret or key.
pub fn short_id(digest: Fingerprint) -> String {
    hex::encode(&digest.0[..6])
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Secret({})", self.id())
    }
}

/// A token for `mezzo cluster join`, `mezzo login` or `MEZZO_LOGIN`. `Display` shows the secret,
/// and `Debug` hides it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// Tells the client which certificates to request. The masters rely only on their own record.
    pub kind: TokenKind,
    /// The fingerprint of the CA's public key.
    pub ca: Fingerprint,
    pub secret: Secret,
    /// The `host:port` of each master when the token was created.
    pub masters: Vec<String>,
}

/// The text is not a token. The message omits the text, which may contain a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the token is incomplete or mistyped; copy the whole token, which starts with 'mezzo-'")]
pub struct TokenError;

impl Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut data = [&self.ca.0[..], &self.secret.0, self.masters.join(",").as_bytes()].concat();
        data.extend_from_slice(&Fingerprint::of(&data).0[..CHECKSUM_BYTES]);
        write!(f, "mezzo-{}-{}", self.kind, BASE64_URL_SAFE_NO_PAD.encode(data))
    }
}

impl FromStr for Token {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        parse(text.trim()).ok_or(TokenError)
    }
}

fn parse(text: &str) -> Option<Token> {
    let (name, encoded) = text.strip_prefix("mezzo-")?.split_once('-')?;
    let kinds =
        [TokenKind::Agent, TokenKind::Master, TokenKind::Router, TokenKind::User, TokenKind::Ci];
    let kind = kinds.into_iter().find(|kind| kind.to_string() == name)?;
    let decoded = BASE64_URL_SAFE_NO_PAD.decode(encoded).ok()?;
    let (data, checksum) = decoded.split_last_chunk::<CHECKSUM_BYTES>()?;
    let (ca, rest) = data.split_first_chunk()?;
    let (secret, masters) = rest.split_first_chunk()?;
    let masters = str::from_utf8(masters).ok()?.split(',').map(str::to_owned).collect();
    let token = Token { kind, ca: Fingerprint(*ca), secret: Secret(*secret), masters };
    Fingerprint::of(data).0.starts_with(checksum).then_some(token)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_whole_token_and_rejects_every_prefix() {
        let token = Token {
            kind: TokenKind::Master,
            ca: Fingerprint([0xfb; 32]),
            secret: Secret([7; 16]),
            masters: vec!["m1.example.org:5050".to_owned(), "[::1]:5050".to_owned()],
        };
        let text = token.to_string();
        assert_eq!(format!("{text}\n").parse(), Ok(token));
        for length in 0..text.len() {
            assert_eq!(text[..length].parse::<Token>(), Err(TokenError), "{length}");
        }
    }
}
