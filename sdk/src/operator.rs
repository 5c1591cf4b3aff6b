//! Clients for the operator API of masters and agents.

mod agent;
mod file_reader;
mod location;
mod master;
mod watch;

use std::time::Duration;

use crate::v1;

pub use crate::operator::agent::{Agent, LogPages, SessionInput, SessionOutput};
pub use crate::operator::file_reader::{FileReader, FileRequest};
pub use crate::operator::location::agent_addresses;
pub use crate::operator::master::{BackupReader, ImageError, InspectedImage, Master};
pub use crate::operator::watch::{ClusterEvent, ClusterEvents};

/// HTTP path of the operator API.
const OPERATOR_PATH: &str = "/api/v1";

/// Converts to Mesos' `DurationInfo`, saturating on overflow.
fn duration_info(duration: Duration) -> v1::DurationInfo {
    v1::DurationInfo { nanoseconds: i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX) }
}

/// Converts to `google.protobuf.Duration`, which newer messages use.
fn protobuf_duration(duration: Duration) -> prost_types::Duration {
    let seconds = i64::try_from(duration.as_secs()).unwrap_or(i64::MAX);
    // Always below 10^9, so the conversion succeeds.
    let nanos = i32::try_from(duration.subsec_nanos()).unwrap_or_default();
    prost_types::Duration { seconds, nanos }
}
