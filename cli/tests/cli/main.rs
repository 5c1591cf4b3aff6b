//! Tests that run the `mezzo` program without a real cluster.

mod command_line;
mod run_command;
