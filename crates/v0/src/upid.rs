//! The names of senders and receivers.

use std::fmt;
use std::net::{SocketAddr, SocketAddrV4};
use std::str::FromStr;

use crate::Error;

/// Maximum length of an id. A scheduler driver's id has 46 bytes.
const ID_BYTES_MAX: usize = 128;

/// The name and listening address of a driver, master or agent: `ID@IP:PORT`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Upid {
    pub(crate) id: String,
    pub(crate) address: SocketAddr,
}

impl Upid {
    pub(crate) const MASTER: &str = "master";

    pub(crate) fn new(id: &str, address: SocketAddr) -> Self {
        let address = SocketAddr::new(address.ip().to_canonical(), address.port());
        Upid { id: id.to_owned(), address }
    }
}

impl FromStr for Upid {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let invalid = || Error::Upid(text.to_owned());
        let (id, address) = text.split_once('@').ok_or_else(invalid)?;
        // The id becomes part of a request line. Other characters would let the sender compose that
        // request.
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_()".contains(&byte);
        if !(1..=ID_BYTES_MAX).contains(&id.len()) || !id.bytes().all(is_allowed) {
            return Err(invalid());
        }
        let address: SocketAddrV4 = address.parse().map_err(|_| invalid())?;
        Ok(Upid::new(id, address.into()))
    }
}

impl fmt::Display for Upid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.id, self.address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_plain_ids_and_ipv4_addresses() {
        let valid = "executor(1)@10.0.0.2:35225";
        assert_eq!(valid.parse::<Upid>().unwrap().to_string(), valid);
        for id in ["", "..", "a/b", "a?b", "a b", "a\r\nb", &"a".repeat(129)] {
            assert!(format!("{id}@10.0.0.2:1").parse::<Upid>().is_err(), "{id}");
        }
        for text in ["a", "a@host:1", "a@[::1]:1", "a@10.0.0.2"] {
            assert!(text.parse::<Upid>().is_err(), "{text}");
        }
    }
}
