//! First step of a launch: everything that needs no cgroup and no process.

use std::os::unix::ffi::{OsStrExt, OsStringExt};

use mezzo_agent_container::{ContainerSpec, LaunchStage};
use mezzo_agent_sys::FileAccess;

use super::environment::environment;
use super::{Cancellation, CommandLine, LaunchError, User, secret_files, support, visibility};
use crate::isolators::{Demand, Plan, SystemCalls};
use crate::sandbox::{Owner, Sandbox, SandboxId};
use crate::shared::Shared;
use crate::volumes;

/// A launch whose sandbox is filled and whose process is specified.
pub(super) struct Prepared {
    pub(super) demand: Demand,
    pub(super) plan: Plan,
    pub(super) sandbox: Sandbox,
}

/// Validates the task, creates its sandbox and fetches its URIs. Blocks.
pub(super) fn prepare(
    shared: &Shared,
    spec: &ContainerSpec,
    cancellation: &Cancellation,
) -> Result<Prepared, LaunchError> {
    let config = &shared.config;
    let command = CommandLine::of(spec.command()).map_err(invalid_task)?;
    let user = User::of_task(&spec.user, config.master_user).map_err(invalid_task)?;
    let demand = demand(shared, spec, &user)?;
    let mut plan = shared.isolators.prepare(&demand).map_err(invalid_task)?;
    let process = &mut plan.process;
    let (namespaces, hostname) =
        support::container(spec.container(), process).map_err(invalid_task)?;
    process.set_namespaces(namespaces);
    process.hostname = hostname;
    process.container = spec.container_id.to_string();
    process.program = command.program.into_vec();
    process.arguments = command.arguments.into_iter().map(OsStringExt::into_vec).collect();
    (process.uid, process.gid, process.groups) = (user.uid, user.gid, user.groups.clone());

    let owner = Owner { uid: user.uid, gid: user.gid };
    let sandbox = create_sandbox(shared, spec, owner)?;
    process.secrets =
        secret_files::place(spec, &config.secrets, &sandbox, owner).map_err(invalid_task)?;
    if let Some(confinement) = &mut process.confinement {
        confinement.no_new_privileges &= user.uid != 0;
        visibility::restrict(confinement, config, &spec.resources, &sandbox.path)?;
    }
    let variables =
        environment(spec, &user, &sandbox.path, config, &plan.environment).map_err(invalid_task)?;
    process.environment = variables
        .iter()
        .map(|(name, value)| [name.as_bytes(), b"=", value.as_bytes()].concat())
        .collect();

    if !spec.uris().is_empty() {
        let access = FileAccess { uid: user.uid, gid: user.gid, groups: &user.groups };
        let principal = spec.framework.principal.as_deref();
        shared
            .fetcher
            .fetch(spec.uris(), &sandbox.path, Some(access), principal, &cancellation.flag)
            .map_err(|e| LaunchError { stage: LaunchStage::Fetch, message: e.to_string() })?;
        mezzo_fault_points::hit!("agent.launch.fetched");
    }
    Ok(Prepared { demand, plan, sandbox })
}

fn demand(shared: &Shared, spec: &ContainerSpec, user: &User) -> Result<Demand, LaunchError> {
    // An executor and its tasks have no limits beyond their resources.
    let limits = spec.task().map(|task| task.limits.clone()).unwrap_or_default();
    let mut demand = Demand::new(spec.resources.clone(), &limits)
        .and_then(|demand| demand.with_gpus(shared.gpus().of(&spec.container_id)))
        .map_err(invalid_task)?;
    demand.system_calls = support::system_calls(spec.container()).map_err(invalid_task)?;
    if user.uid == 0 && demand.system_calls == SystemCalls::All {
        demand.system_calls = SystemCalls::AllButUserNamespaces;
    }
    Ok(demand)
}

fn create_sandbox(
    shared: &Shared,
    spec: &ContainerSpec,
    owner: Owner,
) -> Result<Sandbox, LaunchError> {
    let ids = SandboxId {
        agent: spec.agent_id.clone(),
        framework: spec.framework_id.clone(),
        executor: spec.executor_id.clone(),
        container: spec.container_id.clone(),
    };
    let sandbox = shared
        .sandboxes
        .create(&ids, Some(owner))
        .map_err(LaunchError::at(LaunchStage::Sandbox))?;
    mezzo_fault_points::hit!("agent.launch.sandboxed");
    // Volumes come first: fetched archives may contain symbolic links that lead out of the sandbox.
    volumes::link(&shared.config.work_dir, &sandbox.directory, &spec.resources, owner)
        .map_err(LaunchError::at(LaunchStage::Sandbox))?;
    Ok(sandbox)
}

fn invalid_task(error: impl std::error::Error) -> LaunchError {
    LaunchError::at(LaunchStage::Task)(error)
}
