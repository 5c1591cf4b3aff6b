//! The value of `--log-sink`.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use http::uri::Authority;
use tokio_rustls::rustls::pki_types::ServerName;

/// The address of a syslog collector.
#[derive(Clone, Debug)]
pub(crate) enum SinkAddress {
    Tcp(Authority),
    /// The address, and the name that the collector's certificate must have.
    Tls(Authority, ServerName<'static>),
    Unix(PathBuf),
}

#[derive(Debug, thiserror::Error)]
#[error("use syslog+tls://HOST:PORT, syslog+tcp://HOST:PORT or unix:///PATH")]
pub(crate) struct InvalidAddress;

impl FromStr for SinkAddress {
    type Err = InvalidAddress;

    fn from_str(text: &str) -> Result<SinkAddress, InvalidAddress> {
        match text.split_once("://") {
            Some(("syslog+tcp", rest)) => Ok(SinkAddress::Tcp(host_and_port(rest)?)),
            Some(("syslog+tls", rest)) => {
                let authority = host_and_port(rest)?;
                let host = authority.host().trim_matches(['[', ']']).to_owned();
                let name = ServerName::try_from(host).map_err(|_| InvalidAddress)?;
                Ok(SinkAddress::Tls(authority, name))
            }
            Some(("unix", path)) if path.starts_with('/') => Ok(SinkAddress::Unix(path.into())),
            _ => Err(InvalidAddress),
        }
    }
}

fn host_and_port(text: &str) -> Result<Authority, InvalidAddress> {
    let authority = Authority::from_str(text).map_err(|_| InvalidAddress)?;
    if authority.host().is_empty() || authority.port().is_none() || text.contains('@') {
        return Err(InvalidAddress);
    }
    Ok(authority)
}

impl fmt::Display for SinkAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SinkAddress::Tcp(authority) => write!(f, "syslog+tcp://{authority}"),
            SinkAddress::Tls(authority, _) => write!(f, "syslog+tls://{authority}"),
            SinkAddress::Unix(path) => write!(f, "unix://{}", path.display()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_complete_addresses() {
        for valid in ["syslog+tls://[::1]:6514", "syslog+tcp://logs:601", "unix:///run/logs"] {
            assert_eq!(SinkAddress::from_str(valid).unwrap().to_string(), valid);
        }
        for invalid in ["logs:601", "syslog+tcp://logs", "syslog+tls://me@logs:1", "unix://logs"] {
            assert!(SinkAddress::from_str(invalid).is_err(), "{invalid}");
        }
    }
}
