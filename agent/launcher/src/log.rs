//! The launcher's log: lines on standard error.

use std::io::{self, Write};

/// Writes a log line, ignoring errors.
pub(crate) fn log_line(message: std::fmt::Arguments<'_>) {
    let _ = writeln!(io::stderr(), "mezzo-launcher[{}]: {message}", std::process::id());
}

/// Displays an error followed by its causes. The launcher does not link `mezzo-telemetry`, which
/// needs tokio.
pub struct Chain<'a>(pub &'a dyn std::error::Error);

impl std::fmt::Display for Chain<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.0)?;
        let mut cause = self.0.source();
        while let Some(error) = cause {
            write!(f, ": {error}")?;
            cause = error.source();
        }
        Ok(())
    }
}
