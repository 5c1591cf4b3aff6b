//! Freezes the writers of persistent volumes while one task reads a consistent state.
//!
//! A pause begins just before the command of that task, and ends with the command's exit. It has
//! held if the writers are still frozen then. The running app matters more than its reader, so
//! every doubt ends the pause:
//!
//! | event | the writers are thawed by |
//! |---|---|
//! | the time is over, a writer must stop, or the guard dies | the agent |
//! | the agent dies or hangs | the guard, a process of its own |
//! | both die | the next start of the agent |
//!
//! - `gate`: keeps launches, stops, checks and other pauses apart from a pause;
//! - `pause`: the frozen cgroups, and their guard.

mod gate;
mod pause;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io};

use mezzo_agent_container::ContainerSpec;
use mezzo_agent_launcher::{FreezeList, ThawGuard};
use mezzo_types::{ContainerRequest, PAUSE_MAX, format_duration};
use tokio::time::timeout;

use self::gate::Gate;
pub(crate) use self::gate::{Scope, Ticket};
pub(crate) use self::pause::Pause;
use crate::ContainerizerConfig;
use crate::cgroups::{CgroupError, ContainerCgroup, Freezer};
use crate::container::Containers;
use crate::disks::Disks;

/// Subdirectory of the runtime directory with the [`FreezeList`] of each pause.
const PAUSES: &str = "pauses";

/// Maximum time that a pause waits for its turn. An earlier pause cannot take longer.
const WAIT_MAX: Duration = PAUSE_MAX;

/// Failure to begin a pause.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PauseError {
    #[error(
        "could not pause the volume's writers, because cgroup v2 is not mounted on the agent; \
         mount it, for example at /sys/fs/cgroup/unified, or stop the writers instead"
    )]
    NoFreezer,
    #[error(
        "could not pause the volume's writers, because other tasks of the volume were starting, \
         stopping or pausing for {}; try again later",
        format_duration(WAIT_MAX)
    )]
    Busy,
    #[error(
        "the volume's writers did not freeze within {}; check whether their disk hangs, or allow \
         a longer pause",
        format_duration(*.0)
    )]
    TooSlow(Duration),
    #[error("the pause was interrupted before the volume's writers were frozen; try again")]
    Interrupted,
    #[error("could not start the process that thaws the volume's writers if the agent dies")]
    Guard(#[from] io::Error),
    #[error("could not freeze the volume's writers")]
    Freeze(#[from] CgroupError),
}

/// The pauses of an agent.
#[derive(Debug)]
pub(crate) struct Pauses {
    pub(crate) gate: Gate,
    directory: PathBuf,
    launcher: PathBuf,
    launcher_cgroup: ContainerCgroup,
}

impl Pauses {
    /// Thaws the containers that the agent's previous run has left frozen. Blocks briefly.
    pub(crate) fn open(config: &ContainerizerConfig, launcher_cgroup: ContainerCgroup) -> Self {
        let directory = config.runtime_dir.join(PAUSES);
        // The directory is missing until the first pause.
        for entry in fs::read_dir(&directory).into_iter().flatten().flatten() {
            if let Err(error) = FreezeList::read(entry.path()).and_then(|list| list.thaw()) {
                tracing::warn!(path = ?entry.path(), %error, "could not end an interrupted pause");
            }
        }

        let launcher = config.launcher.clone();
        Pauses { gate: Gate::default(), directory, launcher, launcher_cgroup }
    }

    /// Freezes the other writers of the volumes whose views ask for a pause, for the shortest time
    /// that those views allow. Returns `None` if there are no such views. Makes short blocking
    /// calls.
    pub(crate) async fn begin(
        &self,
        spec: &ContainerSpec,
        request: &ContainerRequest,
        containers: &Containers,
        disks: &Disks,
    ) -> Result<Option<Box<Pause>>, PauseError> {
        let Some(limit) = request.views().filter_map(|(_, view)| view.pause).min() else {
            return Ok(None);
        };
        let id = &spec.container_id;
        let pausing = request.views().filter(|(_, view)| view.pause.is_some());
        let paused = BTreeSet::from_iter(pausing.map(|(_, view)| view.persistence_id.as_str()));

        let scope = || {
            let volumes = spec.viewed_volumes.iter().filter(|volume| {
                volume.persistence_id().is_some_and(|volume| paused.contains(volume))
            });
            let writers = paused.iter().flat_map(|volume| disks.other_possible_writers(id, volume));
            Scope::new(writers, volumes)
        };
        let entered = timeout(WAIT_MAX, self.gate.enter_as_pause(scope)).await;
        let ticket = entered.map_err(|_| PauseError::Busy)?;

        let mut freezers = Vec::new();
        for writer in containers.ids().iter().filter(|writer| ticket.covers(writer)) {
            if let Some(container) = containers.get(writer) {
                freezers.push(Freezer::of(&container.cgroup).ok_or(PauseError::NoFreezer)?);
            }
        }

        fs::create_dir_all(&self.directory)?;
        let files = freezers.iter().map(Freezer::control_file).collect();
        let list = FreezeList::create(self.directory.join(id.as_str()), files)?;
        let procs = self.launcher_cgroup.directories().map(|dir| dir.join("cgroup.procs"));
        let guard = ThawGuard {
            list: list.path().to_owned(),
            timeout: limit,
            cgroup_procs: procs.collect(),
        };

        let pause = Pause::begin(ticket, freezers, list, guard.command(&self.launcher), limit);
        Ok(Some(Box::new(pause.await?)))
    }
}
