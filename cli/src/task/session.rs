//! Commands that work inside a running task.
//!
//! - `commands`: `mezzo exec`, `mezzo debug` and `mezzo attach`
//! - `port_forward`: `mezzo port-forward`
//! - `archive`: the transfers of `mezzo cp` that go through the task's container
//! - `packer`: the archive of an upload
//! - `target`: the task and the way to its agent
//! - `streams`: copying between a session and local streams
//! - `console`: this process's standard input and terminal

pub(crate) mod archive;
mod commands;
mod console;
mod packer;
mod port_forward;
mod streams;
mod target;

pub(crate) use commands::{AttachArguments, DebugArguments, ExecArguments, attach, debug, exec};
pub(crate) use console::{Console, TERM, window_size};
pub(crate) use packer::FileContent;
pub(crate) use port_forward::{PortForwardArguments, port_forward};
pub(crate) use streams::CHUNK_BYTES;
pub(crate) use target::Target;
