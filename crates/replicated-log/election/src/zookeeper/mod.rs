//! Code that uses a ZooKeeper session.
//!
//! ```text
//!   session          opens sessions and classifies their errors
//!   sighting         a client's view of the masters that announced themselves
//!   notice_board     maintains a master's own znode
//!   contender        tells a master when to campaign
//! ```

mod contender;
mod notice_board;
mod session;
mod sighting;

pub use contender::Contender;
pub use notice_board::{BoardSettings, BoardStatus, NoticeBoard};
pub(crate) use sighting::{Sighting, Sightings};
