//! The reasons why a step does not fit, and the agent that comes closest.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use mezzo_apps_model::{App, PathId};
use mezzo_toolkit::Mismatch;
use mezzo_types::{ContainerNeed, ResourceName, Scalar};

use crate::offer::Offer;

/// A mismatch between an app and an agent.
pub(super) struct Misfit {
    pub app: PathId,
    pub mismatch: Mismatch,
}

impl Misfit {
    pub fn new(app: &App, mismatch: Mismatch) -> Misfit {
        Misfit { app: app.id.clone(), mismatch }
    }

    /// Returns the path of the field that asks for too much; empty for the app as a whole.
    pub fn field(&self) -> &'static str {
        match &self.mismatch {
            Mismatch::Constraint { .. } => "/constraints",
            Mismatch::Scalar { name, .. } => field_of_resource(name),
            Mismatch::Ports { .. } | Mismatch::Port(_) => "/container/portMappings",
            Mismatch::Volume { .. }
            | Mismatch::DiskShare { .. }
            | Mismatch::VolumeDriver(_)
            | Mismatch::HostPath(_) => "/container/volumes",
            Mismatch::Container(unmet) => match unmet.need {
                ContainerNeed::Privileged => "/container/docker/parameters(privileged)",
                ContainerNeed::HostPidNamespace => "/container/docker/parameters(pid)",
                ContainerNeed::HostIpcNamespace => "/container/docker/parameters(ipc)",
                ContainerNeed::HardLimit(..) => "/container/docker/parameters(ulimit)",
                ContainerNeed::Device(_) => "/container/docker/parameters(device)",
                ContainerNeed::SeccompProfile(_) => "/container/docker/parameters(security-opt)",
                ContainerNeed::Id(_) => "/container/docker/parameters(user)",
                ContainerNeed::ProcessPath(_) => "/container/volumes",
            },
            _ => "",
        }
    }

    /// Returns the next step as a phrase. `is_lasting` says that the agent had no tasks.
    pub fn remedy(&self, is_lasting: bool) -> Option<String> {
        let sentence = match &self.mismatch {
            Mismatch::Scalar { .. } if is_lasting => "Ask for less, or add an agent that has more.",
            Mismatch::Port(_) | Mismatch::Ports { .. } if is_lasting => {
                "Choose a port that an agent has, or add the port to an agent's --resources."
            }
            Mismatch::HostPath(_) => {
                "Remove the mount, or add the path to an agent's --allowed-host-paths."
            }
            other => other.remedy()?,
        };

        let (first, rest) = sentence.trim_end_matches('.').split_at_checked(1)?;
        Some(first.to_ascii_lowercase() + rest)
    }
}

pub(super) fn field_of_resource(name: &ResourceName) -> &'static str {
    match name.as_str() {
        "cpus" => "/cpus",
        "mem" => "/mem",
        "gpus" => "/gpus",
        "disk" => "/container/volumes",
        _ => "",
    }
}

/// The numbers of violated constraints, of other rules and of all mismatches, and the free memory.
type Distance = (usize, usize, usize, Reverse<Scalar>);

/// The agent of a failed search that lacks the least. Its mismatches are the best advice.
#[derive(Default)]
pub(super) struct Closest {
    /// Empty if the search had no agent.
    pub misfits: Vec<Misfit>,
    name: String,
    distance: Option<Distance>,
    agent_count: usize,
    /// Number of agents with each cause.
    counts: BTreeMap<String, usize>,
}

impl Closest {
    pub fn consider(&mut self, offer: &Offer, misfits: Vec<Misfit>) {
        self.agent_count += 1;
        for cause in BTreeSet::from_iter(misfits.iter().map(|misfit| misfit.mismatch.cause())) {
            *self.counts.entry(cause).or_default() += 1;
        }

        let count = |is_counted: fn(&Mismatch) -> bool| {
            misfits.iter().filter(|misfit| is_counted(&misfit.mismatch)).count()
        };
        let (_, mem_mb) = offer.room();
        let distance = (
            count(|mismatch| matches!(mismatch, Mismatch::Constraint { .. })),
            count(|mismatch| !matches!(mismatch, Mismatch::Scalar { .. })),
            misfits.len(),
            Reverse(mem_mb),
        );

        if self.distance.is_none_or(|least| distance < least) {
            self.distance = Some(distance);
            self.name = offer.agent().name().to_owned();
            self.misfits = misfits;
        }
    }

    /// Describes a mismatch of the closest agent. Names that agent unless all agents share the
    /// cause.
    pub fn describe(&self, mismatch: &Mismatch) -> String {
        let is_common = self.counts.get(&mismatch.cause()) == Some(&self.agent_count);
        // The value of one agent would say nothing about the other agents.
        let phrase = match mismatch {
            Mismatch::Constraint { instances: 0, .. } if self.agent_count > 1 => mismatch.cause(),
            _ => mismatch.to_string(),
        };
        if is_common { phrase } else { format!("{phrase} on {}, the closest match", self.name) }
    }
}
