//! Code that uses a ZooKeeper session.
//!
//! ```text
//!   session          opens sessions, reads znodes and classifies errors
//!   master_list      a client's view of the masters that announced themselves
//!   announcer        maintains a master's own znode
//!   protection       restricts changes of the masters' path, and verifies that restriction
//!   contender        tells a master when to campaign
//! ```
//!
//! # Known risks
//! Without certificates, an attacker who can write to the masters' path can announce a false
//! leader. The path's password crosses the network in plaintext. Even with certificates, such an
//! attacker can hide the leader from clients, and stop elections under `--election zookeeper`. An
//! attacker who controls the ensemble, or the connection to it, can exhaust the daemons' memory.

mod announcer;
mod contender;
mod master_list;
mod protection;
mod session;

pub use announcer::{Announcer, AnnouncerSettings, AnnouncerStatus};
pub use contender::Contender;
pub(crate) use master_list::{MasterList, MasterListWatcher};
