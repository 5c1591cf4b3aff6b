//! Certificates and keys, for clients and servers.
//!
//! | Module | Contents |
//! |---|---|
//! | `config` | certificates and keys, reloaded when they change |
//! | `watched_files` | the detection of changed certificate files |
//! | `fingerprint` | digests that identify public keys and secrets |

pub(crate) mod config;
pub(crate) mod fingerprint;
pub(crate) mod watched_files;
