//! [`LauncherClient`], the agent's side of the connection to the launcher.

use std::collections::HashMap;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};

use mezzo_agent_container::ProcessSpec;
use nix::sys::socket::{Shutdown, shutdown};
use parking_lot::Mutex;

use crate::channel::{PACKET_BUFFER, receive_message, send_message};
use crate::container::{Container, Event, container_of, event_of};
use crate::enter::EnterSpec;
use crate::features::{Features, Unsupported};
use crate::launch_files::LaunchFiles;
use crate::socket::connect_to;
use crate::wire::{
    Body, Call, ContainerCall, Empty, LauncherMessage, RefusalCode, Request, SocketName,
};

/// Failure of a call to the launcher.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("could not connect to the launcher at {path:?}")]
    Connect { path: PathBuf, source: io::Error },
    #[error("could not send a request to the launcher")]
    Send(#[source] io::Error),
    /// The outcome of the request is unknown. Reconnect and list the containers.
    #[error("the connection to the launcher was lost before it replied")]
    Disconnected,
    #[error("the request to the launcher failed: {message}")]
    Refused {
        code: RefusalCode,
        /// Error number of the failed system call, or 0 if the refusal has another cause.
        errno: i32,
        message: String,
    },
}

impl ClientError {
    /// Returns whether the request may have been carried out despite the error.
    pub fn is_uncertain(&self) -> bool {
        let uncertain = RefusalCode::Uncertain;
        matches!(self, Self::Disconnected)
            || matches!(self, Self::Refused { code, .. } if *code == uncertain)
    }
}

type Outcome<T> = Result<T, ClientError>;
type Callback<T> = Box<dyn FnOnce(Outcome<T>) + Send>;

/// Identity of the running launcher.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LauncherInfo {
    pub pid: i32,
    /// Version of the format in which the launcher passes its state to the new binary during an
    /// in-place upgrade.
    pub format: u32,
}

enum PendingCall {
    Done(Callback<i32>),
    Hello(Callback<LauncherInfo>),
    Listing(Vec<Container>, Callback<Vec<Container>>),
}

impl PendingCall {
    fn fail(self, error: ClientError) {
        match self {
            PendingCall::Done(callback) => callback(Err(error)),
            PendingCall::Hello(callback) => callback(Err(error)),
            PendingCall::Listing(_, callback) => callback(Err(error)),
        }
    }
}

/// Calls that wait for a reply; `None` once the connection is closed.
type Calls = Arc<Mutex<Option<HashMap<u64, PendingCall>>>>;

/// A connection to the launcher. A dedicated thread reads replies and events.
///
/// Any thread may make calls. Unless its documentation says otherwise, a call blocks until the
/// launcher replies. That takes well below a millisecond, plus a fork for a launch.
pub struct LauncherClient {
    socket: Arc<OwnedFd>,
    /// Serialises sends from different threads.
    send_lock: Mutex<()>,
    calls: Calls,
    sequence: AtomicU64,
    reader: Option<JoinHandle<()>>,
}

impl LauncherClient {
    /// Connects to the launcher. `on_event` runs on the reader thread, in the launcher's order, and
    /// must not block or call this client. The last event is [`Event::Disconnected`].
    pub fn connect(
        path: &Path,
        on_event: impl FnMut(Event) + Send + 'static,
    ) -> Outcome<LauncherClient> {
        let wrap = |source| ClientError::Connect { path: path.to_owned(), source };
        Self::from_socket(connect_to(path).map_err(wrap)?, on_event).map_err(wrap)
    }

    /// Works like [`connect`](Self::connect), but takes a connected socket.
    pub(crate) fn from_socket(
        socket: OwnedFd,
        on_event: impl FnMut(Event) + Send + 'static,
    ) -> io::Result<LauncherClient> {
        let socket = Arc::new(socket);
        let calls: Calls = Arc::new(Mutex::new(Some(HashMap::new())));
        let reader = {
            let socket = Arc::clone(&socket);
            let calls = Arc::clone(&calls);
            thread::Builder::new()
                .name("launcher-client".to_owned())
                .spawn(move || read_messages(&socket, &calls, on_event))?
        };

        Ok(LauncherClient {
            socket,
            send_lock: Mutex::new(()),
            calls,
            sequence: AtomicU64::new(1),
            reader: Some(reader),
        })
    }

    /// Starts a container and returns the pid of its first process. The outcome is reported by
    /// [`Event::Started`] or [`Event::LaunchFailed`], possibly before this returns. After an error
    /// nothing was started and no event follows, unless the error is
    /// [uncertain](ClientError::is_uncertain).
    pub fn launch(&self, spec: ProcessSpec, files: &LaunchFiles<BorrowedFd<'_>>) -> Outcome<i32> {
        wait(|callback| self.launch_then(spec, files, callback))
    }

    /// Works like [`launch`](Self::launch), but does not wait. `done` runs on the reader thread, or
    /// immediately if the request cannot be sent. The caller may close the descriptors as soon as
    /// this function returns.
    pub fn launch_then(
        &self,
        mut spec: ProcessSpec,
        files: &LaunchFiles<BorrowedFd<'_>>,
        done: impl FnOnce(Outcome<i32>) + Send + 'static,
    ) {
        spec.features = Features::of_launch(&spec).0;
        self.request(Call::Launch(spec), &files.descriptors(), PendingCall::Done(Box::new(done)));
    }

    /// Runs a command in an existing container. Returns once the launcher has accepted the request.
    /// The outcome is reported on the request's socket.
    pub fn enter(&self, enter: &EnterSpec<'_>) -> Outcome<()> {
        wait(|callback| {
            self.request(enter.call(), &enter.descriptors(), PendingCall::Done(callback));
        })
        .map(|_| ())
    }

    /// Lists the containers, ordered by id. An ended container stays in the list until `forget` is
    /// called for it.
    pub fn list(&self) -> Outcome<Vec<Container>> {
        wait(|callback| {
            self.request(Call::List(Empty {}), &[], PendingCall::Listing(Vec::new(), callback));
        })
    }

    /// Drops an ended container from the list.
    pub fn forget(&self, container: &str) -> Outcome<()> {
        self.call_and_wait(Call::Forget(container_call(container, 0)))
    }

    /// Works like [`forget`](Self::forget), but neither waits for the reply nor reports a failure.
    pub fn forget_without_waiting(&self, container: &str) {
        let call = Call::Forget(container_call(container, 0));
        self.request(call, &[], PendingCall::Done(Box::new(drop)));
    }

    /// Sends a signal to the container's first process. That process forwards every signal except
    /// SIGKILL and SIGSTOP to the command's process group.
    pub fn signal(&self, container: &str, signal: i32) -> Outcome<()> {
        self.call_and_wait(Call::Signal(container_call(container, signal)))
    }

    /// Kills the container's first process. If the container has a pid namespace, the kernel then
    /// kills all its other processes. Otherwise they survive, and the caller must kill them through
    /// the container's cgroup.
    pub fn kill(&self, container: &str) -> Outcome<()> {
        self.call_and_wait(Call::Kill(container_call(container, 0)))
    }

    /// Returns the launcher's pid and the version of its state format.
    pub fn hello(&self) -> Outcome<LauncherInfo> {
        wait(|callback| self.request(Call::Hello(Empty {}), &[], PendingCall::Hello(callback)))
    }

    /// Upgrades the launcher in place by making it exec `program`. The new launcher inherits all
    /// connections and containers, and replies to this call. If the call is refused, the old
    /// launcher keeps running. [`Launcher::upgrade`](crate::Launcher::upgrade) also checks
    /// beforehand that `program` is compatible.
    pub fn upgrade(&self, program: BorrowedFd<'_>) -> Outcome<()> {
        let call = Call::Upgrade(Empty {});
        wait(|callback| self.request(call, &[program], PendingCall::Done(callback))).map(|_| ())
    }

    /// Makes the launcher keep `socket` open until the launcher exits or a later call replaces the
    /// socket. This stops other processes from taking the agent's port while the agent is down.
    pub fn hold_port(&self, socket: BorrowedFd<'_>) -> Outcome<()> {
        let call = Call::HoldPort(Empty {});
        wait(|callback| self.request(call, &[socket], PendingCall::Done(callback))).map(|_| ())
    }

    pub(crate) fn hold_sockets(&self, name: &str, sockets: &[BorrowedFd<'_>], done: Callback<i32>) {
        let call = Call::HoldSockets(SocketName { name: name.to_owned() });
        self.request(call, sockets, PendingCall::Done(done));
    }

    pub(crate) fn next_sockets(&self, previous: &str, sender: BorrowedFd<'_>) -> Outcome<()> {
        let call = Call::NextSockets(SocketName { name: previous.to_owned() });
        wait(|callback| self.request(call, &[sender], PendingCall::Done(callback))).map(|_| ())
    }

    /// Stops the launcher. The launcher refuses with `Running` while a container is running.
    pub fn shutdown(&self) -> Outcome<()> {
        self.call_and_wait(Call::Shutdown(Empty {}))
    }

    /// Returns `false` once the connection is gone. That happens before [`Event::Disconnected`] is
    /// delivered.
    pub fn is_connected(&self) -> bool {
        self.calls.lock().is_some()
    }

    fn call_and_wait(&self, call: Call) -> Outcome<()> {
        wait(|callback| self.request(call, &[], PendingCall::Done(callback))).map(|_| ())
    }

    fn request(&self, call: Call, descriptors: &[BorrowedFd<'_>], pending: PendingCall) {
        let sequence = self.sequence.fetch_add(1, Ordering::Relaxed);
        match self.calls.lock().as_mut() {
            Some(calls) => {
                calls.insert(sequence, pending);
            }
            None => {
                // The connection is closed, so fail the call here. The call was never added to
                // `calls`, so the reader thread cannot fail it a second time.
                pending.fail(ClientError::Disconnected);
                return;
            }
        }

        let request = Request { sequence, call: Some(call) };
        let sent = {
            let _send_lock = self.send_lock.lock();
            send_message(self.socket.as_fd(), &request, descriptors)
        };

        if let Err(error) = sent {
            // If the connection was lost meanwhile, the reader thread may already have removed this
            // call and reported the error. Report the error only if the call is still registered.
            let pending = self.calls.lock().as_mut().and_then(|calls| calls.remove(&sequence));
            if let Some(pending) = pending {
                pending.fail(match error.kind() {
                    io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset => {
                        ClientError::Disconnected
                    }
                    _ => ClientError::Send(error),
                });
            }
        }
    }
}

impl Drop for LauncherClient {
    fn drop(&mut self) {
        // Wakes the reader thread, which then exits. This fails only if the peer has already closed
        // the socket.
        let _ = shutdown(self.socket.as_raw_fd(), Shutdown::Both);
        if let Some(reader) = self.reader.take() {
            // If a callback drops the client, this code runs on the reader thread, which must not
            // join itself.
            if reader.thread().id() != thread::current().id() {
                let _ = reader.join();
            }
        }
    }
}

impl std::fmt::Debug for LauncherClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LauncherClient").field("socket", &self.socket).finish_non_exhaustive()
    }
}

fn container_call(container: &str, signal: i32) -> ContainerCall {
    ContainerCall { container: container.to_owned(), signal }
}

pub(crate) fn wait<T: Send + 'static>(send_request: impl FnOnce(Callback<T>)) -> Outcome<T> {
    let (sender, receiver) = mpsc::sync_channel(1);
    send_request(Box::new(move |outcome| {
        // The send cannot fail, because the receiver waits below.
        let _ = sender.send(outcome);
    }));
    receiver.recv().unwrap_or(Err(ClientError::Disconnected))
}

fn read_messages(socket: &OwnedFd, calls: &Calls, mut on_event: impl FnMut(Event)) {
    let mut buffer = vec![0; PACKET_BUFFER];
    // An undecodable message ends the connection.
    while let Ok(Some((launcher_message, _))) =
        receive_message::<LauncherMessage>(socket.as_fd(), &mut buffer, true)
    {
        // Skip message types of newer launchers.
        let Some(body) = launcher_message.body else { continue };
        match body {
            Body::Done(done) => {
                if let Some(PendingCall::Done(callback)) = take_call(calls, done.sequence) {
                    callback(Ok(done.pid));
                }
            }
            Body::Refused(refused) => {
                let code = refused.code();
                if let Some(pending) = take_call(calls, refused.sequence) {
                    let errno = refused.errno;
                    let message =
                        match Unsupported::of(&refused.message, Features(refused.unsupported)) {
                            Some(unsupported) => unsupported.to_string(),
                            None => refused.message,
                        };
                    pending.fail(ClientError::Refused { code, errno, message });
                }
            }
            Body::Hello(hello) => {
                if let Some(PendingCall::Hello(callback)) = take_call(calls, hello.sequence) {
                    callback(Ok(LauncherInfo { pid: hello.pid, format: hello.format }));
                }
            }
            Body::Listing(part) => {
                let Some(PendingCall::Listing(mut list, callback)) =
                    take_call(calls, part.sequence)
                else {
                    continue;
                };
                list.extend(part.containers.into_iter().filter_map(container_of));
                if part.last {
                    callback(Ok(list));
                } else if let Some(calls) = calls.lock().as_mut() {
                    calls.insert(part.sequence, PendingCall::Listing(list, callback));
                }
            }
            body @ (Body::Started(_) | Body::LaunchFailed(_) | Body::Exited(_)) => {
                if let Some(event) = event_of(body) {
                    on_event(event);
                }
            }
        }
    }

    // Fail all waiting calls. Later calls fail immediately.
    let unanswered = calls.lock().take().unwrap_or_default();
    for pending in unanswered.into_values() {
        pending.fail(ClientError::Disconnected);
    }
    on_event(Event::Disconnected);
}

fn take_call(calls: &Calls, sequence: u64) -> Option<PendingCall> {
    calls.lock().as_mut().and_then(|calls| calls.remove(&sequence))
}
