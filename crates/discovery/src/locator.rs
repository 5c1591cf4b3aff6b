//! Parses the value of `--master`.

use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use crate::address::{Address, BadAddress};
use crate::zookeeper_url::{BadZooKeeperUrl, ZooKeeperUrl};

/// Maximum number of addresses in a list of masters. No cluster has this many masters.
const MAX_ADDRESSES: usize = 64;

/// A source of master addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Locator {
    /// `host:port,host:port,…`: at least one address.
    List(Vec<Address>),
    /// `file:///path`: a file that contains one of the other forms. It is read again for each
    /// attempt.
    File(PathBuf),
    /// `srv://name`: the targets of the name's SRV records.
    Srv(String),
    /// `zk://…/path`: the masters that have a znode under this path in ZooKeeper.
    ZooKeeper(ZooKeeperUrl),
}

/// Failure to parse a [`Locator`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LocatorError {
    #[error("the address {text:?} is not of the form host:port")]
    Address { text: String, source: BadAddress },
    #[error("the list of masters has more than {MAX_ADDRESSES} addresses")]
    TooMany,
    /// The ZooKeeper URL is invalid. The error omits the URL, which may contain a password.
    #[error("the address is not of the form zk://[user:password@]host:port,host:port,…/path")]
    ZooKeeper { source: BadZooKeeperUrl },
    #[error("the path after file:// must be absolute, for example file:///etc/mezzo/master")]
    RelativePath,
    #[error("{text:?} is not of the form srv://_mezzo._tcp.example.org")]
    Srv { text: String },
}

impl Locator {
    /// Parses a locator. Addresses without a port use `default_port`.
    ///
    /// # Errors
    /// The text is invalid. The error names the invalid part.
    pub fn parse(text: &str, default_port: u16) -> Result<Self, LocatorError> {
        let text = text.trim();
        if text.starts_with("zk://") {
            let url = ZooKeeperUrl::parse(text);
            return url
                .map(Locator::ZooKeeper)
                .map_err(|source| LocatorError::ZooKeeper { source });
        }

        if let Some(path) = text.strip_prefix("file://") {
            if !Path::new(path).has_root() {
                return Err(LocatorError::RelativePath);
            }
            return Ok(Locator::File(PathBuf::from(path)));
        }

        if let Some(name) = text.strip_prefix("srv://") {
            let name = name.trim_end_matches('/');
            if !is_domain_name(name) {
                return Err(LocatorError::Srv { text: text.to_owned() });
            }
            return Ok(Locator::Srv(name.to_owned()));
        }

        let addresses = Vec::from_iter(text.split(',').take(MAX_ADDRESSES + 1));
        if addresses.len() > MAX_ADDRESSES {
            return Err(LocatorError::TooMany);
        }
        let parse_address = |part: &str| {
            Address::parse(part, default_port)
                .map_err(|source| LocatorError::Address { text: part.to_owned(), source })
        };
        addresses.into_iter().map(parse_address).collect::<Result<_, _>>().map(Locator::List)
    }

    pub(crate) fn is_on_loopback(&self) -> bool {
        let servers = match self {
            Locator::List(addresses) => addresses.as_slice(),
            Locator::ZooKeeper(url) => url.servers(),
            Locator::File(_) | Locator::Srv(_) => return false,
        };
        let mut hosts = servers.iter().map(Address::host);
        hosts.all(|host| {
            host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
        })
    }
}

/// Formats the locator with its password hidden.
impl fmt::Display for Locator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Locator::List(addresses) => {
                f.write_str(&Vec::from_iter(addresses.iter().map(Address::as_str)).join(","))
            }
            Locator::File(path) => write!(f, "file://{}", path.display()),
            Locator::Srv(name) => write!(f, "srv://{name}"),
            Locator::ZooKeeper(url) => url.fmt(f),
        }
    }
}

/// Checks for dot-separated labels of up to 63 characters, 253 in total (RFC 1035). Allows
/// underscores (RFC 2782).
fn is_domain_name(name: &str) -> bool {
    let label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_'))
    };
    let bare = name.strip_suffix('.').unwrap_or(name);
    bare.len() <= 253 && bare.split('.').all(label)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::address::MASTER_PORT;

    fn read(text: &str) -> Result<Locator, String> {
        Locator::parse(text, MASTER_PORT).map_err(|error| {
            let source = std::error::Error::source(&error).map(ToString::to_string);
            format!("{error}: {}", source.unwrap_or_default())
        })
    }

    fn list(text: &str) -> Vec<String> {
        match read(text) {
            Ok(Locator::List(addresses)) => addresses.iter().map(Address::to_string).collect(),
            other => panic!("{text}: {other:?}"),
        }
    }

    fn assert_refused(text: &str, part: &str) {
        let error = read(text).expect_err(text);
        assert!(error.contains(part), "{text}: {error}");
    }

    #[test]
    fn parses_address_lists() {
        assert_eq!(list("a:1"), ["a:1"]);
        assert_eq!(list(" a:1, b ,http://[::1]:3/\n"), ["a:1", "b:5050", "[::1]:3"]);
        assert_refused("a:1,,b", "it is empty");
        assert_refused(&vec!["a"; 65].join(","), "more than 64");
        assert_refused("https://a", "only http://");
    }

    #[test]
    fn parses_file_srv_and_zookeeper_locators() {
        assert_eq!(read("file:///etc/m"), Ok(Locator::File("/etc/m".into())));
        assert_refused("file://etc/m", "must be absolute");
        assert_eq!(read("srv://_mezzo._tcp.x.org/"), Ok(Locator::Srv("_mezzo._tcp.x.org".into())));
        assert_refused("srv://", "srv://_mezzo");
        assert_refused("srv://a..b", "srv://_mezzo");
        assert_refused("srv://a:53", "srv://_mezzo");
        assert!(matches!(read("zk://a,b/m"), Ok(Locator::ZooKeeper(_))));
        assert_refused("zk://a,b", "the path is missing");
        for text in ["a:1,b:2", "file:///etc/m", "srv://_mezzo._tcp.x.org", "zk://a:1,b:2/m"] {
            assert_eq!(read(text).expect(text).to_string(), text);
        }
    }

    proptest! {
        #[test]
        fn parsing_never_panics(text in "(zk://|file://|srv://)?[ -~]{0,40}") {
            let _ = read(&text);
        }
    }
}
