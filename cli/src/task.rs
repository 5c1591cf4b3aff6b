//! The commands that run, inspect and change tasks.
//!
//! | module | purpose |
//! |---|---|
//! | `run` | `mezzo run`, a small framework |
//! | `list` | `mezzo ps`, `mezzo agents`, `mezzo frameworks` |
//! | `logs`, `files` | `mezzo logs`, `mezzo fs`, `mezzo cp` |
//! | `follow`, `gaps` | copying a file as it grows, and finding its missing parts |
//! | `session` | `mezzo exec`, `mezzo debug`, `mezzo attach`, `mezzo port-forward` |
//! | `kill`, `resize` | `mezzo kill`, `mezzo resize` |
//! | `usage` | `mezzo stats`, `mezzo top` |
//! | `explain` | offer decisions and task histories |
//! | `waiting` | tasks that wait for an offer, and why |
//! | `lookup` | finding the task or app that a command names |
//! | `instances` | lookup of all instances that share a name |

pub(crate) mod explain;
pub(crate) mod files;
pub(crate) mod follow;
pub(crate) mod gaps;
pub(crate) mod instances;
pub(crate) mod kill;
pub(crate) mod list;
pub(crate) mod logs;
pub(crate) mod lookup;
pub(crate) mod resize;
pub(crate) mod run;
pub(crate) mod session;
pub(crate) mod usage;
pub(crate) mod waiting;
