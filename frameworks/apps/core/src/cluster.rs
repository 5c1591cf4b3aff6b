//! The scheduler's knowledge of the master, of the agents, and of the tasks on these agents.

use mezzo_apps_model::{App, PathId};
use mezzo_apps_volumes::{Grants, VolumeFacts, Volumes};
use mezzo_instances::Reservation;
use mezzo_proto::v1::master::NetworkSettings;
use mezzo_toolkit::PortRotation;
use mezzo_types::{AgentId, ProblemKind};

use crate::agents::Agents;
use crate::last_restore::LastRestore;
use crate::missing_agents::MissingAgents;
use crate::peerings::Peerings;
use crate::quota::QuotaReading;
use crate::reservation_id::InstanceEngine;
use crate::retired_reservations::RetiredReservations;
use crate::rooms::Rooms;
use crate::volume_growth::VolumeGrowth;
use crate::volume_writers::VolumeWriters;
use crate::{InstanceId, VolumeId};

/// The start or the end of one task changes most of these fields, so they are passed together. A
/// function that uses only one of them takes that field.
pub(crate) struct Cluster {
    // The master
    pub engine: InstanceEngine,
    /// The region of the leading master.
    pub region: Option<String>,
    /// The settings of the cluster network, unless it is off.
    pub network: Option<NetworkSettings>,
    pub quotas: QuotaReading,
    pub last_restore: LastRestore,

    // The agents
    /// True if the master has reported that it waits for no agent.
    pub has_all_agents: bool,
    pub missing_agents: MissingAgents,
    pub growth: VolumeGrowth,

    // The tasks and reservations on the agents
    pub agents: Agents,
    pub ports: PortRotation,
    pub peerings: Peerings,
    pub writers: VolumeWriters,
    pub rooms: Rooms,
    pub retired: RetiredReservations,
}

impl Cluster {
    pub fn new(engine: InstanceEngine, last_restore: LastRestore) -> Cluster {
        Cluster {
            engine,
            region: None,
            network: None,
            quotas: QuotaReading::default(),
            last_restore,
            has_all_agents: false,
            missing_agents: MissingAgents::default(),
            growth: VolumeGrowth::default(),
            agents: Agents::default(),
            ports: PortRotation::default(),
            peerings: Peerings::default(),
            writers: VolumeWriters::default(),
            rooms: Rooms::default(),
            retired: RetiredReservations::default(),
        }
    }

    pub fn reservation(&self, id: &InstanceId) -> Reservation {
        self.engine.reservation(&id.app, &id.into())
    }

    pub fn volume_reservation(&self, id: &VolumeId) -> Reservation {
        self.engine.reservation(id.project(), &id.into())
    }

    /// Returns the source of the grants that each use of volumes needs.
    pub fn grants<'a>(&'a self, volumes: &'a Volumes) -> Grants<'a> {
        let open_restore = self.last_restore.open_since();
        volumes.grants(VolumeFacts { holds: &self.engine.holds, open_restore })
    }

    /// Returns whether an agent is draining or shutting down.
    pub fn is_evacuating(&self, agent: &AgentId) -> bool {
        self.agents.is_draining(agent) || self.engine.conditions().get(agent).shutting_down
    }

    /// Returns whether the records may lack an instance, or its latest task, that a user still
    /// needs.
    pub fn may_lack(&self, id: &InstanceId) -> bool {
        self.last_restore.is_later_than(id) || self.has_unreadable_records(&id.app)
    }

    pub fn has_unreadable_records(&self, app: &PathId) -> bool {
        self.engine.holds.get(app).is_some_and(|hold| !hold.unreadable().is_empty())
    }

    /// Returns whether an agent should be the last choice for a launch. Its offers do not show the
    /// memory that tasks use beyond their reservations.
    pub fn is_short_of_memory(&self, agent: &AgentId) -> bool {
        let problems = self.engine.conditions().get(agent).problems;
        problems.iter().any(|(kind, _)| *kind == ProblemKind::Memory)
    }

    /// Returns whether `app` is on the cluster network. While that is off, its names can mean only
    /// a CNI network.
    pub fn uses_network(&self, app: &App) -> bool {
        self.network.is_some() && app.joins_cluster()
    }
}
