//! Lets a client start its search at the master that led last.

use std::fmt::Debug;

/// Keeps the leader's address between the runs of a program. See
/// [`Master::connect_with_memory`](crate::Master::connect_with_memory).
pub trait LeaderMemory: Debug + Send + Sync {
    /// Returns the `host:port` of earlier leaders, the latest first. They only change the order in
    /// which the client tries its masters. The client ignores other addresses.
    fn recall(&self) -> Vec<String>;

    /// Records a leader that was not the client's first choice.
    fn remember(&self, leader: &str);
}
