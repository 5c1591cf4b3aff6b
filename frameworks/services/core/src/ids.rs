//! The ids of services, volumes, operations and tasks. Each id has a fixed text, which records and
//! agents store.

use std::fmt;
use std::str::FromStr;

use mezzo_proto::v1;
use serde::{Deserialize, Serialize};

/// Number of bits of a UUID after its first group of digits.
const TAIL_BITS: u32 = 96;

#[derive(Debug, thiserror::Error)]
#[error("'{0}' is not a UUID")]
pub(crate) struct InvalidId(String);

/// A random UUID. It tells a service from an earlier service with the same name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct ServiceId(pub u128);

/// The UUID of the service, with a serial number in place of its first group of digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct VolumeId {
    pub serial: u32,
    service_tail: u128,
}

/// An owner of tasks and volumes in the engine.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum OwnerId {
    /// The service with this name.
    Service(String),
    /// A service with this name that has no readable record. A recorded service can have the same
    /// name.
    Unmanaged(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VolumeOperation {
    Create,
    Destroy,
}

/// The id `SERVICE.OPERATION.VOLUME` of an operation on an offer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OperationId<'a> {
    pub service: &'a str,
    pub operation: VolumeOperation,
    pub volume: VolumeId,
}

/// The parts of the id `SERVICE.NODE[.HELPER].PREFIX-SERIAL` of a task.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TaskName<'a> {
    pub service: &'a str,
    pub node: &'a str,
    /// The name of a sidecar or hook. The id of a pod has the same form, with the name `pod`.
    pub helper: Option<&'a str>,
    suffix: &'a str,
}

impl ServiceId {
    pub fn volume(self, serial: u64) -> VolumeId {
        // A restore raises the serial number to the Unix time, which fits 32 bits until the
        // year 2106.
        VolumeId { serial: serial as u32, service_tail: tail(self.0) }
    }

    pub fn owns(self, volume: VolumeId) -> bool {
        volume.service_tail == tail(self.0)
    }

    /// Returns the last part of the ids of a launch's pod and tasks.
    pub fn launch_suffix(self, serial: u64) -> String {
        format!("{:08x}-{serial}", self.0 >> TAIL_BITS)
    }

    /// Returns the serial number of a task's launch, if the task belongs to this service.
    pub fn launch_serial(self, task: TaskName) -> Option<u64> {
        let serial = task.suffix.split_once('-')?.1.parse().ok()?;
        (self.launch_suffix(serial) == task.suffix).then_some(serial)
    }
}

impl VolumeId {
    /// Returns the id of a persistent volume, or `None` for other resources.
    pub fn of(resource: &v1::Resource) -> Option<VolumeId> {
        let (id, _path) = resource.disk.as_ref()?.persistence.as_ref()?.id.split_once('#')?;
        id.parse().ok()
    }

    /// Returns the size of this volume, if it is among `resources`.
    pub fn size_mb(self, resources: &[v1::Resource]) -> Option<f64> {
        let volume = resources.iter().find(|resource| VolumeId::of(resource) == Some(self))?;
        Some(volume.scalar?.value)
    }
}

impl<'a> OperationId<'a> {
    pub fn parse(id: &'a v1::OperationId) -> Option<OperationId<'a>> {
        let mut parts = id.value.split('.');
        let service = parts.next()?;
        let operation = match parts.next()? {
            "create" => VolumeOperation::Create,
            "destroy" => VolumeOperation::Destroy,
            _ => return None,
        };
        Some(OperationId { service, operation, volume: parts.next()?.parse().ok()? })
    }

    pub fn to_proto(self) -> v1::OperationId {
        let verb = match self.operation {
            VolumeOperation::Create => "create",
            VolumeOperation::Destroy => "destroy",
        };
        v1::OperationId { value: format!("{}.{verb}.{}", self.service, self.volume) }
    }
}

impl<'a> TaskName<'a> {
    /// Leaves the missing parts of a foreign id empty.
    pub fn parse(id: &'a str) -> TaskName<'a> {
        let mut parts = id.split('.');
        let service = parts.next().unwrap_or_default();
        let node = parts.next().unwrap_or_default();
        let suffix = parts.next_back().unwrap_or_default();
        TaskName { service, node, helper: parts.next(), suffix }
    }

    pub fn node_type(self) -> Option<&'a str> {
        Some(self.node.rsplit_once('-')?.0)
    }
}

impl fmt::Display for ServiceId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_uuid(self.0, formatter)
    }
}

impl fmt::Display for VolumeId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_uuid((u128::from(self.serial) << TAIL_BITS) | self.service_tail, formatter)
    }
}

impl FromStr for VolumeId {
    type Err = InvalidId;

    fn from_str(text: &str) -> Result<VolumeId, InvalidId> {
        let uuid = parse_uuid(text)?;
        Ok(VolumeId { serial: (uuid >> TAIL_BITS) as u32, service_tail: tail(uuid) })
    }
}

impl TryFrom<String> for ServiceId {
    type Error = InvalidId;

    fn try_from(text: String) -> Result<ServiceId, InvalidId> {
        parse_uuid(&text).map(ServiceId)
    }
}

impl TryFrom<String> for VolumeId {
    type Error = InvalidId;

    fn try_from(text: String) -> Result<VolumeId, InvalidId> {
        text.parse()
    }
}

impl From<ServiceId> for String {
    fn from(id: ServiceId) -> String {
        id.to_string()
    }
}

impl From<VolumeId> for String {
    fn from(id: VolumeId) -> String {
        id.to_string()
    }
}

fn tail(uuid: u128) -> u128 {
    uuid & ((1 << TAIL_BITS) - 1)
}

fn parse_uuid(text: &str) -> Result<u128, InvalidId> {
    let is_grouped = text.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
    match u128::from_str_radix(&text.replace('-', ""), 16) {
        Ok(uuid) if is_grouped => Ok(uuid),
        _ => Err(InvalidId(text.to_owned())),
    }
}

fn write_uuid(uuid: u128, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
    let hex = format!("{uuid:032x}");
    let groups = [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]];
    formatter.write_str(&groups.join("-"))
}
