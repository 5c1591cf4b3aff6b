//! The leading master's store of secrets.
//!
//! Values are encrypted with a *data key*, and kept in a reserved namespace of the masters'
//! key-value store. The data key is kept there too, wrapped with the [`MasterKey`] from a file on
//! each master. The master's core never sees a value: [`Delivery`] replaces references just before
//! a launch leaves for its agent.
//!
//! | module | contents |
//! |---|---|
//! | `cipher`, `master_key`, `keyring` | encryption, the key file, and the data keys |
//! | `catalog` | names, versions and limits |
//! | `records` | the layout in the key-value store |
//! | `store` | [`Secrets`]: the committed contents, and how they change |
//! | `calls` | the API, with permissions and the audit log |
//! | `certificates` | certificates of routes, for the app scheduler |
//! | `delivery`, `launch` | values and registry logins for tasks |
//! | `services` | the rules for the names `service://SERVICE/ENDPOINT` and `backup://storage` |
//! | `state_values` | encrypted values in the state of frameworks |
//!
//! # Who can read a value
//! - Each value is bound to its role, name and version. HKDF-SHA256 derives the master key. A
//!   backup shows the names, authors and lengths of values, and with the key file all values. The
//!   ciphertext of a removed version stays in backups, and for some time on the masters' disks.
//! - A caller with `manage_secrets` cannot read a value, but `set` reveals whether a guess equals
//!   the current value.
//! - Both schedulers can start tasks in every role. An agent cannot ask for a secret, but a
//!   compromised agent can attract tasks.
//! - Values travel only over TLS, or within the master's machine. Running tasks never depend on the
//!   store.
//!
//! No command encrypts existing values with another master key. After a reset and a return to the
//! old key, only the values from between the two resets are unreadable.

mod calls;
mod catalog;
mod certificates;
mod cipher;
mod delivery;
mod error;
mod keyring;
mod launch;
mod master_key;
mod records;
mod services;
mod state_values;
mod store;

#[cfg(test)]
mod tests;

pub use delivery::Delivery;
pub use error::KeyError;
pub use master_key::{KeyFileError, MasterKey};
pub use records::{SECRETS_NAMESPACE, check_key};
pub use state_values::StateValues;
pub use store::{Leader, Secrets};
