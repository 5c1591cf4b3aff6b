//! The apps whose instances get a spare when their agent is suspect.
//!
//! The agent may only be cut off, so that an instance and its spare run together. An app therefore
//! gets no spares if its definition shows that it keeps data, or must not run twice.

use thiserror::Error;

use crate::{App, UnreachableStrategy, VolumeMode};

/// The reason why an app gets no spares, as a clause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum NoSpares {
    #[error("a job's task must not run twice")]
    Job,
    #[error("the app has persistent volumes")]
    Resident,
    #[error("the app runs on the agent of its project's volumes")]
    ProjectVolume,
    #[error("the app has one instance per agent")]
    PerAgent,
    #[error("the app has the label MARATHON_SINGLE_INSTANCE_APP")]
    SingleInstanceLabel,
    #[error("the app is the only writer of an external volume")]
    SoleWriter,
    #[error("the app's setting `spare` is false")]
    TurnedOff,
    #[error("the app's maximumOverCapacity is 0")]
    NoOverCapacity,
    #[error("the app's only instance does not even run twice during an update")]
    StopsFirst,
    #[error("the app has its own unreachableStrategy")]
    UnreachableStrategy,
    #[error("the app writes to a volume outside its sandbox")]
    WritableVolume,
}

impl NoSpares {
    /// Returns whether `mezzo.spare: true` overrides this reason.
    pub fn can_be_overridden(self) -> bool {
        !matches!(
            self,
            Self::Job
                | Self::Resident
                | Self::ProjectVolume
                | Self::PerAgent
                | Self::SingleInstanceLabel
                | Self::SoleWriter
        )
    }
}

impl App {
    /// Checks that an instance on a suspect agent gets a spare.
    ///
    /// # Errors
    /// Returns the first reason against spares. The reasons that no setting overrides come first.
    pub fn check_spares(&self) -> Result<(), NoSpares> {
        let has_own_strategy = self.unreachable_strategy != UnreachableStrategy::default();
        let reasons = [
            (self.mezzo.job.is_some(), NoSpares::Job),
            (self.is_resident(), NoSpares::Resident),
            (self.has_mounts(), NoSpares::ProjectVolume),
            (self.mezzo.instances.is_some(), NoSpares::PerAgent),
            (self.is_single_instance(), NoSpares::SingleInstanceLabel),
            (self.is_sole_writer(), NoSpares::SoleWriter),
            (self.mezzo.spare == Some(false), NoSpares::TurnedOff),
            (self.writes_outside_sandbox(), NoSpares::WritableVolume),
            (self.upgrade_strategy.maximum_over_capacity <= 0.0, NoSpares::NoOverCapacity),
            (self.max_instances() < 2 && self.stop_first_count().is_some(), NoSpares::StopsFirst),
            (has_own_strategy, NoSpares::UnreachableStrategy),
        ];

        for (applies, reason) in reasons {
            let is_overridden = self.mezzo.spare == Some(true) && reason.can_be_overridden();
            if applies && !is_overridden {
                return Err(reason);
            }
        }
        Ok(())
    }

    /// Returns whether a spare waits for a longer silence than a suspicion needs. An app with one
    /// instance rarely runs twice, so a short network fault should not cause that.
    pub fn delays_spares(&self) -> bool {
        self.max_instances() < 2 && self.mezzo.spare.is_none()
    }

    /// Returns whether the definition shows that an instance must not run twice, unless a user
    /// starts an update or a drain.
    pub fn is_singleton(&self) -> bool {
        if let Some(allows_spares) = self.mezzo.spare {
            return !allows_spares;
        }
        self.is_single_instance()
            || self.unreachable_strategy == UnreachableStrategy::Disabled
            || self.is_sole_writer()
            || self.writes_mounts()
            || (self.instances == 1 && self.writes_outside_sandbox())
    }

    /// Returns whether an instance without persistent volumes must not run twice, not even during
    /// an update.
    pub fn never_runs_twice(&self) -> bool {
        let always_waits = self.unreachable_strategy == UnreachableStrategy::Disabled
            && self.upgrade_strategy.maximum_over_capacity == 0.0
            && self.mezzo.spare != Some(true);
        !self.is_resident() && (self.is_single_instance() || self.writes_mounts() || always_waits)
    }

    /// Returns whether the app has a writable host volume or external volume.
    pub fn writes_outside_sandbox(&self) -> bool {
        let app_writes = self.volumes().iter().any(|volume| {
            let is_on_host = volume.host_path.as_ref().is_some_and(|path| path.starts_with('/'));
            volume.mode == Some(VolumeMode::Rw) && (is_on_host || volume.external.is_some())
        });
        let is_on_host = |name: &str| {
            self.pod_volumes.iter().any(|volume| volume.name == name && volume.host.is_some())
        };
        let mut mounts = self.containers.iter().flat_map(|container| &container.volume_mounts);
        app_writes || mounts.any(|mount| mount.read_only != Some(true) && is_on_host(&mount.name))
    }
}
