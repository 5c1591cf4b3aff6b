//! Daemon setup (lock, socket and session), at a fresh start or after an in-place upgrade.

use std::fs::{DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::os::fd::RawFd;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use mezzo_agent_sys::{
    KeptFds, Parent, default_signals, executable_memfd, fork, inherited_descriptors,
};
use nix::sched::CloneFlags;
use nix::sys::prctl::{set_dumpable, set_name};
use nix::sys::signal::SigSet;
use nix::unistd::{chdir, dup2_stderr, dup2_stdin, dup2_stdout, setsid};

use crate::child::ChildContext;
use crate::log::{Chain, log_line};
use crate::server::{Endpoint, RestoreError, Server, roll_back};
use crate::socket::listen_at;
use crate::state::read_all;
use crate::{default_limits, protocol};

/// The `mezzo-init` binary, which the build script compiles.
const INIT: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/mezzo-init"));

/// Configuration of the daemon.
#[derive(Clone, Debug)]
pub struct ServerConfig {
    /// Path to listen on. The serving launcher holds `<socket>.lock`.
    pub socket: PathBuf,
    /// Log file. With `None`, messages go to standard error in the foreground and are otherwise
    /// discarded.
    pub log: Option<PathBuf>,
    /// The `cgroup.procs` files of the cgroups that the daemon joins at startup.
    pub cgroup_procs: Vec<PathBuf>,
    /// If true, the launcher serves in the calling process. If false, [`serve`] forks a daemon and
    /// returns once the daemon listens.
    pub foreground: bool,
}

/// A fatal error of the daemon.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    #[error("could not lock the launcher's lock file {path:?}")]
    Lock { path: PathBuf, source: io::Error },
    #[error("could not listen at {path:?}: another launcher is running")]
    Locked { path: PathBuf },
    #[error("could not listen at {path:?}")]
    Listen { path: PathBuf, source: io::Error },
    #[error("could not open the launcher's log file {path:?}")]
    Log { path: PathBuf, source: io::Error },
    #[error("could not move the launcher into its cgroup by writing to {path:?}")]
    Cgroup { path: PathBuf, source: io::Error },
    #[error("could not copy mezzo-init into a memfd")]
    Init(#[source] io::Error),
    #[error("could not set up the launcher as a daemon")]
    Daemon(#[source] io::Error),
    #[error("the launcher's event loop failed")]
    Events(#[source] io::Error),
    #[error("could not guard the frozen cgroups")]
    Thaw(#[source] io::Error),
    /// The launcher could not continue after an in-place upgrade.
    #[error("the launcher could not resume after an in-place upgrade: {reason}")]
    Resume { reason: String, source: io::Error },
}

/// Configuration for [`resume`].
#[derive(Clone, Debug)]
pub struct ResumeConfig {
    /// Path of the listening socket.
    pub socket: PathBuf,
    /// Descriptor number of the inherited memfd in which the previous binary saved the launcher's
    /// state.
    pub state: RawFd,
    /// Reason for the rollback, if the new binary rejected the state and executed the old binary
    /// again.
    pub rollback_reason: Option<String>,
}

/// Runs the launcher. With `config.foreground`, returns after a shutdown request. Otherwise forks a
/// daemon, and returns once the daemon listens.
///
/// Call it at the start of the process, before any thread is spawned.
pub fn serve(config: ServerConfig) -> Result<(), ServeError> {
    // Close any descriptors that the caller leaked; otherwise they would stay open for the
    // launcher's lifetime.
    drop(inherited_descriptors().map_err(ServeError::Daemon)?);

    let lock = lock(&config.socket)?;
    mezzo_fault_points::hit!("launcher.start.locked");
    for path in &config.cgroup_procs {
        let join = || OpenOptions::new().write(true).open(path)?.write_all(b"0");
        join().map_err(|source| ServeError::Cgroup { path: path.clone(), source })?;
    }

    let log = open_log(&config)?;
    let init = init_memfd()?;

    let listen_error = |source| ServeError::Listen { path: config.socket.clone(), source };
    match std::fs::remove_file(&config.socket) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(listen_error(error)),
        _ => {}
    }
    let listener = listen_at(&config.socket).map_err(listen_error)?;

    let foreground = config.foreground;
    let run = move || -> Result<(), ServeError> {
        detach(log, foreground).map_err(ServeError::Daemon)?;
        let open_files =
            default_limits::apply().map_err(|errno| ServeError::Daemon(errno.into()))?;
        let endpoint = Endpoint { socket: config.socket, lock, listener };
        let child_context = ChildContext::new(init, open_files);
        let mut server = Server::new(endpoint, child_context).map_err(ServeError::Events)?;

        log_line(format_args!("listening at {:?}", server.socket()));
        mezzo_fault_points::hit!("launcher.start.listening");
        server.run().map_err(ServeError::Events)
    };

    if foreground {
        return run();
    }

    let child = || match run() {
        Ok(()) => 0,
        Err(error) => {
            log_line(format_args!("exiting: {}", Chain(&error)));
            1
        }
    };
    fork(Parent::Caller, CloneFlags::empty(), KeptFds::all(), child)
        .map(|_| ())
        .map_err(ServeError::Daemon)
}

/// Resumes from the state that the previous binary saved, and serves until shutdown. Rolls back to
/// the previous binary if the state cannot be restored.
///
/// Call it at the start of the process, before any thread is spawned.
pub fn resume(config: ResumeConfig) -> Result<(), ServeError> {
    let wrap =
        |source| ServeError::Resume { reason: "could not read the saved state".to_owned(), source };
    let mut inherited = inherited_descriptors().map_err(wrap)?;
    name_process().and_then(|()| hide_memory()).map_err(wrap)?;
    default_signals();

    let missing = || wrap(io::Error::other("the file descriptor that --resume names is not open"));
    let state = inherited.remove(&config.state).map(File::from).ok_or_else(missing)?;
    let bytes = read_all(&state).map_err(wrap)?;

    let resumed = init_memfd()
        .map_err(RestoreError::Setup)
        .and_then(|init| Server::resume(config.socket.clone(), init, &bytes, &mut inherited));
    match resumed {
        Ok((mut server, requester)) => {
            // Close the remaining descriptors of the previous binary.
            drop((state, inherited));
            server.finish_upgrade(requester, config.rollback_reason).map_err(ServeError::Events)?;
            server.run().map_err(ServeError::Events)
        }
        // This binary was started by a rollback and cannot restore the state either. Give up,
        // because rolling back again would loop forever.
        Err(error) if config.rollback_reason.is_some() => {
            let source = io::Error::other(error);
            Err(ServeError::Resume {
                reason: "could not restore the launcher's state after rolling back its upgrade"
                    .to_owned(),
                source,
            })
        }
        Err(error) => {
            let reason = Chain(&error).to_string();
            log_line(format_args!("rolling back to the previous binary: {reason}"));
            let Err(source) = roll_back(&config.socket, &bytes, state, inherited, &reason);
            Err(ServeError::Resume { reason, source })
        }
    }
}

fn init_memfd() -> Result<std::os::fd::OwnedFd, ServeError> {
    executable_memfd(protocol::INIT_NAME, INIT).map_err(ServeError::Init)
}

/// Restores the process name. After an exec by descriptor, the kernel names the process after the
/// descriptor's number.
fn name_process() -> io::Result<()> {
    Ok(set_name(c"mezzo-launcher")?)
}

/// Makes this process non-dumpable, so that tasks cannot trace it or its forked children, even as
/// root in a container. The launcher's memory holds the environments of all containers. A child
/// that enters a container has a copy of that memory until it calls exec.
///
/// A rootless launcher stays dumpable, because its children could not write to their own files in
/// `/proc` otherwise.
fn hide_memory() -> io::Result<()> {
    Ok(set_dumpable(mezzo_agent_sys::is_rootless())?)
}

/// Takes the lock that allows one launcher per socket. The kernel releases it when the process
/// exits.
fn lock(socket: &Path) -> Result<File, ServeError> {
    let mut path = socket.as_os_str().to_owned();
    path.push(".lock");
    let path = PathBuf::from(path);
    let wrap = |source| ServeError::Lock { path: path.clone(), source };
    if let Some(directory) = socket.parent().filter(|directory| !directory.as_os_str().is_empty()) {
        DirBuilder::new().recursive(true).mode(0o700).create(directory).map_err(wrap)?;
    }

    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(false).mode(0o600);
    let file = options.open(&path).map_err(wrap)?;

    // This process takes the lock before it forks the daemon and exits. The daemon keeps the lock,
    // because it inherits the open file.
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(ServeError::Locked { path: socket.to_owned() }),
        Err(TryLockError::Error(error)) => Err(wrap(error)),
    }
}

fn open_log(config: &ServerConfig) -> Result<Option<File>, ServeError> {
    let Some(path) = &config.log else { return Ok(None) };
    let mut options = OpenOptions::new();
    options.append(true).create(true).mode(0o640);
    let file = options.open(path);
    file.map(Some).map_err(|source| ServeError::Log { path: path.clone(), source })
}

/// Detaches from the caller's session, directory and standard streams.
fn detach(log: Option<File>, foreground: bool) -> io::Result<()> {
    SigSet::all().thread_set_mask()?;
    hide_memory()?;
    // Reset all signal dispositions, because containers would inherit them.
    default_signals();
    chdir("/")?;

    let null = OpenOptions::new().read(true).write(true).open("/dev/null")?;
    dup2_stdin(&null)?;
    if !foreground {
        setsid()?;
        dup2_stdout(&null)?;
    }
    match log {
        Some(log) => dup2_stderr(&log)?,
        None if foreground => {}
        None => dup2_stderr(&null)?,
    }
    Ok(())
}
