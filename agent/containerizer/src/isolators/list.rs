//! Runs each step on all isolators of an agent.

use std::future;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{StreamExt, TryFutureExt};
use mezzo_agent_accounting::Devices;
use mezzo_agent_container::Limitation;
use mezzo_telemetry::chain;

use super::{BoxError, ContainerDemand, IsolationPlan, Isolator, MemoryRank};
use crate::cgroups::{Controller, Usage};
use crate::{Container, retry};

/// Failure of one step of one isolator.
#[derive(Debug, thiserror::Error)]
#[error("isolator '{isolator}' could not {action} the container")]
pub struct IsolatorError {
    pub isolator: &'static str,
    pub action: &'static str,
    #[source]
    pub source: BoxError,
}

fn isolator_error(
    isolator: &'static str,
    action: &'static str,
) -> impl Fn(BoxError) -> IsolatorError {
    move |source| IsolatorError { isolator, action, source }
}

/// The isolators of an agent, in the order in which they act. Cheap to clone. [`Isolator`]
/// describes the methods.
#[derive(Clone, Debug)]
pub struct Isolators(Arc<[Arc<dyn Isolator>]>);

impl Isolators {
    pub(super) fn new(isolators: Vec<Arc<dyn Isolator>>) -> Self {
        Isolators(isolators.into())
    }

    /// Appends an isolator that `--isolation` does not select.
    pub(crate) fn with(self, isolator: Arc<dyn Isolator>) -> Self {
        Isolators(self.0.iter().cloned().chain([isolator]).collect())
    }

    /// Returns the isolators that act on `container`. The cgroup of a subcontainer inherits its
    /// limits.
    fn of(&self, container: &Container) -> impl DoubleEndedIterator<Item = &Arc<dyn Isolator>> {
        let has_limits = !container.is_subcontainer();
        self.0.iter().filter(move |isolator| has_limits || isolator.controllers().is_empty())
    }

    /// Returns the cgroup controllers that the isolators need.
    pub fn controllers(&self) -> Vec<Controller> {
        self.0.iter().flat_map(|isolator| isolator.controllers()).copied().collect()
    }

    pub(crate) fn names(&self) -> Vec<&'static str> {
        self.0.iter().map(|isolator| isolator.name()).collect()
    }

    pub(crate) fn prepare(&self, demand: &ContainerDemand) -> Result<IsolationPlan, IsolatorError> {
        let mut plan = IsolationPlan::default();
        for isolator in &*self.0 {
            isolator
                .prepare(demand, &mut plan)
                .map_err(isolator_error(isolator.name(), "prepare"))?;
        }
        if demand.privileged {
            plan.process.confinement = None;
            plan.grant.devices = Devices::Unguarded;
        }
        Ok(plan)
    }

    pub(crate) async fn isolate(
        &self,
        container: &Container,
        plan: &mut IsolationPlan,
    ) -> Result<(), IsolatorError> {
        for isolator in self.of(container) {
            isolator
                .isolate(container, plan)
                .await
                .map_err(isolator_error(isolator.name(), "isolate"))?;
        }
        Ok(())
    }

    pub(crate) async fn attach(&self, container: &Container) -> Result<(), IsolatorError> {
        for isolator in self.of(container) {
            isolator
                .attach(container)
                .await
                .map_err(isolator_error(isolator.name(), "attach to"))?;
        }
        Ok(())
    }

    /// Resolves when the container first breaches a limit. If the watch of an isolator fails, the
    /// failure is logged and the other isolators keep watching.
    pub(crate) fn watch(&self, container: &Container) -> BoxFuture<'static, Limitation> {
        let mut watches = FuturesUnordered::from_iter(self.of(container).filter_map(|isolator| {
            let breach = isolator.watch(container).transpose()?;
            Some(async { breach?.await }.map_err(isolator_error(isolator.name(), "watch")))
        }));

        Box::pin(async move {
            while let Some(result) = watches.next().await {
                match result {
                    Ok(limitation) => return limitation,
                    Err(error) => log_unchecked_limit(&error),
                }
            }
            future::pending().await
        })
    }

    /// Asks each isolator whether the container has exceeded a limit, and returns the first such
    /// limit. An isolator's error is logged and otherwise ignored.
    pub(crate) fn breached(&self, container: &Container) -> Option<Limitation> {
        self.of(container).find_map(|isolator| {
            let breach =
                isolator.breached(container).map_err(isolator_error(isolator.name(), "watch"));
            breach.inspect_err(log_unchecked_limit).ok()?
        })
    }

    pub(crate) fn shrink(&self, container: &Container) -> Result<(), BoxError> {
        for isolator in self.0.iter() {
            isolator.shrink(container)?;
        }
        Ok(())
    }

    pub(crate) async fn update(&self, container: &Container) -> Result<(), IsolatorError> {
        for isolator in self.of(container) {
            isolator.update(container).await.map_err(isolator_error(isolator.name(), "update"))?;
        }
        Ok(())
    }

    pub(crate) fn rank(&self, container: &Container, rank: Option<MemoryRank>) {
        for isolator in self.of(container) {
            isolator.rank(container, rank);
        }
    }

    pub(crate) fn usage(&self, container: &Container) -> Result<Usage, IsolatorError> {
        let mut usage = Usage::default();
        for isolator in self.of(container) {
            isolator
                .usage(container, &mut usage)
                .map_err(isolator_error(isolator.name(), "measure"))?;
        }
        Ok(usage)
    }

    pub(crate) async fn recover(&self, containers: &[Arc<Container>]) -> Result<(), IsolatorError> {
        for isolator in &*self.0 {
            retry(|| {
                isolator.recover(containers).map_err(isolator_error(isolator.name(), "recover"))
            })
            .await?;
        }
        Ok(())
    }

    /// Cleans up in reverse order. Continues after a failure, and returns the first error.
    pub(crate) async fn cleanup(&self, container: &Container) -> Result<(), IsolatorError> {
        let mut result = Ok(());
        for isolator in self.of(container).rev() {
            let cleanup =
                || isolator.cleanup(container).map_err(isolator_error(isolator.name(), "clean up"));
            result = result.and(retry(cleanup).await);
        }
        result
    }
}

fn log_unchecked_limit(error: &IsolatorError) {
    tracing::warn!(
        error = chain(error).to_string(),
        "could not check whether a container has exceeded a resource limit"
    );
}
