//! Temporary changes of the log level by an operator.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tracing_subscriber::filter::EnvFilter;
use tracing_subscriber::{Registry, reload};

/// The process's only `Verbosity`. It is global because the `tracing` subscriber whose filter it
/// changes is global.
static CONTROL: OnceLock<Verbosity> = OnceLock::new();

/// Controls the log verbosity with Mesos' numeric levels. Level 0 is the configuration at startup.
///
/// | level | what is logged |
/// |---|---|
/// | 0 | what `--log-level` or `RUST_LOG` asked for |
/// | 1 | also Mezzo's own `debug` lines |
/// | 2 | Mezzo's own `trace` lines, and `debug` of everything else |
/// | 3 and more | everything |
#[derive(Clone, Debug)]
pub struct Verbosity {
    filter: reload::Handle<EnvFilter, Registry>,
    /// The filter directives at startup.
    original: Arc<str>,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    level: u32,
    /// Sequence number of the latest request to change the log level. Each request starts a timer
    /// that resets the level, and only the timer of the latest request may do so.
    sequence: u64,
}

impl Verbosity {
    /// Creates the process's global `Verbosity`. `original` holds the log filter directives at
    /// startup.
    pub(crate) fn install(filter: reload::Handle<EnvFilter, Registry>, original: String) {
        let state = Arc::default();
        CONTROL.set(Verbosity { filter, original: original.into(), state }).ok();
    }

    /// Returns the verbosity control of this process, or `None` before [`crate::init_logging`] was
    /// called.
    pub fn of_this_process() -> Option<&'static Verbosity> {
        CONTROL.get()
    }

    /// Returns the current level.
    pub fn level(&self) -> u32 {
        self.state.lock().level
    }

    /// Sets the level for `duration`, then resets it to 0. A newer call overrides this call.
    /// Requires a tokio runtime.
    pub fn set(&self, level: u32, duration: Duration) {
        let sequence = self.apply(level, None);
        if level == 0 {
            return;
        }
        let control = self.clone();
        tokio::spawn(async move {
            tokio::time::sleep(duration).await;
            control.apply(0, Some(sequence));
        });
    }

    /// Sets the log level, and returns the sequence number of the latest level change.
    /// `expired_request` is `None` for a new request. When a request expires, its timer passes the
    /// request's sequence number in `expired_request`, to reset the level. That reset is skipped if
    /// a newer request has set the level since.
    fn apply(&self, level: u32, expired_request: Option<u64>) -> u64 {
        let mut state = self.state.lock();
        if expired_request.is_some_and(|sequence| sequence != state.sequence) {
            return state.sequence;
        }

        state.sequence += 1;
        if state.level != level {
            state.level = level;
            // This fails only if the subscriber is gone, at process exit.
            self.filter.reload(filter(&self.original, level)).ok();
            tracing::info!(level, "changed the log verbosity");
        }
        state.sequence
    }
}

fn filter(original: &str, level: u32) -> EnvFilter {
    let directives = match level {
        0 => original.to_owned(),
        1 => format!("{original},mezzo=debug"),
        2 => "debug,mezzo=trace".to_owned(),
        _ => "trace".to_owned(),
    };
    EnvFilter::new(directives)
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::filter::LevelFilter;

    use super::*;

    #[test]
    fn higher_levels_log_more() {
        let directives = |level| filter("warn", level).to_string();
        assert_eq!(directives(0), "warn");
        assert_eq!(directives(1), "mezzo=debug,warn");
        assert_eq!(directives(2), "mezzo=trace,debug");
        assert_eq!(directives(9), "trace");
        assert_eq!(filter("warn", 1).max_level_hint(), Some(LevelFilter::DEBUG));
    }

    #[test]
    fn level_expires_unless_superseded() {
        let (_layer, handle) = reload::Layer::<EnvFilter, Registry>::new(filter("info", 0));
        let control = Verbosity { filter: handle, original: "info".into(), state: Arc::default() };
        let first = control.apply(1, None);
        let second = control.apply(2, None);
        control.apply(0, Some(first));
        assert_eq!(control.level(), 2, "the first request has expired, but the second has not");
        control.apply(0, Some(second));
        assert_eq!(control.level(), 0);
    }
}
