//! The service scheduler as a state machine without I/O. It names no system: packages describe the
//! systems. Kills, holds, reservations and demands belong to the [engine](mezzo_instances).
//!
//! | Module | Contents |
//! |---|---|
//! | `package` | the format of packages: parsing, parameters and templates |
//! | `definition`, `launch` | a package with values for its parameters, and its translation into tasks |
//! | `release` | the configurations that nodes run, and that a rollback returns to |
//! | `backups` | the use of a role's backup storage |
//! | `ids` | the ids of services, volumes, operations and tasks |
//! | `node`, `pod` | a node's identity and volume, and its tasks |
//! | `ports` | the kinds of ports, the choice of their numbers, and the check that agents have them |
//! | `plan`, `action` | plans, phases, steps, and the actions of each operation |
//! | `service` | one service: derives plans, runs their steps, and uses offers |
//! | `scheduler`, `draft` | all services: inputs, requests and timers |
//! | `ledger` | the shares of the top-level roles in the scheduler's limits |
//! | `records`, `unmanaged` | the stored form of the services, and the tasks of services without a readable record |
//! | `stray_labels`, `unmanaged_names` | the DNS names of the nodes and services that the records lack |
//! | [`api`] | the bodies of requests and responses |
//!
//! Each input changes a service's state. The service then *settles*: it carries out actions until
//! each step waits. The state is stored before any resulting call is sent, so a new scheduler
//! continues at the same action.

mod action;
pub mod api;
mod backups;
mod context;
mod definition;
mod draft;
mod error;
mod ids;
mod io;
mod launch;
mod ledger;
mod migrations;
mod node;
mod package;
mod plan;
mod pod;
mod ports;
mod records;
mod release;
mod scheduler;
mod service;
mod stray_labels;
#[cfg(test)]
mod typescript;
mod unmanaged;
mod unmanaged_names;

pub use backups::{BACKUP_PLAN, StorageVersion};
pub use draft::Draft;
pub use error::{
    AdoptionError, Error, PackageError, PasswordError, PortError, RestoreError, ValueError,
    Violation,
};
pub use io::{Command, Config, Effect, Input, LaunchCheck};
pub use package::{Files, Package, Parameter, ParameterType, Values};
pub use plan::{Operation, StepState};
pub use ports::PortRequest;
pub use records::SERVICE_PREFIX;
pub use scheduler::Scheduler;
pub use service::{Executor, Service};
