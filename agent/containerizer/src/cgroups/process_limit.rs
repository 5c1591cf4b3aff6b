//! Detects that the shared limit, the process limit of all containers together, has been reached.
//!
//! The kernel counts the forks that a limit refuses, so a limit that was reached only briefly
//! leaves a trace. The cgroup that counts a refused fork depends on the kernel:
//!
//! | kernel | counter |
//! |---|---|
//! | cgroup v2 since Linux 6.11 | `pids.events` and `pids.events.local` of the cgroup whose limit was reached |
//! | cgroup v1, older cgroup v2 | `pids.events` of the cgroup of the forking process, whichever limit was reached |
//!
//! With cgroup v1 and older cgroup v2, a container's counter thus does not say whether the
//! container's own limit or the shared limit refused the fork. If the counter has risen and both
//! limits have room again, the agent reads `pids.peak`. If the container has never reached its own
//! limit, the agent blames the shared limit.
//!
//! The agent reads the counters only before the first probe of a health check and after each failed
//! probe. It ignores a failed probe if the shared limit has refused a fork since the previous
//! reading, even long ago. Such an old refusal delays the kill of an unhealthy task by one probe.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use super::tree::LAUNCHER;
use super::{CgroupError, ContainerCgroup, Controller, files};

/// Number of free process ids at which a cgroup still counts as full. This margin is needed because
/// the processes of a check command (`mezzo-check`, a shell and a short pipeline) have freed their
/// ids when the agent reads the cgroup.
const FULL_MARGIN: u64 = 4;

/// Counts of refused forks, as of the previous reading for one container.
#[derive(Debug, Default)]
pub(crate) struct RefusedForks {
    container: AtomicU64,
    shared: AtomicU64,
}

impl RefusedForks {
    /// Returns whether the shared limit, and not the container's own limit, prevents forks now or
    /// has refused a fork since the previous call.
    pub(crate) fn has_hit_shared_limit(
        &self,
        cgroup: &ContainerCgroup,
    ) -> Result<bool, CgroupError> {
        self.read(&cgroup.cgroup_dir(Controller::Pids)?.dir)
    }

    fn read(&self, dir: &Path) -> Result<bool, CgroupError> {
        let root = dir.parent().unwrap_or(dir);
        let own_refusals = refusals(&dir.join("pids.events"))?;
        // The launcher has no limit of its own, so only the shared limit refuses its forks.
        let shared_refusals = refusals(&root.join("pids.events.local"))?
            .saturating_add(refusals(&root.join(LAUNCHER).join("pids.events"))?);
        let has_own_risen = self.container.swap(own_refusals, Ordering::Relaxed) < own_refusals;
        let has_shared_risen =
            self.shared.swap(shared_refusals, Ordering::Relaxed) < shared_refusals;

        if is_full(dir)? {
            return Ok(false);
        }
        if is_full(root)? {
            return Ok(true);
        }
        if has_own_risen {
            // `pids.peak` came with Linux 6.1. Without that file, ignore the container's counter.
            // Otherwise a task that keeps hitting its own limit would never fail its health check.
            let peak = zero_if_missing(files::read_number(&dir.join("pids.peak")))?;
            if peak > 0 {
                return Ok(peak < files::read_number(&dir.join("pids.max"))?);
            }
        }
        Ok(has_shared_risen)
    }
}

fn is_full(dir: &Path) -> Result<bool, CgroupError> {
    let current = files::read_number(&dir.join("pids.current"))?;
    Ok(current.saturating_add(FULL_MARGIN) >= files::read_number(&dir.join("pids.max"))?)
}

fn refusals(path: &Path) -> Result<u64, CgroupError> {
    zero_if_missing(files::read(path).map(|events| files::keyed_value(&events, "max")))
}

/// Maps a missing file to 0.
fn zero_if_missing(number: Result<u64, CgroupError>) -> Result<u64, CgroupError> {
    match number {
        Err(CgroupError::Read { source, .. }) if source.kind() == io::ErrorKind::NotFound => Ok(0),
        number => number,
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Creates cgroups that are far below their process limits, and overwrites the files in
    /// `changes`. Then checks twice whether the process ids have run out, and returns both results.
    fn readings(changes: &[(&str, &str)]) -> [bool; 2] {
        let root = tempfile::tempdir().unwrap();
        for name in ["c", LAUNCHER] {
            fs::create_dir(root.path().join(name)).unwrap();
        }
        let idle = [
            ("pids.max", "1000"),
            ("pids.current", "20"),
            ("c/pids.max", "100"),
            ("c/pids.current", "10"),
            ("c/pids.peak", "10"),
        ];
        for (name, text) in idle.iter().chain(changes) {
            fs::write(root.path().join(name), text).unwrap();
        }

        let forks = RefusedForks::default();
        [(); 2].map(|()| forks.read(&root.path().join("c")).unwrap())
    }

    #[test]
    fn reports_brief_exhaustion_once() {
        assert_eq!(readings(&[]), [false, false]);
        for counter in ["pids.events.local", "launcher/pids.events", "c/pids.events"] {
            assert_eq!(readings(&[(counter, "max 1")]), [true, false], "{counter}");
        }
    }

    #[test]
    fn ignores_refusals_by_limits_of_containers() {
        let own_limit_hit = [("c/pids.events", "max 1"), ("c/pids.peak", "100")];
        assert_eq!(readings(&own_limit_hit), [false, false]);
        // A peak of 0 stands for a kernel without `pids.peak`.
        assert_eq!(readings(&[("c/pids.events", "max 1"), ("c/pids.peak", "0")]), [false, false]);
        // The root's `pids.events` is ignored, because it also counts forks refused by other
        // containers' own limits.
        assert_eq!(readings(&[("pids.events", "max 1")]), [false, false]);
    }
}
