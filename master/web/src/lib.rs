//! The server side of the web interface.
//!
//! A tab sends its requests over one WebSocket; `web/src/api/protocol.ts` lists the methods. This
//! crate answers requests for the cluster's state, which it reads through [`Cluster`]. It passes
//! all other requests to the master.
//!
//! | Module | Contents |
//! |---|---|
//! | `files` | the embedded page |
//! | `socket` | the WebSocket of one tab |
//! | `message`, `query`, `call`, `users` | requests and replies |
//! | `feeds` | one computation for all tabs with the same query, and its pace |
//! | `content` | a query's result, and its difference from an earlier result |
//! | `reader` | the computation of lists, details, search results and the overview |
//! | `viewer` | the objects that a user may see |
//! | `cluster`, `source` | the data from which queries are answered |
//! | `events`, `history` | the latest events, and the load of the last hour |
//!
//! Every master serves the page's files. Only the leader serves sockets, and followers forward
//! them. Each request has an id and a stream of replies. Actions call the same handlers as the CLI,
//! so they get the same checks and audit lines. The socket closes when the leader or the ACLs
//! change, or when the login ends; the page then connects again and repeats its requests.
//!
//! Reads do not wait for a quorum, so a tab can briefly show a change that a failover then
//! discards. Without tabs, the master only records the latest events, and samples the resources. A
//! new leader starts a new history.
//!
//! The history behind the chart of an app stays in the memory of the daemon that has the data, and
//! passes that daemon's permission checks. So CPU and memory start again after a restart of the
//! agent, and requests after a change of the leading app scheduler. A chart adds up the instances
//! on at most 20 agents. A TCP connection counts as a request, and a shared route counts for each
//! of its apps.

mod call;
mod cluster;
mod content;
mod events;
mod feeds;
mod files;
mod history;
mod message;
mod query;
mod reader;
mod socket;
mod source;
mod users;
mod viewer;

pub use call::{AppDefaults, Explain, HandOver, KillTask, Permission};
pub use cluster::{
    Agent, AgentState, Cluster, Framework, FrameworkState, Iter, Load, Master, Masters, Offer,
    Role, RoleLoad, Task, TaskPage, Totals,
};
pub use events::{Event, Events};
pub use feeds::Feeds;
pub use files::serve_file;
pub use message::{Failure, FailureCode, Replies, parse, reply, to_json};
pub use query::Query;
pub use socket::{SOCKET_PATH, accept};
pub use source::{Source, unix_time};
pub use users::{LoginRow, Rights, UserRow, Users};
