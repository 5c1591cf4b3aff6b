//! Conversion of check results into `CheckStatusInfo`.

use mezzo_agent_container::CheckOutcome;
use mezzo_proto::v1;
use mezzo_proto::v1::check_status_info::{Command, Http, Tcp};
use v1::check_info::Type;

/// Returns the `CheckStatusInfo` for a check that has no result. Only the check's type is filled
/// in.
pub(crate) fn empty_status(check: &v1::CheckInfo) -> Option<v1::CheckStatusInfo> {
    let mut status = v1::CheckStatusInfo { r#type: check.r#type, ..Default::default() };
    match check.r#type() {
        Type::Command => status.command = Some(Command::default()),
        Type::Http => status.http = Some(Http::default()),
        Type::Tcp => status.tcp = Some(Tcp::default()),
        Type::Unknown => return None,
    }
    Some(status)
}

/// Converts the outcome of a check to a `CheckStatusInfo`. If the check ran but produced no exit
/// code or other result, only the check's type is filled in. Returns `None` if the agent could not
/// run the check.
pub(crate) fn status_of(
    check: &v1::CheckInfo,
    outcome: &CheckOutcome,
) -> Option<v1::CheckStatusInfo> {
    let mut status = empty_status(check)?;
    match (check.r#type(), outcome) {
        (_, CheckOutcome::Unavailable(_)) => return None,
        (Type::Command, CheckOutcome::Exited(code)) => {
            status.command = Some(Command { exit_code: Some(*code) });
        }
        (Type::Http, CheckOutcome::HttpStatus(code)) => {
            status.http = Some(Http { status_code: Some((*code).into()) });
        }
        (Type::Tcp, CheckOutcome::Connected(connected)) => {
            status.tcp = Some(Tcp { succeeded: Some(*connected) });
        }
        _ => {}
    }
    Some(status)
}
