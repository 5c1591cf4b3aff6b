//! Last steps of a launch: creates the container's cgroup, runs the isolators, and asks the
//! launcher to start the process.

use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use mezzo_agent_container::{ContainerSpec, LaunchStage, OVERLAY_UPPER};
use mezzo_agent_launcher::{
    Failure, LaunchFiles, LauncherClient, Step, create_exit_file, write_context_file,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::LaunchError;
use super::prepare::PreparedLaunch;
use crate::accounts::{AccountOwner, Accounts};
use crate::cgroups::{Cgroups, ContainerCgroup};
use crate::container::{Containers, HOST_ROOTFS};
use crate::device_guard::DeviceAccess;
use crate::isolators::{IsolationPlan, Isolators};
use crate::launcher_link::LauncherLink;
use crate::mailbox::Message;
use crate::pauses::Pause;
use crate::pods::{Pod, Pods};
use crate::sandbox::Sandbox;
use crate::{Container, Process, visibility};

/// The services and files that [`isolate`] and [`start`] need.
pub(super) struct Services<'a> {
    pub(super) containers: &'a Containers,
    pub(super) cgroups: &'a Cgroups,
    pub(super) isolators: &'a Isolators,
    pub(super) accounts: &'a Accounts,
    pub(super) device_access: &'a DeviceAccess,
    pub(super) link: &'a LauncherLink,
    pub(super) stdin: &'a OwnedFd,
    pub(super) bpffs: &'a Path,
    pub(super) exit_path: PathBuf,
    pub(super) context_path: PathBuf,
}

/// A container whose cgroup exists and whose isolators have run their `isolate` step. Its process
/// has not been started yet.
pub(super) struct IsolatedContainer {
    container: Arc<Container>,
    plan: IsolationPlan,
    sandbox: Sandbox,
}

/// A launch request that has been sent.
#[derive(Default)]
pub(crate) struct SentRequest {
    /// The connection that carried the request.
    pub(crate) launcher: Weak<LauncherClient>,
    /// The pause that lasts while the command runs.
    pub(crate) pause: Option<Box<Pause>>,
    /// The program and the working directory, if an image had a part in choosing them.
    command: Option<String>,
}

impl SentRequest {
    /// Describes a failure that the launcher has reported.
    pub(crate) fn error(&self, failure: Failure) -> LaunchError {
        let message = match (failure.step, &self.command) {
            (Step::Exec | Step::Directory, Some(command)) => format!("{failure} ({command})"),
            _ => failure.to_string(),
        };
        let stage = match (failure.step, failure.errno, &self.command) {
            (Step::Exec, nix::libc::ENOENT, None) => LaunchStage::Program,
            _ => LaunchStage::Launch,
        };
        LaunchError { stage, message }
    }
}

/// Asks the launcher to start the container's command. Makes short blocking calls. Also awaits the
/// `attach` step of the isolators if an isolator has asked for that step.
pub(super) async fn start(
    services: &Services<'_>,
    IsolatedContainer { container, plan, sandbox }: IsolatedContainer,
    user_namespace: Option<OwnedFd>,
    cancellation: &CancellationToken,
) -> Result<SentRequest, LaunchError> {
    if cancellation.is_cancelled() {
        return Err(LaunchError::cancelled());
    }

    let sockets =
        if plan.process.pause { Some(UnixStream::pair().map_err(isolation_error)?) } else { None };
    let (agent_end, container_end) = sockets.unzip();
    let client = services.link.client().map_err(LaunchError::at_stage(LaunchStage::Launch))?;
    let command = plan.process.rootfs.as_ref().map(|root| {
        let [program, directory] =
            [&plan.process.program, &root.working_directory].map(|path| OsStr::from_bytes(path));
        format!("program {program:?}, working directory {directory:?}")
    });

    let pid_receiver = send_launch_request(
        services,
        &client,
        &container,
        plan,
        &sandbox,
        container_end,
        user_namespace,
    )?;
    if let Some(socket) = agent_end {
        attach(services.isolators, &container, pid_receiver, socket).await?;
    }
    Ok(SentRequest { launcher: Arc::downgrade(&client), pause: None, command })
}

/// Completes the launch of a pod, which has no command.
pub(super) fn open_pod(pods: &Pods, pod: IsolatedContainer) -> Result<SentRequest, LaunchError> {
    let hostname = pod.plan.process.hostname;
    pods.set_ready(&pod.container.id, Pod { hostname }).map_err(isolation_error)?;
    Ok(SentRequest::default())
}

/// Applies all limits that can be set before the container has a process. Creates the container's
/// cgroup first if `cgroup` is `None`. Also writes the task's user and restrictions to the context
/// file, so that checks and `mezzo exec` can run with the same settings.
pub(super) async fn isolate(
    services: &Services<'_>,
    spec: &ContainerSpec,
    PreparedLaunch { demand, mut plan, sandbox }: PreparedLaunch,
    cgroup: Option<ContainerCgroup>,
) -> Result<IsolatedContainer, LaunchError> {
    // Decide between eBPF and cgroup v1 for device access control before creating the container's
    // cgroup. If cgroup v1 is chosen, the cgroup must also be created in the v1 devices hierarchy.
    services.device_access.guard_for(&plan.grant.devices);
    let cgroup = match cgroup {
        Some(cgroup) => Ok(cgroup),
        None => services.cgroups.create_as(spec.container_id.as_str(), spec.is_revocable()),
    };
    let cgroup = cgroup.and_then(|cgroup| services.cgroups.limit_io(cgroup, &demand.io));

    let container = services.containers.insert(Container {
        id: spec.container_id.clone(),
        tenant: spec.tenant(),
        demand,
        cgroup: cgroup.map_err(isolation_error)?,
        sandbox: Some(sandbox.path.clone()),
        rootfs: match &plan.process.rootfs {
            Some(root) => Path::new(OsStr::from_bytes(&root.overlay.directory)).join(OVERLAY_UPPER),
            None => HOST_ROOTFS.into(),
        },
        namespaces: plan.process.namespaces(),
        process: None,
    });
    mezzo_fault_points::hit!("agent.launch.grouped");

    services.isolators.isolate(&container, &mut plan).await.map_err(isolation_error)?;
    // A subcontainer inherits the devices, the ports and the account of its ancestor.
    let has_limits = !container.is_subcontainer();
    if has_limits {
        services
            .device_access
            .limit(&container.cgroup, &plan.grant.devices)
            .map_err(isolation_error)?;
    }
    mezzo_fault_points::hit!("agent.launch.limited");

    let owner = AccountOwner {
        framework: spec.framework_id.clone(),
        task: spec.executor_id.as_str().into(),
        container: spec.container_id.clone(),
    };
    if has_limits {
        services.accounts.admit(owner, &container.cgroup, &plan.grant).map_err(isolation_error)?;
    }
    // Hide the agent's pinned eBPF objects from the container. This must come after `admit`, which
    // waits until the bpffs is mounted: `hide_pins` does nothing for a directory that is not a
    // bpffs.
    if let Some(confinement) = &mut plan.process.confinement {
        visibility::hide_pins(confinement, services.bpffs);
    }
    mezzo_fault_points::hit!("agent.launch.admitted");

    if !spec.is_pod() {
        let path = &services.context_path;
        write_context_file(path, &plan.process).map_err(|error| LaunchError {
            stage: LaunchStage::Isolate,
            message: format!(
                "could not store the task's user and restrictions in {}: {error}",
                path.display()
            ),
        })?;
    }
    Ok(IsolatedContainer { container, plan, sandbox })
}

/// Sends the launch request to the launcher. The returned channel gets the pid if the launcher
/// creates the process.
fn send_launch_request(
    services: &Services<'_>,
    client: &LauncherClient,
    container: &Container,
    plan: IsolationPlan,
    sandbox: &Sandbox,
    pause_socket: Option<UnixStream>,
    user_namespace: Option<OwnedFd>,
) -> Result<oneshot::Receiver<i32>, LaunchError> {
    let cgroup_procs = container.cgroup.procs_files().map_err(isolation_error)?;
    let path = &services.exit_path;
    let exit_file = create_exit_file(path).map_err(|error| LaunchError {
        stage: LaunchStage::Isolate,
        message: format!(
            "could not create the container's exit status file {}: {error}",
            path.display()
        ),
    })?;
    mezzo_fault_points::hit!("agent.launch.exit_file");

    let files = LaunchFiles {
        directory: sandbox.directory.as_fd(),
        stdio: [
            plan.input.as_ref().unwrap_or(services.stdin).as_fd(),
            plan.output.as_ref().unwrap_or(&sandbox.stdout).as_fd(),
            plan.output.as_ref().unwrap_or(&sandbox.stderr).as_fd(),
        ],
        exit_file: exit_file.as_fd(),
        cgroup_procs: cgroup_procs.iter().map(AsFd::as_fd).collect(),
        late_limit: plan.late_limit_file.as_ref().map(AsFd::as_fd),
        pause: pause_socket.as_ref().map(AsFd::as_fd),
        user_namespace: plan
            .parent_user_namespace
            .as_ref()
            .or(user_namespace.as_ref())
            .map(AsFd::as_fd),
        pid_namespace: plan.parent_pid_namespace.as_ref().map(AsFd::as_fd),
        network_namespace: plan.network_namespace.as_ref().map(AsFd::as_fd),
    };

    let mailboxes = services.link.mailboxes.clone();
    let id = container.id.clone();
    let (sender, receiver) = oneshot::channel();
    mezzo_fault_points::hit!("agent.launch.asking");
    client.launch_then(plan.process, &files, move |response| match response {
        Ok(pid) => {
            // The receiver may be gone: only a launch that pauses for isolators waits for the pid.
            let _ = sender.send(pid);
        }
        Err(error) => {
            mailboxes.send(id.as_str(), Message::RequestFailed(error));
        }
    });
    mezzo_fault_points::hit!("agent.launch.asked");
    Ok(receiver)
}

/// Runs the isolators' `attach` step while the container's first process is paused, then tells that
/// process through `socket` to continue. If `socket` is dropped before that, the process exits
/// without running the command.
async fn attach(
    isolators: &Isolators,
    container: &Container,
    pid: oneshot::Receiver<i32>,
    socket: UnixStream,
) -> Result<(), LaunchError> {
    socket.set_nonblocking(true).map_err(isolation_error)?;
    let mut socket = tokio::net::UnixStream::from_std(socket).map_err(isolation_error)?;
    // Wait until the container's process has paused for the isolators. If the process fails before
    // that, return `Ok`: the launcher reports the failure as an event.
    let Ok(process) = wait_until_paused(pid, &mut socket).await else { return Ok(()) };
    let container = Container { process: Some(process), ..container.clone() };
    isolators.attach(&container).await.map_err(isolation_error)?;
    socket.write_u8(0).await.map_err(isolation_error)
}

async fn wait_until_paused(
    pid: oneshot::Receiver<i32>,
    socket: &mut tokio::net::UnixStream,
) -> io::Result<Process> {
    let pid = pid.await.map_err(io::Error::other)?;
    socket.read_u8().await?;
    Ok(Process { pid, start_time_ticks: mezzo_agent_sys::start_time(pid)? })
}

fn isolation_error(error: impl std::error::Error) -> LaunchError {
    LaunchError::at_stage(LaunchStage::Isolate)(error)
}
