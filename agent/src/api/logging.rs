//! `/logging/toggle` as in libprocess: reads the log level or raises it temporarily.

use axum::response::{IntoResponse, Response};
use http::StatusCode;
use mezzo_access::Caller;
use mezzo_http_server::parse_log_toggle;
use mezzo_proto::v1::DurationInfo;
use mezzo_proto::v1::agent::call::SetLoggingLevel;

use super::encoding::HttpError;
use super::operator::{logging_level, set_logging_level};

/// Sets the log level to `level` for `duration`. Returns the current level if the query has
/// neither.
pub(super) fn toggle(caller: &Caller, query: Option<&str>) -> Response {
    let result = match parse_query(query) {
        Ok(None) => return format!("{}\n", logging_level()).into_response(),
        Ok(Some(change)) => set_logging_level(caller, &change),
        Err(error) => Err(error),
    };
    result.map_or_else(IntoResponse::into_response, |()| StatusCode::OK.into_response())
}

/// Parses the level change that the query requests, if any.
fn parse_query(query: Option<&str>) -> Result<Option<SetLoggingLevel>, HttpError> {
    let toggle =
        parse_log_toggle(query).map_err(|error| HttpError::bad_request(error.to_string()))?;
    let Some((level, duration)) = toggle else { return Ok(None) };
    let nanoseconds = i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX);
    Ok(Some(SetLoggingLevel { level, duration: DurationInfo { nanoseconds } }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_level_and_duration_from_query() {
        assert_eq!(parse_query(None), Ok(None));
        let duration = DurationInfo { nanoseconds: 5_000_000_000 };
        let expected = SetLoggingLevel { level: 2, duration };
        assert_eq!(parse_query(Some("level=2&duration=5secs")), Ok(Some(expected)));
        assert_eq!(
            parse_query(Some("level=1")).expect_err("no duration").code,
            StatusCode::BAD_REQUEST
        );
    }
}
