//! Calls that read and set the log level.

use std::time::Duration;

use mezzo_master_core::Refusal;
use mezzo_proto::v1::master::Response;
use mezzo_proto::v1::master::call::SetLoggingLevel;
use mezzo_proto::v1::master::response::GetLoggingLevel;
use mezzo_telemetry::Verbosity;

/// Handles GET_LOGGING_LEVEL. Level 0 is the level at startup.
pub(super) fn level() -> Response {
    let level = Verbosity::of_this_process().map_or(0, |verbosity| verbosity.level());
    Response { get_logging_level: Some(GetLoggingLevel { level }), ..Response::default() }
}

/// Handles SET_LOGGING_LEVEL. The level reverts after the given duration.
pub(super) fn set_level(request: &SetLoggingLevel) -> Result<(), Refusal> {
    let nanoseconds = request.duration.nanoseconds;
    let Ok(nanoseconds) = u64::try_from(nanoseconds) else {
        let message =
            format!("set_logging_level.duration is {nanoseconds} ns: it must not be negative");
        return Err(Refusal::invalid(message));
    };
    let Some(verbosity) = Verbosity::of_this_process() else {
        let message = "cannot change the log level: logging is not initialized in this process";
        return Err(Refusal::unsupported(message));
    };

    verbosity.set(request.level, Duration::from_nanos(nanoseconds));
    Ok(())
}
