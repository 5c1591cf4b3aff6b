//! Hides *free text*: the values of variables, commands, URIs and other texts into which users put
//! passwords. This crate does no I/O.
//!
//! The origin of a text is unknown, so whole fields are hidden. Each type names these fields in its
//! implementation of [`FreeText`]. A server derives [`Values`] from its caller's permissions, and
//! passes its answer through them.

mod tasks;
mod values;

pub use values::{FreeText, HIDDEN, Values, hide_message};
