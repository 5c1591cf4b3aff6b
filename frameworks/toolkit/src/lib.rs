//! Building blocks for schedulers, without I/O.
