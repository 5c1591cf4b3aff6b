//! The master: one loop around the sans-IO core, the replicated log, and the sockets.
//!
//! | module | purpose |
//! |---|---|
//! | `master` | [`run`]: startup, then alternating between follower and leader |
//! | `flags` | the command line |
//! | `cluster` | the raft group: membership, addresses and joining |
//! | `registry` | the replicated state on disk, and how the log changes it |
//! | `leader` | the leader loop: inputs in, effects out |
//! | `probe` | asks a machine's kernel whether the machine is running |
//! | `relay` | the connection to `mezzo-master-relay` |
//! | `server`, `api` | request routing and redirects; HTTP and gRPC handlers |
//! | `access` | access control |
//! | `view` | the copy of the state that serves reads |
//! | `metrics` | the core's statistics under Mesos' names |
//! | `offline` | tools for stopped masters: backup, repair, inspection |

mod access;
mod api;
mod cluster;
mod flags;
mod leader;
mod master;
mod metrics;
mod offline;
mod probe;
mod registry;
mod relay;
mod server;
mod view;

pub use flags::{Flags, master_address};
pub use leader::policy::validate_policy;
pub use master::{MasterError, run};
pub use mezzo_master_authority::Admitted;
pub use offline::backup::{Backup, BackupError, BackupFileError, BackupHeader, back_up};
pub use offline::ended_maintenance::EndedMaintenance;
pub use offline::entry::EntryLine;
pub use offline::erase::erase;
pub use offline::recovery::{Recovery, RecoveryError, recover_from_minority};
pub use offline::repair::repair;
pub use offline::restore::{RestoreError, Restored, restore};
pub use offline::store_contents::{MasterLine, StoreContents, Summary};
