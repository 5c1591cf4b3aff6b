//! Applies a container's logging options, and writes warnings to its log.

use mezzo_types::LogRequest;

use crate::sandbox::{LogLimits, Sandbox};

/// Applies `request` within the `agent`'s limits, and warns about the rest.
pub(super) fn configure(request: &LogRequest, agent: LogLimits, sandbox: &Sandbox) {
    if !request.ignored.is_empty() {
        let ignored = request.ignored.join(", ");
        warn(sandbox, &format!("ignoring {ignored}: output goes to files in the sandbox"));
    }

    let wanted = LogLimits {
        max_bytes: request.max_bytes.unwrap_or(agent.max_bytes),
        pieces: request.max_files.map_or(agent.pieces, |files| files.saturating_sub(1)),
    };
    if wanted == agent {
        return;
    }

    let max_bytes = wanted.max_bytes.max(LogLimits::TASK_BYTES_MIN).min(agent.max_bytes);
    let limits = LogLimits { max_bytes, pieces: wanted.pieces.max(1).min(agent.pieces) };
    if let Err(error) = limits.store(&sandbox.stdout).and_then(|()| limits.store(&sandbox.stderr)) {
        warn(sandbox, &format!("could not apply log-opt max-size and max-file: {error}"));
    } else if limits != wanted {
        let used = format!("max-size={max_bytes} and max-file={}", limits.pieces + 1);
        warn(sandbox, &format!("using log-opt {used}, the closest that this agent allows"));
    }
}

/// Writes a warning to the container's `stderr`, where `mezzo run` and `mezzo logs` show it.
pub(super) fn warn(sandbox: &Sandbox, message: &str) {
    // A warning that cannot be written is no reason to fail the launch.
    let _ = nix::unistd::write(&sandbox.stderr, format!("mezzo: warning: {message}\n").as_bytes());
}
