//! Parses `host:port` addresses from users and from masters.

use std::fmt;

/// A server address: a host (a name, an IPv4 address or an IPv6 address in brackets) and a port.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address {
    text: String,
    host_bytes: usize,
}

/// The default port of masters, the same as in Mesos.
pub const MASTER_PORT: u16 = 5050;

/// The gRPC metadata key in which a follower returns the leader's `host:port` when it rejects a
/// call.
pub const LEADER_METADATA: &str = "mezzo-leader";

/// Reason why an address is invalid. Completes the message "… is not of the form host:port:
/// {reason}".
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BadAddress {
    #[error("only http:// is supported")]
    Scheme,
    #[error("it is empty")]
    Empty,
    #[error("it must contain only a host and a port")]
    ExtraParts,
    #[error("an IPv6 address goes in brackets, as in [::1]:5050")]
    MissingBrackets,
    #[error("the host is missing")]
    MissingHost,
    #[error("brackets go around an IPv6 address only, as in [::1]:5050")]
    MisplacedBrackets,
    #[error("the port is not a number from 1 to 65535")]
    Port,
}

impl Address {
    /// Parses `host:port`, with an optional `http://` prefix and trailing `/`. The port defaults to
    /// `default_port`.
    ///
    /// # Errors
    /// The host is missing, the port is invalid, or the text has other parts.
    pub fn parse(text: &str, default_port: u16) -> Result<Self, BadAddress> {
        let authority = text.trim();
        let authority = authority.strip_prefix("http://").unwrap_or(authority);
        if authority.contains("://") {
            return Err(BadAddress::Scheme);
        }

        let authority = authority.strip_suffix('/').unwrap_or(authority);
        if authority.is_empty() {
            return Err(BadAddress::Empty);
        }
        if authority.contains(|c: char| {
            c.is_whitespace() || c.is_control() || matches!(c, '/' | '@' | '?' | '#')
        }) {
            return Err(BadAddress::ExtraParts);
        }

        let (host, port) = split(authority).ok_or(BadAddress::MissingBrackets)?;
        if host.is_empty() || host == "[]" {
            return Err(BadAddress::MissingHost);
        }
        if without_brackets(host).contains(['[', ']']) {
            return Err(BadAddress::MisplacedBrackets);
        }

        let port = match port {
            None => default_port,
            Some(port) => match port.parse::<u16>() {
                Ok(number) if number > 0 => number,
                _ => return Err(BadAddress::Port),
            },
        };
        Ok(Self::new_unchecked(host, port))
    }

    /// Parses a `Location` header: `//host:port/…` as Mesos masters send it, or a full URL.
    pub fn from_location(location: &str) -> Option<Self> {
        let rest = location.strip_prefix("http:").unwrap_or(location);
        let authority = rest.strip_prefix("//").unwrap_or(rest).split('/').next()?;
        Self::parse(authority, MASTER_PORT).ok()
    }

    /// Creates an address without validation.
    pub(crate) fn new_unchecked(host: &str, port: u16) -> Self {
        Address { text: format!("{host}:{port}"), host_bytes: host.len() }
    }

    /// Returns the address as `host:port`.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns the host. An IPv6 address is returned without its brackets.
    pub fn host(&self) -> &str {
        without_brackets(self.text.get(..self.host_bytes).unwrap_or_default())
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Splits an address into host (with brackets) and port. Returns `None` if IPv6 brackets are
/// missing or malformed.
fn split(authority: &str) -> Option<(&str, Option<&str>)> {
    if authority.starts_with('[') {
        let end = authority.find(']')?;
        let (host, rest) = authority.split_at(end + 1);
        return match rest {
            "" => Some((host, None)),
            _ => rest.strip_prefix(':').map(|port| (host, Some(port))),
        };
    }

    match authority.split_once(':') {
        None => Some((authority, None)),
        Some((_, port)) if port.contains(':') => None,
        Some((host, port)) => Some((host, Some(port))),
    }
}

/// Strips the brackets from an IPv6 host such as `[::1]`.
fn without_brackets(host: &str) -> &str {
    host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn check(text: &str, expected: Result<&str, &str>) {
        let result = Address::parse(text, MASTER_PORT);
        match expected {
            Ok(address) => assert_eq!(result.expect(text).as_str(), address),
            Err(part) => {
                let message = result.expect_err(text).to_string();
                assert!(message.contains(part), "{text}: {message}");
            }
        }
    }

    #[test]
    fn parses_valid_addresses() {
        check("127.0.0.1:5050", Ok("127.0.0.1:5050"));
        check(" master.example\n", Ok("master.example:5050"));
        check("http://m:80/", Ok("m:80"));
        check("[::1]:6000", Ok("[::1]:6000"));
        check("[::1]", Ok("[::1]:5050"));
        let host = |text| Address::parse(text, 1).expect("an address").host().to_owned();
        assert_eq!((host("[::1]:6000").as_str(), host("m:1").as_str()), ("::1", "m"));
    }

    #[test]
    fn rejects_invalid_addresses_with_reason() {
        check("", Err("it is empty"));
        check(":5050", Err("the host is missing"));
        check("[]:5050", Err("the host is missing"));
        check("host:99999", Err("not a number from 1 to 65535"));
        check("host:0", Err("not a number from 1 to 65535"));
        check("host:x", Err("not a number from 1 to 65535"));
        check("::1", Err("goes in brackets"));
        check("]", Err("brackets go around"));
        check("[[::1]:5050", Err("brackets go around"));
        check("https://a", Err("only http://"));
        check("a/b:1", Err("only a host and a port"));
    }

    #[test]
    fn parses_location_headers() {
        let parse = |text| Address::from_location(text).map(|address| address.to_string());
        assert_eq!(parse("//10.0.0.1:5050/api/v1/scheduler").as_deref(), Some("10.0.0.1:5050"));
        assert_eq!(parse("http://m:80/x").as_deref(), Some("m:80"));
        assert_eq!(parse("10.0.0.1:5050").as_deref(), Some("10.0.0.1:5050"));
        assert_eq!(parse("///x"), None);
        assert_eq!(parse("https://m:80/x"), None);
    }

    proptest! {
        #[test]
        fn parsing_never_panics_and_round_trips(text in "[ -~\\[\\]:./]{0,24}") {
            if let Ok(address) = Address::parse(&text, MASTER_PORT) {
                prop_assert_eq!(Address::parse(address.as_str(), 1), Ok(address.clone()));
                prop_assert!(!address.host().is_empty());
            }
            let _ = Address::from_location(&text);
        }
    }
}
