//! The suite `backups`: backups, restores and moves of volumes, with restic and SeaweedFS.
//!
//! The data belongs to *ledgers*: PostgreSQL under `pgbench`, SQLite, and a program that writes
//! through `mmap`. Each ledger writes all the time, and checks its sums when it starts.
//!
//! - `fixture`: the machines, the storage, and the developer's commands
//! - `ledgers`: the running ledgers, and their programs
//! - `running_step`: the task that runs restic, into which a test injects a fault

mod chains;
mod errors;
mod fixture;
mod kills;
mod ledgers;
mod masters;
mod moves;
mod restores;
mod running_step;
mod schedule;
mod steps;
