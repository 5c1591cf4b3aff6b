//! The I/O around `mezzo-apps-certificates`.
//!
//! | Module | Contents |
//! |---|---|
//! | `driver` | storage and jobs, in the leader's loop |
//! | `account`, `order`, `revocation` | the requests to the ACME authority |
//! | `transport` | the HTTPS client for those requests |
//! | `pem` | reading a secret, and checking a chain with its key |
//! | `error` | the failures of all these steps |

mod account;
mod driver;
mod error;
mod order;
mod pem;
mod revocation;
mod transport;

pub(crate) use self::account::Registration;
pub(crate) use self::driver::Driver;
pub(crate) use self::error::{AcmeError, LoadError};
pub(crate) use self::pem::load_secret;
