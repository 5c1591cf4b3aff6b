//! Authorization with Mesos' access control lists (`include/mesos/authorizer/acls.proto`).
//!
//! Each list controls one [`Action`]. The first rule that matches both the principal and the object
//! decides. If no rule matches, the principal's [grants](Grant) decide, which give permissions by
//! role. For a principal without grants, `permissive` decides, except for the actions that [need a
//! rule](Action::needs_rule).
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
mod ci;
mod decision;
mod grant;
mod grants;
mod names;
mod object;
mod permission_set;
mod router;
mod unique_keys;
mod user_denial;

pub use acls::{Acls, AclsError};
pub use action::{Action, UnknownAction};
pub use ci::ci_principal;
pub use decision::{AccessDenied, AclDecision, Reason};
pub use grant::{Grant, GrantError, Users};
pub use grants::CLUSTER_ACLS;
pub use object::Object;
pub use permission_set::PermissionSet;
pub use router::{ROUTER_PREFIX, is_router};
