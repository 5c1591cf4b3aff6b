//! The root cgroup of revocable containers, which get only the CPU time that nothing else wants.
//!
//! The root is a sibling of the agent's root. Below the agent's root, revocable containers would
//! use up that root's share of the CPU, and so delay the regular containers. The root exists in the
//! hierarchy of the CPU controller and in the v2 tree; in the other hierarchies, revocable
//! containers are below the agent's root.
//!
//! The root has `cpu.idle=1`, or the lowest weight before Linux 5.15. On cgroup v2, its containers
//! may together use a sixteenth of the host's process ids.

use std::path::Path;
use std::time::Duration;

use parking_lot::Mutex;

use super::tree::CgroupDir;
use super::{
    CPU_PERIOD_US, CgroupError, ContainerCgroup, Controller, CpuLimits, MIN_CPU_QUOTA_US, Version,
    files, limits,
};

/// The name of the root is the name of the agent's root with this suffix.
pub const REVOCABLE_SUFFIX: &str = "-revocable";

/// Maximum time for which one kill gives the revocable containers a normal priority. Most kills
/// take milliseconds, but freeing many gigabytes takes seconds of CPU time.
const BOOST_MAX: Duration = Duration::from_secs(10);

/// CPU request of a container that is being killed, in thousandths. It gives the highest weight.
const VICTIM_MILLIS: u64 = 256_000;

/// The root cgroup of revocable containers.
#[derive(Debug)]
pub struct RevocableRoot {
    pub(super) cgroup_dirs: Vec<CgroupDir>,
    state: Mutex<State>,
}

#[derive(Clone, Copy, Debug, Default)]
struct State {
    is_throttled: bool,
    /// Number of kills in progress.
    boosts: usize,
}

impl RevocableRoot {
    /// Resets the priority and the throttle, which a killed agent may have left changed.
    pub(super) fn new(cgroup_dirs: Vec<CgroupDir>) -> Result<Self, CgroupError> {
        let root = RevocableRoot { cgroup_dirs, state: Mutex::default() };
        root.write_idle(true)?;
        root.write_throttle(false)?;
        Ok(root)
    }

    /// Returns the directory in the v2 tree.
    pub fn unified(&self) -> Option<&Path> {
        Some(&self.cgroup_dirs.iter().find(|cgroup_dir| cgroup_dir.version == Version::V2)?.dir)
    }

    /// Starts or stops throttling all revocable containers.
    pub fn throttle(&self, on: bool) {
        self.change(|state| state.is_throttled = on);
        if on {
            mezzo_fault_points::hit!("agent.revocable.throttled");
        }
    }

    /// Runs `kill` with a normal priority for the revocable containers, and with `victim` ahead of
    /// the others and free of its CPU limit. A process needs CPU time to die, and a regular launch
    /// may be waiting for that.
    pub(crate) async fn boosted<T>(
        &self,
        victim: &ContainerCgroup,
        kill: impl Future<Output = T>,
    ) -> T {
        // After a failure, the kill only takes longer.
        let _ = victim.set_cpu(&CpuLimits::from_millis(VICTIM_MILLIS, None));

        let mut kill = std::pin::pin!(kill);
        self.change(|state| state.boosts += 1);
        let boost = Boost(self);
        mezzo_fault_points::hit!("agent.revocable.boosted");
        let result = tokio::time::timeout(BOOST_MAX, &mut kill).await;
        drop(boost);

        match result {
            Ok(result) => result,
            Err(_) => kill.await,
        }
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        let before = *state;
        change(&mut state);

        let is_idle = state.boosts == 0;
        let mut result = Ok(());
        if is_idle != (before.boosts == 0) {
            result = self.write_idle(is_idle);
        }
        if state.is_throttled || before.is_throttled {
            result = result.and(self.write_throttle(state.is_throttled && is_idle));
        }
        if let Err(error) = result {
            tracing::warn!(%error, "could not change the CPU priority of revocable containers");
        }
    }

    fn cpu(&self) -> Option<&CgroupDir> {
        self.cgroup_dirs.iter().find(|cgroup_dir| cgroup_dir.controllers.contains(&Controller::Cpu))
    }

    fn write_idle(&self, is_idle: bool) -> Result<(), CgroupError> {
        let Some(CgroupDir { dir, version, .. }) = self.cpu() else { return Ok(()) };
        let path = dir.join("cpu.idle");
        if path.exists() {
            return files::write(&path, if is_idle { "1" } else { "0" });
        }
        // Before Linux 5.15, the lowest weight comes closest.
        limits::set_cpu_share(
            dir,
            *version,
            &CpuLimits::from_millis(if is_idle { 0 } else { 1000 }, None),
        )
    }

    fn write_throttle(&self, on: bool) -> Result<(), CgroupError> {
        // Without the v2 tree there is no eBPF, and thus no measurement that could ask for a
        // throttle.
        let Some(dir) = self.unified() else { return Ok(()) };
        if self.cpu().is_some_and(|cpu| cpu.version == Version::V2) {
            let quota = if on { MIN_CPU_QUOTA_US.to_string() } else { "max".to_owned() };
            return files::write(&dir.join("cpu.max"), &format!("{quota} {CPU_PERIOD_US}"));
        }
        // Cgroup v1 rejects a quota below the quota of a child, so pause the containers instead.
        files::write(&dir.join("cgroup.freeze"), if on { "1" } else { "0" })
    }
}

struct Boost<'a>(&'a RevocableRoot);

impl Drop for Boost<'_> {
    fn drop(&mut self) {
        self.0.change(|state| state.boosts -= 1);
    }
}
