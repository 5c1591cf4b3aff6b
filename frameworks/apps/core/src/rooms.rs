//! Rooms: the CPUs and the memory that a project reserves beside its volumes.
//!
//! A task that mounts a volume cannot move, so it takes its CPUs and memory from its room, to which
//! they return when the task ends. Rooms have no records: the definitions give their sizes, and the
//! offers show their idle parts.
//!
//! Each app has a share: its instances times its largest launchable release. The share thus grows
//! with a new release, and shrinks when that release has worked. An old instance runs until the
//! room has grown for its replacement.
//!
//! A room counts toward the quota. It has no host ports or GPUs, and cannot use resources that are
//! statically reserved for the same role.

mod room;
mod size;

use std::collections::BTreeMap;
use std::fmt;

use mezzo_apps_model::{App, PathId};
use mezzo_toolkit::Demand;
use mezzo_types::{AgentId, Scalar};

pub(crate) use room::{Room, Share};
pub(crate) use size::Size;

/// The start of the label of a room. The id of an instance cannot contain '@'.
const PREFIX: &str = "room@";

/// The label of a project's rooms in one role, written as `room@shop@ROLE`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RoomId {
    pub project: PathId,
    pub role: String,
}

impl RoomId {
    pub fn of(app: &App) -> RoomId {
        RoomId { project: app.volume_project(), role: app.role.clone() }
    }

    pub fn parse(text: &str) -> Option<RoomId> {
        let (project, role) = text.strip_prefix(PREFIX)?.split_once('@')?;
        Some(RoomId { project: PathId::from_safe_name(project).ok()?, role: role.to_owned() })
    }
}

impl fmt::Display for RoomId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{PREFIX}{}@{}", self.project.safe_name(), self.role)
    }
}

/// The role and the agent of one of a project's rooms.
pub(crate) type Site = (String, AgentId);

#[derive(Default)]
pub(crate) struct Rooms {
    by_project: BTreeMap<PathId, BTreeMap<Site, Room>>,
}

impl Rooms {
    pub fn get(&self, id: &RoomId, agent: &AgentId) -> Option<&Room> {
        self.by_project.get(&id.project)?.get(&(id.role.clone(), agent.clone()))
    }

    /// Returns a room, which lasts until the next [`set_shares`](Self::set_shares) if it is new.
    pub fn get_or_create(&mut self, id: &RoomId, agent: &AgentId) -> &mut Room {
        let rooms = self.by_project.entry(id.project.clone()).or_default();
        rooms.entry((id.role.clone(), agent.clone())).or_default()
    }

    pub fn of_project(&self, project: &PathId) -> impl Iterator<Item = (&Site, &Room)> + use<'_> {
        self.by_project.get(project).into_iter().flatten()
    }

    /// Returns the size that is reserved for further tasks of `app` on an agent.
    pub fn idle(&self, app: &App, agent: &AgentId) -> Size {
        self.get(&RoomId::of(app), agent).map(|room| room.idle(&app.id)).unwrap_or_default()
    }

    /// Lets an offer show the size of a project's rooms on an agent. Returns false if it has none.
    pub fn unsettle(&mut self, project: &PathId, agent: &AgentId) -> bool {
        let rooms = self.by_project.get_mut(project).into_iter().flatten();
        let mut has_room = false;
        for (_, room) in rooms.filter(|((_, other), _)| other == agent) {
            room.unsettle();
            has_room = true;
        }
        has_room
    }

    /// Replaces the shares of all rooms of a project. Returns true if a share has changed.
    pub fn set_shares(
        &mut self,
        project: &PathId,
        shares: BTreeMap<Site, BTreeMap<PathId, Share>>,
    ) -> bool {
        let mut former = self.by_project.remove(project).unwrap_or_default();
        let mut has_changed = false;
        for (site, shares) in shares {
            let mut room = former.remove(&site).unwrap_or_default();
            has_changed |= room.set_shares(shares);
            self.by_project.entry(project.clone()).or_default().insert(site, room);
        }
        has_changed
    }
}

/// Returns the resources that a task of `app` takes from outside any room.
pub(crate) fn demand_outside_room(app: &App) -> Demand {
    if app.has_mounts() { without_room(app.demand()) } else { app.demand() }
}

/// Returns the part of a demand that rooms do not hold.
pub(crate) fn without_room(demand: Demand) -> Demand {
    Demand { cpus: Scalar::ZERO, mem_mb: Scalar::ZERO, ..demand }
}
