//! In-place upgrade of the launcher through exec.
//!
//! The launcher clears close-on-exec on the descriptors that the new binary needs, writes its table
//! of containers to a memfd, and executes the new binary. Exec preserves the pid, children,
//! session, cgroups, signal mask and pending signals. A child that ends during the upgrade is a
//! zombie until the new binary reaps it.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ffi::{CStr, CString, OsStr};
use std::fs::File;
use std::io;
use std::ops::RangeInclusive;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};

use mezzo_agent_sys::sealed_memfd;
use nix::fcntl::{AtFlags, FcntlArg, FdFlag, fcntl};
use nix::sys::epoll::{EpollEvent, EpollFlags};
use nix::unistd::execveat;
use prost::Message;

use super::{
    CallReply, ChildContext, Endpoint, FIRST_SOURCE_TOKEN, Poller, Server, Source, syscall_refusal,
};
use crate::channel::PACKET_BUFFER;
use crate::connection::Connection;
use crate::container::{Container, ContainerState, container_of, failure_of};
use crate::daemon::ServeError;
use crate::default_limits;
use crate::devices::Devices;
use crate::held_sockets::HeldSockets;
use crate::log::log_line;
use crate::rate_limited_log::RateLimitedLog;
use crate::state::{Envelope, FORMAT, LiveContainer, Peer, State, formats_line, parse_formats};
use crate::table::{LiveEntry, Table};
use crate::wire::{Body, Done, ErrorReply, Record, RefusalCode};
use crate::zygote::Zygotes;

/// Descriptors that were inherited across exec, by number.
type InheritedFds = BTreeMap<RawFd, OwnedFd>;

/// The connection and request that asked for the upgrade.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Requester {
    token: u64,
    sequence: u64,
}

/// Failure to continue from the state that the previous binary saved.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RestoreError {
    #[error(transparent)]
    Setup(ServeError),
    #[error(transparent)]
    Decode(#[from] prost::DecodeError),
    #[error(
        "the saved launcher state has format {format}, but this binary supports only formats {} to {}",
        .supported.start(), .supported.end()
    )]
    Format { format: u32, supported: RangeInclusive<u32> },
    #[error(
        "the saved launcher state has a running container in a state that this binary does not know"
    )]
    UnknownLiveState,
    #[error(
        "the saved launcher state has an ended container in a state that this binary does not know"
    )]
    UnknownEndedState,
    #[error("the saved launcher state lists a file descriptor twice")]
    DuplicateDescriptor,
    #[error("file descriptor {0}, which the saved launcher state lists, is not open")]
    ClosedDescriptor(RawFd),
    #[error("cannot add the inherited file descriptors to epoll")]
    Epoll(#[source] io::Error),
}

impl Server {
    /// Executes another binary in this process. Returns only on failure, with the state unchanged.
    pub(super) fn upgrade(
        &mut self,
        requester: u64,
        sequence: u64,
        descriptors: Vec<OwnedFd>,
    ) -> CallReply {
        let refuse = |message: &str| CallReply::from((RefusalCode::Invalid, message.to_owned()));
        let [program] = descriptors.as_slice() else {
            return refuse(
                "an upgrade request must carry exactly one file descriptor, that of the new binary",
            );
        };
        if self.shutting_down {
            return refuse("the launcher is shutting down");
        }

        log_line(format_args!("upgrading in place"));
        let Err(error) = self.exec_new_binary(requester, sequence, program.as_fd());

        let errno = error
            .raw_os_error()
            .map_or(nix::errno::Errno::UnknownErrno, nix::errno::Errno::from_raw);
        log_line(format_args!("upgrade failed: {error}"));
        syscall_refusal(errno, "execute the new launcher".to_owned())
    }

    fn exec_new_binary(
        &self,
        requester: u64,
        sequence: u64,
        program: BorrowedFd<'_>,
    ) -> io::Result<Infallible> {
        // Open the running binary, so that the new binary can roll back to it. `/proc/self/exe`
        // works even if the file was replaced on disk.
        let current_binary = File::open("/proc/self/exe")?;
        let (state, mut kept) = self.save_state(requester, sequence, current_binary.as_fd());
        let memfd = sealed_memfd(c"mezzo-launcher-state", &state.encode_to_vec())?;
        kept.extend([current_binary.as_fd(), memfd.as_fd()]);

        let arguments = resume_arguments(&self.endpoint.socket, memfd.as_fd(), None)?;
        let outcome = execute_keeping(program, &arguments, &kept);

        // The exec failed. Restore close-on-exec, so that no descriptor leaks into a container.
        for descriptor in kept {
            fcntl(descriptor, FcntlArg::F_SETFD(FdFlag::FD_CLOEXEC))?;
        }
        outcome
    }

    /// Returns the state to pass to the next binary, together with the descriptors that this state
    /// refers to.
    fn save_state<'a>(
        &'a self,
        requester: u64,
        sequence: u64,
        program: BorrowedFd<'_>,
    ) -> (State, Vec<BorrowedFd<'a>>) {
        let listener = self.endpoint.listener.as_fd();
        let lock = self.endpoint.lock.as_fd();
        let mut kept = vec![listener, lock];
        kept.extend(self.held_port.as_ref().map(AsFd::as_fd));

        let mut state = State {
            format: FORMAT,
            program: program.as_raw_fd(),
            listener: listener.as_raw_fd(),
            lock: lock.as_raw_fd(),
            soft_files: self.child_context.open_files.0,
            hard_files: self.child_context.open_files.1,
            sequence,
            port: self.held_port.as_ref().map(AsRawFd::as_raw_fd),
            ..State::default()
        };

        for (token, source) in &self.sources {
            let Source::Connection(connection) = source else { continue };
            if *token == requester {
                state.requester = u32::try_from(state.connections.len()).unwrap_or(u32::MAX);
            }

            let socket = connection.as_fd();
            kept.push(socket);
            let waiting = connection.queued_packets().cloned().collect();
            state.connections.push(Peer { socket: socket.as_raw_fd(), waiting });
        }

        for LiveEntry { container, exit_file, failure, context } in self.table.live_containers() {
            kept.push(exit_file);
            let pipe =
                self.launching.get(&container.id).and_then(|token| match self.sources.get(token) {
                    Some(Source::Launching { pipe, .. }) => Some(pipe.as_fd()),
                    _ => None,
                });
            kept.extend(pipe);

            let failure = failure.map(|failure| {
                let state = ContainerState::Failed(failure);
                Record::from(&Container { state, ..container.clone() })
            });
            state.live.push(LiveContainer {
                record: Record::from(container),
                exit_file: exit_file.as_raw_fd(),
                status_pipe: pipe.map(|pipe| pipe.as_raw_fd()),
                failure,
                context: context.cloned(),
            });
        }

        state.ended = self.table.ended_containers().map(Record::from).collect();
        (state, kept)
    }

    /// Restores the state of the previous binary. On error, `inherited` is unchanged.
    pub fn resume(
        socket: PathBuf,
        init: OwnedFd,
        state: &[u8],
        inherited: &mut InheritedFds,
    ) -> Result<(Server, Requester), RestoreError> {
        let envelope = Envelope::decode(state)?;
        let formats = parse_formats(formats_line()).unwrap_or(FORMAT..=FORMAT);
        if !formats.contains(&envelope.format) {
            return Err(RestoreError::Format { format: envelope.format, supported: formats });
        }
        let state = State::decode(state)?;
        let token = FIRST_SOURCE_TOKEN + u64::from(state.requester);
        let requester = Requester { token, sequence: state.sequence };
        Ok((Server::restore(socket, init, state, inherited)?, requester))
    }

    /// Replies to the upgrade request and reaps the children that exited meanwhile.
    pub fn finish_upgrade(
        &mut self,
        requester: Requester,
        rollback_reason: Option<String>,
    ) -> io::Result<()> {
        let Requester { token, sequence } = requester;
        match rollback_reason {
            None => {
                log_line(format_args!("upgraded with {} live containers", self.table.live_count()));
                self.send(token, Body::Done(Done { sequence, pid: 0 }));
            }
            Some(reason) => {
                log_line(format_args!(
                    "rolled back with {} live containers: {reason}",
                    self.table.live_count()
                ));
                let message = format!(
                    "the new launcher binary could not resume from the saved state: {reason}"
                );
                let code = RefusalCode::Failed.into();
                let refused = ErrorReply { sequence, code, errno: 0, message, unsupported: 0 };
                self.send(token, Body::Refused(refused));
            }
        }

        self.reap()
    }

    /// Rebuilds the server from the state that the previous binary saved. Takes descriptors out of
    /// `inherited` only after all steps that can fail, so that a rollback still has all
    /// descriptors.
    fn restore(
        socket: PathBuf,
        init: OwnedFd,
        state: State,
        inherited: &mut InheritedFds,
    ) -> Result<Server, RestoreError> {
        let live = state.live.iter().map(|live| container_of(live.record.clone()));
        let live = live.collect::<Option<Vec<_>>>().ok_or(RestoreError::UnknownLiveState)?;
        let ended = state.ended.iter().cloned().map(container_of);
        let ended = ended.collect::<Option<Vec<_>>>().ok_or(RestoreError::UnknownEndedState)?;

        let poller = Self::restore_poller(&state, inherited)?;

        // No step can fail from here on. In particular `take` succeeds, because `restore_poller`
        // has shown that all descriptors were inherited and are distinct.
        let mut take =
            |number: RawFd| inherited.remove(&number).ok_or(RestoreError::ClosedDescriptor(number));
        let endpoint = Endpoint {
            socket,
            lock: take(state.lock)?.into(),
            listener: UnixListener::from(take(state.listener)?),
        };

        let mut sources = BTreeMap::new();
        let mut tokens = FIRST_SOURCE_TOKEN..;
        for Peer { socket, waiting } in state.connections {
            let connection = Connection::restore(take(socket)?, waiting);
            sources.extend(tokens.next().zip(Some(Source::Connection(connection))));
        }

        let mut table = Table::default();
        let mut launching = BTreeMap::new();
        for (container, saved) in live.into_iter().zip(state.live) {
            if let Some(pipe) = saved.status_pipe {
                let container = container.id.clone();
                let source = Source::Launching { pipe: take(pipe)?, container: container.clone() };
                if let Some(token) = tokens.next() {
                    launching.insert(container, token);
                    sources.insert(token, source);
                }
            }
            let failure = saved.failure.as_ref().map(failure_of);
            table.insert(container, take(saved.exit_file)?, failure, saved.context);
        }
        for container in ended {
            table.restore_ended(container);
        }

        // The previous binary may have had other defaults.
        let open_files = default_limits::apply().unwrap_or((state.soft_files, state.hard_files));
        let mut server = Server {
            endpoint,
            poller,
            child_context: ChildContext::new(init, open_files),
            zygotes: Zygotes::default(),
            devices: Devices::default(),
            sources,
            launching,
            next_source: tokens.start,
            held_port: state.port.map(&mut take).transpose()?,
            held_sockets: HeldSockets::default(),
            table,
            buffer: vec![0; PACKET_BUFFER],
            request_length: 0,
            rate_limited_log: RateLimitedLog::default(),
            accept_paused: false,
            shutting_down: false,
        };

        for token in FIRST_SOURCE_TOKEN..server.next_source {
            server.flush(token);
        }
        Ok(server)
    }

    /// Checks that all descriptors in `state` were inherited and are distinct, and registers the
    /// connections and status pipes with a new poller.
    fn restore_poller(state: &State, inherited: &InheritedFds) -> Result<Poller, RestoreError> {
        let connections = state.connections.iter().map(|peer| peer.socket);
        let pipes = state.live.iter().filter_map(|live| live.status_pipe);
        let watched: Vec<RawFd> = connections.chain(pipes).collect();

        let others = state.live.iter().map(|live| live.exit_file).chain(state.port);
        let mut listed_fds: Vec<RawFd> =
            watched.iter().copied().chain(others).chain([state.listener, state.lock]).collect();
        listed_fds.sort_unstable();
        if listed_fds.windows(2).any(|pair| pair[0] == pair[1]) {
            return Err(RestoreError::DuplicateDescriptor);
        }
        if let Some(number) = listed_fds.iter().find(|number| !inherited.contains_key(*number)) {
            return Err(RestoreError::ClosedDescriptor(*number));
        }

        let poller =
            Poller::new(inherited[&state.listener].as_fd()).map_err(RestoreError::Epoll)?;
        for (token, number) in (FIRST_SOURCE_TOKEN..).zip(&watched) {
            // Register for input only. If a connection has queued packets, the first attempt to
            // send them adds `EPOLLOUT`.
            let interest = EpollEvent::new(EpollFlags::EPOLLIN, token);
            let added = poller.epoll.add(&inherited[number], interest);
            added.map_err(|errno| RestoreError::Epoll(errno.into()))?;
        }
        Ok(poller)
    }
}

/// Rolls back by executing the binary that wrote this state. Returns only on failure.
pub(crate) fn roll_back(
    socket: &Path,
    state: &[u8],
    memfd: File,
    inherited: InheritedFds,
    reason: &str,
) -> io::Result<Infallible> {
    let envelope = Envelope::decode(state).map_err(io::Error::other)?;
    let program = inherited.get(&envelope.program);
    let program = program.ok_or_else(|| {
        io::Error::other(
            "cannot roll back: the file descriptor of the previous launcher binary is not open",
        )
    })?;
    let arguments = resume_arguments(socket, memfd.as_fd(), Some(reason))?;
    let kept: Vec<BorrowedFd<'_>> =
        inherited.values().map(AsFd::as_fd).chain([memfd.as_fd()]).collect();
    execute_keeping(program.as_fd(), &arguments, &kept)
}

fn execute_keeping(
    program: BorrowedFd<'_>,
    arguments: &[CString],
    kept: &[BorrowedFd<'_>],
) -> io::Result<Infallible> {
    for descriptor in kept {
        fcntl(descriptor, FcntlArg::F_SETFD(FdFlag::empty()))?;
    }
    let environment: [&CStr; 0] = [];
    execveat(program, c"", arguments, &environment, AtFlags::AT_EMPTY_PATH).map_err(Into::into)
}

/// Returns the command line for the binary that an upgrade or a rollback executes. It includes the
/// socket path, so that `ps` shows which launcher this is.
fn resume_arguments(
    socket: &Path,
    memfd: BorrowedFd<'_>,
    rollback_reason: Option<&str>,
) -> io::Result<Vec<CString>> {
    let number = memfd.as_raw_fd().to_string();
    let mut arguments =
        vec![OsStr::new("mezzo-launcher"), OsStr::new("--socket"), socket.as_os_str()];
    arguments.extend([OsStr::new("--resume"), OsStr::new(&number)]);
    if let Some(reason) = rollback_reason {
        arguments.extend([OsStr::new("--refused"), OsStr::new(reason)]);
    }
    arguments.into_iter().map(|text| Ok(CString::new(text.as_bytes())?)).collect()
}
