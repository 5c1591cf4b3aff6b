//! The interface of isolators.

use std::error::Error;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use async_trait::async_trait;
use mezzo_agent_container::Limitation;

use super::{ContainerDemand, IsolationPlan, MemoryRank};
use crate::Container;
use crate::cgroups::{Controller, Usage};

/// The error of an isolator. The containerizer adds the isolator's name and the step.
pub type BoxError = Box<dyn Error + Send + Sync>;

/// A future that resolves when a container breaches a limit.
pub type Breach = Pin<Box<dyn Future<Output = Result<Limitation, BoxError>> + Send>>;

/// An isolator controls one aspect of a container, such as its memory or its devices. All steps are
/// optional.
///
/// ```text
/// prepare ─▶ isolate ─▶ attach ─▶ watch, shrink, update, rank, usage, breached ─▶ cleanup
///                       recover ─▶
/// ```
///
/// The `async` steps run on threads that may block, so they can call the kernel directly. Longer
/// waits belong in an `.await`, which delays no other container. If the container is destroyed
/// during `isolate` or `attach`, the future is dropped. The other steps are never cancelled, so
/// they must bound their own waits.
///
/// An error in `prepare`, `isolate` or `attach` fails the task with that message, and its command
/// never starts. Only `prepare` can add environment variables. It must accept an empty
/// `ContainerDemand`, with which the agent learns the defaults. `update` may find no process yet.
/// `cleanup` must find its state by the id or the cgroup alone, because a later start of the agent
/// has no record of the container.
///
/// Isolators run as root. Never follow a symbolic link in a directory that a task can write.
///
/// # Add an isolator
/// Start from `kernel_tests/sample_isolator.rs`, and run its test as root with `cargo xtask test
/// sample_isolator`. For a single site, write a plugin instead.
///
/// 1. Implement this trait in `isolators/NAME.rs`, and declare the module in `isolators.rs`.
/// 2. In `isolators/selection.rs`, add the name to `Isolators::parse` and `KNOWN`, and the settings
///    to `IsolationOptions`. If Mesos has such an isolator, accept its name as an alias.
/// 3. In `kernel_tests/isolators.rs`, test a task that would fail without the isolator. Restart the
///    containerizer in that test, and check that the task's end leaves nothing behind.
/// 4. In `agent/src/flags/isolation.rs`, extend the help of `--isolation`, and add the flags.
/// 5. Tell users in the manual what changes for their tasks.
///
/// Changes of mounts, namespaces and cgroups also apply to the commands of health checks. Only the
/// launcher can set an attribute of the process itself, such as the seccomp filter.
/// `agent/launcher/src/features.rs` lists the steps for a new attribute.
#[async_trait]
pub trait Isolator: fmt::Debug + Send + Sync {
    /// Returns the name that selects this isolator in `--isolation`.
    fn name(&self) -> &'static str;

    /// Returns the controllers that the container's cgroup must have.
    fn controllers(&self) -> &'static [Controller] {
        &[]
    }

    /// Adds this isolator's settings to the [`IsolationPlan`] of a container's launch. Must have no
    /// side effects, because it is also called when a container is updated or recovered.
    fn prepare(
        &self,
        _demand: &ContainerDemand,
        _plan: &mut IsolationPlan,
    ) -> Result<(), BoxError> {
        Ok(())
    }

    /// Sets up isolation on the host. At this step the sandbox and the cgroup exist, but the
    /// container has no process yet.
    async fn isolate(
        &self,
        _container: &Container,
        _plan: &mut IsolationPlan,
    ) -> Result<(), BoxError> {
        Ok(())
    }

    /// Sets up isolation inside the container. At this step the container's first process has all
    /// its namespaces and mounts, and is paused before it starts the command.
    ///
    /// Pausing slows down the launch, so this step runs only if `prepare` or `isolate` has set
    /// `plan.process.pause`.
    async fn attach(&self, _container: &Container) -> Result<(), BoxError> {
        Ok(())
    }

    /// Starts to watch a limit. Called when the command has started, and after each restart of the
    /// agent. The future must also report a breach that happened before the call. Must not block.
    fn watch(&self, _container: &Container) -> Result<Option<Breach>, BoxError> {
        Ok(None)
    }

    /// Returns the limit that the container has already exceeded, if any. Called when the command
    /// has exited, and after a restart of the agent. Must not block.
    fn breached(&self, _container: &Container) -> Result<Option<Limitation>, BoxError> {
        Ok(None)
    }

    /// Lowers a limit that the container's current use may exceed, or fails without harming the
    /// container. The resize of a task runs this step of all isolators before `update`. May block.
    fn shrink(&self, _container: &Container) -> Result<(), BoxError> {
        Ok(())
    }

    /// Applies the changed [`Container::demand`] of a running container.
    async fn update(&self, _container: &Container) -> Result<(), BoxError> {
        Ok(())
    }

    /// Applies the container's rank during a shortage of memory, or `None` afterwards. May block.
    fn rank(&self, _container: &Container, _rank: Option<MemoryRank>) {}

    /// Adds the isolator's counters to `usage`.
    fn usage(&self, _container: &Container, _usage: &mut Usage) -> Result<(), BoxError> {
        Ok(())
    }

    /// Rebuilds the isolator's state when the agent starts. `cleanup` is called later for each
    /// container in `containers`. Remove the state of all other containers here, because that state
    /// is left over from before a reboot.
    ///
    /// A failure is retried for some seconds. Then the agent exits with the error, and its tasks
    /// keep running.
    async fn recover(&self, _containers: &[Arc<Container>]) -> Result<(), BoxError> {
        Ok(())
    }

    /// Undoes `isolate` and `attach` after all processes have ended. Must be idempotent, and must
    /// succeed if those steps ran in part or not at all.
    ///
    /// A failure is retried for some seconds, and again at the next start of the agent.
    async fn cleanup(&self, _container: &Container) -> Result<(), BoxError> {
        Ok(())
    }
}
