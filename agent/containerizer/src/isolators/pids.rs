//! `pids`: a limit on processes and threads, so that a fork bomb affects only its own container.

use async_trait::async_trait;

use super::{BoxError, IsolationPlan, Isolator};
use crate::Container;
use crate::cgroups::{Controller, Usage};

/// Default limit on the processes and threads of a container. It is far more than an ordinary task
/// needs, and far less than the machine's limit (32768 by default), so that several fork bombs at
/// once still leave free process ids.
pub const DEFAULT_PIDS_LIMIT: u64 = 4096;

#[derive(Debug)]
pub struct PidsIsolator {
    limit: Option<u64>,
}

impl PidsIsolator {
    /// With `None`, processes are counted but not limited.
    pub fn new(limit: Option<u64>) -> Self {
        PidsIsolator { limit }
    }
}

#[async_trait]
impl Isolator for PidsIsolator {
    fn name(&self) -> &'static str {
        "pids"
    }

    fn controllers(&self) -> &'static [Controller] {
        &[Controller::Pids]
    }

    async fn isolate(
        &self,
        container: &Container,
        _plan: &mut IsolationPlan,
    ) -> Result<(), BoxError> {
        Ok(container.cgroup.set_pids(self.limit)?)
    }

    fn usage(&self, container: &Container, usage: &mut Usage) -> Result<(), BoxError> {
        Ok(container.cgroup.read_pids(usage)?)
    }
}
