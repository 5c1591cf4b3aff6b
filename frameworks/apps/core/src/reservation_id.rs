//! The ids in the labels of the scheduler's reservations.

use std::fmt;
use std::str::FromStr;

use mezzo_apps_model::PathId;
use serde::{Deserialize, Serialize};

use crate::rooms::RoomId;
use crate::{InstanceId, VolumeId, VolumeRecord};

/// The start of the label of a reservation for gangs. No other id contains ':' there.
const GANG_PREFIX: &str = "gang:";

/// A reservation, or one volume of a reservation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) enum ReservationId {
    Instance(InstanceId),
    Volume(VolumeId),
    Room(RoomId),
    /// The resources that are kept for the waiting gang of this role.
    Gang(String),
}

#[derive(Debug, thiserror::Error)]
#[error("invalid reservation id")]
pub(crate) struct InvalidReservationId;

impl ReservationId {
    /// Returns the id by which the engine destroys a volume.
    pub fn of_volume(volume: &VolumeRecord) -> ReservationId {
        volume.reservation().map_or_else(|| volume.id().into(), ReservationId::Instance)
    }

    /// Returns the app or the project that the reservation belongs to.
    pub fn owner(&self) -> PathId {
        match self {
            ReservationId::Instance(id) => id.app.clone(),
            ReservationId::Volume(id) => id.project().clone(),
            ReservationId::Room(id) => id.project.clone(),
            // It holds no data, so the hold of a job must not keep it.
            ReservationId::Gang(_) => PathId::root(),
        }
    }
}

impl From<&InstanceId> for ReservationId {
    fn from(id: &InstanceId) -> ReservationId {
        ReservationId::Instance(id.clone())
    }
}

impl From<&VolumeId> for ReservationId {
    fn from(id: &VolumeId) -> ReservationId {
        ReservationId::Volume(id.clone())
    }
}

impl From<&RoomId> for ReservationId {
    fn from(id: &RoomId) -> ReservationId {
        ReservationId::Room(id.clone())
    }
}

impl fmt::Display for ReservationId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ReservationId::Instance(id) => id.fmt(formatter),
            ReservationId::Volume(id) => id.fmt(formatter),
            ReservationId::Room(id) => id.fmt(formatter),
            ReservationId::Gang(role) => write!(formatter, "{GANG_PREFIX}{role}"),
        }
    }
}

impl FromStr for ReservationId {
    type Err = InvalidReservationId;

    fn from_str(text: &str) -> Result<ReservationId, Self::Err> {
        if let Some(role) = text.strip_prefix(GANG_PREFIX) {
            return Ok(ReservationId::Gang(role.to_owned()));
        }
        if let Ok(id) = text.parse() {
            return Ok(ReservationId::Volume(id));
        }
        if let Some(id) = RoomId::parse(text) {
            return Ok(ReservationId::Room(id));
        }
        InstanceId::parse(text).map(ReservationId::Instance).ok_or(InvalidReservationId)
    }
}

impl From<ReservationId> for String {
    fn from(id: ReservationId) -> String {
        id.to_string()
    }
}

impl TryFrom<String> for ReservationId {
    type Error = InvalidReservationId;

    fn try_from(text: String) -> Result<ReservationId, Self::Error> {
        text.parse()
    }
}

pub(crate) type InstanceEngine = mezzo_instances::Engine<PathId, ReservationId>;
