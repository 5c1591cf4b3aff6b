//! Parses ZooKeeper URLs in Mesos' format: `zk://[user:password@]host[:port],host[:port],…/path`.

use std::fmt;
use std::io::Read;
use std::path::PathBuf;

use crate::address::Address;

/// ZooKeeper's default client port.
const CLIENT_PORT: u16 = 2181;

/// Maximum number of ZooKeeper servers in a URL. No real ZooKeeper ensemble has this many servers.
const MAX_SERVERS: usize = 32;

/// Maximum number of bytes read from a file with a URL.
const MAX_FILE_BYTES: u64 = 64 << 10;

/// A ZooKeeper ensemble, the path under which masters announce themselves, and optional
/// credentials.
#[derive(Clone, PartialEq, Eq)]
pub struct ZooKeeperUrl {
    servers: Vec<Address>,
    /// An absolute path without a trailing slash; never the root.
    path: String,
    credentials: Option<Credentials>,
}

#[derive(Clone, PartialEq, Eq)]
struct Credentials {
    user: String,
    password: String,
}

/// Reason why a ZooKeeper URL is invalid, for example "zk:// is missing". It is printed after a
/// general error message that shows the expected format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BadZooKeeperUrl {
    #[error("zk:// is missing")]
    Scheme,
    #[error("the part before @ is not of the form user:password")]
    Credentials,
    #[error("the user before @ is missing")]
    MissingUser,
    #[error("the path is missing; add a path such as /mezzo after the servers")]
    MissingPath,
    #[error("the URL lists more than 32 servers")]
    TooManyServers,
    #[error("the servers are not of the form host:port,host:port,…")]
    Server,
    #[error("the path is the root (/); use a path below the root, such as /mezzo")]
    RootPath,
    #[error("a part of the path is empty, is '.' or '..', or contains an unprintable character")]
    PathSegment,
}

/// Failure to read a ZooKeeper URL from a flag.
#[derive(Debug, thiserror::Error)]
pub enum ZooKeeperFlagError {
    #[error(
        "the ZooKeeper URL must be zk://[user:password@]host:port,host:port,…/path, or \
         file:///path of a file that contains such a URL"
    )]
    Url(#[source] BadZooKeeperUrl),
    #[error("cannot read the ZooKeeper URL (zk://…/path) from {}", .path.display())]
    File {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
}

impl ZooKeeperUrl {
    /// Parses a flag that is a URL, or `file:///path` of a file with a URL. A file keeps the
    /// password out of the process list.
    ///
    /// # Errors
    /// The file cannot be read, or the URL is invalid.
    pub fn from_flag(text: &str) -> Result<Self, ZooKeeperFlagError> {
        let Some(path) = text.trim().strip_prefix("file://") else {
            return Self::parse(text).map_err(ZooKeeperFlagError::Url);
        };
        let read = || {
            let mut text = String::new();
            std::fs::File::open(path)?.take(MAX_FILE_BYTES).read_to_string(&mut text)?;
            Ok(text)
        };
        let text = read()
            .map_err(|source| ZooKeeperFlagError::File { path: PathBuf::from(path), source })?;
        Self::parse(&text).map_err(ZooKeeperFlagError::Url)
    }

    /// Returns the file that holds this URL's password. `flag` is the text that was passed to
    /// [`Self::from_flag`]. Returns `None` if the URL has no password or did not come from a file.
    pub fn password_file(&self, flag: &str) -> Option<PathBuf> {
        self.credentials.as_ref().and(flag.trim().strip_prefix("file://")).map(PathBuf::from)
    }

    /// Parses a URL. The default port is 2181. As in Mesos, the path must not be the root, and the
    /// user and password are not percent-decoded.
    ///
    /// # Errors
    /// A part is missing or invalid. The error omits the text, which may contain a password.
    pub fn parse(text: &str) -> Result<Self, BadZooKeeperUrl> {
        let rest = text.trim().strip_prefix("zk://").ok_or(BadZooKeeperUrl::Scheme)?;
        // Split at the last `@`, because a password may contain `@` but host names and paths do
        // not.
        let (credentials, rest) = match rest.rsplit_once('@') {
            None => (None, rest),
            Some((pair, rest)) => {
                let (user, password) = pair.split_once(':').ok_or(BadZooKeeperUrl::Credentials)?;
                if user.is_empty() {
                    return Err(BadZooKeeperUrl::MissingUser);
                }
                let [user, password] = [user, password].map(str::to_owned);
                (Some(Credentials { user, password }), rest)
            }
        };

        let slash = rest.find('/').ok_or(BadZooKeeperUrl::MissingPath)?;
        let (servers, path) = rest.split_at(slash);
        let servers = Vec::from_iter(servers.split(',').take(MAX_SERVERS + 1));
        if servers.len() > MAX_SERVERS {
            return Err(BadZooKeeperUrl::TooManyServers);
        }

        let parse_server =
            |text: &&str| Address::parse(text, CLIENT_PORT).map_err(|_| BadZooKeeperUrl::Server);
        Ok(ZooKeeperUrl {
            servers: servers.iter().map(parse_server).collect::<Result<_, _>>()?,
            path: check_path(path)?,
            credentials,
        })
    }

    /// Returns the ZooKeeper servers from the URL.
    pub fn servers(&self) -> &[Address] {
        &self.servers
    }

    /// Returns the servers as a comma-separated list.
    pub fn servers_text(&self) -> String {
        Vec::from_iter(self.servers.iter().map(Address::as_str)).join(",")
    }

    /// Returns the path of the znode under which the masters create their znodes.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Returns the credentials as `user:password`, for ZooKeeper's `digest` authentication scheme.
    #[cfg(any(test, feature = "zookeeper"))]
    pub(crate) fn digest(&self) -> Option<String> {
        self.credentials.as_ref().map(|pair| format!("{}:{}", pair.user, pair.password))
    }

    /// Returns the user name for authentication, or `None` if the URL has no credentials.
    pub fn user(&self) -> Option<&str> {
        self.credentials.as_ref().map(|pair| pair.user.as_str())
    }
}

fn check_path(path: &str) -> Result<String, BadZooKeeperUrl> {
    let path = path.strip_suffix('/').unwrap_or(path);
    if path.is_empty() {
        return Err(BadZooKeeperUrl::RootPath);
    }

    let is_valid = |part: &str| {
        !matches!(part, "" | "." | "..")
            && !part.contains(|c: char| c.is_control() || c == '\u{fffd}')
    };
    if !path.split('/').skip(1).all(is_valid) {
        return Err(BadZooKeeperUrl::PathSegment);
    }
    Ok(path.to_owned())
}

/// Formats the URL with `***` in place of the password.
impl fmt::Display for ZooKeeperUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let user = self.user().map(|user| format!("{user}:***@")).unwrap_or_default();
        write!(f, "zk://{user}{}{}", self.servers_text(), self.path)
    }
}

/// Formats the URL with `***` in place of the password.
impl fmt::Debug for ZooKeeperUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ZooKeeperUrl({self})")
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn check(text: &str, expected: Result<&str, &str>) {
        let result = ZooKeeperUrl::parse(text);
        match expected {
            Ok(display) => assert_eq!(result.expect(text).to_string(), display),
            Err(part) => {
                let message = result.expect_err(text).to_string();
                assert!(message.contains(part), "{text}: {message}");
            }
        }
    }

    #[test]
    fn parses_valid_urls() {
        check("zk://a/mezzo", Ok("zk://a:2181/mezzo"));
        check("zk://a:1,b,[::1]:3/x/y/", Ok("zk://a:1,b:2181,[::1]:3/x/y"));
        check("zk://me:s3@cr:et@a/m", Ok("zk://me:***@a:2181/m"));
        let url = ZooKeeperUrl::parse("zk://me:s3@cr:et@a/m").expect("a url");
        assert_eq!(url.digest().as_deref(), Some("me:s3@cr:et"));
        assert_eq!((url.path(), url.servers_text().as_str()), ("/m", "a:2181"));
    }

    #[test]
    fn reads_url_from_file_named_by_flag() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), "zk://me:pw@a/m\n").expect("written");
        let text = format!("file://{}", file.path().display());
        let url = ZooKeeperUrl::from_flag(&text).expect("a url");
        assert_eq!(url.to_string(), "zk://me:***@a:2181/m");
        assert_eq!(ZooKeeperUrl::from_flag("zk://me:pw@a/m").expect("a url"), url);
        drop(file);
        let result = ZooKeeperUrl::from_flag(&text);
        assert!(matches!(result, Err(ZooKeeperFlagError::File { .. })), "{result:?}");
        assert!(matches!(ZooKeeperUrl::from_flag("a:5050"), Err(ZooKeeperFlagError::Url(_))));
    }

    #[test]
    fn rejects_invalid_urls_without_leaking_password() {
        check("a/mezzo", Err("zk:// is missing"));
        check("zk://a", Err("the path is missing"));
        check("zk://a/", Err("the path is the root"));
        check("zk:///mezzo", Err("the servers are not"));
        check("zk://a,,b/mezzo", Err("the servers are not"));
        check("zk://a:x/mezzo", Err("the servers are not"));
        check("zk://me@a/mezzo", Err("user:password"));
        check("zk://:pw@a/mezzo", Err("the user before @"));
        check("zk://a/x//y", Err("a part of the path"));
        check("zk://a/x/../y", Err("a part of the path"));

        let error = ZooKeeperUrl::parse("zk://me:hunter2@a").expect_err("no path");
        assert!(!format!("{error} {error:?}").contains("hunter2"));
    }

    proptest! {
        #[test]
        fn parsing_never_panics(text in "(zk://)?[ -~]{0,40}") {
            if let Ok(url) = ZooKeeperUrl::parse(&text) {
                prop_assert!(url.path().len() > 1 && url.path().starts_with('/'));
                prop_assert!(!url.servers().is_empty());
            }
        }
    }
}
