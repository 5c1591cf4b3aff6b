//! The zygote: a process that has the default capabilities and seccomp filter. It forks containers,
//! which inherit both.
//!
//! Installing a seccomp filter takes as long as setting up all mounts of a container, while
//! inheriting it is free. The launcher cannot install the filter on itself, because some containers
//! need a different filter or no filter.
//!
//! The launcher validates each launch request and forwards it in encoded form, after one byte with
//! the number of its cgroups. The zygote forks first and the child decodes the request, which
//! avoids copy-on-write page faults. The zygote replies with a pid or a negative errno.
//!
//! The child does not share the zygote's memory (`CLONE_VM`), for three reasons:
//!
//! - The child allocates, and can be killed at any moment. It would leave the heap locked or
//!   corrupt for the next tenant's launch.
//! - The zygote would wait until the exec. Before that, the child opens paths on users' file
//!   systems, waits for isolators, and can be throttled with its pod.
//! - The flag that forbids ptrace belongs to the memory, and a change of user resets it. A process
//!   of the task's user could then write to the memory of a root process.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use mezzo_agent_container::{Namespaces, ProcessSpec};
use mezzo_agent_sys::{
    KeptFds, Parent, PidFd, bound_capabilities, fork, join_new_session_keyring, receive_packet,
    send_packet,
};
use nix::errno::Errno;
use nix::sched::CloneFlags;
use nix::sys::prctl::set_name;
use nix::sys::signal::Signal;
use nix::sys::socket::{AddressFamily, SockFlag, SockType, setsockopt, socketpair, sockopt};
use nix::sys::time::TimeVal;

use crate::cgroup_entry::{CgroupEntry, RemainingCgroups, fork_into};
use crate::channel::{PACKET_BUFFER, parse_packet, receive_raw_packet};
use crate::child::{self, ChildContext, errno_of};
use crate::credentials::init_needs_kill;
use crate::devices::needs_devices;
use crate::launch::ExecPlan;
use crate::launch_files::LaunchFiles;
use crate::protocol::CAP_KILL;
use crate::wire::{Call, Request};
use crate::zygote_filter;

/// The set of all capabilities.
const ALL_CAPABILITIES: u64 = u64::MAX;

/// The agent has two default seccomp filters and two default sets of capabilities. Each combination
/// needs its own zygote.
const MAX_ZYGOTES: usize = 4;

/// Reply timeout, so that a stopped zygote cannot block the launcher. A fork takes less than a
/// millisecond.
const REPLY_TIMEOUT: TimeVal = TimeVal::new(5, 0);

/// Capabilities and seccomp filter that all containers of a zygote share.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ZygoteConfinement {
    capabilities: u64,
    system_calls: Vec<u8>,
}

impl ZygoteConfinement {
    /// Returns the capabilities and the seccomp filter that the container would inherit from a
    /// zygote. Returns `None` if the container cannot be forked from a zygote.
    pub fn of(spec: &ProcessSpec) -> Option<ZygoteConfinement> {
        // Init cannot keep a capability that is missing from the zygote's bounding set.
        let lacks_kill = init_needs_kill(spec) && spec.capabilities() & CAP_KILL == 0;
        let is_eligible = spec.use_zygote && !lacks_kill && spec.namespaces() == Namespaces::ALL;
        if !is_eligible || spec.system_calls.is_empty() {
            return None;
        }

        Some(ZygoteConfinement {
            capabilities: spec.capabilities(),
            system_calls: spec.system_calls.clone(),
        })
    }

    /// Confines this process. Returns the seccomp filter that each container must add.
    fn apply(&self, entry: CgroupEntry) -> io::Result<Vec<u8>> {
        // Leave the launcher's session keyring now, so that containers do not inherit its keys.
        // They cannot leave it themselves, because the inherited seccomp filter blocks keyctl(2).
        join_new_session_keyring()?;
        bound_capabilities(self.capabilities)?;
        zygote_filter::install(&self.system_calls, entry)
    }
}

/// Failure of a launch through the zygote.
#[derive(Debug)]
pub(crate) enum ZygoteError {
    /// The zygote had exited or failed to start, so the request was not sent.
    Gone,
    Failed(Errno),
    /// The zygote died or timed out during the launch. The container may exist.
    Unknown,
}

/// The running zygotes, most recently used first.
#[derive(Debug, Default)]
pub(crate) struct Zygotes(Vec<Zygote>);

impl Zygotes {
    /// Calls [`Zygote::launch`] on the zygote with `confinement`, which it starts if necessary.
    pub fn launch(
        &mut self,
        confinement: ZygoteConfinement,
        child_context: &ChildContext,
        request: &[u8],
        plan: &ExecPlan,
        status: BorrowedFd<'_>,
    ) -> Result<i32, ZygoteError> {
        let zygote = match self.0.iter().position(|zygote| zygote.confinement == confinement) {
            Some(index) => self.0.remove(index),
            None => Zygote::start(confinement, child_context).map_err(|_| ZygoteError::Gone)?,
        };
        let result = zygote.launch(request, plan, status);
        if matches!(result, Ok(_) | Err(ZygoteError::Failed(_))) {
            self.0.insert(0, zygote);
            self.0.truncate(MAX_ZYGOTES);
        }
        result
    }
}

/// Handle of a zygote. Dropping it kills the process.
#[derive(Debug)]
struct Zygote {
    confinement: ZygoteConfinement,
    process: PidFd,
    socket: OwnedFd,
}

impl Zygote {
    /// Forks the zygote and waits until it has applied `confinement`.
    fn start(confinement: ZygoteConfinement, child_context: &ChildContext) -> io::Result<Zygote> {
        let flags = SockFlag::SOCK_CLOEXEC;
        let (socket, child_socket) =
            socketpair(AddressFamily::Unix, SockType::SeqPacket, None, flags)?;
        setsockopt(&socket, sockopt::ReceiveTimeout, &REPLY_TIMEOUT)?;

        let keep = KeptFds::only(&[child_socket.as_fd(), child_context.init.as_fd()]);
        let zygote_main = || {
            let confined = confinement.apply(child_context.cgroup_entry);
            let served =
                confined.and_then(|filter| event_loop(&child_socket, &filter, child_context));
            i32::from(served.is_err())
        };
        let process = PidFd::open(fork(Parent::Caller, CloneFlags::empty(), keep, zygote_main)?)?;
        drop(child_socket);

        let zygote = Zygote { confinement, process, socket };
        match zygote.receive_reply() {
            Some(_) => Ok(zygote),
            None => Err(io::Error::other(
                "mezzo-zygote could not drop its capabilities or install its seccomp filter",
            )),
        }
    }

    /// Asks the zygote to fork the first process of a container, and returns the pid. The process
    /// becomes a child of the launcher. `request` is the encoded form of `plan`.
    fn launch(
        &self,
        request: &[u8],
        plan: &ExecPlan,
        status: BorrowedFd<'_>,
    ) -> Result<i32, ZygoteError> {
        let mut packet = vec![u8::try_from(plan.files.cgroup_procs.len()).unwrap_or(0)];
        packet.extend_from_slice(request);
        let mut descriptors = plan.descriptors();
        descriptors.push(status);

        send_packet(self.socket.as_fd(), &packet, &descriptors, true)
            .map_err(|_| ZygoteError::Gone)?;
        match self.receive_reply().ok_or(ZygoteError::Unknown)? {
            pid @ 1.. => Ok(pid),
            errno => Err(ZygoteError::Failed(Errno::from_raw(-errno))),
        }
    }

    fn receive_reply(&self) -> Option<i32> {
        let mut bytes = [0; size_of::<i32>()];
        let packet = receive_packet(self.socket.as_fd(), &mut bytes, true).ok()?;
        (packet.length == bytes.len()).then(|| i32::from_ne_bytes(bytes))
    }
}

impl Drop for Zygote {
    fn drop(&mut self) {
        // Kill the zygote instead of only closing its socket. An unresponsive zygote, for example
        // after SIGSTOP, could wake up later and fork a container whose request the launcher has
        // already given up.
        let _ = self.process.signal(Signal::SIGKILL as i32);
    }
}

/// Main loop of the zygote: forks containers until the launcher exits.
fn event_loop(
    socket: &OwnedFd,
    remaining_filter: &[u8],
    child_context: &ChildContext,
) -> io::Result<()> {
    set_name(c"mezzo-zygote")?;
    let reply = |number: i32| send_packet(socket.as_fd(), &number.to_ne_bytes(), &[], true);
    reply(0)?;

    let mut buffer = vec![0; 1 + PACKET_BUFFER];
    loop {
        let received = receive_raw_packet(socket.as_fd(), &mut buffer, true);
        let (packet, descriptors) = received.map_err(io::Error::other)?;
        let Some((&cgroup_count, request)) = packet.split_first() else { return Ok(()) };
        let cgroup_procs = LaunchFiles::peek_cgroup_procs(&descriptors, cgroup_count.into());
        let cgroup = child_context.cgroup_entry.initial_cgroup(cgroup_procs);

        let mut keep: Vec<BorrowedFd<'_>> = descriptors.iter().map(AsFd::as_fd).collect();
        keep.push(child_context.init.as_fd());
        let keep = KeptFds::only(&keep);
        let namespaces = child::clone_flags(Namespaces::ALL);
        let child = |cgroups| {
            run(request, descriptors, cgroups, remaining_filter, child_context).unwrap_or(255)
        };
        let fork_result =
            fork_into(cgroup.as_ref(), Parent::CallersParent, namespaces, keep, child);
        drop(cgroup);

        mezzo_fault_points::hit!("launcher.zygote.made");
        reply(fork_result.unwrap_or_else(|error| -(errno_of(&error) as i32)))?;
    }
}

/// Runs in a container's first process. Returns `None` for an invalid request, which the launcher
/// never forwards.
fn run(
    request: &[u8],
    descriptors: Vec<OwnedFd>,
    cgroups: RemainingCgroups,
    remaining_filter: &[u8],
    child_context: &ChildContext,
) -> Option<i32> {
    let (request, mut descriptors) = parse_packet::<Request>(request, descriptors).ok()??;
    let status = descriptors.pop()?;
    let Call::Launch(mut spec) = request.call? else { return None };

    // Do not apply the restrictions again that this process has inherited from the zygote. A
    // container with a user namespace still drops its capabilities, because entering the namespace
    // resets the bounding set.
    spec.system_calls = remaining_filter.to_vec();
    if let Some(confinement) = &mut spec.confinement
        && !spec.user_namespace
    {
        confinement.capabilities = ALL_CAPABILITIES;
    }

    let devices = descriptors.pop_if(|_| needs_devices(&spec));
    let plan = ExecPlan { devices, ..ExecPlan::new(spec, descriptors).ok()? };
    Some(child::run(&plan, cgroups, child_context, status.as_fd()))
}
