//! Logs to stderr.

use std::error::Error;
use std::io::{self, IsTerminal, Write};

use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::{LevelFilter, ParseError};
use tracing_subscriber::util::TryInitError;
use tracing_subscriber::{fmt, prelude::*, reload};

use crate::verbosity::Verbosity;

/// The filter used without `--log-level` and `RUST_LOG`.
const DEFAULT_FILTER: &str = "info";

/// Filter directives that hide the warnings of noisy libraries by default. The ZooKeeper client warns on every failed
/// connection, whereas Mezzo reports the failure once. h2 warns about unexpected HTTP/2 frames, so any client could
/// fill the disk with log lines.
const QUIET: &str = "zookeeper_client=error,h2=error";

/// Failure to set up logging.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    #[error(
        "invalid log level `{filter}` from {origin}; use error, warn, info, debug, trace or off, or \
         directives such as `info,mezzo_master=debug`"
    )]
    Filter {
        filter: String,
        origin: &'static str,
        #[source]
        source: ParseError,
    },
    #[error("could not set up logging: a logger is already installed in this process")]
    Twice(#[source] TryInitError),
}

/// Writes `tracing` events to stderr, one per line. The filter is `level` (from `--log-level`), otherwise
/// `RUST_LOG`, otherwise `info`.
///
/// # Errors
/// The filter is invalid, or a subscriber is already installed.
pub fn init_logging(level: Option<&str>) -> Result<(), LogError> {
    let from_environment = std::env::var("RUST_LOG").ok();
    let filter = choose_filter(level, from_environment.as_deref())?;
    let original = filter.to_string();
    let (filter, handle) = reload::Layer::new(filter);
    let lines = fmt::layer()
        .with_writer(|| SingleLine(io::stderr()))
        .with_ansi(io::stderr().is_terminal())
        .with_filter(filter);
    tracing_subscriber::registry().with(lines).try_init().map_err(LogError::Twice)?;
    Verbosity::install(handle, original);
    Ok(())
}

/// Escapes line breaks inside an event, so that text from a client cannot forge a log line. Each write is one event.
struct SingleLine<W>(W);

impl<W: Write> Write for SingleLine<W> {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(event.strip_suffix(b"\n").unwrap_or(event));
        let line = text.replace('\n', "\\n").replace('\r', "\\r") + "\n";
        self.0.write_all(line.as_bytes())?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

fn choose_filter(flag: Option<&str>, environment: Option<&str>) -> Result<EnvFilter, LogError> {
    let given =
        |text: Option<&str>| text.map(str::trim).filter(|text| !text.is_empty()).map(str::to_owned);
    let (filter, origin) = match (given(flag), given(environment)) {
        (Some(filter), _) => (filter, "--log-level"),
        (None, Some(filter)) => (filter, "RUST_LOG"),
        (None, None) => (DEFAULT_FILTER.to_owned(), "the default"),
    };
    // Reject a single word that is not a level. `EnvFilter` would treat a misspelled level as a crate name and
    // silence everything else.
    let is_word = filter.bytes().all(|byte| byte.is_ascii_alphanumeric());
    let read = match is_word.then(|| filter.parse::<LevelFilter>()) {
        Some(Ok(level @ (LevelFilter::INFO | LevelFilter::WARN))) => {
            EnvFilter::try_new(format!("{QUIET},{level}"))
        }
        Some(Ok(level)) => Ok(EnvFilter::default().add_directive(level.into())),
        Some(Err(error)) => Err(ParseError::from(Box::<dyn Error + Send + Sync>::from(error))),
        // Put the user's filter last, so that it overrides `QUIET`, the default filter for noisy libraries.
        None => EnvFilter::try_new(format!("{QUIET},{filter}")),
    };
    read.map_err(|source| LogError::Filter { filter, origin, source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flag_overrides_environment() {
        let choose = |flag, environment| {
            let filter = choose_filter(flag, environment).unwrap().to_string();
            let mut directives = Vec::from_iter(filter.split(',').map(str::to_owned));
            directives.sort_unstable();
            directives.join(",")
        };
        let default = "h2=error,info,zookeeper_client=error";
        assert_eq!(choose(None, None), default);
        assert_eq!(choose(Some(" "), Some("")), default);
        assert_eq!(choose(None, Some("warn")), "h2=error,warn,zookeeper_client=error");
        assert_eq!(choose(Some("debug"), Some("warn")), "debug");
        assert_eq!(
            choose(Some("info,mezzo_master=trace,h2=trace"), None),
            "h2=trace,info,mezzo_master=trace,zookeeper_client=error"
        );
    }

    #[test]
    fn a_wrong_level_is_refused_with_its_origin() {
        let refuse = |flag, environment| choose_filter(flag, environment).unwrap_err().to_string();
        assert!(
            refuse(Some("loud"), None)
                .starts_with("invalid log level `loud` from --log-level; use error,")
        );
        assert!(refuse(None, Some("mezzo=loud")).contains("`mezzo=loud` from RUST_LOG"));
    }
}
