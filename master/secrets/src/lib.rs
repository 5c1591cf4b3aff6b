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
