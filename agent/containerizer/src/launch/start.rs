//! Last step of a launch: the cgroup, the isolators and the request to the launcher.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Weak};

use mezzo_agent_container::{
    ContainerSpec, HOST_ID_OF_ROOT, LaunchStage, MAPPED_IDS, OVERLAY_UPPER, namespace_owner,
    short_principal,
};
use mezzo_agent_launcher::{LaunchFiles, LauncherClient, create_exit_file};
use mezzo_agent_sys::create_user_namespace;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::oneshot;

use super::prepare::Prepared;
use super::{Cancellation, LaunchError, visibility};
use crate::accounts::Holder;
use crate::container::HOST_ROOTFS;
use crate::isolators::{Demand, Plan};
use crate::lifecycle::Message;
use crate::sandbox::Sandbox;
use crate::shared::Shared;
use crate::{Container, Process};

/// Creates the container and has the launcher start its command. Blocks for a moment, and waits if an isolator waits.
pub(super) async fn start(
    shared: &Shared,
    spec: &ContainerSpec,
    Prepared { demand, mut plan, sandbox }: Prepared,
    cancellation: &Cancellation,
) -> Result<Weak<LauncherClient>, LaunchError> {
    let container = isolate(shared, spec, demand, &mut plan, &sandbox).await?;
    if cancellation.is_cancelled() {
        return Err(LaunchError::cancelled());
    }
    let sockets = plan.process.pause.then(UnixStream::pair).transpose();
    let (agent_end, container_end) = sockets.map_err(not_isolated)?.unzip();
    let client = shared.link.client().map_err(LaunchError::at(LaunchStage::Launch))?;
    let pid = request(shared, &client, &container, plan, &sandbox, container_end)?;
    if let Some(socket) = agent_end {
        attach(shared, &container, pid, socket).await?;
    }
    Ok(Arc::downgrade(&client))
}

/// Creates the cgroup and applies all limits that need no process.
async fn isolate(
    shared: &Shared,
    spec: &ContainerSpec,
    demand: Demand,
    plan: &mut Plan,
    sandbox: &Sandbox,
) -> Result<Arc<Container>, LaunchError> {
    // Detect the device control mechanism first. The detection may add the v1 devices hierarchy, in which the
    // container's cgroup must be created too.
    shared.guard_of(&plan.grant.devices);
    let container = shared.containers.insert(Container {
        id: spec.container_id.clone(),
        principal: short_principal(&spec.framework),
        demand,
        cgroup: shared.cgroups.create(spec.container_id.as_str()).map_err(not_isolated)?,
        sandbox: Some(sandbox.path.clone()),
        rootfs: match plan.process.rootfs {
            Some(_) => shared.provisioner.directory_of(&spec.container_id).join(OVERLAY_UPPER),
            None => HOST_ROOTFS.into(),
        },
        namespaces: plan.process.namespaces(),
        process: None,
    });
    mezzo_fault_points::hit!("agent.launch.grouped");
    shared.isolators.isolate(&container, plan).await.map_err(not_isolated)?;
    shared.limit_devices(&container.cgroup, &plan.grant.devices).map_err(not_isolated)?;
    mezzo_fault_points::hit!("agent.launch.limited");
    let holder = Holder {
        framework: spec.framework_id.clone(),
        task: spec.executor_id.as_str().into(),
        container: spec.container_id.clone(),
    };
    shared.accounts.admit(holder, &container.cgroup, &plan.grant).map_err(not_isolated)?;
    // The pinned eBPF objects can be hidden only now, because `admit` has waited until the bpffs is mounted.
    if let Some(confinement) = &mut plan.process.confinement {
        visibility::hide_pins(confinement, &shared.config.accounts.bpffs);
    }
    mezzo_fault_points::hit!("agent.launch.admitted");
    Ok(container)
}

/// Sends the request. The returned channel gets the pid if the launcher creates the process.
fn request(
    shared: &Shared,
    client: &LauncherClient,
    container: &Container,
    plan: Plan,
    sandbox: &Sandbox,
    pause: Option<UnixStream>,
) -> Result<oneshot::Receiver<i32>, LaunchError> {
    let cgroup_procs = container.cgroup.procs_files().map_err(not_isolated)?;
    let user_namespace = plan.process.user_namespace.then(user_namespace).transpose()?;
    let path = shared.exit_path(&container.id);
    let exit_file = create_exit_file(&path).map_err(|error| LaunchError {
        stage: LaunchStage::Isolate,
        message: format!(
            "could not create the container's exit status file {}: {error}",
            path.display()
        ),
    })?;
    mezzo_fault_points::hit!("agent.launch.exit_file");
    let files = LaunchFiles {
        directory: sandbox.directory.as_fd(),
        stdio: [shared.null.as_fd(), sandbox.stdout.as_fd(), sandbox.stderr.as_fd()],
        exit_file: exit_file.as_fd(),
        cgroup_procs: cgroup_procs.iter().map(AsFd::as_fd).collect(),
        late_limit: plan.late_limit_file.as_ref().map(AsFd::as_fd),
        pause: pause.as_ref().map(AsFd::as_fd),
        user_namespace: user_namespace.as_ref().map(AsFd::as_fd),
    };
    let (mailboxes, id) = (shared.mailboxes.clone(), container.id.clone());
    let (sender, receiver) = oneshot::channel();
    mezzo_fault_points::hit!("agent.launch.asking");
    client.launch_then(plan.process, &files, move |answer| match answer {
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

/// Each container has its own user namespace, so that its capabilities give it no power over other containers.
fn user_namespace() -> Result<OwnedFd, LaunchError> {
    // Choose the namespace's owner at random, which needs no state across restarts. If two containers get the same
    // owner, they merely share some per-user limits of the kernel.
    let owner = namespace_owner(RandomState::new().hash_one(()) as u32);
    create_user_namespace(owner, HOST_ID_OF_ROOT, MAPPED_IDS).map_err(|error| LaunchError {
        stage: LaunchStage::Isolate,
        message: format!(
            "could not create a user namespace: {error}; check `sysctl user.max_user_namespaces`"
        ),
    })
}

/// Lets the isolators act inside the paused container, then lets it continue. Dropping `socket` earlier ends the process.
async fn attach(
    shared: &Shared,
    container: &Container,
    pid: oneshot::Receiver<i32>,
    socket: UnixStream,
) -> Result<(), LaunchError> {
    socket.set_nonblocking(true).map_err(not_isolated)?;
    let mut socket = tokio::net::UnixStream::from_std(socket).map_err(not_isolated)?;
    // If the process does not get as far as the pause, the launcher reports the reason.
    let Ok(process) = paused(pid, &mut socket).await else { return Ok(()) };
    let container = Container { process: Some(process), ..container.clone() };
    shared.isolators.attach(&container).await.map_err(not_isolated)?;
    socket.write_u8(0).await.map_err(not_isolated)
}

async fn paused(
    pid: oneshot::Receiver<i32>,
    socket: &mut tokio::net::UnixStream,
) -> io::Result<Process> {
    let pid = pid.await.map_err(io::Error::other)?;
    socket.read_u8().await?;
    Ok(Process { pid, start_time_ticks: mezzo_agent_sys::start_time(pid)? })
}

fn not_isolated(error: impl std::error::Error) -> LaunchError {
    LaunchError::at(LaunchStage::Isolate)(error)
}
