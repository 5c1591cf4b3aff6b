//! Leader discovery: masters announce themselves, and clients find the leader.
//!
//! For clients (agents, frameworks, the CLI), a [`Detector`] resolves the value of `--master` (a
//! [`Locator`]) to candidate masters. A [`LeaderSearch`] chooses the next candidate: first the
//! target of a redirect, then the rest in turn. After losing the leader it tries the remaining
//! masters immediately.
//!
//! A machine that loses power neither refuses nor closes connections. A [`Dialer`] therefore
//! connects to several masters in parallel, and [`Detector::wait_for_successor`] learns from the
//! other masters that a [`Term`] has ended.
//!
//! For masters, an [`Announcer`] maintains a ZooKeeper node (znode) through which Mesos clients
//! find the raft leader. A [`Contender`] uses the order of these znodes to decide which master
//! campaigns. Only raft's quorum elects a leader, and a leader with a quorum keeps working without
//! ZooKeeper.
//!
//! Modules:
//! - `address`, `zookeeper_url`, `locator`: parsing of user input.
//! - `search`: the order of connection attempts. `detector`, `dialer` and `dns` add time and I/O.
//! - `succession`: the long poll for the next leader.
//! - `announcement`, `znode`, `election`: znode format, znode maintenance and campaign decisions,
//!   without I/O.
//! - `zookeeper`: the sessions that drive `znode` and `election`.
//!
//! Without the features `zookeeper` and `dns`, `zk://` and `srv://` still parse, but fail to
//! resolve.

mod address;
#[cfg(feature = "zookeeper")]
mod announcement;
mod detector;
mod dialer;
#[cfg(feature = "dns")]
mod dns;
#[cfg(feature = "zookeeper")]
mod election;
mod error;
mod locator;
mod search;
mod succession;
#[cfg(feature = "zookeeper")]
mod znode;
#[cfg(feature = "zookeeper")]
mod zookeeper;
mod zookeeper_url;

pub use address::{Address, BadAddress, LEADER_METADATA, MASTER_PORT};
pub use detector::{Detector, DetectorSettings, LeaderSearch, random_seed};
pub use dialer::{DIAL_DELAY, Dialer};
#[cfg(feature = "zookeeper")]
pub use election::{Candidate, ElectionSettings, RaftView};
pub use error::DetectError;
pub use locator::{Locator, LocatorError};
pub use mezzo_types::Pauses;
pub use search::{Search, SearchStep};
pub use succession::{NEXT_LEADER_PATH, TERM_HEADER, Term, successor_in};
#[cfg(feature = "zookeeper")]
pub use zookeeper::{Announcer, AnnouncerSettings, AnnouncerStatus, Contender};
pub use zookeeper_url::{BadZooKeeperUrl, ZooKeeperFlagError, ZooKeeperUrl};
