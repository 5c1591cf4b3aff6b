//! Enrollment of machines and users in a cluster that manages its own certificates.
//!
//! [`init`] creates the certificate authority (CA) on the first master. Other machines and users
//! [`join`] with a [`Token`]. Each daemon or user keeps its private key in a [`Directory`], and
//! sends the masters only signing requests. The key identifies its holder: a repeated join and a
//! renewal prove the key, and a removal revokes it. The masters' side is `mezzo-master-authority`.
//!
//! | Module | Contents |
//! |---|---|
//! | `api` | the paths and JSON messages of the masters' API |
//! | `token` | the text of a token |
//! | `subject` | the principal and names in each certificate |
//! | `ca`, `validity` | signing requests and certificates |
//! | `directory` | the files of a daemon or user |
//! | `client`, `transport`, `pinned` | calls to the leading master |
//! | `bootstrap`, `enroll` | init, join, renewal and leaving |
//! | `ci_session` | the certificate of a command that runs with a CI login |
//! | `relocation` | a change of a machine's address |
//! | `upkeep` | the background work of a daemon |

pub mod api;
#[cfg(feature = "daemon")]
mod bootstrap;
mod ca;
mod ci_session;
mod client;
mod directory;
mod enroll;
mod error;
mod pinned;
mod relocation;
mod subject;
mod token;
mod transport;
#[cfg(feature = "daemon")]
mod upkeep;
mod validity;

pub use api::{
    Account, Checks, LeaveStep, Login, Member, NewCiLogin, Origin, Purpose, TokenInfo, User,
};
#[cfg(feature = "daemon")]
pub use bootstrap::{DEFAULT_LIFETIME, init};
pub use ca::{CA_LIFETIME, Ca, Certified, Intent, ProvenKey};
pub use ci_session::{CiSession, export_login};
pub use client::Client;
pub use directory::{Directory, Enrollment};
pub use enroll::{Joined, join, leave, renew_if_due};
pub use error::EnrollmentError;
pub use relocation::{MoveOutcome, Relocation};
pub use subject::{Holder, Machine, NameError, Subject, check_user_name};
pub use token::{Secret, Token, TokenError, TokenKind, short_id};
#[cfg(feature = "daemon")]
pub use upkeep::{Upkeep, register_expiry, with_users};
