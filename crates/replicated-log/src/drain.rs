//! Forwards raft's slog records to `tracing`.

use std::fmt::{self, Write};

use slog::{Drain, KV, Level, Logger, OwnedKVList, Record, Serializer};

/// Returns a slog logger for raft that forwards each record as a `tracing` event with the target
/// `raft`.
pub(crate) fn logger() -> Logger {
    Logger::root(ToTracing, slog::o!())
}

struct ToTracing;

impl Drain for ToTracing {
    type Ok = ();
    type Err = slog::Never;

    fn log(&self, record: &Record<'_>, values: &OwnedKVList) -> Result<(), slog::Never> {
        // This is a macro because `tracing` requires the level to be a constant. The `match` below
        // maps raft's info level to debug, because raft logs every step of an election at info
        // level.
        macro_rules! forward {
            ($level:expr) => {
                if tracing::enabled!(target: "raft", $level) {
                    let mut fields = Fields::default();
                    // Writing to a string does not fail; a value that fails to format is left out.
                    let _ = record.kv().serialize(record, &mut fields);
                    let _ = values.serialize(record, &mut fields);
                    tracing::event!(target: "raft", $level, fields = %fields.text, "{}", record.msg());
                }
            };
        }

        match record.level() {
            Level::Critical | Level::Error => forward!(tracing::Level::ERROR),
            Level::Warning => forward!(tracing::Level::WARN),
            Level::Info | Level::Debug => forward!(tracing::Level::DEBUG),
            Level::Trace => forward!(tracing::Level::TRACE),
        }
        Ok(())
    }
}

/// Formats a record's fields as `key=value` pairs, separated by spaces.
#[derive(Default)]
struct Fields {
    text: String,
}

impl Serializer for Fields {
    fn emit_arguments(&mut self, key: slog::Key, value: &fmt::Arguments<'_>) -> slog::Result {
        let separator = if self.text.is_empty() { "" } else { " " };
        write!(self.text, "{separator}{key}={value}")?;
        Ok(())
    }
}
