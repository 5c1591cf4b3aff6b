//! The disk usage and the limit of one container.
//!
//! An executor and its tasks share one limit: the highest sum of their `disk` so far. Hard links
//! count once, but each reflink copy counts in full. Images and the fetcher's cache do not count,
//! because containers share them. Without quotas, `fallocate` can take all free space at once.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use mezzo_agent_disk::{Footprint, Reserve, Shortage, Usage, deleted_files};
use mezzo_types::{ContainerId, Resources};
use parking_lot::Mutex;

use super::breach::BreachSignal;
use super::deleted::{MountRoots, remote_devices};
use super::logs::Logs;
use super::marker::Marker;
use super::monitor::{Measurable, Turn};
use super::overfill::CommandHash;
use super::pace::Pace;
use super::tree::Tree;
use super::volume::Volume;
use crate::cgroups::ContainerCgroup;
use crate::isolators::memory_bytes;

#[derive(Debug)]
pub(super) struct Account {
    pub(super) id: ContainerId,
    pub(super) breach: BreachSignal,
    pub(super) state: Mutex<State>,
    turn: Turn,
}

#[derive(Clone, Debug, Default)]
pub(super) struct State {
    pub(super) is_enforced: bool,
    /// True for a container that a release without disk isolation has started.
    pub(super) is_exempt: bool,
    pub(super) allocated_bytes: u64,
    /// Usage that ends the grace period, once the container has exceeded its limit.
    pub(super) ceiling: Option<Usage>,
    /// Hash of the task's command. `None` for an executor, a pod, and a recovered container.
    pub(super) command: Option<CommandHash>,
    pub(super) sandbox: Option<(Tree, Marker)>,
    /// The writable layers of the container's images.
    pub(super) layers: Option<Tree>,
    pub(super) volumes: Vec<Arc<Volume>>,
    /// The container's cgroup. `None` for a pod, and while the agent prepares the sandbox, for
    /// example by fetching files.
    pub(super) cgroup: Option<ContainerCgroup>,
    /// True for a container that an earlier run of the agent has started.
    pub(super) is_recovered: bool,
    /// True from a restart of the agent until the first measurement.
    pub(super) needs_repair: bool,
    pub(super) latest: Option<Measurement>,
    /// The latest measurement after which `reserve` was free.
    pub(super) before_shortage: Option<Measurement>,
    pub(super) reserve: Reserve,
    /// For a subcontainer, the account whose limit it shares.
    pub(super) owner: Option<Arc<Account>>,
    /// Usage of the subcontainers whose sandboxes still exist.
    pub(super) subcontainers: BTreeMap<ContainerId, Usage>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Measurement {
    sandbox: Usage,
    layers: Usage,
    uncounted_log_bytes: u64,
    /// The container's CPU time before the measurement, if it is known.
    cpu_ns: Option<u64>,
}

impl Measurement {
    pub(super) fn total(&self) -> Usage {
        self.sandbox + self.layers
    }
}

/// Returns the `disk` for the sandbox and the writable layers: neither volumes nor PATH and MOUNT
/// disks.
pub(super) fn allocated_bytes(resources: &Resources) -> u64 {
    let own = resources.filter(|resource| {
        resource
            .disk
            .as_ref()
            .is_none_or(|disk| disk.persistence.is_none() && disk.source.is_none())
    });
    memory_bytes(own.disk_mb())
}

impl State {
    pub(super) fn limit(&self) -> Option<Usage> {
        let (_, marker) = self.sandbox.as_ref()?;
        if !self.is_enforced || self.is_exempt || self.allocated_bytes == 0 {
            return None;
        }
        Usage::limit(marker.limit_bytes)
    }

    pub(super) fn trees(&self) -> impl Iterator<Item = &Tree> {
        self.sandbox.iter().map(|(tree, _)| tree).chain(&self.layers)
    }

    /// Returns the latest usage, including that of the subcontainers.
    fn used(&self) -> Usage {
        self.latest.iter().map(Measurement::total).chain(self.subcontainers.values().copied()).sum()
    }

    fn cpu_time_ns(&self) -> Option<u64> {
        self.cgroup.as_ref()?.cpu_time_ns()
    }

    /// Gives each project the whole limit. If there are two projects, measurements limit their sum.
    pub(super) fn apply_limit(&self) {
        for tree in self.trees() {
            tree.set_limit(self.limit());
        }
    }

    /// Measures the files that have a name.
    fn measure_trees(
        &self,
        sandbox: &Tree,
        logs: &Logs,
        visit: &mut impl FnMut(),
    ) -> io::Result<Measurement> {
        // A walk ends at the limit on files, because a task can create files faster than they are
        // counted.
        let limit = self.limit().map(|limit| self.ceiling.unwrap_or(sandbox.tolerated(limit)));
        let mut proceed = |usage: Usage| {
            visit();
            limit.is_none_or(|limit| usage.inodes <= limit.inodes)
        };

        let (logs, names) = logs.measure(&sandbox.path, sandbox.project.is_some());
        let files = sandbox.usage(|name| names.iter().any(|log| log == name), &mut proceed)?;
        let layers = self.layers.as_ref().filter(|layers| !layers.shares_project_with(sandbox));
        Ok(Measurement {
            sandbox: files + Usage { bytes: logs.counted, inodes: 0 },
            layers: layers
                .map(|layers| layers.usage(|_| false, proceed))
                .transpose()?
                .unwrap_or_default(),
            uncounted_log_bytes: logs.uncounted,
            cpu_ns: None,
        })
    }

    /// Measures the deleted files that the processes `pids` keep and that no project counts.
    fn measure_deleted(
        &self,
        sandbox: &Tree,
        logs: &Logs,
        pids: &[i32],
        visit: &mut impl FnMut(),
    ) -> Deleted {
        let mut deleted =
            Deleted { volumes: vec![Usage::default(); self.volumes.len()], ..Deleted::default() };
        let roots = LazyCell::new(|| MountRoots::of(pids));
        let log_names = LazyCell::new(|| logs.names());
        let proceed = || {
            visit();
            true
        };
        let remote = LazyCell::new(remote_devices);

        for file in deleted_files(pids, |device| remote.contains(&device), proceed) {
            let volume = self.volumes.iter().position(|volume| roots.was_in(&file, &volume.path));
            let is_hidden =
                volume.is_none() && file.device == sandbox.device && roots.is_hidden(&file);

            if let Some(layers) = &self.layers
                && file.is_on_overlay
            {
                if layers.project.is_none() {
                    deleted.layers += file.usage;
                }
            } else if is_hidden || roots.was_in(&file, &sandbox.path) {
                if sandbox.project.is_none()
                    || log_names.iter().any(|name| file.path.ends_with(name))
                {
                    deleted.sandbox += file.usage;
                }
            } else if let Some(index) = volume {
                deleted.volumes[index] += file.usage;
            }
        }
        deleted
    }
}

#[derive(Debug, Default)]
struct Deleted {
    sandbox: Usage,
    layers: Usage,
    /// In the order of [`State::volumes`].
    volumes: Vec<Usage>,
}

impl Account {
    pub(super) fn new(id: ContainerId, state: State) -> Arc<Account> {
        Arc::new(Account {
            id,
            breach: BreachSignal::default(),
            state: Mutex::new(state),
            turn: Turn::default(),
        })
    }

    /// Returns the latest size of the sandbox, the writable layers and the logs on `device`.
    pub(super) fn bytes_on(&self, device: u64) -> u64 {
        let state = self.state.lock();
        let Measurement { sandbox, layers, uncounted_log_bytes, .. } =
            state.latest.unwrap_or_default();

        let parts = state.trees().zip([sandbox.bytes + uncounted_log_bytes, layers.bytes]);
        parts.filter(|(tree, _)| tree.device == device).map(|(_, bytes)| bytes).sum()
    }

    pub(super) fn snapshot(&self) -> State {
        self.state.lock().clone()
    }

    pub(super) fn add_volume(&self, volume: Arc<Volume>) {
        let volumes = &mut self.state.lock().volumes;
        if !volumes.iter().any(|known| Arc::ptr_eq(known, &volume)) {
            volumes.push(volume);
        }
    }

    /// Returns whether the container is being prepared, or has run since its last measurement
    /// began. Blocks to read one cgroup file.
    pub(super) fn may_have_changed(&self) -> bool {
        let state = self.state.lock();
        let measured_at = state.latest.and_then(|latest| latest.cpu_ns);
        measured_at.is_none() || state.cpu_time_ns() != measured_at
    }

    /// Applies the changed resources of an executor.
    pub(super) fn reallocate(&self, resources: &Resources) -> io::Result<()> {
        let bytes = allocated_bytes(resources);
        let mut state = self.state.lock();
        if state.owner.is_some() {
            return Ok(());
        }
        let previous_bytes = std::mem::replace(&mut state.allocated_bytes, bytes);
        if previous_bytes == bytes || state.is_exempt {
            return Ok(());
        }

        let Some((sandbox, marker)) = &mut state.sandbox else { return Ok(()) };
        marker.limit_bytes = marker.limit_bytes.max(bytes);
        let path = sandbox.path.clone();
        let marker = *marker;
        drop(state);

        self.snapshot().apply_limit();
        marker.write(&path)
    }

    /// Measures a container that has no processes left, and signals a breach. Blocks.
    pub(super) fn measure_after_exit(&self, pace: &Pace) -> io::Result<()> {
        let state = self.snapshot();
        let Some((sandbox, marker)) = &state.sandbox else { return Ok(()) };
        self.record(sandbox, state.measure_trees(sandbox, &marker.logs, &mut pace.throttle())?);
        Ok(())
    }

    /// Counts the sandbox of the destroyed subcontainer `id` towards this account, and signals a
    /// breach. Blocks.
    pub(super) fn charge(&self, id: &ContainerId, sandbox: &Tree, pace: &Pace) -> io::Result<()> {
        let state = State { layers: None, ..self.snapshot() };
        let (Some(limit), Some((own, _)), Some(marker)) =
            (state.limit(), &state.sandbox, Marker::read(&sandbox.path))
        else {
            return Ok(());
        };

        let measurement = state.measure_trees(sandbox, &marker.logs, &mut pace.throttle())?;
        let mut current = self.state.lock();
        current.subcontainers.insert(id.clone(), measurement.total());
        if current.used().exceeds(own.tolerated(limit)) {
            self.breach.exceeded(
                "the task",
                current.used(),
                limit,
                &mut current.ceiling,
                "remove the nested containers that have ended",
            );
        }
        Ok(())
    }

    fn record(&self, sandbox: &Tree, measurement: Measurement) {
        let mut state = self.state.lock();
        state.latest = Some(measurement);
        state.needs_repair = false;

        let (used, limit) = match &state.owner {
            Some(owner) => {
                let mut owner = owner.state.lock();
                // A measurement can outlast the removal of the sandbox.
                owner
                    .subcontainers
                    .entry(self.id.clone())
                    .and_modify(|used| *used = measurement.total());
                (owner.used(), owner.limit())
            }
            None => (state.used(), state.limit()),
        };

        if let Some(limit) = limit.filter(|limit| used.exceeds(sandbox.tolerated(*limit))) {
            self.breach.exceeded("the task", used, limit, &mut state.ceiling, "request more disk");
        }
    }

    /// Returns the space that the container's logs took on one file system at the latest
    /// measurement.
    pub(super) fn log_bytes(&self, device: u64) -> u64 {
        let state = self.state.lock();
        let is_there = state.sandbox.as_ref().is_some_and(|(tree, _)| tree.device == device);
        match state.latest {
            Some(latest) if is_there => latest.uncounted_log_bytes,
            _ => 0,
        }
    }

    /// Notes that the latest measurement precedes the next shortage, unless the reserve is short
    /// now.
    pub(super) fn advance_baseline(&self) {
        let state = match &*self.state.lock() {
            state if state.before_shortage == state.latest => return,
            state => state.clone(),
        };
        if state.trees().all(|tree| state.reserve.shortage(&tree.path).is_none()) {
            self.state.lock().before_shortage = state.latest;
        }
    }

    /// Returns the container's footprint on one file system, according to the chosen measurement.
    /// Returns `None` if the container is exempt, or was recovered and lacks that measurement.
    pub(super) fn footprint(
        &self,
        device: u64,
        shortage: &Shortage,
        choose: fn(&State) -> Option<Measurement>,
    ) -> Option<Footprint> {
        let state = self.snapshot();
        let empty = (!state.is_recovered).then(Measurement::default);
        let measured = choose(&state).or(empty)?;
        if state.is_exempt {
            return None;
        }

        let on_device = |sandbox: Usage, layers: Usage| -> Usage {
            let parts = state.trees().zip([sandbox, layers]);
            parts.filter(|(tree, _)| tree.device == device).map(|(_, usage)| usage).sum()
        };
        let logs = Usage { bytes: measured.uncounted_log_bytes, inodes: 0 };
        let volumes = state.volumes.iter();
        Some(Footprint {
            files: shortage
                .excess(on_device(measured.sandbox, measured.layers), state.allocated_bytes),
            logs: on_device(logs, Usage::default()),
            volumes: volumes.filter_map(|volume| volume.excess(&self.id, device, shortage)).sum(),
            cpu_ns: state.cpu_time_ns(),
            ending: self.breach.ending(),
            is_recovered: state.is_recovered,
        })
    }
}

impl Measurable for Account {
    fn turn(&self) -> &Turn {
        &self.turn
    }

    fn measure(&self, pace: &Pace) {
        let state = self.snapshot();
        let Some((sandbox, Marker { logs, .. })) = &state.sandbox else { return };
        if state.needs_repair && sandbox.project.is_some() {
            logs.repair(&sandbox.path);
        }

        let cpu_ns = state.cpu_time_ns();
        let mut visit = pace.throttle();
        let pids = state.cgroup.as_ref().and_then(|cgroup| cgroup.pids().ok()).unwrap_or_default();
        // Deleted files come first, so that a file that is deleted meanwhile does not count twice.
        let deleted = state.measure_deleted(sandbox, logs, &pids, &mut visit);
        for (volume, usage) in state.volumes.iter().zip(deleted.volumes) {
            volume.report_activity(&self.id, usage);
        }

        match state.measure_trees(sandbox, logs, &mut visit) {
            Ok(mut measurement) => {
                measurement.sandbox += deleted.sandbox;
                measurement.layers += deleted.layers;
                self.record(sandbox, Measurement { cpu_ns, ..measurement });
                self.advance_baseline();
            }
            Err(error) => {
                tracing::warn!(container = %self.id, %error, "could not measure the disk usage of a container");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sandbox::SandboxOptions;

    #[test]
    fn limit_of_executor_grows_but_does_not_shrink() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        let marker =
            Marker { limit_bytes: 0, logs: Logs::found_in(path, SandboxOptions::default().logs) };
        let sandbox = Some((Tree { path: path.to_owned(), device: 0, project: None }, marker));
        let account =
            Account::new("c".into(), State { is_enforced: true, sandbox, ..State::default() });

        for (resources, limit_mib) in
            [("disk:5", Some(5)), ("disk:8", Some(8)), ("disk:2", Some(8)), ("mem:1", None)]
        {
            account.reallocate(&Resources::parse(resources, "*").unwrap()).unwrap();
            assert_eq!(account.snapshot().limit().map(|limit| limit.bytes >> 20), limit_mib);
        }
        assert_eq!(Marker::read(path), Some(Marker { limit_bytes: 8 << 20, ..marker }));
    }
}
