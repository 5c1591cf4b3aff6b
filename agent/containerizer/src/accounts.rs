//! The agent's interface to eBPF accounting and enforcement (`mezzo-agent-accounting`).
//!
//! - [`Accounts`]: initialized in the background at startup; used by launches, cleanup and
//!   statistics.
//! - [`AccountOwner`]: a container and its owner. [`DeniedAccess`]: a port or device that the
//!   kernel denied.
//!
//! Loading the programs takes up to half a second. The agent serves requests meanwhile, and only
//! launches wait. If eBPF is unavailable, the agent logs the reason and runs containers without it;
//! [`Accounts::features`] reports the missing features.

mod denied_access;
mod event_thread;
mod handle;
mod options;
mod pin_directory;
mod table;

pub use denied_access::DeniedAccess;
pub use handle::{Accounts, AdmitFailed, Totals};
pub use options::AccountsOptions;
pub use table::AccountOwner;
