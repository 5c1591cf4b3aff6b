//! This agent's own judgement of the other machines, without I/O. `bridge/cluster/prober.rs` sends
//! the packets.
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
