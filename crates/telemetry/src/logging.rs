//! Logs to stderr.
//!
//! A span names the subject of a line: `container` from its launch to its removal, `agent_link` for
//! a connection between an agent and a master, `subscription` for a framework's event stream, and
//! `request` until its response starts. A filter that names only modules hides the spans, so add a
//! level, as in `error,mezzo::audit=info`.

use std::error::Error;
use std::io::{self, IsTerminal, Write};

use tracing_subscriber::filter::{LevelFilter, ParseError};
use tracing_subscriber::util::TryInitError;
use tracing_subscriber::{EnvFilter, Layer, Registry, fmt, prelude::*, reload};

use crate::verbosity::Verbosity;

/// The filter used without `--log-level` and `RUST_LOG`.
const DEFAULT_FILTER: &str = "info";

/// Filter directives that hide the warnings of noisy libraries by default. The ZooKeeper client
/// warns on every failed connection, whereas Mezzo reports the failure once. h2 warns about
/// unexpected HTTP/2 frames, so any client could fill the disk with log lines.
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
    AlreadyInstalled(#[source] TryInitError),
}

/// Writes `tracing` events to stderr, one per line. The filter is `level` (from `--log-level`),
/// otherwise `RUST_LOG`, otherwise `info`.
///
/// # Errors
/// The filter is invalid, or a subscriber is already installed.
pub fn init_logging(level: Option<&str>) -> Result<(), LogError> {
    let from_environment = std::env::var("RUST_LOG").ok();
    let filter = choose_filter(level, from_environment.as_deref())?;
    let original = filter.to_string();
    let (filter, handle) = reload::Layer::new(filter);
    let stderr_layer = lines(io::stderr, io::stderr().is_terminal()).with_filter(filter);
    tracing_subscriber::registry()
        .with(stderr_layer)
        .try_init()
        .map_err(LogError::AlreadyInstalled)?;
    Verbosity::install(handle, original);
    Ok(())
}

/// Writes each event as one line, with the fields of the enclosing spans that the filter enables.
fn lines<W: Write + 'static>(
    output: impl Fn() -> W + 'static,
    has_colors: bool,
) -> impl Layer<Registry> {
    fmt::layer()
        .with_writer(move || SingleLine { output: output(), has_colors })
        .with_ansi(has_colors)
}

/// Returns whether a terminal would act on `c`: a control character, a line separator, or a mark
/// that changes the writing direction.
pub fn needs_escaping(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes control characters inside an event, so that text from a client cannot forge or disguise
/// a log line. Each write is one event.
struct SingleLine<W> {
    output: W,
    /// Keeps ESC, which starts the formatter's color codes.
    has_colors: bool,
}

impl<W: Write> Write for SingleLine<W> {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(event.strip_suffix(b"\n").unwrap_or(event));
        let mut line = String::with_capacity(event.len());
        for c in text.chars() {
            let starts_color = self.has_colors && c == '\x1b';
            if needs_escaping(c) && !starts_color {
                line.extend(c.escape_default());
            } else {
                line.push(c);
            }
        }
        line.push('\n');

        self.output.write_all(line.as_bytes())?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

fn choose_filter(flag: Option<&str>, environment: Option<&str>) -> Result<EnvFilter, LogError> {
    let non_empty =
        |text: Option<&str>| text.map(str::trim).filter(|text| !text.is_empty()).map(str::to_owned);
    let (filter, origin) = match (non_empty(flag), non_empty(environment)) {
        (Some(filter), _) => (filter, "--log-level"),
        (None, Some(filter)) => (filter, "RUST_LOG"),
        (None, None) => (DEFAULT_FILTER.to_owned(), "the default"),
    };

    // Reject a single word that is not a level. `EnvFilter` would treat a misspelled level as a
    // crate name and silence everything else.
    let is_word = filter.bytes().all(|byte| byte.is_ascii_alphanumeric());
    let parsed = if is_word {
        match filter.parse::<LevelFilter>() {
            Ok(level @ (LevelFilter::INFO | LevelFilter::WARN)) => {
                EnvFilter::try_new(format!("{QUIET},{level}"))
            }
            Ok(level) => Ok(EnvFilter::default().add_directive(level.into())),
            Err(error) => Err(ParseError::from(Box::<dyn Error + Send + Sync>::from(error))),
        }
    } else {
        // Put the user's filter last, so that it overrides `QUIET`, the default filter for noisy
        // libraries.
        EnvFilter::try_new(format!("{QUIET},{filter}"))
    };
    parsed.map_err(|source| LogError::Filter { filter, origin, source })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn logged(event: &str, has_colors: bool) -> String {
        let mut writer = SingleLine { output: Vec::new(), has_colors };
        writer.write_all(event.as_bytes()).unwrap();
        String::from_utf8(writer.output).unwrap()
    }

    #[test]
    fn escapes_control_characters_in_an_event() {
        let line = logged("é\r\n\0\u{202e}\x1b[2J\n", false);
        assert_eq!(line, "é\\r\\n\\u{0}\\u{202e}\\u{1b}[2J\n");
    }

    #[test]
    fn warning_has_escaped_span_fields_at_level_warn() {
        let (file, path) = tempfile::NamedTempFile::new().unwrap().into_parts();
        let filter = choose_filter(Some("warn"), None).unwrap();
        let layer = lines(move || file.try_clone().unwrap(), false).with_filter(filter);
        tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), || {
            let _span = tracing::error_span!("container", task = %"a\nb").entered();
            tracing::info!("started");
            tracing::warn!("failed");
        });
        let log = std::fs::read_to_string(&path).unwrap();
        assert_eq!(log.lines().count(), 1, "{log}");
        assert!(log.contains(r"WARN container{task=a\nb}: "), "{log}");
    }

    #[test]
    fn keeps_color_codes_for_a_terminal() {
        assert_eq!(logged("\x1b[32mINFO\0\n", true), "\x1b[32mINFO\\u{0}\n");
    }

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
