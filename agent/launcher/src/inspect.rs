//! Packet validation without side effects, for fuzzing.

use std::os::fd::OwnedFd;

use crate::channel::parse_packet;
use crate::enter::EnterPlan;
use crate::launch::ExecPlan;
use crate::wire::{Call, Request};

/// Decodes and validates a client's packet as the launcher does. Returns `None` for an empty packet, which ends the
/// connection.
///
/// # Errors
/// Returns the message that the launcher would log or send to the client.
pub fn inspect_packet(packet: &[u8], descriptors: Vec<OwnedFd>) -> Result<Option<()>, String> {
    let received = parse_packet::<Request>(packet, descriptors);
    match received.map_err(|error| error.to_string())? {
        None => Ok(None),
        Some((Request { call, .. }, descriptors)) => match call.map(Call::into_current) {
            Some(Call::Launch(call)) => ExecPlan::new(call, descriptors).map(|_| Some(())),
            Some(Call::Enter(call)) => EnterPlan::new(call, descriptors).map(|_| Some(())),
            _ => Ok(Some(())),
        },
    }
}
