//! Parses the query of `/logging/toggle` like Mesos' libprocess.

use std::time::Duration;

use mezzo_types::{DurationError, parse_duration};

use crate::query_value;

/// Reason why a query is invalid. The messages end with a newline, as in libprocess.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogToggleError {
    #[error("A JSONP request cannot change the log level: remove 'jsonp' from the query.\n")]
    Jsonp,
    #[error("Expecting 'duration=value' in query.\n")]
    MissingDuration,
    #[error("Expecting 'level=value' in query.\n")]
    MissingLevel,
    #[error("Failed to convert '{level}' to number.\n")]
    NotNumber { level: String },
    #[error("Invalid level '{0}': must be 0 (the log level at startup) or higher.\n")]
    NegativeLevel(i32),
    #[error("Invalid duration '{duration}': {cause}.\n")]
    Duration { duration: String, cause: DurationError },
}

/// Parses `level=1&duration=15mins` into a log level and its duration. Returns `None` if both are
/// missing, which requests the current level.
///
/// # Errors
/// The query is invalid.
pub fn parse_log_toggle(query: Option<&str>) -> Result<Option<(u32, Duration)>, LogToggleError> {
    let (level, duration) = match (query_value(query, "level"), query_value(query, "duration")) {
        (None, None) => return Ok(None),
        // Refuse JSONP. With `--jsonp`, any web page may send JSONP requests, and could otherwise
        // change the log level.
        _ if query_value(query, "jsonp").is_some() => return Err(LogToggleError::Jsonp),
        (Some(level), Some(duration)) => (level, duration),
        (Some(_), None) => return Err(LogToggleError::MissingDuration),
        (None, Some(_)) => return Err(LogToggleError::MissingLevel),
    };

    let number: i32 = level.parse().map_err(|_| LogToggleError::NotNumber { level })?;
    let level = u32::try_from(number).map_err(|_| LogToggleError::NegativeLevel(number))?;
    let duration =
        parse_duration(&duration).map_err(|cause| LogToggleError::Duration { duration, cause })?;
    Ok(Some((level, duration)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_are_read_as_libprocess_reads_them() {
        assert_eq!(parse_log_toggle(None), Ok(None));
        assert_eq!(parse_log_toggle(Some("jsonp=x")), Ok(None));
        let expected = (2, Duration::from_secs(5));
        assert_eq!(parse_log_toggle(Some("level=2&duration=5secs")), Ok(Some(expected)));

        for (query, expected) in [
            (
                "level=1&duration=1secs&jsonp=f",
                "A JSONP request cannot change the log level: remove 'jsonp' from the query.\n",
            ),
            ("level=1", "Expecting 'duration=value' in query.\n"),
            ("duration=1secs", "Expecting 'level=value' in query.\n"),
            ("level=x&duration=1secs", "Failed to convert 'x' to number.\n"),
            (
                "level=-1&duration=1secs",
                "Invalid level '-1': must be 0 (the log level at startup) or higher.\n",
            ),
        ] {
            assert_eq!(parse_log_toggle(Some(query)).expect_err(query).to_string(), expected);
        }
        let error = parse_log_toggle(Some("level=1&duration=5")).expect_err("no unit");
        assert!(error.to_string().contains("has no unit"), "{error}");
    }
}
