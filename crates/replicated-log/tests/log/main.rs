//! Tests of the log with real sockets, disks and processes.

mod network;
mod processes;
mod silence;
