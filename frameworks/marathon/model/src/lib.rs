//! Definitions of apps, jobs and groups in the JSON format of Marathon 1.10. This crate does no I/O.
