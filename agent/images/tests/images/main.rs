//! Tests of the crate through its public interface. They need root, and the programs that
//! `cargo xtask test` installs.
//!
//! "Bug N" refers to these mistakes of other tools:
//!
//! 1. A layer has empty files after a power loss (containerd#5854).
//! 2. Garbage collection removes the data of a running pull (containerd#3787).
//! 3. A pull hangs if the same image is pulled concurrently, or lists a layer twice
//!    (containerd#1041, MESOS-6654).
//! 4. The mount options of many layers are truncated (containerd#2153). The launcher tests this.
//! 5. Credentials go to a foreign host (CVE-2020-15157), or are not sent at all (MESOS-9967).
//! 6. Garbage collection forgets images after a restart, or removes an image in use (nomad#26452).
//! 7. Long pulls time out, start from zero or cannot be cancelled (nomad#4934).
//! 8. A full disk leaves partial layers (moby#35747).
//! 9. A layer reads or writes outside its root (CVE-2022-23648, CVE-2025-47290).
//! 10. Whiteouts, parent directories or hard links are unpacked incorrectly (containerd#3017,
//!     kaniko#132).

mod appc;
mod built;
mod collection;
mod comparisons;
mod concurrency;
mod containment;
mod crashes;
mod digests;
mod faulty_registries;
mod file_cache;
mod local_sources;
mod logins;
mod mirrors;
mod references;
mod support;
mod tenants;
mod unpacking;
mod users;
