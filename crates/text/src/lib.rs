//! Phrases that the command line, the schedulers and the web interface share. This crate does no
//! I/O.

mod amount;
mod out_of_memory;
mod truncation;

pub use amount::{age, bytes, short_bytes, short_duration};
pub use out_of_memory::{OutOfMemory, status_message};
pub use truncation::truncated;
