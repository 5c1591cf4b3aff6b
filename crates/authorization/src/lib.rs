//! Authorization with Mesos' access control lists (`include/mesos/authorizer/acls.proto`).
//!
//! Each list controls one [`Action`]. The first rule that matches both the principal and the object decides. If
//! no rule matches, `permissive` decides, except for the [container API](Action::is_container_api).
//!
//! ```
//! use mezzo_authorization::{Acls, Action};
//!
//! let acls: Acls = r#"{
//!     "permissive": false,
//!     "run_tasks": [{ "principals": { "values": ["marathon"] }, "users": { "values": ["www"] } }]
//! }"#
//! .parse()?;
//! assert!(acls.allow(Some("marathon"), Action::RunTasks, Some("www")));
//! assert!(!acls.allow(Some("marathon"), Action::RunTasks, Some("root")));
//! # Ok::<(), mezzo_authorization::AclsError>(())
//! ```

mod acls;
mod action;
mod names;
mod unique_keys;

pub use acls::{AccessDenied, AclDecision, Acls, AclsError, Reason};
pub use action::{Action, UnknownAction};
