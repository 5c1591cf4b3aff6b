//! The thread that initializes eBPF accounting and then reads the kernel's events.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use mezzo_access::DirectoryError;
use mezzo_agent_accounting::{
    Accounting, Event, EventKind, Events, OpenError, discard_orphans, is_bpffs,
};
use mezzo_telemetry::chain;
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::eventfd::{EfdFlags, EventFd};
use parking_lot::Mutex;

use super::handle::{RunningContainers, Shared};
use super::options::ensure_bpffs;
use super::pin_directory;
use super::table::{AccountOwner, NotableEvent};

/// The reason why the agent runs without eBPF accounting.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unavailable {
    #[error("eBPF is disabled with --ebpf=off")]
    Disabled,
    #[error("the agent has left the cluster and detached its eBPF programs")]
    Detached,
    #[error(
        "this machine has no cgroup v2 hierarchy; mount cgroup2, for example at /sys/fs/cgroup/unified"
    )]
    NoCgroupV2,
    #[error("could not create the eventfd that stops the eBPF event thread")]
    EventFd(#[source] Errno),
    #[error("could not start the eBPF event thread")]
    Thread(#[source] io::Error),
    #[error("could not create {0}")]
    PinDirectory(PathBuf, #[source] DirectoryError),
    #[error(transparent)]
    Open(#[from] OpenError),
}

/// The eventfd that tells the event-reading thread to stop, and the stream of eBPF events that this
/// thread reads.
#[derive(Debug, Default)]
pub(super) struct ThreadControl {
    stop_fd: OnceLock<EventFd>,
    events: Mutex<Option<EventStream>>,
}

/// The stream of eBPF events, which only one thread reads at a time.
pub(super) struct EventStream(Events);

impl std::fmt::Debug for EventStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("EventStream")
    }
}

impl ThreadControl {
    pub(super) fn signal(&self) {
        if let Some(stop_fd) = self.stop_fd.get() {
            // The write fails only if the eventfd's counter is full, in which case the thread wakes
            // anyway.
            let _ = stop_fd.write(1);
        }
    }
}

/// Starts the thread that initializes eBPF accounting and reads its events.
pub(super) fn start(shared: Arc<Shared>, running: RunningContainers) {
    // Create the eventfd before the thread starts, so that the stop signal can be sent right away.
    match EventFd::from_flags(EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK) {
        Ok(stop_fd) => {
            let _ = shared.thread_control.stop_fd.set(stop_fd);
        }
        Err(errno) => {
            mark_unavailable(&shared, Unavailable::EventFd(errno));
            return;
        }
    }

    let thread = std::thread::Builder::new().name("mezzo-accounts".to_owned());
    let thread_shared = Arc::clone(&shared);
    if let Err(error) = thread.spawn(move || run(&thread_shared, &running)) {
        mark_unavailable(&shared, Unavailable::Thread(error));
    }
}

fn run(shared: &Shared, running: &RunningContainers) {
    let start = Instant::now();
    let accounting = match open(shared, running) {
        Ok(accounting) => accounting,
        Err(reason) => return mark_unavailable(shared, reason),
    };
    // Observers of the log expect that the agent opens no further descriptors for accounting.
    let descriptors = event_descriptors(shared);

    let state = accounting.state();
    tracing::info!(
        programs = ?state.reuse,
        running_containers = running.len(),
        setup_ms = start.elapsed().as_millis() as u64,
        "eBPF accounting is ready"
    );
    for warning in state.warnings() {
        tracing::warn!("{warning}");
    }

    shared.finish_init(Ok(accounting));
    if let Some(descriptors) = descriptors {
        read_events(shared, &descriptors);
    }
}

fn mark_unavailable(shared: &Shared, reason: Unavailable) {
    tracing::warn!(
        "eBPF accounting and enforcement are off, statistics come from cgroups only: {}",
        chain(&reason)
    );
    shared.clear_offered_ports();
    shared.finish_init(Err(reason));
}

fn open(shared: &Shared, running: &RunningContainers) -> Result<Accounting, Unavailable> {
    let settings = shared.settings.as_ref().ok_or(Unavailable::NoCgroupV2)?;
    if let Err(error) = ensure_bpffs(&shared.options.bpffs) {
        // Log the failure only at debug level. The check below then fails too, with an error that
        // explains the fix.
        tracing::debug!(%error, "could not mount the BPF file system (bpffs)");
    }
    if !is_bpffs(&shared.options.bpffs) {
        return Err(OpenError::NoBpffs { path: settings.pins.clone() }.into());
    }

    let agents = shared.options.agents_dir();
    pin_directory::claim(&shared.options)
        .map_err(|error| Unavailable::PinDirectory(agents.clone(), error))?;
    if let Err(error) = discard_orphans(&agents, &settings.pins) {
        tracing::warn!(
            error = %chain(&error),
            "could not detach the eBPF programs that another agent left on this machine; that \
             agent's cgroup no longer exists"
        );
    }

    let accounting = Accounting::open(settings, running)?;
    let events = accounting.events()?;
    *shared.thread_control.events.lock() = Some(EventStream(events));
    Ok(accounting)
}

/// Returns copies of the descriptors that signal events, so that polling them needs no lock.
fn event_descriptors(shared: &Shared) -> Option<[OwnedFd; 2]> {
    let events = shared.thread_control.events.lock();
    let EventStream(events) = events.as_ref()?;
    let [Ok(endings), Ok(denials)] = events.descriptors().map(|fd| fd.try_clone_to_owned()) else {
        tracing::warn!(
            "the agent ran out of file descriptors; attempts by tasks to use forbidden ports or \
             devices are still counted, but not logged"
        );
        return None;
    };
    Some([endings, denials])
}

/// Reads and processes the events of the eBPF programs, until the agent tells this thread to stop.
fn read_events(shared: &Shared, [endings, denials]: &[OwnedFd; 2]) {
    let Some(stop_fd) = shared.thread_control.stop_fd.get() else { return };
    loop {
        shared.drain();

        let mut poll_fds = [endings.as_fd(), denials.as_fd(), stop_fd.as_fd()]
            .map(|fd| PollFd::new(fd, PollFlags::POLLIN));
        match poll(&mut poll_fds, PollTimeout::NONE) {
            Ok(_) | Err(Errno::EINTR) => {}
            Err(errno) => {
                tracing::warn!(
                    %errno,
                    "could not poll for eBPF events; attempts by tasks to use forbidden ports or \
                     devices are still counted, but no longer logged"
                );
                return;
            }
        }
        if poll_fds[2].any() == Some(true) {
            return;
        }
    }
}

impl Shared {
    /// Processes all pending events.
    pub(super) fn drain(&self) {
        let mut events = self.thread_control.events.lock();
        let Some(EventStream(events)) = &mut *events else { return };
        while let Some(event) = events.take() {
            let notable = self.table().record(&event);
            match notable {
                Some(NotableEvent::Denied(owner, _)) => log_denial(&owner, &event),
                Some(NotableEvent::OutOfMemory(owner)) => log_oom_kill(&owner, &event),
                None => {}
            }
        }
    }
}

fn log_denial(owner: &AccountOwner, event: &Event) {
    let AccountOwner { framework, task, container } = owner;
    let Event { process, command, .. } = event;
    match &event.kind {
        EventKind::PortDenied { denial, transport, port, ipv6, enforced } => tracing::warn!(
            %framework, %task, %container, process, command, port, ?transport, ipv6, ?denial,
            enforced,
            "a task tried to use a port that it was not allocated"
        ),
        EventKind::DeviceDenied(device) => tracing::warn!(
            %framework, %task, %container, process, command, ?device,
            "a task was denied access to a device that it is not allowed to use"
        ),
        _ => {}
    }
}

fn log_oom_kill(owner: &AccountOwner, event: &Event) {
    let AccountOwner { framework, task, container } = owner;
    let Event { process, command, .. } = event;
    if let EventKind::OomKill { anonymous, file, shared, total } = event.kind {
        tracing::info!(
            %framework, %task, %container, process, command, anonymous, file, shared, total,
            "the kernel's out-of-memory killer killed a process of a task"
        );
    }
}
