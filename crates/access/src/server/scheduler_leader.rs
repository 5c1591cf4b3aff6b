//! Requests to the leading app scheduler on behalf of a caller.
//!
//! Each leader stores a random token on the masters, where only they and the scheduler's principal
//! can read it. A standby or a master authenticates callers itself, and sends their names with that
//! token. It never passes a password on, so a program that takes the port of a dead leader learns
//! only a token that is no longer valid.

use std::net::IpAddr;

use http::{HeaderMap, HeaderName, HeaderValue};
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;

/// Maximum size of a stored record, which any framework can write in its own namespace.
const RECORD_BYTES_MAX: usize = 1024;

/// The address of a leader, and the token that it accepts. Stored as JSON.
#[derive(Serialize, Deserialize)]
pub struct SchedulerLeader {
    pub address: String,
    token: String,
}

/// The original sender of a request.
#[derive(Debug, Serialize, Deserialize)]
pub enum Sender {
    /// A standby, which may read everything.
    Standby,
    /// A caller that a standby has accepted.
    Client { principal: Option<String>, ip: Option<IpAddr> },
    /// A caller of the masters, which may accept more callers than the scheduler does.
    Relayed { principal: Option<String> },
}

#[derive(Deserialize)]
struct Voucher {
    token: String,
    sender: Sender,
}

impl SchedulerLeader {
    /// Key of the record in the scheduler's namespace.
    pub const KEY: &str = "leader";
    /// Request header with the token and the [`Sender`].
    pub const HEADER: &str = "mezzo-forwarded";
    /// Response header with which the leader confirms the token.
    pub const ACCEPTED_HEADER: &str = "mezzo-forwarded-accepted";

    pub fn new(address: String, token: String) -> Self {
        Self { address, token }
    }

    /// Parses a stored record.
    pub fn parse(record: &[u8]) -> Option<Self> {
        if record.len() > RECORD_BYTES_MAX {
            return None;
        }
        serde_json::from_slice(record).ok()
    }

    /// Returns the headers with which this leader accepts a request of `sender`.
    ///
    /// # Errors
    /// The principal contains a character that no header may contain.
    pub fn vouch_for(&self, sender: Sender) -> Result<HeaderMap, http::Error> {
        let voucher = serde_json::json!({ "token": self.token, "sender": sender }).to_string();
        Ok(HeaderMap::from_iter([(
            HeaderName::from_static(Self::HEADER),
            HeaderValue::try_from(voucher)?,
        )]))
    }

    /// Returns the sender of a forwarded request, if the request has this leader's token.
    pub fn verify(&self, headers: &HeaderMap) -> Option<Sender> {
        let Voucher { token, sender } =
            serde_json::from_slice(headers.get(Self::HEADER)?.as_bytes()).ok()?;
        bool::from(token.as_bytes().ct_eq(self.token.as_bytes())).then_some(sender)
    }
}
