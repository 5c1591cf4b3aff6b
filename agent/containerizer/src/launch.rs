//! The launch pipeline: from a [`ContainerSpec`] to a request to the launcher.
//!
//! 1. [`pull_images`](pull::pull_images) waits for the container's images, if it has any.
//! 2. [`prepare`](prepare::prepare) validates the task, lets the isolators plan, creates the sandbox and fetches URIs.
//! 3. [`isolate`](start::isolate) creates the cgroup and lets the isolators act. [`ProvisionJob`] runs at the same time
//!    as steps 2 and 3.
//! 4. [`start`](start::start) sends the request to the launcher.

mod command;
mod environment;
mod executor;
mod fetch_slots;
mod mounts;
mod prepare;
mod provision;
mod pull;
mod rootfs;
mod secret_files;
mod settings;
mod start;
mod user;
mod user_namespace;
mod visibility;

use std::error::Error;
use std::sync::{Arc, Weak};

use mezzo_agent_container::{ContainerSpec, LaunchStage};
use mezzo_agent_launcher::LauncherClient;
use mezzo_types::{ContainerRequest, FrameworkId};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};
use tokio::task::{self, JoinError};
use tokio_util::sync::CancellationToken;

use crate::framework_permits::FrameworkPermits;
use crate::shared::Shared;
use crate::{blocking, chain};

pub(crate) use command::CommandLine;
pub(crate) use environment::plain_value;
pub use executor::ExecutorSettings;
use fetch_slots::FetchSlots;
use prepare::{ValidatedLaunch, invalid_task};
use provision::ProvisionJob;
pub use pull::describe_pull;
pub use user::{User, UserError};
pub(crate) use user_namespace::UserNamespaces;
pub(crate) use visibility::{create_top_directory, unfetchable_paths};

/// Maximum number of launches that create directories and cgroups at the same time. More would not be faster, because
/// the kernel does most of that work under one lock.
const LAUNCHES_AT_ONCE: usize = 8;

/// Limits on concurrent launches.
#[derive(Debug)]
pub(crate) struct LaunchLimits {
    total: Semaphore,
    /// Limits how many launches of each framework and principal may hold or wait for a permit of the `total` semaphore.
    /// Otherwise a thousand launches of one framework would delay all other frameworks.
    per_framework: FrameworkPermits,
    fetches: FetchSlots,
}

impl Default for LaunchLimits {
    fn default() -> Self {
        LaunchLimits {
            total: Semaphore::new(LAUNCHES_AT_ONCE),
            per_framework: FrameworkPermits::new(LAUNCHES_AT_ONCE),
            fetches: FetchSlots::default(),
        }
    }
}

impl LaunchLimits {
    /// Waits for the permits that a launch needs for a blocking step.
    ///
    /// A launch with volumes takes no permit of the `total` semaphore. Such a launch looks up paths and changes owners
    /// in directories that running tasks can keep locked for hours, which must not delay other principals.
    pub(crate) async fn acquire(
        &self,
        framework: &FrameworkId,
        principal: &str,
        has_volumes: bool,
    ) -> (Option<[OwnedSemaphorePermit; 2]>, Option<SemaphorePermit<'_>>) {
        // Acquiring cannot fail, because the semaphores are never closed.
        let framework_permits = self.per_framework.acquire(framework, principal).await.ok();
        (framework_permits, if has_volumes { None } else { self.total.acquire().await.ok() })
    }
}

/// A failed launch, with a message for the framework.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LaunchError {
    pub(crate) stage: LaunchStage,
    pub(crate) message: String,
}

impl LaunchError {
    pub(crate) fn at_stage<E: Error>(stage: LaunchStage) -> impl Fn(E) -> LaunchError {
        move |error| LaunchError { stage, message: chain(&error) }
    }

    fn cancelled() -> LaunchError {
        LaunchError { stage: LaunchStage::Launch, message: "the launch was cancelled".to_owned() }
    }
}

impl From<JoinError> for LaunchError {
    fn from(error: JoinError) -> Self {
        LaunchError {
            stage: LaunchStage::Task,
            message: format!("internal error of the agent during the launch: {error}"),
        }
    }
}

/// Runs `future` until it ends or the launch is cancelled.
async fn unless_cancelled<T>(
    cancellation: &CancellationToken,
    future: impl Future<Output = T>,
) -> Result<T, LaunchError> {
    tokio::select! {
        biased;
        () = cancellation.cancelled() => Err(LaunchError::cancelled()),
        output = future => Ok(output),
    }
}

/// Launches a container. Returns the connection to the launcher that received the request; that launcher later reports
/// whether the command started. If this function fails, the command never starts.
pub(crate) async fn launch(
    shared: Arc<Shared>,
    spec: ContainerSpec,
    cancellation: CancellationToken,
) -> Result<Weak<LauncherClient>, LaunchError> {
    let spec = Arc::new(spec);
    let request = ContainerRequest::parse(spec.container()).map_err(invalid_task)?;
    settings::check_privileged(&request, shared.config.allow_privileged).map_err(invalid_task)?;
    let images =
        unless_cancelled(&cancellation, pull::pull_images(&shared, &spec, &request)).await??;
    let launch = Arc::new(ValidatedLaunch { request, images });

    // Wait for the container's GPUs, which a container that is being destroyed may still hold.
    unless_cancelled(&cancellation, shared.gpus().wait_until_ready(&spec.container_id)).await?;

    let limits = &shared.launch_limits;
    let context =
        || (Arc::clone(&shared), Arc::clone(&spec), Arc::clone(&launch), cancellation.clone());
    // Downloads and secret resolvers have their own limit, so that slow servers delay only the launches that need them.
    let mut prepared = None;
    if !spec.uris().is_empty() || (shared.config.secrets.may_be_slow() && spec.has_secrets()) {
        let acquire_slot =
            limits.fetches.acquire(&spec.framework_id, spec.framework.principal.as_deref());
        let _fetch_slot = unless_cancelled(&cancellation, acquire_slot).await?;
        let (shared, spec, launch, cancellation) = context();
        let prepare = move || prepare::prepare(&shared, &spec, &launch, &cancellation);
        prepared = Some(task::spawn_blocking(prepare).await??);
    }

    let has_volumes = !launch.request.volumes.is_empty()
        || spec.resources.iter().any(|resource| resource.persistence_id().is_some());
    let permits = || limits.acquire(&spec.framework_id, spec.framework.principal(), has_volumes);
    let (shared, spec, launch, cancellation) = context();
    let start = async move {
        let mut provisioning = ProvisionJob::start(&shared, &spec.container_id, &launch);
        let isolated = async {
            let prepared = match prepared {
                Some(prepared) => prepared,
                None => prepare::prepare(&shared, &spec, &launch, &cancellation)?,
            };
            let cgroup = provisioning.cgroup().await?;
            unless_cancelled(&cancellation, start::isolate(&shared, &spec, prepared, cgroup))
                .await?
        };
        let (isolated, user_namespace) = (isolated.await, provisioning.finish().await);
        unless_cancelled(
            &cancellation,
            start::start(&shared, isolated?, user_namespace?, &cancellation),
        )
        .await?
    };
    blocking::run_limited(start, permits).await?
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn launches_with_volumes_delay_only_their_framework() {
        let limits = LaunchLimits::default();
        let (blocked, other) = (FrameworkId::from("blocked"), FrameworkId::from("other"));
        let acquire = || limits.acquire(&blocked, "blocked", true).now_or_never();
        let held = Vec::from_iter((0..=LAUNCHES_AT_ONCE).map_while(|_| acquire()));
        assert_eq!(held.len(), LAUNCHES_AT_ONCE);
        assert!(limits.acquire(&other, "other", false).now_or_never().is_some());
    }
}
