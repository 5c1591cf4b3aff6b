//! The job behind `mezzo app volumes import` and `export`.
//!
//! The job's task only waits, with the volume mounted. The client runs tar in that task through a
//! session, so the archive never passes through a log.
//!
//! tar is the GNU tar of the agent's machine, so a transfer needs no registry. It runs without
//! privileges and without a network. Numeric owners, modes, modification times, links and named
//! pipes survive. An export has times in whole seconds, and no sockets, extended attributes or
//! holes. A device or a path with `..` fails an import. Without an entry `./`, the volume belongs
//! to root.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    App, Container, Docker, Extensions, Invalid, Job, Limit, Network, OneOff, Parameter, PathId,
    ProjectMount, ResourceLimits, UnreachableStrategy, VolumeKey,
};

/// The request is small, so that a transfer fits on a busy agent.
const CPUS: f64 = 0.01;
const MEMORY_MB: f64 = 32.0;
/// tar remembers all hard links, and the directories whose times it has yet to set.
const MEMORY_LIMIT_MB: f64 = 1024.0;

/// The key `mezzo.job.oneOff.transfer`. Only the scheduler sets this key.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Transfer {
    pub direction: Direction,
    /// The index of the volume, if each replica has its own volume.
    pub index: Option<u32>,
}

/// The way that an archive takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub enum Direction {
    Import,
    Export,
}

impl fmt::Display for Direction {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Direction::Import => "import",
            Direction::Export => "export",
        })
    }
}

impl Transfer {
    /// The image that each agent assembles from the programs of its machine.
    pub const IMAGE: &str = "builtin://tar";
    /// The path of the volume in the job's task.
    pub const PATH: &str = "/volume";

    /// Returns the job for the volume `name`, whose hard limit in MiB is `size`.
    ///
    /// # Errors
    /// The name or the role is invalid.
    pub fn job(
        self,
        id: PathId,
        role: &str,
        name: &str,
        size: Option<u64>,
    ) -> Result<App, Invalid> {
        let mount = ProjectMount {
            read_only: self.direction == Direction::Export,
            per_replica: self.index.is_some(),
            size,
            no_copy: true,
            ..ProjectMount::new(name, Transfer::PATH)
        };
        let one_off = OneOff { transfer: Some(self), ..OneOff::default() };
        let job = Job { one_off: Some(one_off), ..Job::default() };

        let parameters = [("network", "none"), ("read-only", "true")]
            .map(|(key, value)| Parameter { key: key.to_owned(), value: value.to_owned() });
        let docker = Docker {
            image: Transfer::IMAGE.to_owned(),
            // The machine's tar may have been updated.
            force_pull_image: true,
            parameters: parameters.into(),
            ..Docker::default()
        };

        let app = App {
            id,
            role: role.to_owned(),
            user: Some("root".to_owned()),
            args: ["/bin/sleep", "infinity"].map(str::to_owned).into(),
            container: Some(Container { docker: Some(docker), ..Container::default() }),
            networks: vec![Network::host()],
            port_definitions: Some(Vec::new()),
            cpus: CPUS,
            mem: MEMORY_MB,
            resource_limits: Some(ResourceLimits {
                cpus: Some(Limit::Unlimited),
                mem: Some(Limit::Amount(MEMORY_LIMIT_MB)),
            }),
            instances: 0,
            unreachable_strategy: UnreachableStrategy::Disabled,
            mezzo: Extensions { job: Some(job), volumes: vec![mount], ..Extensions::default() },
            ..App::default()
        };
        app.validate()?;
        Ok(app)
    }
}

impl App {
    /// Returns the direction and the volume, if this is the job of a transfer.
    pub fn transfer(&self) -> Option<(Direction, VolumeKey)> {
        let direction = self.one_off()?.transfer?.direction;
        Some((direction, self.volume_key(self.mounts().first()?, 0)))
    }

    /// Returns the index of the replica whose volume this job transfers.
    pub(crate) fn transferred_index(&self) -> Option<u32> {
        self.one_off()?.transfer?.index
    }
}
