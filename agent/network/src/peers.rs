//! This agent's own judgement of the other machines, without I/O. `bridge/cluster/prober.rs` sends
//! the packets.
//!
//! Probes go to UDP port 8 of the peer, and never take the fast path. A kernel before Linux 5.14
//! answers no probe, so its paths appear as blocked. No verdict stops or moves a task.
//!
//! A peer whose agent is stopped fails only after 15 s of silence, and its MTU is not tested. The
//! kernel limits the rate of its refusals, so a flood can make such a peer fail.
//!
//! - `roster`: chooses the peers to probe.
//! - `path`: judges one peer, with a `check` for each size of packet.
//! - `verdicts`: the result, for the choice of backends.

mod check;
mod path;
mod roster;
#[cfg(test)]
mod simulation;
mod verdicts;

pub use self::path::PathFault;
pub(crate) use self::path::{Answer, Path, Size};
pub(crate) use self::roster::Roster;
pub use self::verdicts::PeerVerdicts;
