//! The launcher is the parent process of all containers. It keeps running while the agent is down.
//!
//! ```text
//!  agent ──SOCK_SEQPACKET──▶ mezzo-launcher ──fork──▶ mezzo-init ──vfork──▶ command
//!    ▲   requests, descriptors   │   ▲                   │  (process 1 of the container)
//!    └────────── events ─────────┘   └── status pipe ────┤
//!    ╰──────────────── exit file (wait status) ◀─────────╯
//! ```
//!
//! Containers with the default capabilities and seccomp filter are forked by `mezzo-zygote`, which
//! has both installed already. The launcher is still their parent.
//!
//! One launcher serves one work directory during one boot. It is small and has one thread, which
//! must stay free to reap containers. So the launcher never queries a name service or opens a path
//! on a user's file system, because both can hang. The agent sends numeric ids and open descriptors
//! instead, and only the launcher's children open such paths.
//!
//! - [`LauncherClient`], [`LaunchFiles`], [`Event`]: the agent's side;
//! - [`EnterSpec`], [`CheckReport`]: runs the command of a check in a container;
//! - [`SessionOptions`], [`InputPacket`], [`OutputPacket`]: input and output of interactive
//!   commands;
//! - [`write_context_file`], [`read_context_file`]: a check's [`CommandContext`], known even if the
//!   launcher was killed;
//! - [`Launcher`]: starts the daemon and waits until it answers;
//! - [`create_exit_file`], [`read_exit_file`]: how a container ended, known even if the launcher
//!   was dead;
//! - [`SocketStore`], [`SocketLoan`]: keep the DNS sockets open while the agent is down;
//! - [`LastOutput`]: the last output of a killed container;
//! - [`Mark`]: the times of a container's output;
//! - [`serve`], [`resume`]: the daemon, which `mezzo-launcher` runs;
//! - [`ThawGuard`], [`FreezeList`]: a separate process that thaws containers if the agent dies.
//!
//! If a process dies:
//! - Agent: it reconnects after its restart and lists the containers.
//! - Launcher: containers keep running and `mezzo-init` still writes the exit file. The agent
//!   watches them by pidfd.
//! - `mezzo-init`: with a pid namespace, the container ends and counts as killed.
//!
//! The launcher is upgraded in place ([`Launcher::upgrade`]): it executes the new binary and stays
//! the parent of all containers. The state is passed in a memfd, descriptors stay open, and
//! children that exit meanwhile are reaped afterwards. A new binary that cannot read the state
//! rolls back by executing the old binary.

mod cgroup_entry;
mod cgroup_view;
mod channel;
mod child;
mod client;
mod confinement;
mod connection;
mod container;
mod context;
mod context_file;
mod credentials;
mod daemon;
mod default_limits;
mod devices;
mod enter;
mod exit_file;
mod failure;
mod features;
mod file_systems;
mod held_sockets;
mod inspect;
mod last_output;
mod launch;
mod launch_files;
mod log;
#[path = "../init/mark.rs"]
mod mark;
mod mounts;
mod nested_namespace;
mod overlay;
#[path = "../init/protocol.rs"]
mod protocol;
mod rate_limited_log;
mod request_error;
mod rootfs;
mod secrets;
mod server;
mod session;
mod socket;
mod socket_loan;
mod socket_store;
mod spawn;
mod state;
mod sysctls;
mod table;
mod terminals;
mod thaw;
#[cfg(test)]
#[path = "../init/thinning.rs"]
mod thinning;
mod upgrade;
mod wire;
mod zygote;
mod zygote_filter;

pub use client::{ClientError, LauncherClient, LauncherInfo};
pub use container::{Container, ContainerState, Event};
pub use context::CommandContext;
pub use context_file::{read_context_file, write_context_file};
pub use daemon::{ResumeConfig, ServeError, ServerConfig, resume, serve};
pub use enter::{CHECK_OUTPUT, CheckReport, EnterSpec, RunAs, check_socket};
pub use exit_file::{create_exit_file, read_dropped_bytes, read_exit_file};
pub use failure::{Failure, Step};
pub use held_sockets::SocketPair;
pub use inspect::inspect_packet;
pub use last_output::LastOutput;
pub use launch_files::LaunchFiles;
pub use log::Chain;
pub use mark::{MARKS_MAX, Mark, TIMES_FILE};
pub use protocol::KILL_REQUEST;
pub use secrets::{IMAGE_FILE_MODE, PRIVATE_FILE_MODE, SECRETS};
pub use session::{InputPacket, OutputPacket, SessionOptions};
pub use socket_loan::SocketLoan;
pub use socket_store::SocketStore;
pub use spawn::{Launcher, SpawnError};
pub use state::formats_line;
pub use table::MAX_ENDED;
pub use thaw::{FreezeList, ThawGuard};
pub use upgrade::{Upgrade, UpgradeError};
pub use wire::RefusalCode;
