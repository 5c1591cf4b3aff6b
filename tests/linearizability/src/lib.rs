//! A linearizability checker for recorded histories of registers.
//!
//! A [`History`] collects [`Operation`]s with their invocation and response times. Every value is
//! written only once, so each read identifies the write that it saw. The check therefore needs no
//! search and takes O(n log n) time (Gibbons and Korach, *Testing Shared Memories*, 1997). See
//! `zone`.

mod history;
mod zone;

pub use history::{Call, History, Operation, Violation};
