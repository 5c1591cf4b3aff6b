//! Lets a user reach the whole cluster through one master.
//!
//! ```text
//! browser ──▶ follower ──▶ leader ──▶ agent           with a token for this agent and this caller
//! mezzo ─────────────────▶        ──▶ app scheduler   with the scheduler's own token
//!                                                     and the caller's name
//! ```
//!
//! The leader authenticates the caller, and the destination authorizes the request. The destination
//! receives neither the caller's nor the master's credentials. Each request has its own connection
//! and both bodies are streamed, so a slow reader slows only its own request.
//! `docs/operate/security.md` explains the threats.
//!
//! | Module | Contents |
//! |---|---|
//! | `relay` | [`Relay`], which routes the requests of one term |
//! | `cluster` | [`Cluster`]: the relay's access to the master |
//! | `login` | the endpoints for logins, and the cookie |
//! | `sessions` | the replicated table of sessions and login links |
//! | `agent` | requests and streams to an agent |
//! | `download` | downloads of sandbox files |
//! | `methods` | the relayed methods of the page's WebSocket |
//! | `scheduler` | finding and calling the app scheduler |
//! | `follower` | forwarding from a follower to the leader |
//! | `upstream` | connections, and the filters for untrusted responses |
//! | `slots` | the limit on concurrent requests |
//!
//! A gRPC client names the agent in the metadata key `mezzo-agent`. The executor API is not
//! relayed, and a scheduler with another `--framework-name` is not found. A browser saves a sandbox
//! file and never displays it, so the file cannot run scripts.
//!
//! # Known risks
//! - A restore brings back the backup's unexpired sessions, except those of enrolled users.
//! - A framework or a compromised agent can test which ports the leader reaches, by announcing
//!   their addresses. Without TLS, the agent can also have its gRPC calls sent there.
//! - Without TLS, a program that takes the port of a dead scheduler on another machine receives its
//!   requests until the next scheduler leads. An eavesdropper who reads the scheduler's token can
//!   act as any caller for that long.
//! - In an open cluster, a framework can pose as the app scheduler.
//! - Callers can use the leader's bandwidth and memory, up to the limits in `slots`.

mod agent;
mod cluster;
mod download;
mod error;
mod follower;
mod login;
mod methods;
mod relay;
mod scheduler;
mod sessions;
mod slots;
mod upstream;

pub use cluster::{AgentRoute, Cluster, Registration, TaskRoute};
pub use error::RelayError;
pub use follower::{Follower, LeaderConnection};
pub use login::session_end;
pub use relay::{API_PATH, Relay};
pub use sessions::SESSIONS_NAMESPACE;
pub use slots::{Slot, Slots};
