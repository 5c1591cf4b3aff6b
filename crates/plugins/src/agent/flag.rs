//! The value of `--plugin`: `NAME=unix:///PATH[,timeout=DURATION][,on-failure=fail|ignore]`.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use mezzo_access::{path_flag, plugin_socket};
use mezzo_types::{format_duration, parse_duration};

use crate::{authorizer, resolver};

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(2);
/// Longest timeout. The removal of a container can wait this long for each plugin.
const TIMEOUT_MAX: Duration = Duration::from_secs(60);
/// Maximum length of a plugin's name.
const NAME_BYTES_MAX: usize = 63;

/// The settings of one agent plugin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PluginFlag {
    pub name: String,
    pub socket: PathBuf,
    /// Time limit of a call, including its waits for a slot, a connection and `Synchronize`.
    pub timeout: Duration,
    pub on_failure: OnFailure,
}

/// The effect of a failed call on the launch or update that made the call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnFailure {
    Fail,
    Ignore,
}

/// An invalid flag value.
#[derive(Debug, thiserror::Error)]
pub enum FlagError {
    #[error("the plugin has no name; write NAME=unix:///PATH")]
    NoName,
    #[error("invalid name '{0}': must have 1 to {NAME_BYTES_MAX} letters, digits, '-' or '_'")]
    Name(String),
    #[error("the name '{0}' is reserved for the plugin in --{0}; choose another name")]
    ReservedName(String),
    #[error(
        "invalid socket '{0}': must be unix:// and an absolute path, such as unix:///run/plugins/a.sock"
    )]
    Socket(String),
    #[error("{0}")]
    SharedDirectory(String),
    #[error("invalid timeout '{0}': must be a duration above 0 and at most {TIMEOUT_MAX:?}")]
    Timeout(String),
    #[error("unknown option '{0}'; use timeout=DURATION, on-failure=fail or on-failure=ignore")]
    Option(String),
}

/// Parses `unix:///PATH`.
///
/// # Errors
/// The scheme is missing, or the path is relative.
pub fn socket_flag(text: &str) -> Result<PathBuf, FlagError> {
    let socket = plugin_socket(Path::new(text)).filter(|socket| socket.is_absolute());
    socket.ok_or_else(|| FlagError::Socket(text.to_owned()))
}

impl FromStr for PluginFlag {
    type Err = FlagError;

    fn from_str(text: &str) -> Result<Self, FlagError> {
        let mut parts = text.split(',');
        let first = parts.next().and_then(|first| first.split_once('='));
        let (name, address) = first.ok_or(FlagError::NoName)?;
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_".contains(c);
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.chars().all(is_allowed) {
            return Err(FlagError::Name(name.to_owned()));
        }
        if [authorizer::NAME, resolver::NAME].contains(&name) {
            return Err(FlagError::ReservedName(name.to_owned()));
        }

        let socket = socket_flag(address)?;
        path_flag(address).map_err(FlagError::SharedDirectory)?;

        let mut timeout = TIMEOUT_DEFAULT;
        let mut on_failure = OnFailure::Fail;
        for option in parts {
            match option.split_once('=') {
                Some(("timeout", value)) => timeout = parse_timeout(value)?,
                Some(("on-failure", "fail")) => on_failure = OnFailure::Fail,
                Some(("on-failure", "ignore")) => on_failure = OnFailure::Ignore,
                _ => return Err(FlagError::Option(option.to_owned())),
            }
        }

        Ok(PluginFlag { name: name.to_owned(), socket, timeout, on_failure })
    }
}

fn parse_timeout(text: &str) -> Result<Duration, FlagError> {
    let timeout = parse_duration(text).ok().filter(|time| !time.is_zero() && *time <= TIMEOUT_MAX);
    timeout.ok_or_else(|| FlagError::Timeout(text.to_owned()))
}

impl fmt::Display for PluginFlag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let socket = self.socket.display();
        let timeout = format_duration(self.timeout);
        let on_failure = match self.on_failure {
            OnFailure::Fail => "fail",
            OnFailure::Ignore => "ignore",
        };
        write!(f, "{}=unix://{socket},timeout={timeout},on-failure={on_failure}", self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_options_and_defaults() {
        for (options, seconds, on_failure) in
            [("", 2, OnFailure::Fail), (",on-failure=ignore,timeout=60s", 60, OnFailure::Ignore)]
        {
            let flag: PluginFlag = format!("fpga=unix:///run/p/s{options}").parse().unwrap();
            assert_eq!((flag.timeout.as_secs(), flag.on_failure), (seconds, on_failure));
            assert_eq!(flag.to_string().parse::<PluginFlag>().unwrap(), flag);
        }
    }

    #[test]
    fn error_names_invalid_part() {
        for (text, expected) in [
            ("unix:///run/p/s,timeout=1s", "has no name"),
            ("../a=unix:///run/p/s", "name '../a'"),
            ("acls=unix:///run/p/s", "'acls' is reserved"),
            ("a=/run/p/s", "socket '/run/p/s'"),
            ("a=unix:///run/s", "dedicated directory"),
            ("a=unix:///run/p/s,timeout=61s", "timeout '61s'"),
            ("a=unix:///run/p/s,retries=3", "option 'retries=3'"),
        ] {
            let error = text.parse::<PluginFlag>().expect_err(text).to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
