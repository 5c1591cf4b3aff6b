//! The leading master's side of enrollment: tokens, machines, users, logins and revocations.
//!
//! The records are stored in the masters' key-value store, without secrets or private keys.
//! `mezzo-enrollment` defines the API and contains its clients.
//!
//! | Module | Contents |
//! |---|---|
//! | `records` | the records and the rules for changing them, without I/O |
//! | `agents`, `quorum` | the conditions for replacing a machine and for leaving, without I/O |
//! | `moves` | the rules for changing a machine's address, without I/O |
//! | `evidence`, `resolver` | the check that an address or a name belongs to a machine |
//! | `reachability` | the check that an agent is not hidden behind NAT |
//! | `records::restore` | the rules that keep a restore from giving access back, without I/O |
//! | `seal`, `survivors`, `reports` | the rosters that surviving machines bring to a restored master |
//! | `admitted` | the list of users and machines in a backup |
//! | `store` | loads and commits the records, and publishes the roster |
//! | `authority` | the API |
//! | `leader` | the interface to the master |

mod admitted;
mod agents;
mod authority;
mod error;
mod evidence;
mod leader;
mod moves;
mod quorum;
mod reachability;
mod records;
mod reports;
mod resolver;
mod seal;
mod store;
mod survivors;

pub use admitted::Admitted;
pub use agents::{AgentClaim, Agents, Presence};
pub use authority::{Authority, request_bytes_max, whoami};
pub use error::AuthorityError;
pub use evidence::Evidence;
pub use leader::Leader;
pub use store::{ENROLLMENT_NAMESPACE, ENROLLMENT_OWNER};
