//! The I/O that the app scheduler and the service scheduler share.
//!
//! Any number of copies of a scheduler may run, and no copy has local state. The copy that holds
//! the masters' lease runs the core. The other copies are standbys, and forward requests to the
//! leader. A scheduler implements [`Framework`] and [`Api`], and passes both to [`Server::run`].
//!
//! | Module | Contents |
//! |---|---|
//! | `flags`, `server` | settings, ports and startup |
//! | `election` | alternation between standby and leader |
//! | `leader`, `handle` | the loop around the core, and the access of requests to its state |
//! | `connection`, `denied_roles`, `postponed_roles`, `names` | calls to the master, and DNS names |
//! | `read_only` | terms during which the masters' disks are full |
//! | `journal` | pages of a core's journal, and the wait for its news |
//! | `offer_holders` | the frameworks that keep offers from a waiting task |
//! | `dispatcher`, `peer` | authentication, and the choice between answering and forwarding a request |

mod background;
mod connection;
mod denied_roles;
mod dispatcher;
mod election;
mod error;
mod exporter;
mod flags;
mod framework;
mod handle;
mod journal;
mod leader;
mod names;
mod offer_holders;
mod offer_requests;
mod peer;
mod postponed_roles;
mod read_only;
mod server;

pub use background::Background;
pub use connection::Connection;
pub use dispatcher::STANDBY;
pub use error::{DispatchError, ShellError, refusal};
pub use flags::Flags;
pub use framework::{Api, Framework};
pub use handle::Handle;
pub use journal::{JOURNAL_WAIT, JournalFeed, JournalQuery, may_view_service};
pub use leader::Term;
pub use mezzo_clock::Clock;
pub use names::Names;
pub use offer_holders::describe_offer_holders;
pub use peer::get_from_leader;
pub use server::{PortChoice, Replica, Server, join_host_port, listen};
