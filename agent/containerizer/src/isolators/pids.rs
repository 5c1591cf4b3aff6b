//! `pids`: a limit on processes and threads, so that a fork bomb affects only its own container.
//!
//! # Known risks
//! All tasks together get seven eighths of the process ids. With `kernel.pid_max` at 32768, seven
//! tasks can use them up. Operators can lower `--pids-limit`, or raise `kernel.pid_max` to 4194304
//! and restart the agent.
//!
//! No isolator limits the resources of a Unix user, such as inotify instances and timers, or the
//! machine's asynchronous I/O and ephemeral ports. A task can also flood the agent's port, so that
//! executors cannot subscribe, and give up after `--recovery-timeout`.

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
