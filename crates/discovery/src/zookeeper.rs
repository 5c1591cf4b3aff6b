//! Code that uses a ZooKeeper session.
//!
//! ```text
//!   session          opens sessions, reads znodes and classifies errors
//!   master_list      a client's view of the masters that announced themselves
//!   announcer        maintains a master's own znode
//!   protection       restricts changes of the masters' path, and verifies that restriction
//!   contender        tells a master when to campaign
//! ```

mod announcer;
mod contender;
mod master_list;
mod protection;
mod session;

pub use announcer::{Announcer, AnnouncerSettings, AnnouncerStatus};
pub use contender::Contender;
pub(crate) use master_list::{MasterList, MasterListWatcher};
