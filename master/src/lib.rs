//! The master: one loop around the sans-IO core, the replicated log, and the sockets.
//!
//! | module | what is in it |
//! |---|---|
//! | `master` | [`run`]: start-up in order, then leading and following in turn |
//! | `flags` | the command line |
//! | `cluster` | the group of masters: who is in it, where they are, and who joins |
//! | `registry` | the replicated state on disk, and how the log changes it |
//! | `leader` | the loop of the leading master: inputs in, effects out |
//! | `server`, `api` | the port, whoever leads; HTTP and gRPC |
//! | `access` | who may talk to the master |
//! | `view` | the copy of the state that readers see |
//! | `metrics` | the core's statistics under Mesos' names |
//! | `offline` | tools for masters that do not run: backups, repair, inspection |

mod access;
mod api;
mod clock;
mod cluster;
mod flags;
mod leader;
mod master;
mod metrics;
mod offline;
mod registry;
mod server;
mod view;

pub use flags::{Flags, master_address};
pub use master::{MasterError, run};
pub use offline::backup::{Backup, BackupError, BackupFileError, BackupHeader, back_up};
pub use offline::entry::EntryLine;
pub use offline::recovery::{Recovery, RecoveryError, recover_from_minority};
pub use offline::repair::repair;
pub use offline::restore::{RestoreError, restore};
pub use offline::stored::{MasterLine, Stored, Summary};
