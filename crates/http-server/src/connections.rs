//! Admits, schedules and evicts connections.
//!
//! | Module | Contents |
//! |---|---|
//! | `busy_connections` | fair scheduling of busy connections |
//! | `connection` | a socket with timeouts |
//! | `connection_limiter` | the limit on the number of connections |
//! | `connection_permit` | request tracking for one connection |
//! | `eviction` | the order in which connections are evicted |
//! | `metered_socket` | the bytes that peers send before they authenticate |
//! | `open_files` | the share of file descriptors for connections |
//! | `shares` | the connections of each principal |
//! | `upgrades` | connections that switch to WebSocket |

pub(crate) mod busy_connections;
pub(crate) mod connection;
pub(crate) mod connection_limiter;
pub(crate) mod connection_permit;
pub(crate) mod eviction;
pub(crate) mod metered_socket;
pub(crate) mod open_files;
pub(crate) mod shares;
pub(crate) mod upgrades;
