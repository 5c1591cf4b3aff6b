//! Sets up a container's first process between fork and exec.

use std::ffi::{CStr, CString};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;

use mezzo_agent_container::Namespaces;
use mezzo_agent_sys::{
    KeptFds, Parent, execute, fork, fork_into_namespaces, kill_unless_exec_within, proc_directory,
};
use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::prctl::set_dumpable;
use nix::sys::resource::{Resource, rlim_t, setrlimit};
use nix::sys::stat::{Mode, SFlag, fstat, umask};
use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::{Pid, chdir, fchdir, ftruncate, read, sethostname, setsid, write};

use crate::cgroup_entry::{CgroupEntry, RemainingCgroups, fork_into};
use crate::enter::{BaseEnvironment, CHECK_OUTPUT, EnterPlan, merge_environments};
use crate::failure::{Failure, Step, failure_record};
use crate::launch::ExecPlan;
use crate::protocol::{CHECK_OUTPUT_BYTES_MAX, EXIT_FD, PROC_FD, STATUS_FD};
use crate::{file_systems, nested_namespace, rootfs, secrets, sysctls};

/// File mode mask of a command: by default, only the owner can write the files that it creates.
const UMASK: Mode = Mode::S_IWGRP.union(Mode::S_IWOTH);

/// Time after which the kernel kills a process that enters a container and has not executed
/// `mezzo-init` yet.
///
/// Until its exec, the process holds a copy of the launcher's memory, which is not charged to the
/// task. The task can stop the process with SIGSTOP, so without this timeout it could accumulate
/// one copy per check. Entering takes about a millisecond; the timeout is much longer because a
/// task's CPU limit may throttle the process.
///
/// The timeout does not help in two cases. A task that may mount a FUSE file system in its sandbox
/// can delay the kill until the task ends. A task in the host's PID namespace can send SIGSTOP to
/// another task that is starting as the same user, and the start of a task has no such timeout.
const ENTER_TIMEOUT_SECONDS: u16 = 5;

/// Launcher state that every child needs.
#[derive(Debug)]
pub(crate) struct ChildContext {
    /// A memfd that holds the `mezzo-init` binary.
    pub init: OwnedFd,
    /// Soft and hard limit of open files for commands that request no such limit.
    pub open_files: (rlim_t, rlim_t),
    /// True if the launcher has a negative OOM score adjustment. Its children must then reset the
    /// adjustment, so that containers do not inherit it.
    pub oom_protected: bool,
    pub cgroup_entry: CgroupEntry,
}

impl ChildContext {
    /// Examines the calling process, which must be in the launcher's cgroups. May fork a child.
    pub fn new(init: OwnedFd, open_files: (rlim_t, rlim_t)) -> Self {
        ChildContext {
            init,
            open_files,
            oom_protected: is_oom_protected(),
            cgroup_entry: CgroupEntry::detect(),
        }
    }
}

/// Returns whether this process has a negative OOM score adjustment.
fn is_oom_protected() -> bool {
    let score = std::fs::read_to_string("/proc/self/oom_score_adj").unwrap_or_default();
    score.trim().parse().is_ok_and(|score: i32| score < 0)
}

/// Forks the first process of a container. The process reports the outcome to `status`.
///
/// The process joins its cgroups only after it has closed the launcher's descriptors. In a
/// throttled or frozen cgroup, it would hold the launcher's lock and sockets until it first runs.
pub(crate) fn start(
    plan: &ExecPlan,
    child_context: &ChildContext,
    status: BorrowedFd<'_>,
) -> io::Result<i32> {
    let mut keep = plan.descriptors();
    keep.extend([child_context.init.as_fd(), status]);
    let namespaces = clone_flags(plan.spec.namespaces());

    let child = || run(plan, RemainingCgroups::default(), child_context, status);
    fork(Parent::Caller, namespaces, KeptFds::only(&keep), child)
}

/// Waits for a child, and returns whether it has exited with code 0.
pub(crate) fn exits_successfully(pid: i32) -> io::Result<bool> {
    Ok(matches!(waitpid(Pid::from_raw(pid), None)?, WaitStatus::Exited(_, 0)))
}

/// Returns the namespaces to create at the fork. The process creates its mount namespace later, in
/// [`prepare`].
pub(crate) fn clone_flags(namespaces: Namespaces) -> CloneFlags {
    let mut flags = CloneFlags::empty();
    flags.set(CloneFlags::CLONE_NEWPID, namespaces.pid);
    flags.set(CloneFlags::CLONE_NEWIPC, namespaces.ipc);
    flags.set(CloneFlags::CLONE_NEWUTS, namespaces.uts);
    flags
}

/// Sets up the container and executes `mezzo-init`. Runs in the forked child, which is already in
/// the new namespaces that [`clone_flags`] selects. Returns only after a failure, which it writes
/// to the pipe `status`.
pub(crate) fn run(
    plan: &ExecPlan,
    cgroups: RemainingCgroups,
    child_context: &ChildContext,
    status: BorrowedFd<'_>,
) -> i32 {
    let proc_socket = match prepare(plan, cgroups, child_context, status) {
        Ok(socket) => socket,
        Err(failure) => {
            report(status, failure);
            return 255;
        }
    };

    // Each descriptor's index in this array becomes its number in `mezzo-init`.
    const _: () = assert!(EXIT_FD == 3 && STATUS_FD == 4 && PROC_FD == 5);
    let [stdin, stdout, stderr] = &plan.files.stdio;
    let mut descriptors =
        vec![stdin.as_fd(), stdout.as_fd(), stderr.as_fd(), plan.files.exit_file.as_fd(), status];
    descriptors.extend(proc_socket.as_ref().map(AsFd::as_fd));
    execute(
        child_context.init.as_fd(),
        &plan.arguments,
        &plan.environment,
        &descriptors,
        status,
        |status, error| {
            report(status, Failure::new(Step::Init, errno_of(&error)));
        },
    )
}

pub(crate) fn report(status: BorrowedFd<'_>, failure: Failure) {
    // If the write fails, the launcher has died and only the exit code reports the failure.
    let _ = write(status, &failure_record(&failure));
}

/// Sets up the container's first process before it executes `mezzo-init`. All signals stay blocked
/// meanwhile, so that `mezzo-init` receives them later. The signal dispositions are still those of
/// the launcher.
///
/// The order of the steps matters. The process joins its cgroups first, so that the container's
/// limits apply to all later work. Mounts need root. The user and group ids change last, because
/// that gives up the privileges that the earlier steps need.
///
/// Returns the socket for [`PROC_FD`] if the command gets a nested pid namespace.
fn prepare(
    plan: &ExecPlan,
    cgroups: RemainingCgroups,
    child_context: &ChildContext,
    status: BorrowedFd<'_>,
) -> Result<Option<OwnedFd>, Failure> {
    let ExecPlan { spec, files, .. } = plan;
    let failed_at = |step| move |errno| Failure::new(step, errno);
    setsid().map_err(failed_at(Step::Session))?;
    cgroups.join(&files.cgroup_procs)?;

    let proc_socket = if spec.has_separate_init() {
        let socket = nested_namespace::create(spec, files.pid_namespace.as_ref(), status);
        Some(socket.map_err(|error| Failure::new(Step::Fork, errno_of(&error)))?)
    } else {
        None
    };

    // Enter the sandbox before `unshare`, which carries the working directory over into the new
    // mount namespace. Afterwards it would be too late, because the descriptor refers to the mount
    // in the host's namespace.
    fchdir(&files.directory).map_err(failed_at(Step::Directory))?;
    if spec.mount_namespace {
        unshare(CloneFlags::CLONE_NEWNS).map_err(failed_at(Step::Mounts))?;
        // Mounts propagate from the host to the container, but not back.
        let flags = MsFlags::MS_REC | MsFlags::MS_SLAVE;
        mount(None::<&str>, "/", None::<&str>, flags, None::<&str>)
            .map_err(failed_at(Step::Mounts))?;
    }

    if !spec.secrets.is_empty() {
        secrets::mount_secrets(spec)
            .map_err(|error| Failure::new(Step::Secrets, errno_of(&error)))?;
    }
    set_oom_score(child_context, spec.oom_score_adj.min(1000))?;
    if let Some(namespace) = &files.network_namespace {
        setns(namespace, CloneFlags::CLONE_NEWNET).map_err(failed_at(Step::Network))?;
    }
    sysctls::apply(plan)?;
    if spec.mount_namespace {
        file_systems::set_up(plan)?;
    }

    if let Some(hostname) = &spec.hostname {
        sethostname(hostname).map_err(failed_at(Step::Hostname))?;
    }
    if let Some(socket) = &files.pause {
        pause(socket).map_err(failed_at(Step::Pause))?;
    }

    set_open_files_and_umask(child_context)?;
    plan.credentials().apply()?;
    if spec.rootfs.is_some() && spec.user_namespace {
        rootfs::check_working_directory().map_err(failed_at(Step::Directory))?;
    }
    if let Some(file) = &files.late_limit {
        write(file, &spec.late_limit).map_err(failed_at(Step::Limits))?;
    }
    Ok(proc_socket)
}

/// Tells the agent that the container is ready for its isolators, and waits for the agent's reply
/// that they have finished. Fails if the agent exits meanwhile, so that the command does not start
/// without isolation.
fn pause(socket: &OwnedFd) -> Result<(), Errno> {
    write(socket, &[0])?;
    match read(socket, &mut [0])? {
        0 => Err(Errno::ECANCELED),
        _ => Ok(()),
    }
}

fn set_oom_score(child_context: &ChildContext, score: u32) -> Result<(), Failure> {
    if !child_context.oom_protected && score == 0 {
        return Ok(());
    }
    std::fs::write("/proc/self/oom_score_adj", score.to_string())
        .map_err(|error| Failure::new(Step::OomScore, errno_of(&error)))
}

fn set_open_files_and_umask(child_context: &ChildContext) -> Result<(), Failure> {
    let (soft, hard) = child_context.open_files;
    setrlimit(Resource::RLIMIT_NOFILE, soft, hard)
        .map_err(|errno| Failure::new(Step::Limits, errno))?;
    umask(UMASK);
    Ok(())
}

pub(crate) fn errno_of(error: &io::Error) -> Errno {
    error.raw_os_error().map_or(Errno::UnknownErrno, Errno::from_raw)
}

/// Starts a command, such as a health check, in a running container. Runs in a temporary child of
/// the launcher, and returns the exit code of that child. Reports failures on the socket
/// `plan.report`.
///
/// As in [`start`], the launcher's own fork stays outside the container's cgroup.
pub(crate) fn enter(plan: &EnterPlan, child_context: &ChildContext) -> i32 {
    let child = |remaining| join_container(plan, remaining, child_context);
    if let Some(cgroup) = child_context.cgroup_entry.initial_cgroup(&plan.cgroup_procs) {
        let mut keep = plan.descriptors();
        keep.push(child_context.init.as_fd());
        let keep = KeptFds::only(&keep);

        let forked =
            fork_into(Some(&cgroup), Parent::CallersParent, CloneFlags::empty(), keep, child);
        if forked.is_ok() {
            return 0;
        }
    }
    child(RemainingCgroups::default())
}

/// Joins the container's cgroups and namespaces, and forks the command's process there. Returns the
/// exit code for the calling process.
fn join_container(
    plan: &EnterPlan,
    cgroups: RemainingCgroups,
    child_context: &ChildContext,
) -> i32 {
    let enter_failure = |error: io::Error| Failure::new(Step::Enter, errno_of(&error));
    let try_enter = || -> Result<i32, Failure> {
        kill_unless_exec_within(ENTER_TIMEOUT_SECONDS).map_err(enter_failure)?;
        cgroups.join(&plan.cgroup_procs)?;

        // The container's process could exit, and its pid be reused, while its `/proc` directory is
        // read below. That is harmless: `fork_into_namespaces` uses the pidfd and would then fail,
        // so data of the wrong process is never used for a command.
        let proc_dir = proc_directory(plan.pidfd.as_fd()).map_err(enter_failure)?;
        // Use the container's OOM score. Otherwise a task could allocate its memory in a health
        // check to evade the OOM killer.
        set_oom_score(child_context, oom_score_of(&proc_dir).map_err(enter_failure)?)?;

        // Merge the environment variables here, where the task's cgroup limits apply. A task can
        // have more than 100,000 variables, and the launcher's only thread must not spend its time
        // on them for each check.
        let inherited;
        let base: &[u8] = match &plan.base_environment {
            BaseEnvironment::Empty => &[],
            BaseEnvironment::Stored(variables) => variables,
            BaseEnvironment::Inherited => {
                inherited = std::fs::read(proc_dir.join("environ")).map_err(enter_failure)?;
                &inherited
            }
        };
        let environment = merge_environments(base, &plan.environment);

        fork_into_namespaces(plan.pidfd.as_fd(), || {
            run_in_namespaces(plan, &environment, child_context)
        })
        .map_err(enter_failure)
    };

    match try_enter() {
        Ok(_) => 0,
        Err(failure) => {
            report(plan.report.as_fd(), failure);
            255
        }
    }
}

/// Returns the OOM score adjustment of the process with this directory in `/proc`, or 0 if it is
/// negative.
fn oom_score_of(proc_dir: &Path) -> io::Result<u32> {
    Ok(std::fs::read_to_string(proc_dir.join("oom_score_adj"))?.trim().parse().unwrap_or(0))
}

/// Sets up and executes an additional command, such as a health check. Runs in a process that has
/// already joined the container's namespaces.
fn run_in_namespaces(
    plan: &EnterPlan,
    environment: &[CString],
    child_context: &ChildContext,
) -> i32 {
    let set_up = || {
        // Start the kill timer again, because a fork inherits no timers. Do so first: once this
        // process has switched to the task's user or user namespace, the task can stop it with
        // SIGSTOP.
        kill_unless_exec_within(ENTER_TIMEOUT_SECONDS)
            .map_err(|error| Failure::new(Step::Enter, errno_of(&error)))?;
        // Leave the launcher's process group. A group spans PID namespaces, so a task that takes
        // over `mezzo-check` could otherwise signal the checks of other tasks.
        setsid().map_err(|errno| Failure::new(Step::Session, errno))?;
        set_open_files_and_umask(child_context)?;

        let enter_sandbox = || {
            chdir(plan.directory.as_c_str()).map_err(|errno| Failure::new(Step::Directory, errno))
        };
        // Without a user namespace, change to the sandbox directory while still root, because the
        // task's user may lack access to its parent directories. A container with a user namespace
        // has an image, so the task controls where the path leads. In that case, switch to the
        // task's user first, so that the path is not resolved as root.
        if !plan.user_namespace {
            enter_sandbox()?;
        }
        plan.credentials().apply()?;
        // Make this process non-dumpable. Changing the user has just reset the dumpable flag to the
        // sysctl `fs.suid_dumpable`. If that sysctl is 1, the task could read this process's
        // memory, which is a copy of the launcher's.
        set_dumpable(false).map_err(|errno| Failure::new(Step::Uid, errno))?;
        if plan.user_namespace { enter_sandbox() } else { Ok(()) }
    };

    if let Err(failure) = set_up() {
        report(plan.report.as_fd(), failure);
        return 255;
    }

    // Open the output file only after switching to the task's user. The task can replace that file,
    // and could otherwise make root open a file that the task may not write.
    let opened = open_for_append(&plan.output);
    if !plan.working_directory.is_empty() {
        // Ignore a failure: if the task has removed its working directory, the command runs in the
        // sandbox instead.
        let _ = chdir(plan.working_directory.as_c_str());
    }

    let output = opened.as_ref().map_or(plan.stdin.as_fd(), AsFd::as_fd);
    let stdin = plan.stdin.as_fd();
    const _: () = assert!(EXIT_FD == 3 && STATUS_FD == 4);
    let executable = plan.executable.as_ref().map_or(stdin, AsFd::as_fd);
    let descriptors = [stdin, output, output, executable, plan.report.as_fd()];
    execute(
        child_context.init.as_fd(),
        &plan.arguments,
        environment,
        &descriptors,
        plan.report.as_fd(),
        |status, error| report(status, Failure::new(Step::Init, errno_of(&error))),
    )
}

/// Opens a regular file in the working directory for appending.
fn open_for_append(name: &CStr) -> Option<OwnedFd> {
    if name.is_empty() {
        return None;
    }

    // No other file of the task may be created or emptied.
    let is_of_checks = name.to_bytes() == CHECK_OUTPUT.as_bytes();
    let mut flags = OFlag::O_WRONLY | OFlag::O_APPEND | OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK;
    flags.set(OFlag::O_CREAT, is_of_checks);
    let file = open(name, flags | OFlag::O_CLOEXEC, Mode::from_bits_truncate(0o644)).ok()?;

    let status = fstat(&file).ok()?;
    if is_of_checks && status.st_size >= CHECK_OUTPUT_BYTES_MAX as i64 {
        ftruncate(&file, 0).ok()?;
    }
    let kind = SFlag::from_bits_truncate(status.st_mode) & SFlag::S_IFMT;
    (kind == SFlag::S_IFREG).then_some(file)
}
