//! Size limits that keep requests from overflowing the replicated log or the master's memory.
//!
//! A request may have 64 MiB, but an entry of the replicated log only 16 MiB. Data that will be
//! persisted is therefore measured before any state changes, and the error reports the size and the
//! limit. The limits are far above what Mesos frameworks send.
//!
//! If a change passes all checks and is still too large for the log, its caller gets 413, an ERROR
//! event or a closed connection. The master logs the failure, and remains the leader.
//!
//! The registry as a whole has no size limit. A new or lagging master receives all of it from the
//! leader. While it loads the registry, it needs about three times that size in additional memory
//! and disk space.

mod calls;
mod commands;
mod memory;
mod registrations;
mod resources;
mod tasks;

use mezzo_proto::v1;
use prost::Message;

use crate::refusal::{Refusal, too_large};

pub(crate) use calls::{
    ACKNOWLEDGEMENTS_MAX, LISTED_ROLES_MAX, call, check_parsing_cost, is_cheap_to_parse,
    resource_lists, tasks_of,
};
pub use commands::COMMAND_BYTES_MAX;
pub(crate) use commands::operator_command;
pub(crate) use memory::{of_agent, of_held_role, of_role, of_task};
pub(crate) use registrations::{USED_RANGES_MAX, registration, reported_tasks};
pub(crate) use resources::{
    RANGES_MAX, RESOURCE_NAME_BYTES_MAX, check_converted_resources, count_ranges, resource_bytes,
};
pub(crate) use tasks::{ACCEPT_BYTES_MAX, executor, task};

/// Maximum size of a FrameworkInfo. It is stored for as long as the framework may resubscribe.
pub(crate) const FRAMEWORK_INFO_BYTES_MAX: usize = 64 << 10;

/// Maximum length of an error message. It may quote the request, and is repeated for each task of
/// that request. A longer message loses its middle.
const MESSAGE_BYTES_MAX: usize = 4096;

/// Maximum length of a user name or a principal. The length matters because these names are copied
/// into tasks and audit log entries.
const NAME_BYTES_MAX: usize = 1024;

/// Maximum length of an id or UUID in a status that an agent reports. The master removes a longer
/// executor id or UUID, and replaces a longer agent id with that of the sender.
pub(crate) const STATUS_ID_BYTES_MAX: usize = 255;

/// Returns the message, cut to `MESSAGE_BYTES_MAX`. The middle is removed, because the start names
/// the field and the end states the rule.
pub(crate) fn shortened(message: &str) -> String {
    if message.len() <= MESSAGE_BYTES_MAX {
        return message.to_owned();
    }
    let half = (MESSAGE_BYTES_MAX - '…'.len_utf8()) / 2;
    let start = &message[..message.floor_char_boundary(half)];
    let end = &message[message.ceil_char_boundary(message.len() - half)..];
    format!("{start}…{end}")
}

/// Checks the length of a user name or a principal.
pub(crate) fn name(field: &str, name: Option<&str>) -> Result<(), Refusal> {
    let bytes = name.map_or(0, str::len);
    if bytes <= NAME_BYTES_MAX {
        return Ok(());
    }
    Err(too_large!("{field} has {bytes} bytes: it may have at most {NAME_BYTES_MAX}"))
}

/// Checks the size of a FrameworkInfo.
pub(crate) fn framework_info(info: &v1::FrameworkInfo) -> Result<(), Refusal> {
    let bytes = info.encoded_len();
    if bytes <= FRAMEWORK_INFO_BYTES_MAX {
        return Ok(());
    }
    Err(too_large!(
        "framework_info has {bytes} bytes: it may have at most {FRAMEWORK_INFO_BYTES_MAX}; shorten its labels, roles or name"
    ))
}
