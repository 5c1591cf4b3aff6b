//! The daemon: one thread, one epoll loop over the socket, its connections, SIGCHLD and the status
//! pipes of containers that are being launched.

mod accept;
mod upgrade;

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use mezzo_agent_container::ProcessSpec;
use mezzo_agent_sys::{KeptFds, Parent, fork, reap, start_time};
use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::sched::CloneFlags;
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};
use nix::sys::signal::{SigSet, Signal, kill};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::unistd::{Pid, pipe2, read};

use crate::channel::{
    PACKET_BUFFER, ReceiveError, inline_packet, is_inline, parse_packet, receive_raw_packet,
};
use crate::child::{self, ChildContext, errno_of};
use crate::connection::{Connection, ConnectionLost};
use crate::container::{Container, ContainerState};
use crate::context::CommandContext;
use crate::devices::Devices;
use crate::enter::{BaseEnvironment, EnterPlan};
use crate::failure::{Report, parse_report};
use crate::features::{Features, UNKNOWN_REQUEST};
use crate::held_sockets::HeldSockets;
use crate::launch::ExecPlan;
use crate::log::{Chain, log_line};
use crate::protocol;
use crate::rate_limited_log::RateLimitedLog;
use crate::state::FORMAT;
use crate::table::Table;
use crate::wire::{
    Body, Call, Done, EnterCall, ErrorReply, Hello, LauncherMessage, Listing, Record, RefusalCode,
    Request,
};
use crate::zygote::{ZygoteConfinement, ZygoteError, Zygotes};

pub(crate) use upgrade::{RestoreError, roll_back};

/// Maximum requests read from one connection per loop iteration.
const REQUESTS_PER_TURN: usize = 16;

/// Maximum number of children reaped per loop iteration. A task that replaces `mezzo-check` can
/// create children of the launcher (`CLONE_PARENT`) faster than the launcher reaps them, and must
/// not keep it from serving requests.
const REAPS_PER_TURN: usize = 16;

/// Maximum number of containers in one packet of a `List` reply. Their records always fit into a
/// packet, because a container id has at most 255 bytes.
const CONTAINERS_PER_PACKET: usize = 64;

/// Maximum length of a refusal message in bytes.
const MAX_REFUSAL: usize = 1024;

/// Descriptors reserved for the launcher itself (about ten), its connections and one request.
/// Without this reserve, the launcher could not even receive a launch request in order to refuse
/// it.
const RESERVED_FILES: u64 = 96;

/// Maximum number of events per `epoll_wait` call.
const EVENTS_PER_TURN: usize = 64;

const LISTENER_TOKEN: u64 = 0;
const SIGNALS_TOKEN: u64 = 1;
const FIRST_SOURCE_TOKEN: u64 = 2;

/// The event source behind an epoll token.
enum Source {
    Connection(Connection),
    /// The status pipe of a container that is being launched.
    Launching {
        pipe: OwnedFd,
        container: String,
    },
}

/// An answer to one request.
enum CallReply {
    Done { pid: i32 },
    Hello,
    Listing,
    Refused { code: RefusalCode, errno: i32, message: String },
    Unsupported(Features),
}

impl From<(RefusalCode, String)> for CallReply {
    fn from((code, message): (RefusalCode, String)) -> CallReply {
        CallReply::Refused { code, errno: 0, message }
    }
}

/// The listening socket and its lock, which both survive upgrades.
pub(crate) struct Endpoint {
    pub socket: PathBuf,
    /// The locked file `<socket>.lock`, held for as long as the launcher lives.
    pub lock: File,
    pub listener: UnixListener,
}

pub(crate) struct Server {
    endpoint: Endpoint,
    poller: Poller,
    child_context: ChildContext,
    /// The processes that fork containers with default restrictions.
    zygotes: Zygotes,
    devices: Devices,
    sources: BTreeMap<u64, Source>,
    /// Epoll token of each open status pipe, by container id. When a container's process is reaped,
    /// its pipe is looked up here to read any unread launch outcome.
    launching: BTreeMap<String, u64>,
    next_source: u64,
    /// Socket that the launcher keeps open, so that the agent's API port stays reserved while the
    /// agent is down.
    held_port: Option<OwnedFd>,
    held_sockets: HeldSockets,
    table: Table,
    buffer: Vec<u8>,
    /// Length of the current request, which is at the start of `buffer`.
    request_length: usize,
    rate_limited_log: RateLimitedLog,
    /// Accepting is paused because the process ran out of descriptors.
    accept_paused: bool,
    shutting_down: bool,
}

/// The epoll instance and the signalfd.
struct Poller {
    epoll: Epoll,
    signals: SignalFd,
}

impl Poller {
    fn new(listener: BorrowedFd<'_>) -> io::Result<Poller> {
        let epoll = Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)?;
        let mut wanted = SigSet::empty();
        for signal in [Signal::SIGCHLD, Signal::SIGTERM, Signal::SIGINT] {
            wanted.add(signal);
        }
        let flags = SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK;
        let signals = SignalFd::with_flags(&wanted, flags)?;
        epoll.add(listener, EpollEvent::new(EpollFlags::EPOLLIN, LISTENER_TOKEN))?;
        epoll.add(&signals, EpollEvent::new(EpollFlags::EPOLLIN, SIGNALS_TOKEN))?;
        Ok(Poller { epoll, signals })
    }
}

impl Server {
    pub fn new(endpoint: Endpoint, child_context: ChildContext) -> io::Result<Server> {
        let poller = Poller::new(endpoint.listener.as_fd())?;
        Ok(Server {
            endpoint,
            poller,
            child_context,
            zygotes: Zygotes::default(),
            devices: Devices::default(),
            sources: BTreeMap::new(),
            launching: BTreeMap::new(),
            next_source: FIRST_SOURCE_TOKEN,
            held_port: None,
            held_sockets: HeldSockets::default(),
            table: Table::default(),
            buffer: vec![0; PACKET_BUFFER],
            request_length: 0,
            rate_limited_log: RateLimitedLog::default(),
            accept_paused: false,
            shutting_down: false,
        })
    }

    pub fn socket(&self) -> &Path {
        &self.endpoint.socket
    }

    /// Serves until shutdown.
    pub fn run(&mut self) -> io::Result<()> {
        let result = self.event_loop();
        // Remove the socket while this launcher still holds the lock. No new launcher can have
        // created a socket at this path yet.
        if let Err(error) = std::fs::remove_file(&self.endpoint.socket) {
            log_line(format_args!(
                "cannot remove the launcher's socket {:?}: {error}",
                self.endpoint.socket
            ));
        }
        result
    }

    fn event_loop(&mut self) -> io::Result<()> {
        let mut events = [EpollEvent::empty(); EVENTS_PER_TURN];
        while !self.shutting_down {
            let expiry = self.held_sockets.expire(Instant::now());
            let timeout = epoll_timeout(expiry.into_iter().chain(self.accept_pause()).min());
            let count = match self.poller.epoll.wait(&mut events, timeout) {
                Ok(count) => count,
                Err(Errno::EINTR) => continue,
                Err(errno) => return Err(errno.into()),
            };

            self.resume_accepting();
            for event in events.iter().take(count) {
                match event.data() {
                    LISTENER_TOKEN => self.accept(),
                    SIGNALS_TOKEN => self.handle_signals()?,
                    // An earlier event of this batch may have closed the token's descriptor.
                    // `handle_ready` then ignores the token, which cannot refer to another
                    // descriptor because tokens are never reused.
                    token => self.handle_ready(token, event.events())?,
                }
            }
        }
        Ok(())
    }

    /// Logs a client error, subject to rate limiting.
    fn log_limited(&mut self, message: std::fmt::Arguments<'_>) {
        self.rate_limited_log.log_limited(Instant::now(), message);
    }

    fn next_token(&mut self) -> u64 {
        let token = self.next_source;
        self.next_source += 1;
        token
    }

    fn handle_signals(&mut self) -> io::Result<()> {
        while let Some(info) = self.poller.signals.read_signal()? {
            let signal = i32::try_from(info.ssi_signo).map(Signal::try_from);
            if matches!(signal, Ok(Ok(Signal::SIGTERM | Signal::SIGINT))) {
                if self.table.live_count() == 0 {
                    self.shutting_down = true;
                } else {
                    log_line(format_args!(
                        "ignoring a termination signal: {} containers are running",
                        self.table.live_count()
                    ));
                }
            }
        }

        self.reap()
    }

    /// Reaps exited children. Leaves those beyond [`REAPS_PER_TURN`] to the next loop iteration.
    fn reap(&mut self) -> io::Result<()> {
        for _ in 0..REAPS_PER_TURN {
            let Some((pid, status)) = reap()? else { return Ok(()) };
            // If the container's status pipe is still open, read it first: it may hold the outcome
            // of the launch.
            if let Some(token) = self.table.id_of(pid).and_then(|id| self.launching.remove(&id)) {
                self.read_status(token);
                self.close(token);
            }

            let ended = self.table.reaped(pid, status).map(|container| {
                let record = Record::from(container);
                match container.state {
                    ContainerState::Failed(_) => Body::LaunchFailed(record),
                    _ => Body::Exited(record),
                }
            });
            mezzo_fault_points::hit!("launcher.exit.reaped");
            if let Some(event) = ended {
                self.broadcast(event);
                mezzo_fault_points::hit!("launcher.exit.told");
            }
        }

        // Signals coalesce, so the remaining children cause no further SIGCHLD. Send one to wake
        // the loop again.
        Ok(kill(Pid::this(), Signal::SIGCHLD)?)
    }

    fn handle_ready(&mut self, token: u64, events: EpollFlags) -> io::Result<()> {
        match self.sources.get(&token) {
            None => {}
            Some(Source::Launching { .. }) => self.read_status(token),
            Some(Source::Connection(_)) => {
                if events.contains(EpollFlags::EPOLLOUT) {
                    self.flush(token);
                }
                if events.intersects(!EpollFlags::EPOLLOUT) {
                    self.read_requests(token, REQUESTS_PER_TURN);
                }
            }
        }
        Ok(())
    }

    /// Reads a status pipe, and closes it when no further report can arrive.
    fn read_status(&mut self, token: u64) {
        let Some(Source::Launching { pipe, container }) = self.sources.get(&token) else { return };
        // Only the first record on the pipe counts, and a write of this size is atomic, so a single
        // read is enough.
        let mut record = [0; protocol::RECORD_SIZE];
        let report = match read(pipe, &mut record) {
            Err(Errno::EAGAIN | Errno::EINTR) => return,
            Err(_) => None,
            Ok(length) => record.get(..length).and_then(parse_report),
        };

        let container = container.clone();
        self.launching.remove(&container);
        self.close(token);

        let started = report
            .and_then(|report: Report| self.table.report(&container, report))
            .map(|container| Body::Started(Record::from(container)));
        if let Some(event) = started {
            mezzo_fault_points::hit!("launcher.start.reported");
            self.broadcast(event);
        }
    }

    fn read_requests(&mut self, token: u64, max_requests: usize) {
        for _ in 0..max_requests {
            let Some(Source::Connection(connection)) = self.sources.get(&token) else { return };
            let received = receive_raw_packet(connection.as_fd(), &mut self.buffer, false);
            let parsed = received.and_then(|(packet, descriptors)| {
                self.request_length = packet.len();
                parse_packet::<Request>(packet, descriptors)
            });
            let (request, descriptors) = match parsed {
                Ok(Some(received)) => received,
                Ok(None) => {
                    self.close(token);
                    return;
                }
                Err(ReceiveError::Socket(error)) if error.kind() == io::ErrorKind::WouldBlock => {
                    return;
                }
                Err(error) => {
                    // After an invalid packet, later packets on this connection cannot be trusted
                    // either.
                    self.log_limited(format_args!("closed a connection: {}", Chain(&error)));
                    self.close(token);
                    return;
                }
            };

            if let Some(Source::Connection(connection)) = self.sources.get_mut(&token) {
                connection.mark_request_received();
            }
            mezzo_fault_points::hit!("launcher.request.received");
            let sequence = request.sequence;
            let reply = self.handle(token, request, descriptors);
            self.reply(token, sequence, reply);
        }
    }

    fn handle(&mut self, requester: u64, request: Request, descriptors: Vec<OwnedFd>) -> CallReply {
        let done = CallReply::Done { pid: 0 };
        let call = request.call;
        let unsupported = call.as_ref().map(Call::unsupported).unwrap_or_default();
        if !unsupported.is_empty() {
            return CallReply::Unsupported(unsupported);
        }

        match call {
            Some(Call::Launch(call)) => self.launch(call, descriptors),
            Some(Call::Enter(call)) => self.enter(call, descriptors),
            Some(Call::List(_)) => CallReply::Listing,
            Some(Call::Hello(_)) => CallReply::Hello,
            Some(Call::Upgrade(_)) => self.upgrade(requester, request.sequence, descriptors),
            Some(Call::HoldPort(_)) => {
                self.held_port = descriptors.into_iter().next();
                done
            }
            Some(Call::HoldSockets(call)) => self.hold_sockets(requester, call.name, descriptors),
            Some(Call::NextSockets(call)) => self.next_sockets(requester, call.name, &descriptors),
            Some(Call::Forget(call)) => {
                self.table.forget(&call.container).map_or_else(CallReply::from, |()| done)
            }
            Some(Call::Signal(call)) => match Signal::try_from(call.signal) {
                Ok(signal) => self.signal(&call.container, signal),
                Err(_) => {
                    let message = format!("signal {} does not exist", call.signal);
                    CallReply::from((RefusalCode::Invalid, message))
                }
            },
            Some(Call::Kill(call)) => self.signal(&call.container, Signal::SIGKILL),
            Some(Call::Shutdown(_)) => match self.table.live_count() {
                0 => {
                    self.shutting_down = true;
                    done
                }
                live => {
                    let message = format!(
                        "the launcher cannot shut down while {live} containers are running; kill \
                         them first"
                    );
                    CallReply::from((RefusalCode::Running, message))
                }
            },
            // The request is empty, or has a type that only a newer agent knows.
            None => CallReply::from((RefusalCode::Invalid, UNKNOWN_REQUEST.to_owned())),
        }
    }

    fn hold_sockets(&mut self, requester: u64, name: String, sockets: Vec<OwnedFd>) -> CallReply {
        if !sockets.is_empty()
            && let Err(refusal) = self.check_open_files()
        {
            return refusal.into();
        }
        self.held_sockets.set(requester, name, sockets.try_into().ok());
        CallReply::Done { pid: 0 }
    }

    fn next_sockets(
        &mut self,
        requester: u64,
        previous: String,
        descriptors: &[OwnedFd],
    ) -> CallReply {
        let [receiver] = descriptors else {
            let message = "a request for held sockets must carry exactly one file descriptor";
            return CallReply::from((RefusalCode::Invalid, message.to_owned()));
        };

        // A new agent fetches the sockets, which ends their loan.
        if let Some(owner) = self.held_sockets.owner()
            && owner != requester
        {
            self.close(owner);
        }

        match self.held_sockets.send_next(previous, receiver.as_fd()) {
            Ok(()) => CallReply::Done { pid: 0 },
            Err(error) => syscall_refusal(errno_of(&error), "send the held sockets".to_owned()),
        }
    }

    /// Checks the limit of open files. The launcher holds each container's exit file open, and also
    /// its status pipe until the command has started.
    fn check_open_files(&self) -> Result<(), (RefusalCode, String)> {
        let (_, max_files) = self.child_context.open_files;
        let live = self.table.live_count();
        let open_files = live + self.launching.len() + self.held_sockets.open_files();
        if open_files as u64 + RESERVED_FILES < max_files {
            return Ok(());
        }
        let message = format!(
            "the launcher has reached its limit of {max_files} open files with {live} running \
             containers; raise the limit of open files (LimitNOFILE) and restart the launcher"
        );
        Err((RefusalCode::Full, message))
    }

    fn signal(&mut self, container: &str, signal: Signal) -> CallReply {
        // An unreaped child keeps its pid, so the signal cannot reach another process.
        match self.table.live_pid(container).map(|pid| kill(Pid::from_raw(pid), signal)) {
            Ok(Ok(())) => CallReply::Done { pid: 0 },
            Ok(Err(errno)) => {
                syscall_refusal(errno, format!("send {signal} to container {container:?}"))
            }
            Err(refusal) => refusal.into(),
        }
    }

    /// Forks a helper that starts a command, such as a health check, in a running container.
    /// Neither process is added to the table of containers, so `reap` ignores their exits. The
    /// client learns how the command went from a socket that it passed with the request.
    fn enter(&mut self, mut call: EnterCall, descriptors: Vec<OwnedFd>) -> CallReply {
        let mut base_environment = BaseEnvironment::Empty;
        if !call.container.is_empty() {
            match self.table.context(&call.container) {
                Ok(context) => {
                    context.apply_without_environment(&mut call);
                    base_environment = BaseEnvironment::of(context);
                }
                Err(refusal) => return refusal.into(),
            }
        }

        let plan = match EnterPlan::new(call, descriptors) {
            Ok(plan) => EnterPlan { base_environment, ..plan },
            Err(error) => {
                return CallReply::from((RefusalCode::Invalid, Chain(&error).to_string()));
            }
        };

        let mut keep = plan.descriptors();
        keep.push(self.child_context.init.as_fd());
        let child = || child::enter(&plan, &self.child_context);
        match fork(Parent::Caller, CloneFlags::empty(), KeptFds::only(&keep), child) {
            Ok(pid) => CallReply::Done { pid },
            Err(error) => {
                let action = "create a process that enters the container".to_owned();
                syscall_refusal(errno_of(&error), action)
            }
        }
    }

    fn launch(&mut self, spec: ProcessSpec, descriptors: Vec<OwnedFd>) -> CallReply {
        let confinement = ZygoteConfinement::of(&spec);
        let mut plan = match ExecPlan::new(spec, descriptors) {
            Ok(plan) => plan,
            Err(error) => {
                return CallReply::from((RefusalCode::Invalid, Chain(&error).to_string()));
            }
        };
        if let Err(refusal) = self.table.check_new(&plan.spec.container) {
            return refusal.into();
        }
        if let Err(refusal) = self.check_open_files() {
            return refusal.into();
        }

        plan.devices = match self.devices.take(&plan.spec) {
            Ok(devices) => devices,
            Err(error) => {
                return syscall_refusal(errno_of(&error), "create the container's /dev".to_owned());
            }
        };

        let (reader, writer) = match pipe2(OFlag::O_CLOEXEC | OFlag::O_NONBLOCK) {
            Ok(ends) => ends,
            Err(errno) => {
                return syscall_refusal(errno, "create the container's status pipe".to_owned());
            }
        };
        let token = self.next_token();
        // Register the pipe with epoll before the fork, so that nothing can fail once the process
        // exists.
        if let Err(errno) =
            self.poller.epoll.add(&reader, EpollEvent::new(EpollFlags::EPOLLIN, token))
        {
            return syscall_refusal(errno, "add the container's status pipe to epoll".to_owned());
        }

        mezzo_fault_points::hit!("launcher.launch.forking");
        let pid = match self.start(&plan, confinement, writer.as_fd()) {
            Ok(pid) => pid,
            Err(refused) => {
                self.unwatch(reader.as_fd());
                return refused;
            }
        };
        mezzo_fault_points::hit!("launcher.launch.forked");

        // The start time can be read even if the child has already exited, because its `/proc`
        // entry exists until the launcher reaps it.
        let start_time_ticks = start_time(pid).unwrap_or_else(|error| {
            log_line(format_args!("cannot read the start time of process {pid}: {error}"));
            0
        });
        if plan.devices.take().is_some() {
            self.devices.refill();
        }

        let context = CommandContext::of(&plan);
        let id = plan.spec.container;
        let exit_file = plan.files.exit_file;
        self.launching.insert(id.clone(), token);
        let source = Source::Launching { pipe: reader, container: id.clone() };
        self.sources.insert(token, source);
        let state = ContainerState::Launching;
        let container = Container { id, pid, start_time_ticks, state };
        self.table.insert(container, exit_file, None, Some(context));
        mezzo_fault_points::hit!("launcher.launch.booked");
        CallReply::Done { pid }
    }

    /// Forks the first process of a container. `confinement` holds the container's capabilities and
    /// seccomp filter if it may be forked from the zygote, a helper process that has both applied
    /// already.
    fn start(
        &mut self,
        plan: &ExecPlan,
        confinement: Option<ZygoteConfinement>,
        status: BorrowedFd<'_>,
    ) -> Result<i32, CallReply> {
        let fork_failed =
            |errno| syscall_refusal(errno, "create the process and its namespaces".to_owned());
        let request = self.buffer.get(..self.request_length).unwrap_or_default();
        if let Some(confinement) = confinement
            && is_inline(request)
        {
            match self.zygotes.launch(confinement, &self.child_context, request, plan, status) {
                Ok(pid) => return Ok(pid),
                Err(ZygoteError::Failed(errno)) => return Err(fork_failed(errno)),
                Err(ZygoteError::Unknown) => {
                    let message = "mezzo-zygote, the launcher's process that forks containers, \
                         exited or timed out while creating the container";
                    return Err((RefusalCode::Uncertain, message.to_owned()).into());
                }
                // Fork the container directly. That child then applies the capabilities and the
                // seccomp filter itself, and reports any error.
                Err(ZygoteError::Gone) => {}
            }
        }

        child::start(plan, &self.child_context, status)
            .map_err(|error| fork_failed(errno_of(&error)))
    }

    fn reply(&mut self, token: u64, sequence: u64, reply: CallReply) {
        match reply {
            CallReply::Done { pid } => self.send(token, Body::Done(Done { sequence, pid })),
            CallReply::Refused { code, errno, message } => {
                let code = code.into();
                let message = shortened(message);
                let refused = ErrorReply { sequence, code, errno, message, unsupported: 0 };
                self.send(token, Body::Refused(refused));
            }
            CallReply::Unsupported(features) => {
                let code = RefusalCode::Invalid.into();
                let message = format!("this launcher does not support {features}");
                let unsupported = features.0;
                let refused = ErrorReply { sequence, code, errno: 0, message, unsupported };
                self.send(token, Body::Refused(refused));
            }
            CallReply::Hello => {
                let pid = Pid::this().as_raw();
                self.send(token, Body::Hello(Hello { sequence, pid, format: FORMAT }));
            }
            CallReply::Listing => {
                let records: Vec<Record> = self.table.containers().map(Record::from).collect();
                for part in records.chunks(CONTAINERS_PER_PACKET) {
                    let containers = part.to_vec();
                    self.send(token, Body::Listing(Listing { sequence, containers, last: false }));
                }
                let containers = Vec::new();
                self.send(token, Body::Listing(Listing { sequence, containers, last: true }));
            }
        }
    }

    fn broadcast(&mut self, event: Body) {
        let packet = inline_packet(&LauncherMessage { body: Some(event) });
        let tokens: Vec<u64> = self
            .sources
            .iter()
            .filter(|(_, source)| matches!(source, Source::Connection(_)))
            .map(|(token, _)| *token)
            .collect();
        for token in tokens {
            self.send_packet(token, packet.clone());
        }
    }

    fn send(&mut self, token: u64, body: Body) {
        self.send_packet(token, inline_packet(&LauncherMessage { body: Some(body) }));
    }

    fn send_packet(&mut self, token: u64, packet: Vec<u8>) {
        // A failure to send an earlier packet of the same reply may have closed the connection.
        let Some(Source::Connection(connection)) = self.sources.get_mut(&token) else { return };
        let sent = connection.send(packet);
        // If nothing is queued now, nothing was queued before, so epoll needs no change.
        if sent.is_err() || connection.has_queued_packets() {
            self.after_send(token, sent);
        }
    }

    fn flush(&mut self, token: u64) {
        let Some(Source::Connection(connection)) = self.sources.get_mut(&token) else { return };
        let flushed = connection.flush();
        self.after_send(token, flushed);
    }

    /// Handles the result of a send. After a failure, closes the connection. Otherwise makes epoll
    /// report writability for as long as the connection has queued packets.
    fn after_send(&mut self, token: u64, sent: Result<(), ConnectionLost>) {
        if let Err(ConnectionLost(reason)) = sent {
            self.log_limited(format_args!("closed a connection: {reason}"));
            self.close(token);
            return;
        }

        let Some(Source::Connection(connection)) = self.sources.get(&token) else { return };
        let writable = if connection.has_queued_packets() {
            EpollFlags::EPOLLOUT
        } else {
            EpollFlags::empty()
        };
        let mut interest = EpollEvent::new(EpollFlags::EPOLLIN | writable, token);
        if let Err(errno) = self.poller.epoll.modify(connection, &mut interest) {
            log_line(format_args!("closed a connection: epoll_ctl failed: {errno}"));
            self.close(token);
        }
    }

    fn close(&mut self, token: u64) {
        match self.sources.remove(&token) {
            Some(Source::Connection(connection)) => {
                self.unwatch(connection.as_fd());
                self.held_sockets.connection_closed(token, Instant::now());
            }
            Some(Source::Launching { pipe, .. }) => self.unwatch(pipe.as_fd()),
            None => {}
        }
    }

    /// Removes a descriptor from epoll. Closing is not enough: epoll tracks the open file, and a
    /// newly forked child may hold a copy.
    fn unwatch(&self, fd: BorrowedFd<'_>) {
        if let Err(errno) = self.poller.epoll.delete(fd) {
            log_line(format_args!("cannot remove a file descriptor from epoll: {errno}"));
        }
    }
}

/// Rounds up to milliseconds, so that the loop does not wake before the deadline.
fn epoll_timeout(timeout: Option<Duration>) -> EpollTimeout {
    let Some(timeout) = timeout else { return EpollTimeout::NONE };
    EpollTimeout::try_from(timeout + Duration::from_millis(1)).unwrap_or(EpollTimeout::MAX)
}

/// Truncates the error message for a refused request. The message may quote the request, and could
/// then be too large for a packet.
fn shortened(mut message: String) -> String {
    if message.len() > MAX_REFUSAL {
        message.truncate(message.floor_char_boundary(MAX_REFUSAL));
        message.push_str(" [...]");
    }
    message
}

fn syscall_refusal(errno: Errno, action: String) -> CallReply {
    let message = format!("cannot {action}: {}", errno.desc());
    CallReply::Refused { code: RefusalCode::Failed, errno: errno as i32, message }
}
