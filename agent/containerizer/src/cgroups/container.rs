//! One container's control groups.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use mezzo_agent_accounting::Device;
use mezzo_agent_sys::PidFd;
use nix::libc;
use tokio::io::Interest;

use super::tree::CgroupDir;
use super::{
    CgroupError, Controller, CpuLimits, CpuQuota, MemoryLimits, OomReport, OomWatch,
    REVOCABLE_SUFFIX, Usage, Version, devices, files, limits, oom, usage,
};

/// Maximum number of times that SIGKILL is sent to all processes of a cgroup. On cgroup v1,
/// processes can fork while they are killed one by one; v2 kills them atomically.
const KILL_ROUNDS: usize = 64;
/// Time to wait for the cgroup to empty before killing again.
const KILL_ROUND: Duration = Duration::from_millis(500);
/// Number of processes that are killed in one batch. To guard against pid reuse, a batch opens a
/// pidfd per process and then rereads the cgroup's process list. Larger batches need more file
/// descriptors; rereading the list for every single process would take minutes for thousands of
/// processes.
const KILL_BATCH: usize = 128;
/// Pauses between attempts to remove a cgroup directory, which may stay busy for a moment after its
/// last process left.
const REMOVE_PAUSES_MS: [u64; 9] = [0, 1, 1, 2, 4, 8, 16, 64, 256];

/// Handle to the cgroups of one container; cheap to clone. Dropping the handle does not remove the
/// cgroups.
#[derive(Clone, Debug)]
pub struct ContainerCgroup {
    id: String,
    cgroup_dirs: Arc<[CgroupDir]>,
    /// Cgroups of an ancestor that the processes of a subcontainer join in the other hierarchies.
    inherited: Vec<CgroupDir>,
}

impl ContainerCgroup {
    pub(super) fn new(id: &str, cgroup_dirs: Vec<CgroupDir>) -> Self {
        ContainerCgroup {
            id: id.to_owned(),
            cgroup_dirs: cgroup_dirs.into(),
            inherited: Vec::new(),
        }
    }

    /// Returns the cgroup of a subcontainer, which serves only to find and kill its processes. It
    /// has no controllers, so cgroup v2 allows it below a cgroup with processes. One hierarchy is
    /// enough. The v1 memory hierarchy is the last choice, because it would hide the child's
    /// out-of-memory kills from this cgroup.
    pub(super) fn child(&self, id: &str) -> Self {
        let mut inherited = self.cgroup_dirs.to_vec();
        inherited.sort_by_key(|dir| {
            (dir.version == Version::V2, !dir.controllers.contains(&Controller::Memory))
        });
        let own = inherited.pop().map(|parent| CgroupDir {
            dir: parent.dir.join(id),
            version: parent.version,
            controllers: Vec::new(),
        });
        ContainerCgroup { inherited, ..Self::new(id, Vec::from_iter(own)) }
    }

    pub(super) fn cgroup_dirs(&self) -> &[CgroupDir] {
        &self.cgroup_dirs
    }

    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns whether the cgroup is below the root of revocable containers.
    pub fn is_revocable(&self) -> bool {
        self.directories()
            .filter_map(|dir| dir.parent()?.to_str())
            .any(|root| root.ends_with(REVOCABLE_SUFFIX))
    }

    /// The container's directories, one per hierarchy.
    pub fn directories(&self) -> impl Iterator<Item = &Path> {
        self.cgroup_dirs.iter().map(|cgroup_dir| cgroup_dir.dir.as_path())
    }

    /// Returns the container's directories by v1 controller, and its directory in the v2 tree as
    /// `unified`.
    pub(crate) fn paths_by_controller(&self) -> BTreeMap<String, String> {
        let v1 = self.cgroup_dirs.iter().filter(|cgroup_dir| cgroup_dir.version == Version::V1);
        let v1 = v1.flat_map(|CgroupDir { dir, controllers, .. }| {
            controllers.iter().map(|controller| (controller.name(), dir.as_path()))
        });
        let all = v1.chain(self.unified().map(|dir| ("unified", dir)));
        all.map(|(name, dir)| (name.to_owned(), dir.display().to_string())).collect()
    }

    pub(super) fn cgroup_dir(&self, controller: Controller) -> Result<&CgroupDir, CgroupError> {
        self.cgroup_dirs
            .iter()
            .find(|cgroup_dir| cgroup_dir.controllers.contains(&controller))
            .ok_or(CgroupError::MissingController { controller })
    }

    /// Returns the container's directory in the v2 tree.
    pub fn unified(&self) -> Option<&Path> {
        self.unified_dir().map(|cgroup_dir| cgroup_dir.dir.as_path())
    }

    fn unified_dir(&self) -> Option<&CgroupDir> {
        self.cgroup_dirs.iter().find(|cgroup_dir| cgroup_dir.version == Version::V2)
    }

    pub fn set_cpu(&self, limits: &CpuLimits) -> Result<(), CgroupError> {
        let cgroup_dir = self.cgroup_dir(Controller::Cpu)?;
        limits::set_cpu(&cgroup_dir.dir, cgroup_dir.version, limits)
    }

    /// Sets only the CPU weight, not the quota.
    pub fn set_cpu_share(&self, limits: &CpuLimits) -> Result<(), CgroupError> {
        let cgroup_dir = self.cgroup_dir(Controller::Cpu)?;
        limits::set_cpu_share(&cgroup_dir.dir, cgroup_dir.version, limits)
    }

    /// Opens the CPU quota file of a new cgroup, and returns it with the value to write when the
    /// command starts. If the quota were set earlier, it would throttle the setup of the container.
    pub fn open_cpu_quota(&self, quota: CpuQuota) -> Result<(OwnedFd, String), CgroupError> {
        let cgroup_dir = self.cgroup_dir(Controller::Cpu)?;
        let (path, value) = limits::cpu_quota(&cgroup_dir.dir, cgroup_dir.version, quota);
        match fs::OpenOptions::new().write(true).open(&path) {
            Ok(file) => Ok((file.into(), value)),
            Err(source) => Err(CgroupError::Write { path, value, source: source.into() }),
        }
    }

    pub fn set_memory(&self, limits: &MemoryLimits) -> Result<(), CgroupError> {
        let cgroup_dir = self.cgroup_dir(Controller::Memory)?;
        limits::set_memory(&cgroup_dir.dir, cgroup_dir.version, limits)
    }

    /// Sets `limits` if they lower the hard limit.
    ///
    /// # Errors
    /// Returns [`CgroupError::MemoryInUse`] if the kernel cannot reclaim enough. No process is
    /// killed then.
    pub fn shrink_memory(&self, limits: &MemoryLimits) -> Result<(), CgroupError> {
        let CgroupDir { dir, version, .. } = self.cgroup_dir(Controller::Memory)?;
        let current = self.memory_limit()?.unwrap_or(u64::MAX);
        let lowered = limits.hard_bytes.filter(|wanted| *wanted < current);
        let check_use = |wanted: u64| match self.memory_in_use()? {
            used if used > wanted => Err(CgroupError::MemoryInUse {
                used_mb: used.div_ceil(1 << 20),
                limit_mb: wanted >> 20,
            }),
            _ => Ok(()),
        };

        if *version == Version::V1 {
            let Some(wanted) = lowered else { return Ok(()) };
            // The kernel reclaims what it can, and refuses a limit below the remaining use.
            return self.set_memory(limits).or_else(|error| check_use(wanted).and(Err(error)));
        }

        // On v2, such a limit would invoke the OOM killer. `memory.high` only reclaims and
        // throttles.
        let high = dir.join("memory.high");
        let shrink = |wanted: u64| {
            files::write(&high, &wanted.to_string())?;
            check_use(wanted)?;
            self.set_memory(limits)
        };
        let result = match lowered {
            Some(wanted) => shrink(wanted),
            None => Ok(()),
        };

        // Reset the file in any case, because the agent may have died during an earlier attempt.
        result.and(files::write(&high, "max"))
    }

    /// Returns the current hard limit in bytes; `None` if unlimited.
    pub fn memory_limit(&self) -> Result<Option<u64>, CgroupError> {
        let cgroup_dir = self.cgroup_dir(Controller::Memory)?;
        let file = match cgroup_dir.version {
            Version::V1 => "memory.limit_in_bytes",
            Version::V2 => "memory.max",
        };
        let bytes = files::read_number(&cgroup_dir.dir.join(file))?;
        Ok((bytes < 1 << 62).then_some(bytes))
    }

    /// Number of bytes that count towards the hard limit now.
    pub fn memory_in_use(&self) -> Result<u64, CgroupError> {
        let cgroup_dir = self.cgroup_dir(Controller::Memory)?;
        let file = match cgroup_dir.version {
            Version::V1 => "memory.usage_in_bytes",
            Version::V2 => "memory.current",
        };
        files::read_number(&cgroup_dir.dir.join(file))
    }

    /// Returns the bytes of memory that the container uses, without its page cache.
    pub fn unreclaimable_memory(&self) -> Result<u64, CgroupError> {
        let cgroup_dir = self.cgroup_dir(Controller::Memory)?;
        usage::unreclaimable_memory(&cgroup_dir.dir, cgroup_dir.version)
    }

    /// Returns the bytes of shared memory that the container has allocated. Such memory can outlive
    /// the container.
    pub fn shared_memory(&self) -> Result<u64, CgroupError> {
        let cgroup_dir = self.cgroup_dir(Controller::Memory)?;
        usage::shared_memory(&cgroup_dir.dir, cgroup_dir.version)
    }

    /// Returns the bytes of shared memory that all containers of the agent have allocated,
    /// including removed containers.
    pub fn total_shared_memory(&self) -> Result<u64, CgroupError> {
        let CgroupDir { dir, version, .. } = self.cgroup_dir(Controller::Memory)?;
        let parent = dir.parent().unwrap_or(dir).to_string_lossy();
        let root = parent.strip_suffix(REVOCABLE_SUFFIX).unwrap_or(&parent);
        // The second root exists only if the agent lends.
        let revocable =
            usage::shared_memory(format!("{root}{REVOCABLE_SUFFIX}").as_ref(), *version);
        Ok(usage::shared_memory(root.as_ref(), *version)? + revocable.unwrap_or(0))
    }

    /// Sets `oom_score_adj` (at most 1000) for all processes. Higher scores are killed first when
    /// the machine runs out of memory.
    pub fn set_oom_score(&self, score: u32) -> Result<(), CgroupError> {
        oom::set_score(|| self.pids(), score)
    }

    /// Sets the maximum number of processes and threads; `None` lifts the limit.
    pub fn set_pids(&self, limit: Option<u64>) -> Result<(), CgroupError> {
        let cgroup_dir = self.cgroup_dir(Controller::Pids)?;
        limits::set_pids(&cgroup_dir.dir, cgroup_dir.version, limit)
    }

    /// Denies all devices except the safe defaults and `allowed`. Call it before any process
    /// enters, and only if [`Cgroups::guard_devices`] returned true.
    ///
    /// [`Cgroups::guard_devices`]: super::Cgroups::guard_devices
    pub fn set_devices(&self, allowed: &[Device]) -> Result<(), CgroupError> {
        devices::set(&self.cgroup_dir(Controller::Devices)?.dir, allowed)
    }

    /// Opens one file of each hierarchy for writing. A process with a single thread joins the
    /// cgroup by writing "0" to every file.
    pub fn procs_files(&self) -> Result<Vec<OwnedFd>, CgroupError> {
        self.cgroup_dirs
            .iter()
            .chain(&self.inherited)
            .map(|cgroup_dir| {
                let path = cgroup_dir.dir.join(match cgroup_dir.version {
                    // Since Linux 6.0, a thread that moves only itself waits for no RCU grace
                    // period.
                    Version::V1 => "tasks",
                    Version::V2 => "cgroup.procs",
                });
                fs::OpenOptions::new()
                    .write(true)
                    .open(&path)
                    .map(OwnedFd::from)
                    .map_err(|source| CgroupError::OpenProcs { path, source })
            })
            .collect()
    }

    /// Reads the usage from all controllers.
    pub fn usage(&self) -> Result<Usage, CgroupError> {
        let mut cgroup_usage = Usage::default();
        for cgroup_dir in &*self.cgroup_dirs {
            for controller in &cgroup_dir.controllers {
                match controller {
                    Controller::Cpu => {
                        usage::read_cpu(&cgroup_dir.dir, cgroup_dir.version, &mut cgroup_usage)?;
                    }
                    Controller::Cpuacct => usage::read_cpuacct(&cgroup_dir.dir, &mut cgroup_usage)?,
                    Controller::Memory => {
                        usage::read_memory(&cgroup_dir.dir, cgroup_dir.version, &mut cgroup_usage)?;
                    }
                    Controller::Pids => usage::read_pids(&cgroup_dir.dir, &mut cgroup_usage)?,
                    Controller::Devices | Controller::Blkio | Controller::Io => {}
                }
            }
        }
        Ok(cgroup_usage)
    }

    /// Fills in the CPU usage.
    pub fn read_cpu(&self, cgroup_usage: &mut Usage) -> Result<(), CgroupError> {
        let cgroup_dir = self.cgroup_dir(Controller::Cpu)?;
        usage::read_cpu(&cgroup_dir.dir, cgroup_dir.version, cgroup_usage)?;
        match cgroup_dir.version {
            Version::V1 => {
                usage::read_cpuacct(&self.cgroup_dir(Controller::Cpuacct)?.dir, cgroup_usage)
            }
            Version::V2 => Ok(()),
        }
    }

    /// Returns the CPU time of all processes so far, from a single file. Returns `None` if it is
    /// not counted.
    pub fn cpu_time_ns(&self) -> Option<u64> {
        if let Ok(cpuacct) = self.cgroup_dir(Controller::Cpuacct) {
            return files::read_number(&cpuacct.dir.join("cpuacct.usage")).ok();
        }
        let stat = files::read_io(&self.unified()?.join("cpu.stat")).ok()?;
        Some(files::keyed_value(&stat, "usage_usec").saturating_mul(1000))
    }

    /// Fills in the memory usage.
    pub fn read_memory(&self, cgroup_usage: &mut Usage) -> Result<(), CgroupError> {
        let cgroup_dir = self.cgroup_dir(Controller::Memory)?;
        usage::read_memory(&cgroup_dir.dir, cgroup_dir.version, cgroup_usage)
    }

    /// Fills in the number of processes and threads.
    pub fn read_pids(&self, cgroup_usage: &mut Usage) -> Result<(), CgroupError> {
        usage::read_pids(&self.cgroup_dir(Controller::Pids)?.dir, cgroup_usage)
    }

    /// Starts watching for out-of-memory kills. Needs a tokio runtime.
    pub fn watch_oom(&self) -> Result<OomWatch, CgroupError> {
        let cgroup_dir = self.cgroup_dir(Controller::Memory)?;
        OomWatch::open(&cgroup_dir.dir, cgroup_dir.version)
    }

    /// Returns the number of out-of-memory kills in this container so far.
    pub fn oom_kills(&self) -> Result<u64, CgroupError> {
        let cgroup_dir = self.cgroup_dir(Controller::Memory)?;
        oom::kills(&cgroup_dir.dir, cgroup_dir.version)
    }

    pub fn oom_report(&self) -> Result<OomReport, CgroupError> {
        let cgroup_dir = self.cgroup_dir(Controller::Memory)?;
        OomReport::read(&cgroup_dir.dir, cgroup_dir.version, &self.id)
    }

    /// Returns whether the cgroup has any process. Zombies do not count.
    pub fn populated(&self) -> Result<bool, CgroupError> {
        match self.unified_dir() {
            Some(cgroup_dir) => match files::read_io(&cgroup_dir.dir.join("cgroup.events")) {
                Ok(events) => Ok(files::keyed_value(&events, "populated") != 0),
                Err(e) if is_removed(&e) => Ok(false),
                Err(source) => Err(CgroupError::Read { path: cgroup_dir.dir.clone(), source }),
            },
            None => Ok(!self.pids()?.is_empty()),
        }
    }

    /// Lists the processes in all hierarchies, including child cgroups.
    pub fn pids(&self) -> Result<Vec<i32>, CgroupError> {
        let mut pids = Vec::new();
        for cgroup_dir in &*self.cgroup_dirs {
            collect_pids(&cgroup_dir.dir, &mut pids)
                .map_err(|source| CgroupError::Read { path: cgroup_dir.dir.clone(), source })?;
        }
        pids.sort_unstable();
        pids.dedup();
        Ok(pids)
    }

    /// Sends SIGKILL to every process in the cgroup: atomically if `cgroup.kill` exists (Linux
    /// 5.14), otherwise one by one. Do not start new processes in this cgroup afterwards.
    pub fn kill(&self) -> Result<(), CgroupError> {
        if let Some(cgroup_dir) = self.unified_dir() {
            let path = cgroup_dir.dir.join("cgroup.kill");
            match files::write_io(&path, "1") {
                Ok(()) => return self.kill_strays(),
                Err(e) if is_removed(&e) => {}
                Err(source) => return Err(CgroupError::Kill { path, source }),
            }
        }
        self.kill_listed(&self.pids()?)
    }

    /// Kills the processes in the v1 cgroups one by one. On hybrid machines, `cgroup.kill` of v2
    /// misses a process that has left the v2 cgroup or has not finished joining all hierarchies.
    fn kill_strays(&self) -> Result<(), CgroupError> {
        let mut pids = self.v1_pids()?;
        pids.sort_unstable();
        pids.dedup();
        self.kill_listed(&pids)
    }

    fn kill_listed(&self, pids: &[i32]) -> Result<(), CgroupError> {
        for batch in pids.chunks(KILL_BATCH) {
            for pidfd in open_members(batch, || self.pids())? {
                match pidfd.signal(libc::SIGKILL) {
                    Err(source) if source.raw_os_error() != Some(libc::ESRCH) => {
                        let path = self.cgroup_dirs[0].dir.clone();
                        return Err(CgroupError::Kill { path, source });
                    }
                    _ => {}
                }
            }
        }
        Ok(())
    }

    /// Waits until the cgroup is empty; returns false if `timeout` expires first. Uses
    /// `cgroup.events` if the v2 tree is mounted, and pidfds otherwise.
    pub async fn wait_empty(&self, timeout: Duration) -> Result<bool, CgroupError> {
        match tokio::time::timeout(timeout, self.until_empty()).await {
            Ok(result) => result.map(|()| true),
            Err(_) => Ok(false),
        }
    }

    async fn until_empty(&self) -> Result<(), CgroupError> {
        if let Some(cgroup_dir) = self.unified_dir() {
            let path = cgroup_dir.dir.join("cgroup.events");
            let watch_error = |source: io::Error| CgroupError::Watch { path: path.clone(), source };
            match File::open(&path) {
                Ok(file) => {
                    let mut events = files::watch(file, Interest::PRIORITY).map_err(watch_error)?;
                    loop {
                        match files::reread(events.get_mut()) {
                            Ok(text) if files::keyed_value(&text, "populated") == 0 => break,
                            Ok(_) => {}
                            Err(e) if is_removed(&e) => break,
                            Err(e) => return Err(watch_error(e)),
                        }
                        events.ready(Interest::PRIORITY).await.map_err(watch_error)?.clear_ready();
                    }
                }
                Err(e) if is_removed(&e) => {}
                Err(e) => return Err(watch_error(e)),
            }
        }

        // Wait for the remaining processes one at a time, by pidfd. `cgroup.events` exists only on
        // cgroup v2, so it misses processes that are only in v1 cgroups.
        loop {
            let pids = match self.unified_dir() {
                Some(_) => self.v1_pids()?,
                None => self.pids()?,
            };
            let Some(pidfd) = pids.iter().find_map(|pid| PidFd::open(*pid).ok()) else {
                return Ok(());
            };

            let path = || self.cgroup_dirs[0].dir.clone();
            let process = files::watch(pidfd, Interest::READABLE)
                .map_err(|source| CgroupError::Watch { path: path(), source })?;
            let _ = process
                .readable()
                .await
                .map_err(|source| CgroupError::Watch { path: path(), source })?;
        }
    }

    fn v1_pids(&self) -> Result<Vec<i32>, CgroupError> {
        let mut pids = Vec::new();
        for cgroup_dir in
            self.cgroup_dirs.iter().filter(|cgroup_dir| cgroup_dir.version == Version::V1)
        {
            collect_pids(&cgroup_dir.dir, &mut pids)
                .map_err(|source| CgroupError::Read { path: cgroup_dir.dir.clone(), source })?;
        }
        Ok(pids)
    }

    /// Removes the cgroup and its children from every hierarchy. The cgroup must have no processes.
    pub async fn remove(&self) -> Result<(), CgroupError> {
        for cgroup_dir in &*self.cgroup_dirs {
            let mut last_error = None;
            for pause in REMOVE_PAUSES_MS {
                if pause > 0 {
                    // The previous attempt failed with EBUSY. Wait until the cgroup has no
                    // processes. Then pause, because the directory can stay busy a little longer,
                    // and cgroup v1 has no notification for that.
                    self.wait_empty(KILL_ROUND).await?;
                    tokio::time::sleep(Duration::from_millis(pause)).await;
                }

                match remove_tree(&cgroup_dir.dir) {
                    Ok(()) => {
                        last_error = None;
                        break;
                    }
                    Err(e) => last_error = Some(e),
                }
                if !matches!(&last_error, Some(e) if e.kind() == io::ErrorKind::ResourceBusy) {
                    break;
                }
            }

            if let Some(source) = last_error {
                return Err(CgroupError::Remove { path: cgroup_dir.dir.clone(), source });
            }
        }
        Ok(())
    }

    /// Kills all processes, waits until the cgroup is empty, and removes it. Gives up after about
    /// half a minute, which happens only if a process is stuck in the kernel. Safe to retry.
    pub async fn destroy(&self) -> Result<(), CgroupError> {
        self.kill_and_wait().await?;
        self.remove().await
    }

    /// Kills all processes and waits until the cgroup is empty. Unlike [`destroy`](Self::destroy),
    /// does not remove the cgroup.
    pub async fn kill_and_wait(&self) -> Result<(), CgroupError> {
        let start = Instant::now();
        for _ in 0..KILL_ROUNDS {
            if !self.populated()? && self.v1_pids()?.is_empty() {
                return Ok(());
            }
            self.kill()?;
            if self.wait_empty(KILL_ROUND).await? {
                return Ok(());
            }
        }

        Err(CgroupError::StillPopulated {
            path: self.cgroup_dirs[0].dir.clone(),
            pids: self.pids()?,
            waited_ms: u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX),
        })
    }
}

/// Opens a pidfd for each process in `pids` that is still in the cgroup. `members` must return the
/// cgroup's current pids, sorted. It is called after the pidfds are open, to filter out pids that
/// an unrelated process has reused in the meantime.
pub(super) fn open_members(
    pids: &[i32],
    members: impl FnOnce() -> Result<Vec<i32>, CgroupError>,
) -> Result<Vec<PidFd>, CgroupError> {
    // Keep one file descriptor in reserve while the pidfds are opened. The pidfds may use up all
    // other descriptors, and `members` needs a descriptor to read the cgroup's process list.
    let reserved = File::open("/dev/null");
    let pidfds =
        Vec::from_iter(pids.iter().filter_map(|pid| Some((*pid, PidFd::open(*pid).ok()?))));
    drop(reserved);
    let members = members()?;
    let is_member = |(pid, pidfd): (i32, PidFd)| members.binary_search(&pid).ok().map(|_| pidfd);
    Ok(pidfds.into_iter().filter_map(is_member).collect())
}

/// Returns whether the error means that the cgroup was removed, before the call (ENOENT) or during
/// it (ENODEV).
pub(super) fn is_removed(e: &io::Error) -> bool {
    e.kind() == io::ErrorKind::NotFound || e.raw_os_error() == Some(libc::ENODEV)
}

fn collect_pids(dir: &Path, pids: &mut Vec<i32>) -> io::Result<()> {
    match files::read_io(&dir.join("cgroup.procs")) {
        Ok(text) => pids.extend(files::pids(&text)),
        Err(e) if is_removed(&e) => return Ok(()),
        Err(e) => return Err(e),
    }
    for child in children(dir)? {
        collect_pids(&child, pids)?;
    }
    Ok(())
}

fn remove_tree(dir: &Path) -> io::Result<()> {
    match fs::remove_dir(dir) {
        Ok(()) => Ok(()),
        Err(e) if is_removed(&e) => Ok(()),
        Err(e) if e.kind() == io::ErrorKind::ResourceBusy => {
            let subdirs = children(dir)?;
            if subdirs.is_empty() {
                return Err(e);
            }
            for child in subdirs {
                remove_tree(&child)?;
            }
            fs::remove_dir(dir)
        }
        Err(e) => Err(e),
    }
}

fn children(dir: &Path) -> io::Result<Vec<PathBuf>> {
    // A directory has two links plus one per subdirectory. Few containers have child cgroups, and
    // this check is much cheaper than listing the dozens of control files.
    if fs::metadata(dir).is_ok_and(|metadata| metadata.nlink() == 2) {
        return Ok(Vec::new());
    }

    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(e) if is_removed(&e) => return Ok(Vec::new()),
        Err(e) => return Err(e),
    };

    let mut subdirs = Vec::new();
    for entry in entries {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            subdirs.push(entry.path());
        }
    }
    Ok(subdirs)
}
