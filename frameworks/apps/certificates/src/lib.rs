//! The certificates of routes, as a state machine without I/O. `docs/apps/routes.md` describes the
//! behaviour.
//!
//! In each round, the shell passes changed routes and the [`JobOutcome`]s of jobs to
//! [`Certificates`], and calls [`handle_timeout`](Certificates::handle_timeout). It then stores the
//! changed records, sends the new set to the routers, and starts the new [`CertificateJob`]s.
//!
//! | Module | Contents |
//! |---|---|
//! | `certificates` | the choice of each host's certificate, and its status |
//! | `demand` | the hosts that routes need certificates for |
//! | `acme` | accounts and changes of their settings, the queue of orders, its quotas, and revocations |
//! | `copies` | the accepted versions of secrets |
//! | `handovers` | hosts on their way from a secret to ACME |
//! | `certificate` | names and dates of one certificate |
//! | `job` | work for the shell |
//! | `records` | the layout in the masters' key-value store |

mod acme;
mod certificate;
mod certificates;
mod copies;
mod demand;
mod handovers;
mod job;
mod records;

#[cfg(test)]
mod tests;

pub use acme::{Account, Harm, NothingToReissue, OrderObstacle, SettingsError, validate_settings};
pub use certificate::{Certificate, PEM_BYTES_MAX};
pub use certificates::Certificates;
pub use copies::{CopyError, SecretCopy, SecretId};
pub use job::{CertificateJob, FailureKind, JobOutcome, Order};
pub use records::RECORD_PREFIX;
