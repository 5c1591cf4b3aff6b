//! Extracts parts of an encoded message without decoding them.
//!
//! prost drops unknown fields, but an executor must receive the complete TaskInfo, including fields
//! that are newer than this release. A TaskInfo is therefore forwarded as its original bytes, and
//! decoded only to inspect it.

use std::borrow::Cow;

use bytes::Bytes;

use crate::required::DecodeError;
use crate::wire::{Fields, Wire};

#[cfg(test)]
mod tests;

// Field numbers on the way from `scheduler::Call` to the TaskInfos in it.
const CALL_ACCEPT: u32 = 4;
const ACCEPT_OPERATIONS: u32 = 2;
const CALL_COMMIT: u32 = 10_001;
const COMMIT_AGENTS: u32 = 3;
const COMMIT_AGENT_OPERATIONS: u32 = 2;
const OPERATION_LAUNCH: u32 = 2;
const LAUNCH_TASK_INFOS: u32 = 1;
const OPERATION_LAUNCH_GROUP: u32 = 7;
const LAUNCH_GROUP_TASK_GROUP: u32 = 2;
const TASK_GROUP_TASKS: u32 = 1;
// Field numbers of `scheduler::ConnectRequest`.
const CONNECT_REQUEST_SEQ: u32 = 1;
const CONNECT_REQUEST_CALL: u32 = 2;
const CONNECT_REQUEST_ERRORS_ONLY: u32 = 3;

/// Returns the encoded TaskInfos of an encoded `scheduler::Call`, without copying. Their order
/// matches the decoded call: `accept` before `commit`, then by operation, and
/// within an operation `launch` before `launch_group`.
///
/// # Errors
/// The bytes are not valid protobuf.
pub fn task_infos(call: &Bytes) -> Result<Vec<Bytes>, DecodeError> {
    let mut operations = Vec::new();
    for accept in occurrences(call, CALL_ACCEPT)? {
        operations.extend(occurrences(accept, ACCEPT_OPERATIONS)?);
    }
    for commit in occurrences(call, CALL_COMMIT)? {
        for agent in occurrences(commit, COMMIT_AGENTS)? {
            operations.extend(occurrences(agent, COMMIT_AGENT_OPERATIONS)?);
        }
    }

    let mut found = Vec::new();
    for operation in operations {
        for launch in occurrences(operation, OPERATION_LAUNCH)? {
            found.extend(occurrences(launch, LAUNCH_TASK_INFOS)?);
        }
        for launch_group in occurrences(operation, OPERATION_LAUNCH_GROUP)? {
            for group in occurrences(launch_group, LAUNCH_GROUP_TASK_GROUP)? {
                found.extend(occurrences(group, TASK_GROUP_TASKS)?);
            }
        }
    }
    Ok(found.into_iter().map(|part| call.slice_ref(part)).collect())
}

/// A `scheduler::ConnectRequest` whose call is still encoded.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ConnectRequest {
    pub seq: u64,
    pub call: Bytes,
    pub errors_only: bool,
}

/// Splits an encoded `scheduler::ConnectRequest` into its fields.
/// Repeated occurrences of the call are concatenated. A missing call gives empty bytes.
///
/// # Errors
/// The bytes are not valid protobuf.
pub fn connect_request(request: &Bytes) -> Result<ConnectRequest, DecodeError> {
    let mut seq = 0;
    let mut errors_only = false;
    let mut call = Cow::Borrowed(&request[..0]);
    for field in Fields(request) {
        match field? {
            (CONNECT_REQUEST_SEQ, Wire::Varint(value)) => seq = value,
            (CONNECT_REQUEST_ERRORS_ONLY, Wire::Varint(value)) => errors_only = value != 0,
            (CONNECT_REQUEST_CALL, Wire::Bytes(part)) if call.is_empty() => {
                call = Cow::Borrowed(part);
            }
            (CONNECT_REQUEST_CALL, Wire::Bytes(part)) => call.to_mut().extend_from_slice(part),
            _ => {}
        }
    }

    let call = match call {
        Cow::Borrowed(part) => request.slice_ref(part),
        Cow::Owned(parts) => Bytes::from(parts),
    };
    Ok(ConnectRequest { seq, call, errors_only })
}

/// Returns the encoded bytes of every occurrence of the message field with this number.
fn occurrences(bytes: &[u8], number: u32) -> Result<Vec<&[u8]>, DecodeError> {
    let mut found = Vec::new();
    for field in Fields(bytes) {
        if let (n, Wire::Bytes(part)) = field?
            && n == number
        {
            found.push(part);
        }
    }
    Ok(found)
}
