//! Packet validation without side effects, for fuzzing.

use std::os::fd::OwnedFd;

use crate::channel::parse_packet;
use crate::enter::EnterPlan;
use crate::launch::ExecPlan;
use crate::wire::{Call, Request};

/// Decodes and validates a client's packet as the launcher does. Returns whether the packet is
/// valid.
pub fn inspect_packet(packet: &[u8], descriptors: Vec<OwnedFd>) -> bool {
    match parse_packet::<Request>(packet, descriptors) {
        Ok(Some((Request { call, .. }, descriptors))) => match call {
            Some(Call::Launch(call)) => ExecPlan::new(call, descriptors).is_ok(),
            Some(Call::Enter(call)) => EnterPlan::new(call, descriptors).is_ok(),
            _ => true,
        },
        // An empty packet ends the connection.
        Ok(None) => true,
        Err(_) => false,
    }
}
