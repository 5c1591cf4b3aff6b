//! This crate consists of its dependencies; see `xtask/src/scope.rs`.
